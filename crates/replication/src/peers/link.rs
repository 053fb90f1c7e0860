//! Links to peers. A link is one connection to one peer, which all groups share. A link uses the peer's
//! current address, and is replaced when its connection ends or the address changes.

use super::frames::frames;
use crate::addresses::Addresses;
use afdg_proto::{
    pb::internal::{
        CopiedRows, CopyRowsRequest, InstallSnapshotRequest, PeerKind, PeerMessage, PeerObstacle,
        peer_client::PeerClient,
    },
    peer_auth::{PeerToken, ShowToken},
};
use afdg_runtime::{Episodes, Net, channel_to};
use afdg_types::{Role, limits::FRAME_BYTES_MAX};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tonic::{Request, Status, Streaming, service::interceptor::InterceptedService, transport::Channel};

/// Metadata key for the id of the server that an exchange is meant for. Addresses can be reassigned.
pub(super) const MEANT_FOR: &str = "afdg-server";

/// Maximum number of requests to one peer that wait for a frame.
const LINK_QUEUE_MESSAGES_MAX: usize = 256;
/// Timeout for a follower to continue a copy. It responds earlier even if the whole copy takes much longer.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for one attempt to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

pub type Client = PeerClient<InterceptedService<Channel, ShowToken>>;
type Pending = Arc<Mutex<HashMap<u64, oneshot::Sender<Result<Bytes, RequestError>>>>>;

/// Why a request to a peer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error("the catalog has given no address of server {server} yet")]
    Unknown { server: u64 },
    #[error("{address} can't be reached: {why}")]
    Unreachable { address: String, why: String },
    #[error("the connection to {address} broke before the answer came")]
    Lost { address: String },
    #[error("{address} did not handle the request: {why}")]
    Refused { address: String, why: String, obstacle: PeerObstacle },
    #[error("server {server} is too slow for the log, and gets a copy of the rows")]
    TooSlow { server: u64 },
}

impl RequestError {
    pub(crate) fn obstacle(&self) -> PeerObstacle {
        if let Self::Refused { obstacle, .. } = self { *obstacle } else { PeerObstacle::Unspecified }
    }
}

/// Links to all peers, created on first use.
#[derive(Clone)]
pub struct Links {
    net: Arc<dyn Net>,
    /// Role of the peers.
    role: Role,
    token: PeerToken,
    addresses: Addresses,
    /// Id of this server.
    own_id: u64,
    /// Links by server id. Bounded, because a server has few peers and ids are not reused.
    links: Arc<Mutex<HashMap<u64, Link>>>,
    /// Addresses at which no peer responds, so that this is logged only once.
    unreachable: Arc<Episodes>,
}

impl Links {
    pub fn new(net: Arc<dyn Net>, role: Role, token: PeerToken, addresses: Addresses, own_id: u64) -> Self {
        Self { net, role, token, addresses, own_id, links: Arc::default(), unreachable: Arc::default() }
    }

    pub fn own_id(&self) -> u64 {
        self.own_id
    }

    pub(super) fn role(&self) -> Role {
        self.role
    }

    /// Sends one request and waits for the response. If the future is dropped, the response is ignored.
    pub async fn request(
        &self,
        to: u64,
        group: u64,
        kind: PeerKind,
        body: Bytes,
    ) -> Result<Bytes, RequestError> {
        let answer = self.send(to, group, kind, body, None).await?;
        answer.wait().await
    }

    /// Passes one request to the link. Requests that are passed one after the other arrive in this order.
    ///
    /// For an append, `acknowledged` is the index of the last entry that the peer has acknowledged before.
    pub async fn send(
        &self,
        to: u64,
        group: u64,
        kind: PeerKind,
        body: Bytes,
        acknowledged: Option<u64>,
    ) -> Result<Answer, RequestError> {
        let message =
            PeerMessage { group, kind: kind.into(), body, to, acknowledged, ..PeerMessage::default() };
        self.link_to(to)?.send(message).await
    }

    /// Returns `true` if the server has reported on the current connection that its disk is nearly full.
    pub fn is_short_of_disk(&self, server: u64) -> bool {
        let links = self.links.lock();
        links.get(&server).is_some_and(|link| link.room.disk_is_short.load(Ordering::Relaxed))
    }

    /// Returns `true` if the server has reported on the current connection that its log is full.
    pub fn has_full_log(&self, server: u64) -> bool {
        let links = self.links.lock();
        links.get(&server).is_some_and(|link| link.room.log_is_full.load(Ordering::Relaxed))
    }

    /// Asks a follower to copy this leader's rows. Returns its vote. The vote is empty if only the
    /// latest changes are missing, or if the copy takes long. In that case, ask again.
    pub async fn install_snapshot(&self, request: InstallSnapshotRequest) -> Result<Bytes, RequestError> {
        let address = self.link_to(request.to)?.address;
        let mut client = self.client(&address)?;
        let installed = timeout(INSTALL_TIMEOUT, client.install_snapshot(request)).await;
        let installed = installed.map_err(|_| RequestError::Lost { address: address.to_string() })?;
        Ok(installed.map_err(|status| refused(&address, &status))?.into_inner().vote)
    }

    /// Starts or continues a copy of a group's rows. Tries each address of the peer in turn.
    pub async fn copy_rows(&self, request: CopyRowsRequest) -> Result<Streaming<CopiedRows>, RequestError> {
        let mut last = RequestError::Unknown { server: request.to };
        for address in self.addresses.candidates(request.to) {
            match self.client(&address)?.copy_rows(request).await {
                Ok(parts) => return Ok(parts.into_inner()),
                Err(status) => last = refused(&address, &status),
            }
        }
        Err(last)
    }

    /// Returns a client with a new connection for each address of a peer.
    pub fn clients(&self, server: u64) -> Vec<Client> {
        self.addresses.candidates(server).iter().filter_map(|address| self.client(address).ok()).collect()
    }

    fn client(&self, address: &str) -> Result<Client, RequestError> {
        let channel = channel_to(&self.net, self.role, address, CONNECT_TIMEOUT).map_err(|error| {
            RequestError::Unreachable { address: address.to_owned(), why: error.to_string() }
        })?;
        Ok(PeerClient::with_interceptor(channel, ShowToken(self.token.clone()))
            .max_decoding_message_size(FRAME_BYTES_MAX)
            .max_encoding_message_size(FRAME_BYTES_MAX))
    }

    /// Returns the link to the server. Creates a new one if there is none, or if the previous one has ended.
    /// If the previous one never connected, the new one uses the server's next address.
    fn link_to(&self, server: u64) -> Result<Link, RequestError> {
        let mut links = self.links.lock();
        let previous = links.get(&server);
        if let Some(link) = previous.filter(|link| !link.has_ended()) {
            return Ok(link.clone());
        }
        let never_connected = previous.filter(|link| !link.connected.load(Ordering::Relaxed));
        let address_index = never_connected.map_or(0, |link| link.address_index + 1);
        let candidates = self.addresses.candidates(server);
        let Some(address) = candidates.get(address_index % candidates.len().max(1)) else {
            return Err(RequestError::Unknown { server });
        };
        let client = self.client(address)?;
        let (link, queued) = Link::new(address, address_index);
        let first_candidate = candidates.first().cloned();
        tokio::spawn(run_connection(
            link.connection(Arc::clone(&self.unreachable)),
            server,
            first_candidate,
            client,
            queued,
            self.addresses.clone(),
        ));
        links.insert(server, link.clone());
        Ok(link)
    }
}

fn refused(address: &str, status: &Status) -> RequestError {
    let super::Refusal { obstacle, why } = super::Refusal::of_status(status);
    RequestError::Refused { address: address.to_owned(), why, obstacle }
}

/// The sending side of a connection. Cheap to clone.
#[derive(Clone)]
struct Link {
    address: Arc<str>,
    /// Index of the address in [`Addresses::candidates`], modulo their number.
    address_index: usize,
    /// Set after the server has responded.
    connected: Arc<AtomicBool>,
    /// Reported by the server's last response.
    room: Arc<PeerRoom>,
    /// The connection has ended. The transport may keep the queue open for longer.
    ended: Arc<AtomicBool>,
    /// Requests that wait for a frame.
    queue: mpsc::Sender<PeerMessage>,
    /// Requests without a response, by request id.
    pending: Pending,
    next_id: Arc<AtomicU64>,
}

#[derive(Default)]
struct PeerRoom {
    disk_is_short: AtomicBool,
    log_is_full: AtomicBool,
}

/// The state that a link shares with the task that runs its connection.
struct Connection {
    address: Arc<str>,
    connected: Arc<AtomicBool>,
    ended: Arc<AtomicBool>,
    room: Arc<PeerRoom>,
    pending: Pending,
    unreachable: Arc<Episodes>,
}

impl Link {
    /// Returns a link, and the receiver of its queued requests.
    fn new(address: &str, address_index: usize) -> (Self, mpsc::Receiver<PeerMessage>) {
        let (queue, queued) = mpsc::channel(LINK_QUEUE_MESSAGES_MAX);
        let link = Self {
            address: address.into(),
            address_index,
            connected: Arc::default(),
            room: Arc::default(),
            ended: Arc::default(),
            queue,
            pending: Pending::default(),
            next_id: Arc::new(AtomicU64::new(1)),
        };
        (link, queued)
    }

    fn connection(&self, unreachable: Arc<Episodes>) -> Connection {
        Connection {
            address: Arc::clone(&self.address),
            connected: Arc::clone(&self.connected),
            ended: Arc::clone(&self.ended),
            room: Arc::clone(&self.room),
            pending: Arc::clone(&self.pending),
            unreachable,
        }
    }

    fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Relaxed) || self.queue.is_closed()
    }

    async fn send(&self, message: PeerMessage) -> Result<Answer, RequestError> {
        let request_id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, response) = oneshot::channel();
        self.pending.lock().insert(request_id, sender);
        let answer = Answer {
            request_id,
            response,
            pending: Arc::clone(&self.pending),
            address: Arc::clone(&self.address),
        };
        // If the connection has ended, the message is lost. Dropping `answer` then removes the pending request.
        if self.has_ended() || self.queue.send(PeerMessage { request_id, ..message }).await.is_err() {
            return Err(RequestError::Lost { address: self.address.to_string() });
        }
        Ok(answer)
    }
}

/// A response that has not arrived yet.
pub struct Answer {
    request_id: u64,
    response: oneshot::Receiver<Result<Bytes, RequestError>>,
    pending: Pending,
    address: Arc<str>,
}

impl Answer {
    pub async fn wait(mut self) -> Result<Bytes, RequestError> {
        match (&mut self.response).await {
            Ok(result) => result,
            Err(_) => Err(RequestError::Lost { address: self.address.to_string() }),
        }
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        self.pending.lock().remove(&self.request_id);
    }
}

/// Runs a link's connection until it ends, or until the catalog gives the server another address. Then fails
/// all pending requests. The next request to the server creates a new link.
///
/// `first_candidate` is the server's most likely address at the time when the link was created.
async fn run_connection(
    connection: Connection,
    server: u64,
    first_candidate: Option<String>,
    client: Client,
    queued: mpsc::Receiver<PeerMessage>,
    addresses: Addresses,
) {
    let why = tokio::select! {
        why = exchange(server, client, queued, &connection) => why,
        () = addresses.moved(server, first_candidate.as_deref(), &connection.address) => {
            // Counts as connected, so that the next link starts with the new address.
            connection.connected.store(true, Ordering::Relaxed);
            "the server has another address now".to_owned()
        }
    };
    let Connection { address, pending, ended, .. } = &connection;
    tracing::debug!(peer = %address, why, "a connection to a peer ended");
    // First, so that a request is either failed here or not sent.
    ended.store(true, Ordering::Relaxed);
    fail_all(address, pending, &why);
}

/// Connects, sends the queued requests and delivers the responses. Returns the reason why the connection has
/// ended.
async fn exchange(
    server: u64,
    mut client: Client,
    queued: mpsc::Receiver<PeerMessage>,
    connection: &Connection,
) -> String {
    let Connection { address, connected, room, pending, unreachable, .. } = connection;
    let mut request = Request::new(frames(queued));
    request.metadata_mut().insert(MEANT_FOR, server.into());
    match client.exchange(request).await {
        Ok(response) => {
            connected.store(true, Ordering::Relaxed);
            if let Some(episode) = unreachable.end(address) {
                let (attempts, unreachable_for) = (episode.times, episode.lasted());
                tracing::info!(peer = %address, attempts, ?unreachable_for, "the peer is reachable again");
            }
            let mut answers = response.into_inner();
            loop {
                match answers.message().await {
                    Ok(Some(frame)) => {
                        if let Some(last) = frame.messages.last() {
                            room.disk_is_short.store(last.disk_is_short, Ordering::Relaxed);
                            room.log_is_full.store(last.log_is_full, Ordering::Relaxed);
                        }
                        deliver(address, frame.messages, pending);
                    }
                    Ok(None) => return "it ended".to_owned(),
                    Err(status) => return status.message().to_owned(),
                }
            }
        }
        Err(status) => {
            if unreachable.meet(address) {
                tracing::warn!(peer = %address, why = status.message(), "a peer can't be reached; retrying");
            }
            status.message().to_owned()
        }
    }
}

fn deliver(address: &str, messages: Vec<PeerMessage>, pending: &Pending) {
    let mut pending = pending.lock();
    for message in messages {
        let Some(answer) = pending.remove(&message.request_id) else { continue };
        let result = if message.refusal.is_empty() {
            Ok(message.body)
        } else {
            let obstacle = message.obstacle();
            Err(RequestError::Refused { address: address.to_owned(), why: message.refusal, obstacle })
        };
        // Fails if the requester no longer waits.
        let _ = answer.send(result);
    }
}

fn fail_all(address: &str, pending: &Pending, why: &str) {
    for (_, answer) in std::mem::take(&mut *pending.lock()) {
        let error = RequestError::Unreachable { address: address.to_owned(), why: why.to_owned() };
        let _ = answer.send(Err(error));
    }
}
