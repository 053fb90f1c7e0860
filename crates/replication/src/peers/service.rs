//! The receiving side: passes requests of peers to the replicas of their groups.

use super::refusal::{Refusal, refuse};
use super::{copy_out::CopiesOut, frames::frames, link::MEANT_FOR, segments_out};
use crate::{disk_space::DiskSpace, row_store::RowStore};
use afdg_proto::pb::internal::PeerObstacle;
use afdg_proto::{
    pb::internal::{
        CopiedRows, CopyRowsRequest, IdentifyRequest, IdentifyResponse, InstallSnapshotRequest,
        InstallSnapshotResponse, ListSegmentsRequest, ListSegmentsResponse, PeerFrame, PeerKind, PeerMessage,
        ReadSegmentRequest, ReadSegmentResponse,
        peer_server::{Peer, PeerServer},
    },
    peer_auth::{PeerToken, PeersOnly},
};
use afdg_runtime::{Refusals, in_order, next_of};
use afdg_types::{Role, limits::FRAME_BYTES_MAX};
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use parking_lot::RwLock;
use std::{
    collections::HashMap,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

/// Maximum number of requests of one connection in progress. At this number, reading pauses.
const CONNECTION_REQUESTS_MAX: usize = 4_096;

/// A replica as seen by its peers.
pub trait GroupHandler: Send + Sync + 'static {
    /// Handles one request.
    ///
    /// Work that must keep the order of requests is enqueued before the returned future first waits. For an
    /// append, `acknowledged` is the index of the last entry that this server has acknowledged to the same
    /// leader.
    fn handle(
        &self,
        kind: PeerKind,
        body: Bytes,
        acknowledged: Option<u64>,
    ) -> BoxFuture<'static, Result<Bytes, Refusal>>;
    /// Copies the leader's rows. Returns the vote for the response.
    fn install_snapshot(&self, request: InstallSnapshotRequest)
    -> BoxFuture<'static, Result<Bytes, Refusal>>;
    /// Returns the rows that are currently applied.
    fn rows(&self) -> Arc<RowStore>;
}

/// The groups of one server. Cheap to clone.
#[derive(Clone)]
pub struct PeerService {
    groups: Arc<RwLock<HashMap<u64, Arc<dyn GroupHandler>>>>,
    /// Why the replicas of groups have not started yet, as far as known.
    not_started: Arc<RwLock<HashMap<u64, Refusal>>>,
    disk_space: DiskSpace,
    is_log_full: Arc<AtomicBool>,
    copies: CopiesOut,
}

/// The gRPC service of one server for its peers.
#[derive(Clone)]
pub struct Receiver {
    groups: PeerService,
    own: u64,
    /// Name of the server's data.
    data: Arc<str>,
}

/// The gRPC service with the check of the peers' token, as added to a server.
pub type PeerEndpoint = PeersOnly<PeerServer<Receiver>>;

impl PeerService {
    pub fn new(disk_space: DiskSpace, copies: CopiesOut) -> Self {
        Self {
            groups: Arc::default(),
            not_started: Arc::default(),
            disk_space,
            is_log_full: Arc::default(),
            copies,
        }
    }

    /// Sets what responses say about this server's log.
    pub fn set_log_full(&self, is_full: bool) {
        self.is_log_full.store(is_full, Relaxed);
    }

    pub fn add(&self, group: u64, handler: Arc<dyn GroupHandler>) {
        self.groups.write().insert(group, handler);
    }

    pub fn remove(&self, group: u64) {
        self.groups.write().remove(&group);
    }

    /// Sets the refusal that peers get until the group's replica has started. `None` selects the default.
    pub fn explain_absence(&self, group: u64, why: Option<Refusal>) {
        let mut not_started = self.not_started.write();
        match why {
            Some(why) => not_started.insert(group, why),
            None => not_started.remove(&group),
        };
    }

    /// Returns the running replica of a group, or why there is none.
    pub fn group(&self, group: u64) -> Result<Arc<dyn GroupHandler>, Refusal> {
        let groups = self.groups.read();
        groups.get(&group).cloned().ok_or_else(|| {
            let not_started = self.not_started.read();
            let why = not_started.get(&group).cloned();
            why.unwrap_or_else(|| format!("this server has no replica of group {group}").into())
        })
    }

    /// Returns the gRPC service of the server with the id `own`.
    pub fn endpoint(
        &self,
        refusals: &Refusals,
        own: u64,
        data: &str,
        role: Role,
        token: PeerToken,
    ) -> PeerEndpoint {
        let server = PeerServer::new(Receiver { groups: self.clone(), own, data: data.into() })
            .max_decoding_message_size(FRAME_BYTES_MAX)
            .max_encoding_message_size(FRAME_BYTES_MAX);
        PeersOnly::new(server, role, token, refusals.of_peers())
    }
}

impl Receiver {
    /// Returns the group's handler. Returns an error if the request is meant for another server, or if this
    /// server has no replica of the group.
    fn group(&self, to: u64, group: u64) -> Result<Arc<dyn GroupHandler>, Refusal> {
        self.check_own(to)?;
        self.groups.group(group)
    }

    /// Returns an error if a request is meant for another server. An address can be reassigned, and data
    /// stored here must not count as stored on the other server.
    fn check_own(&self, to: u64) -> Result<(), Refusal> {
        if to == self.own {
            return Ok(());
        }
        Err(Refusal::new(PeerObstacle::OtherServer, format!("this is server {}, not server {to}", self.own)))
    }

    fn handle(&self, request: PeerMessage) -> BoxFuture<'static, PeerMessage> {
        let PeerMessage { request_id, group, kind, stream, body, to, acknowledged, .. } = request;
        let disk_is_short = self.groups.disk_space.is_short();
        let log_is_full = self.groups.is_log_full.load(Relaxed);
        let answer = PeerMessage {
            request_id,
            group,
            kind,
            stream,
            disk_is_short,
            log_is_full,
            ..PeerMessage::default()
        };
        let handler = match (self.group(to, group), PeerKind::try_from(kind)) {
            (Ok(handler), Ok(kind)) if kind != PeerKind::Unspecified => {
                handler.handle(kind, body, acknowledged)
            }
            (Ok(_), _) => futures::future::ready(Err(format!("kind {kind} is not known").into())).boxed(),
            (Err(why), _) => futures::future::ready(Err(why)).boxed(),
        };
        async move {
            match handler.await {
                Ok(body) => PeerMessage { body, ..answer },
                // A response with an empty refusal would count as a success.
                Err(Refusal { obstacle, why }) => {
                    let refusal = if why.is_empty() { "refused".to_owned() } else { why };
                    PeerMessage { refusal, obstacle: obstacle.into(), ..answer }
                }
            }
        }
        .boxed()
    }
}

#[tonic::async_trait]
impl Peer for Receiver {
    type ExchangeStream = Pin<Box<dyn Stream<Item = Result<PeerFrame, Status>> + Send>>;
    type CopyRowsStream = Pin<Box<dyn Stream<Item = Result<CopiedRows, Status>> + Send>>;

    async fn exchange(
        &self,
        request: Request<Streaming<PeerFrame>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let meant_for = request.metadata().get(MEANT_FOR).and_then(|to| to.to_str().ok()?.parse().ok());
        self.check_own(meant_for.unwrap_or(self.own)).map_err(refuse)?;
        let (answers, waiting) = mpsc::channel(CONNECTION_REQUESTS_MAX);
        tokio::spawn(serve_connection(self.clone(), request.into_inner(), answers));
        Ok(Response::new(Box::pin(frames(waiting).map(Ok))))
    }

    async fn identify(
        &self,
        _request: Request<IdentifyRequest>,
    ) -> Result<Response<IdentifyResponse>, Status> {
        Ok(Response::new(IdentifyResponse { server: self.own, data: self.data.to_string() }))
    }

    async fn install_snapshot(
        &self,
        request: Request<InstallSnapshotRequest>,
    ) -> Result<Response<InstallSnapshotResponse>, Status> {
        let request = request.into_inner();
        let handler = self.group(request.to, request.group).map_err(refuse)?;
        let vote = handler.install_snapshot(request).await.map_err(refuse)?;
        Ok(Response::new(InstallSnapshotResponse { vote }))
    }

    async fn list_segments(
        &self,
        request: Request<ListSegmentsRequest>,
    ) -> Result<Response<ListSegmentsResponse>, Status> {
        let request = request.into_inner();
        let rows = self.group(request.to, request.group).map_err(refuse)?.rows();
        segments_out::list(&rows, request.from).map(Response::new).map_err(refuse)
    }

    async fn read_segment(
        &self,
        request: Request<ReadSegmentRequest>,
    ) -> Result<Response<ReadSegmentResponse>, Status> {
        let request = request.into_inner();
        let rows = self.group(request.to, request.group).map_err(refuse)?.rows();
        segments_out::read(&rows, &self.groups.copies, request).await.map(Response::new).map_err(refuse)
    }

    async fn copy_rows(
        &self,
        request: Request<CopyRowsRequest>,
    ) -> Result<Response<Self::CopyRowsStream>, Status> {
        let request = request.into_inner();
        let rows = self.group(request.to, request.group).map_err(refuse)?.rows();
        Ok(Response::new(Box::pin(self.groups.copies.send(&request, &rows)?)))
    }
}

/// Reads requests and sends responses until either side closes the connection.
async fn serve_connection(
    service: Receiver,
    mut requests: Streaming<PeerFrame>,
    answers: mpsc::Sender<PeerMessage>,
) {
    // `in_order` starts the futures in the order in which they were added. This keeps appends in order.
    let mut under_way = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(answer) = next_of(&mut under_way) => {
                if answers.send(answer).await.is_err() {
                    return;
                }
            }
            frame = requests.message(), if under_way.len() < CONNECTION_REQUESTS_MAX => match frame {
                Ok(Some(frame)) => under_way.extend(frame.messages.into_iter().map(|request| in_order(service.handle(request)))),
                Ok(None) | Err(_) => return,
            },
        }
    }
}
