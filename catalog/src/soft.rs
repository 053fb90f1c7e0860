//! The soft state of the catalog's leader: the last contact with each node and each other catalog server,
//! their reports, and the results of reachability checks. It is not replicated.
//!
//! Soft state belongs to one term of leadership. A new leader starts with an empty state and counts every
//! lease from the start of its leadership. So no node is suspected because of heartbeats that went to the
//! previous leader.

use crate::{busy::Busy, hindrances::Hindrances, services::reloads::ReloadReports};
use afdg_catalog_machine::{DataSize, Space, limits::REPLICAS_MAX};
use afdg_proto::{pb::internal, shifts::ownership_from_wire};
use afdg_types::{Epoch, NodeId, RegionId, Term, shift::Ownership};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Notify, time::Instant};

/// Maximum number of reported members of a region's Raft group: all replicas, and a new one that is being added.
const MEMBERS_MAX: usize = REPLICAS_MAX as usize + 1;
/// A report of a later term is ignored if it is this much older than the leader's last report. A candidate may have died
/// before any other replica heard of its term.
const CANDIDATE_SILENT: Duration = Duration::from_secs(5);
/// Announcements used to measure a catalog server's clock. The one with the shortest delay counts.
const CLOCK_SAMPLES: usize = 8;

/// A node's report on one of its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) term: Term,
    pub(crate) leads: bool,
    pub(crate) applied_index: u64,
    pub(crate) agents_active: u64,
    /// The region's other replicas, if this replica leads.
    pub(crate) followers: Vec<internal::FollowerReport>,
    /// The nodes whose replicas vote, if this replica leads and the membership is committed. Empty otherwise.
    pub(crate) voters: BTreeSet<NodeId>,
    pub(crate) is_restoring: bool,
    /// `None` until the replica's rows list its slots.
    pub(crate) ownership: Option<Arc<Ownership>>,
    pub(crate) stored_bytes: u64,
    /// The size of a copy of this replica.
    pub(crate) size: DataSize,
    pub(crate) busy_percent: u32,
    /// Term and index of the last entry in the log. `None` if the replica does not run, or its program is earlier.
    pub(crate) log_end: Option<(u64, u64)>,
    /// The replica leads, but serves nothing, because its slots contradict the state of this epoch.
    pub(crate) waiting_epoch: Option<Epoch>,
}

impl Report {
    /// Returns a value that is greatest for the newest of a region's replicas.
    pub(crate) fn recency(&self) -> impl Ord + use<> {
        (self.log_end, self.applied_index)
    }

    /// Returns `true` if the replica runs, and has never received an entry.
    pub(crate) fn is_blank(&self) -> bool {
        self.log_end == Some((0, 0))
    }
}

impl From<&internal::ReplicaReport> for Report {
    fn from(wire: &internal::ReplicaReport) -> Self {
        Self {
            term: Term(wire.term),
            leads: wire.leads,
            applied_index: wire.applied_index,
            agents_active: wire.agents_active,
            followers: wire.followers.iter().take(MEMBERS_MAX).cloned().collect(),
            voters: wire.voters.iter().take(MEMBERS_MAX).map(|node| NodeId(*node)).collect(),
            is_restoring: wire.is_restoring,
            // A record that this program can't read must not cost the node its lease.
            ownership: ownership_from_wire(&wire.ownership).ok().flatten().map(Arc::new),
            stored_bytes: wire.stored_bytes,
            size: DataSize {
                row_bytes: wire.stored_bytes.saturating_add(wire.dirty_bytes),
                segment_bytes: wire.segment_bytes,
            },
            busy_percent: wire.busy_percent,
            log_end: wire.is_started.then_some((wire.log_term, wire.log_index)),
            waiting_epoch: (wire.waiting_epoch > 0).then_some(Epoch(wire.waiting_epoch)),
        }
    }
}

/// The last heartbeat of a node.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(crate) at: Instant,
    pub(crate) wal_bytes: u64,
    /// Empty unless the log is so long that the node refuses writes.
    pub(crate) regions_filling_log: Vec<RegionId>,
    pub(crate) memory_bytes: u64,
    pub(crate) disk: internal::DiskReport,
    pub(crate) clock_ahead_ms: i64,
    /// The node may run on an old copy of its data.
    pub(crate) accepts_older_data: bool,
    pub(crate) replicas: BTreeMap<RegionId, Report>,
    /// Replicas that have moved away, and those of removed regions. After a loss, they may be the last copies.
    pub(crate) unlisted: BTreeMap<RegionId, Report>,
    /// Regions of which the node has data that it has to delete. `None` until the node has reported its replicas.
    pub(crate) old_replicas: Option<BTreeSet<RegionId>>,
    /// Reported regions that only a lost catalog knew, each with the number of its last shift.
    pub(crate) unknown_regions: BTreeMap<RegionId, u64>,
    pub(crate) process: Arc<internal::ProcessReport>,
}

impl Seen {
    /// Returns `None` if the disk does not report its size.
    pub(crate) fn space(&self) -> Option<Space> {
        let internal::DiskReport { free_bytes, total_bytes, reserved_bytes, .. } = self.disk;
        (total_bytes > 0).then_some(Space { free_bytes, reserved_bytes: reserved_bytes? })
    }
}

/// The last announcement of another catalog server.
#[derive(Clone, Debug)]
pub(crate) struct SeenServer {
    pub(crate) at: Instant,
    pub(crate) address: String,
    pub(crate) applied_index: u64,
    pub(crate) disk: internal::DiskReport,
    /// Newest version of the replicated formats that the server can read.
    pub(crate) format_version: u32,
    pub(crate) program_version: String,
    /// Cluster time at which the server was started. `None` while cluster time is unknown.
    pub(crate) started_ms: Option<u64>,
    /// How far the server's wall clock was ahead of cluster time, for each recent announcement. Each value is
    /// too low by the delay of the announcement, so the highest one is the most accurate.
    clock_ahead_ms: VecDeque<i64>,
}

impl SeenServer {
    pub(crate) fn clock_ahead_ms(&self) -> i64 {
        self.clock_ahead_ms.iter().copied().max().unwrap_or(0)
    }
}

/// Whether the leader can connect to a server at its announced address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reached {
    pub(crate) address: String,
    /// The error says why the server can't be reached. A server that was reachable before counts as reachable
    /// until all attempts have failed for [`UNREACHABLE_AFTER`].
    pub(crate) result: Result<(), String>,
    /// Time of the last attempt.
    at: Instant,
    /// Time of the first failed attempt since the last successful one.
    failing_since: Option<Instant>,
}

/// Interval between checks of a reachable server.
const TRY_REACHED_EVERY: Duration = Duration::from_secs(5);
const UNREACHABLE_AFTER: Duration = Duration::from_secs(10);

impl Reached {
    /// Records the result of an attempt. `before` is the previous result for the same server and address. If
    /// there is none, `counts` says whether the server counts as reachable.
    pub(crate) fn new(
        before: Option<&Reached>,
        counts: bool,
        address: String,
        result: Result<(), String>,
        now: Instant,
    ) -> Self {
        let Err(why) = result else { return Self { address, result, at: now, failing_since: None } };
        let since = before.and_then(|before| before.failing_since).unwrap_or(now);
        let was_reached = before.map_or(counts, |before| before.result.is_ok());
        let is_tolerated = was_reached && now.saturating_duration_since(since) < UNREACHABLE_AFTER;
        let result = if is_tolerated { Ok(()) } else { Err(why) };
        Self { address, result, at: now, failing_since: Some(since) }
    }

    /// Returns `true` if the next attempt is due.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.failing_since.is_some() || now.saturating_duration_since(self.at) >= TRY_REACHED_EVERY
    }
}

/// A copy of the soft state.
#[derive(Clone, Debug)]
pub(crate) struct View {
    /// Time from which leases count: the start of this leadership, or the end of this process's last pause.
    pub(crate) since: Instant,
    pub(crate) nodes: BTreeMap<NodeId, Seen>,
    /// Time of the last contact with each node's registrant: the process that registered last as that node.
    registrants_heard: BTreeMap<NodeId, Instant>,
    /// Highest number of records that each node has reported for its write-ahead log.
    pub(crate) log_records: BTreeMap<NodeId, u64>,
    /// The other servers of the catalog.
    pub(crate) servers: BTreeMap<u64, SeenServer>,
    /// Results of reachability checks, by data name.
    pub(crate) reached: BTreeMap<String, Reached>,
    pub(crate) busy: BTreeMap<RegionId, Busy>,
    pub(crate) hindrances: Hindrances,
    /// The nodes that stop, or have the permission to.
    pub(crate) stopping: BTreeSet<NodeId>,
}

impl View {
    pub(crate) fn new(since: Instant) -> Self {
        let (nodes, registrants_heard, log_records, servers, reached, busy, hindrances, stopping) =
            Default::default();
        Self { since, nodes, registrants_heard, log_records, servers, reached, busy, hindrances, stopping }
    }

    /// Returns `true` if the server with the data name `data` is reachable at `address`.
    pub(crate) fn is_reached(&self, data: &str, address: &str) -> bool {
        self.reached.get(data).is_some_and(|reached| reached.address == address && reached.result.is_ok())
    }

    /// Returns the reason why the server with the data name `data` can't be reached at `address`. Returns
    /// `None` if it is reachable or was not checked yet.
    pub(crate) fn unreachable(&self, data: &str, address: &str) -> Option<&str> {
        let reached = self.reached.get(data).filter(|reached| reached.address == address)?;
        reached.result.as_ref().err().map(String::as_str)
    }

    /// Like [`Self::leader_of`], if the report is not older than `lease`.
    pub(crate) fn recent_leader_of(
        &self,
        region: RegionId,
        now: Instant,
        lease: Duration,
    ) -> Option<(NodeId, Report)> {
        let (id, report, at) = self.leader_of(region)?;
        (now.saturating_duration_since(at) <= lease).then_some((id, report))
    }

    /// Returns the report of the replica that leads `region`. If another replica has reported a later term, there is no
    /// leader: the last report of a node that has failed would otherwise count again whenever its successor restarts.
    /// [`CANDIDATE_SILENT`] is the exception.
    pub(crate) fn leader_of(&self, region: RegionId) -> Option<(NodeId, Report, Instant)> {
        let reports =
            self.nodes.iter().filter_map(|(id, seen)| Some((*id, seen.replicas.get(&region)?, seen.at)));
        let leaders = reports.clone().filter(|(_, report, _)| report.leads);
        let (id, leader, led_at) = leaders.max_by_key(|(_, report, _)| report.term)?;
        let mut later = reports.filter(|(_, report, _)| report.term > leader.term);
        later.all(|(.., at)| at + CANDIDATE_SILENT < led_at).then(|| (id, leader.clone(), led_at))
    }
}

#[derive(Default)]
pub(crate) struct Soft {
    lead: Mutex<Option<(u64, View)>>,
    changed: Notify,
    /// Independent of the term, since reports expire by themselves.
    pub(crate) reloads: ReloadReports,
}

impl Soft {
    /// Starts with an empty state for `term`, unless the current state is of this term or a later one.
    pub(crate) fn begin(&self, term: u64, now: Instant) {
        let mut lead = self.lead.lock();
        if lead.as_ref().is_none_or(|(held, _)| *held < term) {
            *lead = Some((term, View::new(now)));
        }
    }

    /// Discards the state, because this server does not lead.
    pub(crate) fn end(&self) {
        *self.lead.lock() = None;
    }

    /// Restarts all leases at `now`, because this server has not processed heartbeats for a while.
    pub(crate) fn forgive_silence(&self, now: Instant) {
        if let Some((_, view)) = &mut *self.lead.lock() {
            view.since = now;
        }
    }

    /// Records the registration of a node, which has not reported its replicas yet.
    pub(crate) fn registered(&self, term: u64, node: NodeId, now: Instant) {
        let seen = Seen {
            at: now,
            wal_bytes: 0,
            regions_filling_log: Vec::new(),
            memory_bytes: 0,
            clock_ahead_ms: 0,
            accepts_older_data: false,
            disk: Default::default(),
            replicas: Default::default(),
            unlisted: BTreeMap::new(),
            old_replicas: None,
            unknown_regions: BTreeMap::new(),
            process: Arc::default(),
        };
        self.heard(term, node, seen);
        self.record_registrant_contact(term, node, now);
    }

    /// Records a contact with the process that registered last as `node`.
    pub(crate) fn record_registrant_contact(&self, term: u64, node: NodeId, now: Instant) {
        self.decide(term, |view| view.registrants_heard.insert(node, now));
    }

    /// Returns how long the process that registered last as `node` has been silent, or `None` if `term` is over.
    pub(crate) fn registrant_silence(&self, term: u64, node: NodeId, now: Instant) -> Option<Duration> {
        self.decide(term, |view| {
            let heard = view.registrants_heard.get(&node).map_or(view.since, |at| view.since.max(*at));
            now.saturating_duration_since(heard)
        })
    }

    /// Ignores which replicas the nodes have reported as old, until their next heartbeats.
    pub(crate) fn distrust_replicas(&self) {
        if let Some((_, view)) = &mut *self.lead.lock() {
            view.nodes.values_mut().for_each(|seen| seen.old_replicas = None);
        }
    }

    /// Records an announcement of another catalog server, whose wall clock was `clock_ahead_ms` ahead.
    pub(crate) fn announced(
        &self,
        term: u64,
        announced: internal::AnnounceRequest,
        clock_ahead_ms: i64,
        cluster_ms: Option<u64>,
        now: Instant,
    ) {
        let server = announced.server;
        self.reloads.record(&format!("catalog server {server}"), announced.reload_problems.clone());
        self.begin(term, now);
        if let Some((_, view)) = self.lead.lock().as_mut().filter(|(held, _)| *held == term) {
            let samples = view.servers.remove(&server).map(|seen| seen.clock_ahead_ms);
            let mut samples = samples.unwrap_or_default();
            samples.push_back(clock_ahead_ms);
            while samples.len() > CLOCK_SAMPLES {
                samples.pop_front();
            }
            let internal::AnnounceRequest {
                address,
                applied_index,
                disk,
                format_version,
                running_ms,
                program_version,
                ..
            } = announced;
            let disk = disk.unwrap_or_default();
            let started_ms = cluster_ms.map(|now_ms| now_ms.saturating_sub(running_ms));
            let seen = SeenServer {
                at: now,
                address,
                applied_index,
                disk,
                format_version,
                program_version,
                started_ms,
                clock_ahead_ms: samples,
            };
            view.servers.insert(server, seen);
        }
        self.changed.notify_one();
    }

    /// Adjusts the measured clocks after cluster time has moved by `by_ms`.
    pub(crate) fn time_moved(&self, by_ms: i64) {
        if let Some((_, view)) = &mut *self.lead.lock() {
            let samples = view.servers.values_mut().flat_map(|seen| &mut seen.clock_ahead_ms);
            samples.for_each(|ahead| *ahead -= by_ms);
        }
    }

    /// Schedules an immediate reachability check for a server that was reachable before. It has just started,
    /// and may not listen at its announced address.
    pub(crate) fn try_again(&self, data: &str, now: Instant) {
        if let Some((_, view)) = &mut *self.lead.lock()
            && let Some(reached) = view.reached.get_mut(data)
        {
            reached.failing_since.get_or_insert(now);
        }
    }

    /// Replaces the results of all reachability checks, by data name.
    pub(crate) fn tried(&self, found: BTreeMap<String, Reached>) {
        if let Some((_, view)) = &mut *self.lead.lock() {
            view.reached = found;
        }
        self.changed.notify_one();
    }

    /// Records a heartbeat. It replaces the node's previous one.
    pub(crate) fn heard(&self, term: u64, node: NodeId, seen: Seen) {
        self.begin(term, seen.at);
        if let Some((_, view)) = self.lead.lock().as_mut().filter(|(held, _)| *held == term) {
            view.busy.retain(|_, busy| !busy.is_outdated(seen.at));
            for (region, report) in seen.replicas.iter().filter(|(_, report)| report.leads) {
                view.busy
                    .entry(*region)
                    .or_insert_with(|| Busy::new(seen.at))
                    .record(report.busy_percent, seen.at);
            }
            if seen.process.is_stopping {
                view.stopping.insert(node);
            } else if !seen.process.wants_to_stop {
                view.stopping.remove(&node);
            }
            view.nodes.insert(node, seen);
        }
        self.changed.notify_one();
    }

    /// Runs `change` under the lock, so that it sees the decisions of all earlier ones. Returns `None` if `term` is over.
    pub(crate) fn decide<T>(&self, term: u64, change: impl FnOnce(&mut View) -> T) -> Option<T> {
        self.lead.lock().as_mut().filter(|(held, _)| *held == term).map(|(_, view)| change(view))
    }

    /// Stores the length of a node's write-ahead log, in records. Returns the greatest length known before. The
    /// first time in a term, this is the length `noted` in the replicated state.
    pub(crate) fn log_reported(&self, term: u64, node: NodeId, records: u64, noted: u64) -> u64 {
        match self.lead.lock().as_mut().filter(|(held, _)| *held == term) {
            Some((_, view)) => {
                let known = view.log_records.get(&node).copied().unwrap_or(noted);
                view.log_records.insert(node, known.max(records));
                known
            }
            None => noted,
        }
    }

    /// Replaces the recorded length of a node's write-ahead log, because its operator accepts older data.
    pub(crate) fn log_replaced(&self, term: u64, node: NodeId, records: u64) {
        if let Some((_, view)) = self.lead.lock().as_mut().filter(|(held, _)| *held == term) {
            view.log_records.insert(node, records);
        }
    }

    pub(crate) fn change_hindrances(&self, change: impl FnOnce(&mut Hindrances)) {
        if let Some((_, view)) = &mut *self.lead.lock() {
            change(&mut view.hindrances);
        }
    }

    pub(crate) fn view(&self) -> Option<View> {
        self.lead.lock().as_ref().map(|(_, view)| view.clone())
    }

    /// Waits for the next change. Supports only one waiter.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_data_that_was_accepted_stays_accepted() {
        let (soft, node) = (Soft::default(), NodeId(1));
        soft.begin(7, Instant::now());
        assert_eq!(soft.log_reported(7, node, 40, 100), 100);
        soft.log_replaced(7, node, 40);
        assert_eq!(soft.log_reported(7, node, 41, 100), 40, "the replicated length is outdated");
        assert_eq!(soft.log_reported(7, node, 5, 100), 41);
    }

    #[test]
    fn a_server_that_was_reached_counts_as_such_until_attempts_have_failed_for_a_while() {
        let start = Instant::now();
        let attempt = |before: Option<&Reached>, result: Result<(), &str>, at_s| {
            let result = result.map_err(str::to_owned);
            Reached::new(before, false, "h:1".to_owned(), result, start + Duration::from_secs(at_s))
        };
        assert!(attempt(None, Err("refused"), 0).result.is_err(), "it was never reached");
        let reached = attempt(None, Ok(()), 0);
        assert!(
            !reached.is_due(start + Duration::from_secs(4)) && reached.is_due(start + Duration::from_secs(5))
        );
        let once = attempt(Some(&reached), Err("refused"), 5);
        assert!(once.result.is_ok() && once.is_due(start + Duration::from_secs(5)));
        let long = attempt(Some(&once), Err("refused"), 15);
        assert!(long.result.is_err());
        assert!(attempt(Some(&long), Ok(()), 16).result.is_ok());
    }
}
