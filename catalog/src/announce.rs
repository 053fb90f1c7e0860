//! Announcements between catalog servers: each server sends its address to all others once a second.
//!
//! Raft alone is not sufficient. If a server has another address after a restart, the others still connect to
//! the old address, and the server never learns the leader. The leader's response to an announcement also
//! contains cluster time.
//!
//! Every response names the catalog's servers, so a new server finds the leader through any member. A server that is
//! not confirmed also announces itself to the addresses of its own id. If a member answers there, this server is a
//! duplicate, and stops.

use crate::{confirmation::Confirmation, log::CatalogLog, reach::innermost, services::all_servers};
use afdg_catalog_machine::CatalogState;
use afdg_proto::{
    pb::internal::{AnnounceRequest, AnnounceResponse, DiskReport, catalog_client::CatalogClient},
    peer_auth::{PeerToken, ShowToken},
};
use afdg_replication::{Addresses, DiskSpace};
use afdg_runtime::{ClusterClock, Net, Tasks, channel_to};
use afdg_types::Role;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tonic::{service::interceptor::InterceptedService, transport::Channel};

const ANNOUNCE_EVERY: Duration = Duration::from_secs(1);
/// Retry interval while the other server can't be reached.
const TRY_AGAIN: Duration = Duration::from_millis(250);
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// Interval at which a server checks that it is a working member. Longer than a start or an election takes.
const CHECK_MEMBERSHIP_EVERY: Duration = Duration::from_secs(5);
/// Interval at which the same reasons for not being a member are logged again.
const WARN_AGAIN: Duration = Duration::from_secs(60);

pub(crate) fn disk_report(space: &DiskSpace) -> DiskReport {
    let (free_bytes, total_bytes) = (space.free_bytes(), space.total_bytes());
    DiskReport {
        free_bytes,
        total_bytes,
        reserved_bytes: Some(space.reserved_bytes()),
        is_short: space.is_short(),
    }
}

pub(crate) struct Announcer {
    pub(crate) id: u64,
    /// Identifies this start of the server.
    pub(crate) instance: u64,
    /// Address of this server, as configured.
    pub(crate) address: String,
    pub(crate) addresses: Addresses,
    pub(crate) state: watch::Receiver<Arc<CatalogState>>,
    pub(crate) log: Arc<dyn CatalogLog>,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) disk_space: DiskSpace,
    pub(crate) reloads: afdg_runtime::Reloads,
    pub(crate) net: Arc<dyn Net>,
    pub(crate) token: PeerToken,
    /// The newest format version that this server can read.
    pub(crate) format_version: u32,
    pub(crate) confirmation: Confirmation,
    pub(crate) tasks: Tasks,
    /// The configured servers, and those that responses have named.
    pub(crate) named: watch::Sender<BTreeSet<u64>>,
    /// By server: why the last announcement has failed, or the obstacle in its response.
    pub(crate) obstacles: Mutex<BTreeMap<u64, String>>,
}

type Stub = CatalogClient<InterceptedService<Channel, ShowToken>>;

impl Announcer {
    /// Returns when the server stops.
    pub(crate) async fn run(self) {
        let started = Instant::now();
        tokio::select! {
            () = self.tell_all(started) => {}
            () = self.look_for_duplicate(started) => {}
            () = self.warn_while_outside() => {}
        }
    }

    /// Announces this server to all others, including those that it learns of later.
    async fn tell_all(&self, started: Instant) {
        let (mut state, mut named) = (self.state.clone(), self.named.subscribe());
        let mut told = BTreeSet::from([self.id]);
        let mut telling = FuturesUnordered::new();
        loop {
            let servers = all_servers(&named.borrow_and_update(), &state.borrow_and_update());
            telling
                .extend(servers.into_iter().filter(|id| told.insert(*id)).map(|id| self.tell(id, started)));
            tokio::select! {
                changed = state.changed() => if changed.is_err() { return },
                _ = named.changed() => {}
                // A removed server can join again.
                Some(removed) = telling.next() => { told.remove(&removed); }
            }
        }
    }

    /// Announces this server to another one until that is removed. Returns the other server.
    async fn tell(&self, server: u64, started: Instant) -> u64 {
        let mut link: Option<(String, Result<Stub, String>)> = None;
        let mut place = 0;
        while !self.state.borrow().removed_servers.contains_key(&server) {
            let candidates = self.addresses.candidates(server);
            let Some(address) = candidates.get(place % candidates.len().max(1)) else {
                sleep(ANNOUNCE_EVERY).await;
                continue;
            };
            link.take_if(|(linked, _)| linked != address);
            let stub = link.get_or_insert_with(|| (address.clone(), self.connect(address))).1.clone();
            let (is_heard, obstacle) = match self.announce(stub, started).await {
                Ok(answer) if answer.server == server => (true, answer.obstacle),
                Ok(answer) => (false, format!("server {} listens there", answer.server)),
                Err(why) => (false, why),
            };
            if obstacle.is_empty() {
                self.obstacles().remove(&server);
            } else {
                self.obstacles().insert(server, format!("server {server} at {address}: {obstacle}"));
            }
            place += usize::from(!is_heard);
            sleep(if is_heard { ANNOUNCE_EVERY } else { TRY_AGAIN }).await;
        }
        self.obstacles().remove(&server);
        server
    }

    /// Stops this server if a confirmed member has its id. Never returns.
    async fn look_for_duplicate(&self, started: Instant) {
        let mut addresses = self.addresses.candidates(self.id);
        loop {
            let asked = addresses.iter().map(|address| self.announce(self.connect(address), started));
            for (address, answer) in addresses.iter().zip(join_all(asked).await) {
                if answer.is_ok_and(|answer| answer.is_duplicate) {
                    self.tasks.fail(format!(
                        "catalog server {} already runs at {address}: give this server an unused 'id' and an empty \
                         data folder, or stop the other one first",
                        self.id
                    ));
                }
            }
            sleep(ANNOUNCE_EVERY).await;
            addresses =
                if self.confirmation.is_recent() { Vec::new() } else { self.addresses.candidates(self.id) };
        }
    }

    /// Logs why this server is no working member of the catalog. Never returns.
    async fn warn_while_outside(&self) {
        let mut warned: Option<(String, Instant)> = None;
        loop {
            sleep(CHECK_MEMBERSHIP_EVERY).await;
            if self.confirmation.is_recent() && self.log.members().contains(&self.id) {
                if warned.take().is_some() {
                    afdg_types::sometimes!("catalog: a server becomes a working member again");
                    tracing::info!("this server is a working member of the catalog now");
                }
                continue;
            }
            let mut why = self.obstacles().values().cloned().collect::<Vec<_>>().join("; ");
            if why.is_empty() {
                "the catalog has no leader, or this server still lacks its data".clone_into(&mut why);
            }
            if warned.as_ref().is_none_or(|(before, at)| *before != why || at.elapsed() >= WARN_AGAIN) {
                tracing::warn!(why, "this server is no working member of the catalog; trying on");
                warned = Some((why, Instant::now()));
            }
        }
    }

    fn connect(&self, address: &str) -> Result<Stub, String> {
        let channel =
            channel_to(&self.net, Role::Catalog, address, ANSWER_LIMIT).map_err(|error| error.to_string())?;
        Ok(CatalogClient::new(InterceptedService::new(channel, ShowToken(self.token.clone()))))
    }

    /// Sends one announcement, and takes time and addresses from the response.
    async fn announce(
        &self,
        stub: Result<Stub, String>,
        started: Instant,
    ) -> Result<AnnounceResponse, String> {
        let (mut stub, asked) = (stub?, Instant::now());
        let cluster_id = self.state.borrow().cluster.as_ref().map(|cluster| cluster.id.0.clone());
        let request = AnnounceRequest {
            server: self.id,
            address: self.address.clone(),
            applied_index: self.log.applied_index(),
            wall_ms: self.clock.wall_ms(),
            disk: Some(disk_report(&self.disk_space)),
            reload_problems: self.reloads.problems().into_iter().collect(),
            format_version: self.format_version,
            running_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
            instance: self.instance,
            cluster_id: cluster_id.unwrap_or_default(),
            program_version: afdg_types::PROGRAM_VERSION.to_owned(),
        };
        let answer =
            timeout(ANSWER_LIMIT, stub.announce(request)).await.map_err(|_| "no answer".to_owned())?;
        let answer = answer.map_err(|status| innermost(&status))?.into_inner();
        if answer.now_ms > 0 && !self.log.lead().borrow().is_mine {
            self.clock.measured(answer.now_ms, asked);
        }
        // A confirmed server has the current addresses in its own state.
        for other in answer.catalog.iter().filter(|_| !self.confirmation.is_recent()) {
            if !self.addresses.candidates(other.server).contains(&other.address) {
                self.addresses.hear(other.server, other.address.clone());
            }
            self.named.send_if_modified(|named| named.insert(other.server));
        }
        Ok(answer)
    }

    fn obstacles(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.obstacles.lock()
    }
}
