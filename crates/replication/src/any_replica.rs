//! One replica of one group: openraft around a machine.
//!
//! Functions with much code return boxed futures. rustc compiles the body of an `async fn` in each crate that awaits it.

use crate::{
    checkpoint::Checkpointer,
    codec,
    erased::{AnyMachine, Outcome},
    host::{Checkpointed, ReplicaHost, StartError},
    log_store::LogStore,
    machine::Position,
    peer_handler::Handler,
    problems::Problems,
    raft_types::{CommandBytes, Types},
    row_store::RowStore,
    segments::{SegmentError, SegmentFiles, SegmentsKept},
    standing::Followed,
    state_machine::StateMachine,
};
use afdg_proto::pb::internal::PeerKind;
use afdg_types::{
    planted::{Bug, planted, simulating},
    segments::SegmentId,
};
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use openraft::{
    Raft, ReadPolicy, ServerState,
    async_runtime::WatchReceiver,
    error::{ClientWriteError, LinearizableReadError, RaftError},
    impls::ProgressResponder,
};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

pub(crate) type GroupRaft = Raft<Types, StateMachine>;

/// Leadership of a group, as known to this replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lead {
    pub term: u64,
    pub leader: Option<u64>,
    /// `true` if this replica leads in `term`.
    pub is_mine: bool,
}

/// Why a write or a read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// Nothing was done. `hint` is the leader's id, if known.
    #[error("this replica does not lead")]
    NotLeader { hint: Option<u64> },
    /// The command may or may not take effect.
    #[error("leadership was lost before the outcome was known")]
    Unknown,
    /// The replica has stopped. A command that was already proposed may still take effect.
    #[error("the replica has stopped: {0}")]
    Stopped(String),
}

/// A replica without the type of its machine. Cheap to clone.
#[derive(Clone)]
pub struct AnyReplica {
    raft: GroupRaft,
    group: u64,
    rows: Arc<RowStore>,
    segments: Arc<SegmentFiles>,
    log: LogStore,
    checkpointer: Checkpointer,
    lead: watch::Receiver<Lead>,
    followed: Followed,
    /// This replica has a log of its own, or has received all of its group's. See [`Self::has_followed`].
    is_complete: Arc<AtomicBool>,
    host: ReplicaHost,
    /// Cancelled once the replica has stopped, and applies nothing more.
    stopped: CancellationToken,
}

/// Interval at which a new replica checks whether it may stand for election.
const LOOK_FOLLOWED_EVERY: Duration = Duration::from_millis(100);

impl AnyReplica {
    pub(crate) fn start<'a>(
        host: &'a ReplicaHost,
        group: u64,
        machine: Box<dyn AnyMachine>,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        async move {
            let (log, rows, known) = host.open_group(group)?;
            host.reconcile_segments(group, &rows).await?;
            Self::start_on(host, group, machine, (log, rows), known).await
        }
        .boxed()
    }

    async fn start_on(
        host: &ReplicaHost,
        group: u64,
        machine: Box<dyn AnyMachine>,
        (log, rows): (LogStore, Arc<RowStore>),
        known: bool,
    ) -> Result<Self, StartError> {
        // A replica without a log counts as new, with no promise to a leader that it must keep.
        let votes_from = Instant::now() + if known { host.vote_pause() } else { Duration::ZERO };
        let promised = known.then(|| log.clone());
        let failed = |error: &dyn std::fmt::Display| StartError::Group { group, why: error.to_string() };
        let checkpointer = host.storage().checkpointer().clone();
        let witness = (group, host.witness());
        let mut state_machine = StateMachine::open(
            machine,
            Arc::clone(&rows),
            checkpointer.clone(),
            witness,
            host.measurements(),
        )
        .map_err(|error| failed(&error))?;
        let stopped = state_machine.watch_end();
        let networks = host.peers().networks(group, log.clone());
        let raft = Raft::new(host.server_id(), host.raft_config(), networks, log.clone(), state_machine)
            .await
            .map_err(|error| failed(&error))?;
        let lead = watch_lead(host, group, &raft);
        let followed = Followed::default();
        let replica = Self {
            raft,
            group,
            rows,
            segments: host.segments(group),
            log,
            checkpointer,
            lead,
            followed: followed.clone(),
            is_complete: Arc::new(AtomicBool::new(known)),
            host: host.clone(),
            stopped: stopped.clone(),
        };
        let elections = replica.clone();
        host.tasks().spawn("allow-elections", afdg_runtime::OnEnd::PanicStopsServer, async move {
            tokio::time::sleep_until(votes_from).await;
            if known && elections.host.expects_old_copies() && !planted(Bug::OlderCopyElected) {
                elections.stopped.run_until_cancelled(elections.await_newest()).await;
            }
            while !elections.is_complete.load(Ordering::Relaxed) && !elections.has_followed() {
                if elections.stopped.is_cancelled() {
                    return;
                }
                tokio::time::sleep(LOOK_FOLLOWED_EVERY).await;
            }
            elections.allow_elections();
        });
        let (raft, rows, tasks) = (replica.raft.clone(), Arc::clone(&replica.rows), host.tasks().clone());
        let copying = Arc::default();
        let log = replica.log.clone();
        let handler = Handler {
            group,
            raft,
            rows,
            log,
            promised,
            tasks,
            followed,
            votes_from,
            copying,
            is_complete: Arc::clone(&replica.is_complete),
            host: host.clone(),
            stopped,
        };
        host.register(group, Arc::new(handler), &replica);
        Ok(replica)
    }

    pub fn group(&self) -> u64 {
        self.group
    }

    /// Committed and applied rows.
    pub fn rows(&self) -> &Arc<RowStore> {
        &self.rows
    }

    /// Returns exactly this range of a segment's applied bytes. The caller verifies their checksums.
    pub fn read_segment(
        &self,
        id: SegmentId,
        position: u64,
        length: usize,
    ) -> BoxFuture<'_, Result<Bytes, SegmentError>> {
        self.segments.read(id, position, length).boxed()
    }

    /// Reports a wrong checksum in a segment. The file is verified in the background, and repaired from a peer.
    pub fn report_damaged_segment(&self, id: SegmentId) {
        self.segments.report_damage(id);
    }

    /// Keeps the present segments readable until the guard is dropped, including those that were just deleted. Call this
    /// directly after taking a snapshot of the rows.
    pub fn keep_segments(&self) -> SegmentsKept {
        self.segments.keep()
    }

    /// Returns `true` if this replica belongs to a group that was formed.
    pub fn is_initialized(&self) -> BoxFuture<'_, bool> {
        async move { self.raft.is_initialized().await.unwrap_or(false) }.boxed()
    }

    /// Notes that the group has never had other members. So the replica may stand for election without having followed a leader.
    pub fn note_new_group(&self) {
        self.is_complete.store(true, Ordering::Relaxed);
    }

    fn allow_elections(&self) {
        self.is_complete.store(true, Ordering::Relaxed);
        self.raft.runtime_config().elect(true);
    }

    /// Forms the group with these members. Does nothing if the group was formed before.
    pub fn initialize(&self, members: BTreeSet<u64>) -> BoxFuture<'_, Result<(), WriteError>> {
        async move {
            if self.is_initialized().await {
                return Ok(());
            }
            self.allow_elections();
            match self.raft.initialize(members).await {
                Ok(()) | Err(RaftError::APIError(openraft::error::InitializeError::NotAllowed(_))) => Ok(()),
                Err(error) => Err(WriteError::Stopped(error.to_string())),
            }
        }
        .boxed()
    }

    pub(crate) fn write_in_term(
        &self,
        term: u64,
        command: Bytes,
    ) -> BoxFuture<'_, Result<Outcome, WriteError>> {
        async move {
            let leader = crate::raft_types::LogId::new_term_index(term, 0);
            let (responder, complete) = ProgressResponder::complete_only();
            let submitted = self
                .raft
                .write(CommandBytes(command.clone()))
                .with_leader(*leader.committed_leader_id())
                .responder(responder);
            submitted.await.map_err(|error| WriteError::Stopped(error.to_string()))?;
            match complete.await {
                Ok(Ok(response)) => response.data.0.ok_or(WriteError::Unknown),
                Ok(Err(_)) | Err(_) => {
                    if simulating() {
                        tokio::spawn(straggle(self.raft.clone(), command));
                    }
                    Err(WriteError::Unknown)
                }
            }
        }
        .boxed()
    }

    pub(crate) fn write(&self, command: Bytes) -> BoxFuture<'_, Result<Outcome, WriteError>> {
        async move {
            if let Err(error) = &self.raft.metrics().borrow_watched().running_state {
                return Err(WriteError::Stopped(error.to_string()));
            }
            let response = self.raft.client_write(CommandBytes(command)).await.map_err(failed_write)?;
            response.data.0.ok_or(WriteError::Unknown)
        }
        .boxed()
    }

    /// Waits until the rows include everything that was acknowledged before the call. Fails if this replica does not lead.
    ///
    /// Relies on the leader's lease if it is valid, and otherwise confirms leadership with a quorum.
    pub fn linearize(&self) -> BoxFuture<'_, Result<(), WriteError>> {
        async move {
            if planted(Bug::ReadWithoutLease) {
                return Ok(());
            }
            match read_index(&self.raft).await {
                Ok(_) => Ok(()),
                Err(RaftError::Fatal(error)) => Err(WriteError::Stopped(error.to_string())),
                Err(RaftError::APIError(_)) => Err(WriteError::NotLeader { hint: self.lead.borrow().leader }),
            }
        }
        .boxed()
    }

    /// Waits until the rows include everything that was acknowledged before the call. If another replica leads, asks it for
    /// the end of the acknowledged entries. Waits for as long as that one does not respond.
    pub fn catch_up(&self) -> BoxFuture<'_, Result<(), WriteError>> {
        async move {
            let lead = *self.lead.borrow();
            let leader = match lead.leader {
                Some(leader) if !lead.is_mine => leader,
                _ => return self.linearize().await,
            };
            let not_leader = || WriteError::NotLeader { hint: Some(leader) };
            let response =
                self.host.peers().links.request(leader, self.group, PeerKind::ReadIndex, Bytes::new());
            let response = response.await.map_err(|_| not_leader())?;
            let index = codec::decode_read_index(&response).map_err(|_| not_leader())?;
            let applied = self.raft.wait(None).applied_index_at_least(Some(index), "a stale read").await;
            applied.map(drop).map_err(|error| WriteError::Stopped(error.to_string()))
        }
        .boxed()
    }

    pub fn lead(&self) -> watch::Receiver<Lead> {
        self.lead.clone()
    }

    pub fn current_lead(&self) -> Lead {
        *self.lead.borrow()
    }

    /// Returns the position of the last applied entry.
    pub fn applied(&self) -> Position {
        let metrics = self.raft.data_metrics();
        let applied = metrics.borrow_watched().last_applied;
        applied.map_or_else(Position::default, |id| Position {
            term: id.committed_leader_id().term,
            index: id.index(),
        })
    }

    /// Returns the position of the last entry in the log. Of several replicas, the one with the greatest term and index
    /// has all committed entries that the others have.
    pub fn log_end(&self) -> Position {
        let last = self.log.last_id();
        last.map_or_else(Position::default, |id| Position {
            term: id.committed_leader_id().term,
            index: id.index(),
        })
    }

    pub(crate) fn log(&self) -> &LogStore {
        &self.log
    }

    pub(crate) fn metrics(
        &self,
    ) -> openraft::type_config::alias::WatchReceiverOf<Types, openraft::RaftMetrics<Types>> {
        self.raft.metrics()
    }

    pub(crate) fn raft(&self) -> &GroupRaft {
        &self.raft
    }

    pub(crate) fn host(&self) -> &ReplicaHost {
        &self.host
    }

    pub(crate) fn server_id(&self) -> u64 {
        self.host.server_id()
    }

    pub(crate) fn followed(&self) -> &Followed {
        &self.followed
    }

    /// Returns the last errors of requests to peers.
    pub(crate) fn problems(&self) -> &Problems {
        &self.host.peers().problems
    }

    /// Returns the ids of the group's members.
    pub fn members(&self) -> BTreeSet<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().collect()
    }

    /// Returns `true` if checkpoints don't keep up with the applied entries, so that memory and the log would
    /// grow.
    pub fn storage_is_behind(&self) -> bool {
        self.host.is_behind(self.rows.dirty_bytes(), self.log.bytes())
    }

    /// Returns `true` if writes that can wait should do so, long before [`Self::storage_is_behind`] refuses all others.
    pub fn storage_is_busy(&self) -> bool {
        const EARLIER: usize = 3;
        self.host.is_behind(EARLIER * self.rows.dirty_bytes(), EARLIER * self.log.bytes())
            || self.host.is_memory_full()
    }

    /// Returns `true` if a majority of the group's members have disk space for more entries, as last
    /// reported.
    pub fn majority_has_disk_space(&self) -> bool {
        let members = self.members();
        let with_space = members.iter().filter(|server| self.host.has_disk_space(**server)).count();
        members.is_empty() || 2 * with_space > members.len()
    }

    /// Returns `true` if the disk and the log of `server`, another member of the group, let it take writes as the leader,
    /// as last reported.
    pub fn has_room_to_lead(&self, server: u64) -> bool {
        self.host.has_disk_space(server) && !self.host.peers().links.has_full_log(server)
    }

    /// Returns the size of the segments of topics.
    pub fn segment_bytes(&self) -> u64 {
        self.segments.bytes()
    }

    /// Asks `to` to take over leadership. Returns before the transfer is complete.
    ///
    /// Does nothing if `to` is this replica, because openraft would wait forever for such a transfer.
    pub fn transfer_leader(&self, to: u64) -> BoxFuture<'_, Result<(), WriteError>> {
        async move {
            if to == self.host.server_id() {
                return Ok(());
            }
            self.raft
                .trigger()
                .transfer_leader(to)
                .await
                .map_err(|error| WriteError::Stopped(error.to_string()))
        }
        .boxed()
    }

    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        async move {
            self.host.unregister(self.group);
            if let Err(error) = self.raft.shutdown().await {
                tracing::warn!(group = self.group, %error, "a replica did not stop cleanly");
            }
        }
        .boxed()
    }

    /// Stops this replica, and waits for the task that applies entries and installs snapshots. openraft does not wait for it.
    async fn shutdown_fully(&self) {
        self.shutdown().await;
        self.stopped.cancelled().await;
    }

    pub(crate) fn continue_alone(
        &self,
        known_term: u64,
        machine: Box<dyn AnyMachine>,
    ) -> BoxFuture<'_, Result<Self, StartError>> {
        async move {
            self.shutdown_fully().await;
            let appended = self.log.append_only_member(self.server_id(), known_term).await;
            appended.map_err(|error| StartError::Group { group: self.group, why: error.to_string() })?;
            let state = (self.log.clone(), Arc::clone(&self.rows));
            Self::start_on(&self.host, self.group, machine, state, true).await
        }
        .boxed()
    }

    /// Stops this replica and deletes its data, after it was removed from the group. The group's vote remains, so the
    /// replica may be added again later.
    pub fn leave(&self) -> BoxFuture<'_, Result<(), StartError>> {
        async move {
            self.shutdown_fully().await;
            self.host.delete_group(self.group, &self.log).await
        }
        .boxed()
    }

    /// Sends heartbeats if this replica leads.
    pub(crate) fn beat(&self) {
        if self.lead.borrow().is_mine {
            // Never waits, because other groups would wait too. The queue is full only if the group is very busy, and then
            // its entries replace heartbeats.
            let _ = tokio::task::unconstrained(self.raft.trigger().heartbeat()).now_or_never();
        }
    }
}

impl Checkpointed for AnyReplica {
    fn dirty_bytes(&self) -> usize {
        self.rows.dirty_bytes()
    }

    fn log_bytes(&self) -> usize {
        self.log.bytes()
    }

    fn stored_bytes(&self) -> u64 {
        self.rows.stored_bytes()
    }

    fn checkpoint(&self, previous: Option<u64>) -> BoxFuture<'_, Result<Option<u64>, String>> {
        async move {
            let mark = self.checkpointer.checkpoint(&self.rows).await.map_err(|error| error.to_string())?;
            let Some(mark) = mark else { return Ok(None) };
            let (applied, _) = codec::decode_mark(&mark).map_err(|error| error.to_string())?;
            // openraft purges only up to the last snapshot that it knows.
            self.raft.trigger().snapshot().await.map_err(|error| error.to_string())?;
            // A receiver of rows gets the following entries from the leader. Nothing would limit a follower's log.
            let is_needed = self.current_lead().is_mine && self.host.peers().copies.need_log(self.group);
            if let Some(upto) = previous.filter(|_| !is_needed) {
                self.raft.trigger().purge_log(upto).await.map_err(|error| error.to_string())?;
                let lead = self.current_lead();
                if lead.is_mine {
                    self.log.purge_requested(lead.term, upto);
                }
            }
            Ok(applied.map(|id| id.index()))
        }
        .boxed()
    }
}

/// Returns the index of the last entry that was acknowledged before the call, and waits until it is applied. Fails if this
/// replica does not lead.
pub(crate) async fn read_index(
    raft: &GroupRaft,
) -> Result<u64, RaftError<Types, LinearizableReadError<Types>>> {
    let last = match raft.ensure_linearizable(ReadPolicy::LeaseRead).await {
        Ok(last) => last,
        Err(_) => raft.ensure_linearizable(ReadPolicy::ReadIndex).await?,
    };
    Ok(last.index())
}

/// Returns `NotLeader` only if openraft refused the command before it appended the entry. After any other
/// error, another leader may still commit it.
fn failed_write(error: RaftError<Types, ClientWriteError<Types>>) -> WriteError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            WriteError::NotLeader { hint: forward.leader_id }
        }
        RaftError::APIError(_) | RaftError::Fatal(_) => WriteError::Unknown,
    }
}

/// Writes the command again as soon as this replica leads, in any term.
async fn straggle(raft: GroupRaft, command: Bytes) {
    const TRIES: u32 = 600;
    for _ in 0..TRIES {
        tokio::time::sleep(Duration::from_millis(20)).await;
        if raft.client_write(CommandBytes(command.clone())).await.is_ok() {
            return;
        }
    }
}

/// Publishes who leads the group, and stops the server if the replica dies.
fn watch_lead(host: &ReplicaHost, group: u64, raft: &GroupRaft) -> watch::Receiver<Lead> {
    let mut metrics = raft.server_metrics();
    let own = host.server_id();
    let tasks = host.tasks().clone();
    let raft = raft.clone();
    let witness = host.witness();
    let read = move |metrics: &openraft::type_config::alias::WatchReceiverOf<
        Types,
        openraft::metrics::RaftServerMetrics<Types>,
    >| {
        let metrics = metrics.borrow_watched();
        Lead {
            term: metrics.vote.leader_id.term,
            leader: metrics.current_leader,
            is_mine: metrics.state == ServerState::Leader && metrics.current_leader == Some(own),
        }
    };
    let (sender, lead) = watch::channel(read(&metrics));
    host.tasks().spawn("watch-lead", afdg_runtime::OnEnd::Finish, async move {
        while metrics.changed().await.is_ok() {
            let now = read(&metrics);
            if now.is_mine {
                witness.led(group, now.term);
            }
            sender.send_if_modified(|lead| std::mem::replace(lead, now) != now);
        }
        sender.send_replace(Lead::default());
        let why = match raft.metrics().borrow_watched().running_state.clone() {
            Err(openraft::error::Fatal::Stopped) => return,
            Err(error) => error.to_string(),
            // openraft always publishes why it ends, except after a panic.
            Ok(()) => "openraft panicked".to_owned(),
        };
        tracing::error!(group, why, "a replica died");
        tasks.fail(format!("the replica of group {group} died: {why}"));
    });
    lead
}
