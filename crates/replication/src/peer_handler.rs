//! Passes the requests of peers to a replica.

use crate::{
    any_replica::{GroupRaft, read_index},
    codec,
    disk_space::DiskLevel,
    host::ReplicaHost,
    install::{Copying, Install},
    log_store::{LogEnd, LogStore},
    peers::{GroupHandler, Refusal},
    raft_types::{AppendResponse, VoteResponse, last_of},
    row_store::RowStore,
    standing::Followed,
};
use afdg_proto::pb::internal::{InstallSnapshotRequest, PeerKind};
use afdg_runtime::Tasks;
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use openraft::async_runtime::WatchReceiver;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The replica as seen by its peers.
pub(crate) struct Handler {
    pub group: u64,
    pub raft: GroupRaft,
    pub rows: Arc<RowStore>,
    pub log: LogStore,
    /// The log, or `None` if this replica started without one.
    pub promised: Option<LogStore>,
    pub tasks: Tasks,
    pub followed: Followed,
    /// Time from which this replica may vote. Before a restart, it may have promised a leader to vote for
    /// nobody else for a while. The leader's lease relies on this promise, which openraft does not persist.
    pub votes_from: Instant,
    pub copying: Arc<Copying>,
    pub is_complete: Arc<AtomicBool>,
    pub host: ReplicaHost,
    /// Cancelled once the replica has stopped.
    pub stopped: CancellationToken,
}

/// Stops the server if its log ends before the entry `acknowledged`, which it has acknowledged to the leader
/// of `term`.
///
/// The other replicas rely on the missing entries, and openraft would stop replicating to this server without
/// an error.
fn check_log(
    (group, tasks): (u64, &Tasks),
    log: &LogStore,
    acknowledged: u64,
    term: u64,
) -> Result<(), String> {
    let Some(LogEnd(end)) = log.ends_before(acknowledged, term) else { return Ok(()) };
    let end = end.map_or_else(|| "is empty".to_owned(), |end| format!("ends at entry {end}"));
    let why = format!(
        "the log of group {group} {end}, but this server has acknowledged entry {acknowledged}: its data folder is \
         an old copy, or its disk has lost writes. Start it with its newest data; if that is gone, treat it as a \
         lost disk"
    );
    tasks.fail(why.clone());
    Err(why)
}

impl GroupHandler for Handler {
    fn handle(
        &self,
        kind: PeerKind,
        body: Bytes,
        acknowledged: Option<u64>,
    ) -> BoxFuture<'static, Result<Bytes, Refusal>> {
        let raft = self.raft.clone();
        let votes = Instant::now() >= self.votes_from;
        let promised = self.promised.clone().zip(acknowledged);
        let (group, tasks) = (self.group, self.tasks.clone());
        let (followed, rows) = (self.followed.clone(), Arc::clone(&self.rows));
        let is_only_voter = self.is_complete.load(Ordering::Relaxed) && {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().voter_ids().eq([metrics.id])
        };
        let own_vote = self.log.vote();
        let log_end = (kind == PeerKind::LogEnd).then(|| {
            let last_log_id = self.log.last_id();
            VoteResponse { vote: own_vote, vote_granted: false, last_log_id }
        });
        let disk_level = self.host.disk_space().level();
        async move {
            let text = |error: &dyn std::fmt::Display| error.to_string();
            match kind {
                PeerKind::Vote | PeerKind::PreVote if !votes => Err("it has just started".into()),
                // Without this replica's vote, the group can have no other leader. The sender was a member before
                // this replica had to continue alone.
                PeerKind::Append | PeerKind::Vote | PeerKind::PreVote if is_only_voter => {
                    Err("it is the only member that votes".into())
                }
                PeerKind::Append => {
                    let request = codec::decode_append_request(&body).map_err(|error| text(&error))?;
                    if let Some((log, acknowledged)) = promised {
                        check_log((group, &tasks), &log, acknowledged, request.vote.leader_id.term)?;
                    }
                    // Heartbeats have no entries and are accepted, so that the replica keeps following its
                    // leader.
                    if disk_level == DiskLevel::Exhausted && !request.entries.is_empty() {
                        return Err(Refusal::disk_exhausted());
                    }
                    let committed = request.leader_commit.map_or(0, |id| id.index());
                    let last = last_of(&request);
                    let result = raft.append_entries(request).await.map_err(|error| text(&error))?;
                    let response = AppendResponse::new(result, last);
                    if matches!(response, AppendResponse::Success | AppendResponse::PartialSuccess(_)) {
                        followed.note(committed);
                    }
                    Ok(codec::encode_append_response(&response))
                }
                PeerKind::Vote => {
                    let request = codec::decode_vote_request(&body).map_err(|error| text(&error))?;
                    let response =
                        raft.vote(request.received_by(own_vote)).await.map_err(|error| text(&error))?;
                    Ok(codec::encode_vote_response(&response))
                }
                PeerKind::ReadIndex => {
                    let index = read_index(&raft).await.map_err(|error| text(&error))?;
                    // The follower waits until it knows that this entry is committed.
                    raft.trigger().heartbeat().await.map_err(|error| text(&error))?;
                    Ok(codec::encode_read_index(index))
                }
                PeerKind::Members => Ok(rows.mark().unwrap_or_default()),
                PeerKind::LogEnd => Ok(log_end.as_ref().map(codec::encode_vote_response).unwrap_or_default()),
                PeerKind::PreVote => {
                    let request = codec::decode_vote_request(&body).map_err(|error| text(&error))?;
                    let response =
                        raft.pre_vote(request.received_by(own_vote)).await.map_err(|error| text(&error))?;
                    Ok(codec::encode_vote_response(&response))
                }
                PeerKind::TransferLeader => {
                    let request = codec::decode_transfer(&body).map_err(|error| text(&error))?;
                    raft.handle_transfer_leader(request)
                        .await
                        .map_err(|error| text(&error))?
                        .map_err(|error| text(&error))?;
                    Ok(Bytes::new())
                }
                PeerKind::Unspecified => Err("the kind is missing".into()),
            }
        }
        .boxed()
    }

    fn install_snapshot(
        &self,
        request: InstallSnapshotRequest,
    ) -> BoxFuture<'static, Result<Bytes, Refusal>> {
        let install = Install {
            group: self.group,
            raft: self.raft.clone(),
            rows: Arc::clone(&self.rows),
            log: self.log.clone(),
            copying: Arc::clone(&self.copying),
            host: self.host.clone(),
        };
        let stopped = self.stopped.clone();
        // A separate task, because the leader may stop waiting while rows are being written.
        let installed = tokio::spawn(async move {
            let installed = stopped.run_until_cancelled(install.run(request)).await;
            installed.unwrap_or_else(|| Err("its replica has stopped".into()))
        });
        async move { installed.await.map_err(|error| error.to_string())? }.boxed()
    }

    fn rows(&self) -> Arc<RowStore> {
        Arc::clone(&self.rows)
    }
}
