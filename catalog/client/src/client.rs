//! Finds the catalog's leader and sends requests to it.

use afdg_proto::{
    peer_auth::{PeerToken, ShowToken},
    status::to_call_error,
};
use afdg_runtime::{Net, channel_to};
use afdg_types::{Backoff, CallError, FailedAttempts, GridError, Reason, Retry, Role};
use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, future::Future, sync::Arc, time::Duration};
use tokio::time::Instant;
use tonic::{Response, Status, service::interceptor::InterceptedService, transport::Channel};

/// Timeout of one connection attempt.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// Time after which a request that is still retried is logged.
const TOLD_AFTER: Duration = Duration::from_secs(4);
/// Redirects to the leader that are followed without a pause. After more, the servers disagree and need time.
const REDIRECTS_MAX: u32 = 3;
/// Maximum number of announced addresses that are kept. The catalog has at most five servers.
pub(crate) const SERVERS_MAX: usize = 8;
/// Metadata key of `NOT_LEADER` errors: the address of the leader.
const LEADER_ADDRESS: &str = "leader_address";
/// Metadata key of the error if an admin action was recorded and then failed. A retry would be another
/// action.
const AUDIT_INDEX: &str = "audit_index";

/// A client of the catalog. Cheap to clone: clones share their connections and the known leader.
#[derive(Clone)]
pub struct CatalogClient {
    inner: Arc<Inner>,
}

struct Inner {
    net: Arc<dyn Net>,
    token: PeerToken,
    /// Addresses for the first contact. After that, the catalog announces the current addresses of its
    /// servers.
    configured: Vec<String>,
    known: Mutex<Known>,
}

struct Known {
    /// Addresses of the catalog servers: first those that the catalog has announced, then the configured
    /// ones.
    addresses: Vec<String>,
    /// Channels to these addresses, and to the leader's address if a server has named another one.
    channels: BTreeMap<String, Channel>,
    leader: Option<String>,
    /// Index in `addresses` of the server to try while no leader is known. Wraps around.
    next: usize,
}

/// A channel that sends the peer token with every request.
pub(crate) type PeerChannel = InterceptedService<Channel, ShowToken>;

/// The given addresses can't be those of catalog servers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the catalog's addresses are wrong: {0}")]
pub struct InvalidAddresses(String);

/// Whether a request with an unknown outcome may be retried.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// Always, because a repeated request does no harm.
    Always,
    /// Always, because the catalog recognizes a repeated change. If an attempt may have taken effect, the error says so.
    Recognized,
    /// Only if the request has certainly had no effect.
    Unapplied,
}

impl CatalogClient {
    /// Creates a client. `addresses` (`host:port`) must contain at least one catalog server that is up.
    pub fn new(
        net: Arc<dyn Net>,
        addresses: Vec<String>,
        token: PeerToken,
    ) -> Result<Self, InvalidAddresses> {
        if addresses.is_empty() {
            return Err(InvalidAddresses("no catalog server is given".to_owned()));
        }
        let channels: Result<BTreeMap<_, _>, _> = addresses
            .iter()
            .map(|address| match channel_to(&net, Role::Catalog, address, CONNECT_LIMIT) {
                Ok(channel) => Ok((address.clone(), channel)),
                Err(error) => Err(InvalidAddresses(error.to_string())),
            })
            .collect();
        let known = Known { addresses: addresses.clone(), channels: channels?, leader: None, next: 0 };
        Ok(Self { inner: Arc::new(Inner { net, token, configured: addresses, known: Mutex::new(known) }) })
    }

    /// Returns the address at index `place`, which wraps around, and its channel.
    pub(crate) fn server(&self, place: usize) -> Option<(String, PeerChannel)> {
        let known = self.known();
        let address = known.addresses.get(place % known.addresses.len().max(1))?;
        let channel = known.channels.get(address)?.clone();
        Some((address.clone(), self.shown(channel)))
    }

    /// Returns the addresses of all known catalog servers.
    pub fn addresses(&self) -> Vec<String> {
        self.known().addresses.clone()
    }

    /// Takes over the addresses that the catalog has announced for its servers, if there are any.
    pub(crate) fn learn(&self, said: impl Iterator<Item = String>) {
        let mut addresses: Vec<String> = said.take(SERVERS_MAX).collect();
        if addresses.is_empty() {
            return;
        }
        addresses.extend(
            self.inner
                .configured
                .iter()
                .filter(|known| !addresses.contains(known))
                .cloned()
                .collect::<Vec<_>>(),
        );
        let mut known = self.known();
        if known.addresses == addresses {
            return;
        }
        addresses.retain(|address| {
            let channel = || channel_to(&self.inner.net, Role::Catalog, address, CONNECT_LIMIT).ok();
            let Some(channel) = known.channels.get(address).cloned().or_else(channel) else { return false };
            known.channels.insert(address.clone(), channel);
            true
        });
        let leader = known.leader.clone();
        known.channels.retain(|address, _| addresses.contains(address) || leader.as_ref() == Some(address));
        known.addresses = addresses;
    }

    /// Sends a request to the leader. Follows redirects and retries until the leader has responded or the
    /// timeout `within` has expired. `attempt_limit` is the timeout of one attempt.
    pub(crate) async fn ask_leader<T, F, Fut>(
        &self,
        within: Duration,
        attempt_limit: Duration,
        repeat: Repeat,
        ask: F,
    ) -> Result<T, GridError>
    where
        F: Fn(PeerChannel) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let began = Instant::now();
        let deadline = began + within;
        let mut failures = 0;
        let mut redirects = 0;
        let mut told = false;
        let mut failed = FailedAttempts::default();
        loop {
            let (address, channel) = self.pick()?;
            let attempt_began = Instant::now();
            let limit = attempt_limit.min(deadline.saturating_duration_since(attempt_began));
            let error = match tokio::time::timeout(limit, ask(channel)).await {
                Ok(Ok(response)) => {
                    self.known().leader = Some(address);
                    return Ok(response.into_inner());
                }
                Ok(Err(status)) => read_status(&status, &address),
                Err(_) => GridError::new(
                    Reason::OutcomeUnknown,
                    format!("the catalog server {address} has not answered within {} ms", limit.as_millis()),
                ),
            };
            let recorded = error.metadata.contains_key(AUDIT_INDEX);
            let again = match error.retry() {
                _ if recorded && repeat == Repeat::Unapplied => false,
                Retry::Never => false,
                Retry::Same | Retry::Elsewhere => true,
                Retry::Unknown => repeat != Repeat::Unapplied,
            };
            if !again {
                return Err(error);
            }
            failed.add(error.clone(), attempt_began..Instant::now());
            if self.look_elsewhere(&error, &address) && redirects < REDIRECTS_MAX {
                redirects += 1;
                continue;
            }
            redirects = 0;
            failures += 1;
            let pause = BACKOFF.pause(failures);
            if Instant::now() + pause >= deadline {
                let reported =
                    if repeat == Repeat::Recognized { failed.outcome() } else { failed.most_telling() };
                return Err(reported.unwrap_or(error));
            }
            tokio::time::sleep(pause).await;
            // Not logged earlier, because a catalog that has just started has to elect its leader first.
            if began.elapsed() > TOLD_AFTER && !told {
                told = true;
                tracing::warn!(%error, "the catalog has not done what it was asked; asking on");
            }
        }
    }

    /// Returns the leader if it is known, otherwise the next server to try.
    fn pick(&self) -> Result<(String, PeerChannel), GridError> {
        let mut known = self.known();
        let next = known.addresses.get(known.next % known.addresses.len().max(1)).cloned();
        let Some(address) = known.leader.clone().or(next) else {
            return Err(GridError::new(Reason::Internal, "no catalog server is configured"));
        };
        if let Some(channel) = known.channels.get(&address) {
            return Ok((address, self.shown(channel.clone())));
        }
        // A server has named this address. Only one such channel is kept, so that wrong addresses can't
        // accumulate.
        let channel = match channel_to(&self.inner.net, Role::Catalog, &address, CONNECT_LIMIT) {
            Ok(channel) => channel,
            Err(error) => {
                known.leader = None;
                return Err(GridError::new(
                    Reason::NoLeader,
                    format!("the leader's address is wrong: {error}"),
                ));
            }
        };
        let Known { addresses, channels, .. } = &mut *known;
        channels.retain(|address, _| addresses.contains(address));
        channels.insert(address.clone(), channel.clone());
        Ok((address, self.shown(channel)))
    }

    /// Selects the server to ask after `address` has failed. Returns `true` if the error names the leader.
    fn look_elsewhere(&self, error: &GridError, address: &str) -> bool {
        let mut known = self.known();
        if error.reason == Reason::NotReady {
            // Only the leader returns this error.
            return false;
        }
        let named = error.metadata.get(LEADER_ADDRESS).filter(|named| !named.is_empty() && *named != address);
        known.leader = named.cloned();
        // A redirect does not move the position. Otherwise, an outdated server that names the server before it in the
        // list would hide all others.
        if known.addresses.get(known.next % known.addresses.len().max(1)).is_some_and(|next| next == address)
        {
            known.next = known.next.wrapping_add(1);
        }
        named.is_some()
    }

    fn shown(&self, channel: Channel) -> PeerChannel {
        InterceptedService::new(channel, ShowToken(self.inner.token.clone()))
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.inner.known.lock()
    }
}

/// Converts the error of a failed attempt. Without a connection, the request has had no effect.
fn read_status(status: &Status, address: &str) -> GridError {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            let message = format!("no connection to the catalog server {address}: {error}");
            return GridError::new(Reason::Unreachable, message);
        }
        source = error.source();
    }
    match to_call_error(status) {
        CallError::Grid(error) => error,
        CallError::Agent(error) => GridError::new(Reason::Internal, error.message),
    }
}
