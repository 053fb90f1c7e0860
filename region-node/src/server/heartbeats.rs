//! The node's reports to the catalog, whose answers carry orders and reveal an old copy of the data folder.

use super::{enrollment::Enrollment, metrics::HostWorkers, rollout::Rollout};
use crate::{
    region::regions::{CatalogHeard, Orders, Regions},
    store::{disk_space, replica::RegionReplica},
};
use afdg_catalog_client::{FollowerReport, Heartbeat, NodeReport, ReplicaReport};
use afdg_proto::pb::internal::ProcessReport;
use afdg_replication::{Follower, ReplicaHost};
use afdg_runtime::ClusterClock;
use afdg_types::{NodeId, ProgramVersions, RegionId, Retry, Term};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

const HEARTBEAT_EVERY: Duration = Duration::from_millis(500);
const HEARTBEAT_TIMEOUT: Duration = HEARTBEAT_EVERY.saturating_mul(2);

/// The node's data folder is an old copy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node's log has {found} records, and the catalog has heard of {known}: the data folder is an old copy, or the \
     disk has lost writes. Start the node with its newest data, or with an empty folder as a new node. If no newer data \
     is left anywhere, start it with the setting 'accept_older_data'"
)]
pub struct OldData {
    found: u64,
    known: u64,
}

/// The parts of a node that its heartbeats describe.
pub struct Reporter {
    pub regions: Regions,
    pub replica_host: ReplicaHost,
    pub versions: Arc<ProgramVersions>,
    pub accept_older_data: bool,
    pub rollout: Arc<Rollout>,
    pub workers: HostWorkers,
    pub recent_schemas: Vec<u64>,
}

impl Reporter {
    /// Sends the first heartbeat, and returns an error if the catalog knows of a longer log of this node.
    ///
    /// Called before any replica starts, because a replica with old data must not vote. If the catalog can't be
    /// reached, the node starts without this check, and the next successful heartbeat performs it.
    pub async fn check_data(&self, enrollment: &Enrollment) -> Result<(), OldData> {
        if self.accept_older_data {
            self.replica_host.expect_old_copies();
            tracing::warn!(
                "'accept_older_data' is set: an old copy of this node's data would not be noticed. Remove the setting"
            );
        }
        if !enrollment.is_current() {
            return Ok(());
        }
        let report = self.report(enrollment);
        let found = report.log_records;
        match enrollment.catalog().heartbeat(report, HEARTBEAT_TIMEOUT).await {
            Ok(answer) => compare_logs(found, answer),
            Err(error) => {
                tracing::debug!(%error, "the first heartbeat did not get through");
                Ok(())
            }
        }
    }

    /// Sends heartbeats. Stops the server and returns if the catalog refuses the registration or knows of a longer log.
    pub async fn run(
        self,
        mut enrollment: Enrollment,
        heard: CatalogHeard,
        clock: Arc<ClusterClock>,
        memory_bytes: fn() -> u64,
    ) {
        let tasks = self.replica_host.tasks();
        // So that a refusal is logged once, not with every heartbeat.
        let mut is_refused = false;
        let mut due = tokio::time::interval(HEARTBEAT_EVERY);
        due.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            due.tick().await;
            match enrollment.renew(HEARTBEAT_TIMEOUT).await {
                Ok(()) => {}
                Err(error) if error.retry() == Retry::Never => {
                    return tasks.fail(format!("the catalog does not take this node: {error}"));
                }
                Err(error) => {
                    tracing::debug!(%error, "the node could not register yet");
                    continue;
                }
            }
            let report = NodeReport {
                memory_bytes: memory_bytes(),
                clock_ahead_ms: clock.ahead_ms().unwrap_or(0),
                ..self.report(&enrollment)
            };
            let (log_records, has_asked) = (report.log_records, report.process.wants_to_stop);
            match enrollment.catalog().heartbeat(report, HEARTBEAT_TIMEOUT).await {
                Ok(answer) if answer.register_again => enrollment.expire(),
                Ok(answer) => {
                    heard.note();
                    is_refused = false;
                    self.rollout.note(has_asked, &answer);
                    self.regions.note_orders(Orders {
                        removed: answer.removed_regions.clone(),
                        epoch: answer.epoch,
                        replaces_lost: answer.replaces_lost,
                    });
                    if let Err(why) = compare_logs(log_records, answer) {
                        return tasks.fail(why.to_string());
                    }
                }
                Err(error) if error.retry() == Retry::Never && !is_refused => {
                    is_refused = true;
                    afdg_types::sometimes!("node: goes on although the catalog refuses it");
                    tracing::error!(%error, "the catalog refuses this node, which goes on with the routes that it has");
                }
                Err(error) => tracing::debug!(%error, "a heartbeat did not get through"),
            }
        }
    }

    /// Returns a report without the node's memory and clock.
    fn report(&self, enrollment: &Enrollment) -> NodeReport {
        let (workers, worker_memory_bytes) = (self.workers)();
        NodeReport {
            node: enrollment.node(),
            registered_ms: enrollment.registered_ms(),
            replicas: replica_reports(&self.regions, &self.replica_host),
            wal_bytes: self.replica_host.wal_bytes(),
            regions_filling_log: self.replica_host.groups_filling_log().into_iter().map(RegionId).collect(),
            memory_bytes: 0,
            clock_ahead_ms: 0,
            versions: Arc::clone(&self.versions),
            disk: disk_space::report(self.replica_host.disk_space()),
            log_records: self.replica_host.log_records(),
            accept_older_data: self.accept_older_data,
            process: ProcessReport {
                program_version: afdg_types::PROGRAM_VERSION.to_owned(),
                recent_schemas: self.recent_schemas.clone(),
                workers,
                worker_memory_bytes,
                // A node has one thread more than cores.
                cores: tokio::runtime::Handle::current().metrics().num_workers().saturating_sub(1) as u32,
                ..self.rollout.report()
            },
        }
    }
}

fn compare_logs(found: u64, Heartbeat { log_records: known, .. }: Heartbeat) -> Result<(), OldData> {
    if found < known { Err(OldData { found, known }) } else { Ok(()) }
}

/// Reports all replicas of which this node has data. Those that the catalog has given to other nodes have to be deleted.
fn replica_reports(regions: &Regions, replica_host: &ReplicaHost) -> Vec<ReplicaReport> {
    // Read before the started ones, so that no replica is missed while it starts.
    let stored = replica_host.stored_groups();
    let started = regions.all();
    let mut not_started: BTreeSet<RegionId> =
        stored.into_iter().map(RegionId).chain(regions.fetching()).collect();
    let mut reports = Vec::with_capacity(started.len());
    for (region, handle) in started {
        not_started.remove(&region);
        let (status, log_end) = (handle.status(), handle.replica.log_end());
        reports.push(ReplicaReport {
            region,
            term: Term(status.lead.term),
            leads: handle.replica.leads_for_sure(),
            applied_index: handle.replica.applied().index,
            agents_active: status.agents_active,
            followers: handle.replica.followers().into_iter().map(follower).collect(),
            voters: voters(&handle.replica),
            is_restoring: handle.is_restoring.get(),
            ownership: handle.ownership().borrow().as_deref().cloned(),
            stored_bytes: handle.replica.rows().stored_bytes(),
            dirty_bytes: handle.replica.rows().dirty_bytes() as u64,
            segment_bytes: handle.replica.segment_bytes(),
            busy_percent: status.busy_percent,
            log_end: Some((Term(log_end.term), log_end.index)),
            waiting_epoch: status.waiting_epoch,
        });
    }
    reports
        .extend(not_started.into_iter().map(|region| ReplicaReport { region, ..ReplicaReport::default() }));
    reports
}

fn follower(follower: Follower) -> FollowerReport {
    let Follower { server, lag_entries, silent, problem, is_copying, copy_problem, .. } = follower;
    FollowerReport { node: NodeId(server), lag_entries, silent, problem, is_copying, copy_problem }
}

/// Returns the members that vote if this replica leads and no change of members is in progress.
fn voters(replica: &RegionReplica) -> Vec<NodeId> {
    let members = replica.membership();
    let is_known = members.is_settled() && replica.leads_for_sure();
    members.voters.into_iter().map(NodeId).filter(|_| is_known).collect()
}
