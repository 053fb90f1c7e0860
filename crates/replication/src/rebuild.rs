//! Restores the rows of a server from a peer if the rows are lost but the log is intact.
//!
//! A group's rows are the result of its committed entries, and are the same on every replica. So a peer's
//! rows can replace lost ones if they include all entries that this server's log has purged. The replica then
//! continues as after any restart.
//!
//! The server keeps its log and its vote, and so everything that it has promised to its peers. Log entries
//! that contradict the peer's rows were never committed. They are truncated, as they are when a leader's
//! snapshot is installed (Ongaro and Ousterhout, In Search of an Understandable Consensus Algorithm, section
//! 7).

use crate::{
    codec,
    host::{ReplicaHost, StartError},
    peers::{CopyIn, PeerService, Refusal},
    raft_types::SnapshotMeta,
};
use afdg_proto::pb::internal::PeerObstacle;
use afdg_types::planted::{Bug, planted};
use futures::{FutureExt, future::BoxFuture};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Pause between two rounds over all peers.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// After this many copies that have failed half-way, progress no longer hides the last failure.
const RESTARTS_MAX: u32 = 2;

/// Tells peers why this server has no replica of a group yet, until it is dropped.
struct Absence<'a> {
    service: &'a PeerService,
    group: u64,
    /// Part of the rows has arrived since the last failure.
    has_progress: bool,
    restarts: u32,
}

impl<'a> Absence<'a> {
    fn new(service: &'a PeerService, group: u64) -> Self {
        service.explain_absence(group, Some(Refusal::copies_rows()));
        Self { service, group, has_progress: false, restarts: 0 }
    }

    fn note_progress(&mut self) {
        self.has_progress = true;
        if self.restarts < RESTARTS_MAX {
            self.service.explain_absence(self.group, Some(Refusal::copies_rows()));
        }
    }

    /// Records that no peer has provided the rows. `peer` was the last one.
    fn note_failure(&mut self, peer: u64, why: &str) {
        self.restarts += u32::from(std::mem::take(&mut self.has_progress));
        let why = format!("it can't copy the group's rows from server {peer}: {why}");
        self.service.explain_absence(self.group, Some(Refusal::new(PeerObstacle::CannotCopy, why)));
    }
}

impl Drop for Absence<'_> {
    fn drop(&mut self) {
        self.service.explain_absence(self.group, None);
    }
}

impl ReplicaHost {
    /// Returns `true` if the group's rows end before its log begins, or before the entries that this server had when it
    /// [left](crate::leave) the group. The replica can't start until [`Self::fetch_rows`] has replaced them.
    pub fn lacks_rows(&self, group: u64) -> Result<bool, StartError> {
        let applied = self.stored_rows(group)?.1;
        if self.logs().promised(group)? > applied {
            return Ok(true);
        }
        let lacks = self.logs().purged(group) > applied.map(|id| id.index());
        if lacks {
            self.witness().lacks_rows(group);
        }
        Ok(lacks)
    }

    /// Fetches the group's rows from the first peer that has them.
    ///
    /// `peers` returns the ids of the group's other members and is called before each round over them. Rounds
    /// are repeated until one succeeds. Returns an error if this server can't store the rows.
    pub async fn fetch_rows(&self, group: u64, peers: impl Fn() -> BTreeSet<u64>) -> Result<(), StartError> {
        let found = self.segments(group).begin_rebuild(self.logs().purged(group)).await;
        found.map_err(StartError::of_group(group))?;
        // Each peer's refusal is logged once, and again when its reason changes.
        let mut told = BTreeMap::new();
        let mut absence = Absence::new(&self.peers().service, group);
        loop {
            for peer in peers() {
                match self.copy_from(group, peer, &mut absence).await? {
                    Ok(()) => {
                        afdg_types::sometimes!("rows: lost ones are fetched from a peer");
                        tracing::info!(group, peer, "the rows were rebuilt from a peer's");
                        return Ok(());
                    }
                    Err(why) => {
                        afdg_types::sometimes!("rows: a peer's are refused or out of reach");
                        if told.get(&peer) != Some(&why) {
                            tracing::warn!(
                                group,
                                peer,
                                why,
                                "no rows to rebuild this server's from; trying on"
                            );
                            told.insert(peer, why);
                        }
                    }
                }
            }
            if let Some((peer, why)) = told.last_key_value() {
                absence.note_failure(*peer, why);
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }

    /// Replaces the group's rows with a copy of a peer's rows. The inner error is the reason why the peer's rows can't be
    /// used.
    fn copy_from<'a>(
        &'a self,
        group: u64,
        peer: u64,
        absence: &'a mut Absence<'_>,
    ) -> BoxFuture<'a, Result<Result<(), String>, StartError>> {
        async move {
            let (rows, _) = self.stored_rows(group)?;
            let copy = match CopyIn::new(&self.receiving(), group, peer, &rows) {
                Ok(copy) => copy.run(|| absence.note_progress()).await,
                Err(error) => Err(error),
            };
            let checked = copy.map_err(|error| error.to_string()).and_then(|(meta, replacement)| {
                self.check(group, &meta)?;
                Ok((meta, replacement))
            });
            let (meta, replacement) = match checked {
                Ok(copied) => copied,
                Err(why) => return Ok(Err(why)),
            };
            let failed = |why: String| StartError::Group {
                group,
                why: format!("a peer's rows can't be stored: {why}"),
            };
            if let Some(last) = &meta.last_log_id {
                self.logs().cut_contradiction(group, last).await.map_err(failed)?;
            }
            let mark = codec::encode_snapshot_meta(&meta);
            let installed = self.storage().checkpointer().install(replacement, mark).await;
            installed.map_err(|error| failed(error.to_string())).map(Ok)
        }
        .boxed()
    }

    /// Returns an error unless a peer's rows include all entries that the log here has purged, and those that this server
    /// had when it left the group.
    fn check(&self, group: u64, meta: &SnapshotMeta) -> Result<(), String> {
        let (upto, purged) = (meta.last_log_id.map(|id| id.index()), self.logs().purged(group));
        if upto < purged && !planted(Bug::RebuildBehindLog) {
            return Err(format!("they reach up to {upto:?}, and the log here begins after {purged:?}"));
        }
        let promised = self.logs().promised(group).map_err(|error| error.to_string())?;
        if meta.last_log_id < promised {
            return Err(format!("they reach up to {upto:?}, and this server had entries up to {promised:?}"));
        }
        Ok(())
    }
}
