//! Deletes a group's data from a server that has been removed from the group.
//!
//! The server may be added to the group again. A member that has forgotten its vote and its entries could then help
//! to elect a leader that lacks committed entries. So the write-ahead log keeps two things: the vote, and the id of the
//! last entry that the server had. Together they are its *promise*. The server does not start a replica of the group
//! again before it has fetched rows that include this entry. Until then, it is like a member that does not respond.

use crate::{
    AnyReplica, codec,
    host::{ReplicaHost, StartError},
    log_store::{LogStore, TERMS_SKIPPED},
    raft_types::{LogId, StoredMembership},
};
use afdg_proto::pb::internal::PeerKind;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use openraft::async_runtime::WatchReceiver;
use std::{collections::BTreeSet, time::Duration};

/// Time for which [`ReplicaHost::removal`] waits for peers.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// A change of a group's members that has removed this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Removal {
    /// The group has once continued from a single replica, so it may lack entries that this server has.
    pub follows_recovery: bool,
}

impl AnyReplica {
    /// Returns the removal of this server from the group, if one of `peers` has applied it.
    ///
    /// Only then may the replica be deleted. Until the change is committed, the group may need this replica for a majority.
    pub fn removal<'a>(&'a self, peers: &'a BTreeSet<u64>) -> BoxFuture<'a, Option<Removal>> {
        let last_change = StoredMembership::clone(&self.metrics().borrow_watched().membership_config);
        self.host().find_removal(self.group(), peers, last_change).boxed()
    }
}

impl ReplicaHost {
    /// Like [`AnyReplica::removal`], for a replica that was not started.
    pub fn removal<'a>(&'a self, group: u64, peers: &'a BTreeSet<u64>) -> BoxFuture<'a, Option<Removal>> {
        self.find_removal(group, peers, self.logs().last_change(group)).boxed()
    }

    /// Returns a removal if one of `peers` confirms it. `last_change` is the last change of the members that this server knows.
    async fn find_removal(
        &self,
        group: u64,
        peers: &BTreeSet<u64>,
        last_change: StoredMembership,
    ) -> Option<Removal> {
        let ask = async |peer: u64| {
            let mark = self.peers().links.request(peer, group, PeerKind::Members, Bytes::new()).await.ok()?;
            let (applied, members) = codec::decode_mark(&mark).ok()?;
            let follows_recovery = members.log_id().is_some_and(|id| id.leader_id.term >= TERMS_SKIPPED);
            is_removed(self.server_id(), &last_change, applied, &members)
                .then_some(Removal { follows_recovery })
        };
        let others = peers.iter().filter(|peer| **peer != self.server_id());
        let answers: FuturesUnordered<_> = others.map(|peer| ask(*peer)).collect();
        let mut removals = answers.filter_map(std::future::ready);
        tokio::time::timeout(ANSWER_MAX, removals.next()).await.ok().flatten()
    }

    /// Returns `true` if this server has left the group, and has no data of the group.
    pub fn has_left(&self, group: u64) -> bool {
        let is_empty = || self.storage().rows(group).is_ok_and(|rows| rows.mark().is_none());
        self.logs().keeps_promise_only(group) && (self.storage().lacks(group) || is_empty())
    }

    /// Deletes what is left of a group if the server has stopped while it left the group. Returns `true` in that case.
    ///
    /// Rows that end before the promise can never start a replica, and the group may no longer exist to replace them. A log
    /// with later entries is kept, because the server has been added again.
    pub async fn finish_leaving(&self, group: u64) -> Result<bool, StartError> {
        let promised = self.logs().promised(group)?;
        let is_interrupted = promised.is_some()
            && self.logs().last_entry(group)? <= promised
            && self.stored_rows(group)?.1 < promised;
        if is_interrupted {
            self.discard(group).await?;
        }
        Ok(is_interrupted)
    }

    /// Deletes a group whose replica was not started. Does nothing if there is no such group.
    pub fn discard(&self, group: u64) -> BoxFuture<'_, Result<(), StartError>> {
        async move {
            let Some(log) = self.logs().take(group)? else { return Ok(()) };
            self.delete_group(group, &log).await
        }
        .boxed()
    }

    /// Deletes the rows, segments and log entries of a group whose replica has stopped. Keeps the promise.
    pub(crate) async fn delete_group(&self, group: u64, log: &LogStore) -> Result<(), StartError> {
        // The promise must be durable before the rows are deleted.
        let promise = log.delete_entries().await.map_err(StartError::of_group(group))?;
        self.storage().delete(group).await?;
        self.segments(group).clear().await.map_err(StartError::of_group(group))?;
        self.logs().keep_promise(group, promise);
        self.witness().deleted(group);
        afdg_types::sometimes!("replica: a removed one is deleted");
        tracing::info!(group, "the data of a removed replica is deleted");
        Ok(())
    }
}

/// Returns `true` if a peer that has applied the entry `applied` with these `members` confirms the removal of `server`.
///
/// A new leader can overwrite the entry that has added a learner, begun its promotion or removed it, and then never contacts
/// it. So it suffices that the peer has passed this entry. A server that has voted before this entry and still does waits for
/// a newer change, because the peer may have started from an old copy.
fn is_removed(
    server: u64,
    last_change: &StoredMembership,
    applied: Option<LogId>,
    members: &StoredMembership,
) -> bool {
    // During a change of the voters, the earlier ones come first.
    let voters = last_change.membership().get_joint_config().first();
    let is_voter = voters.is_some_and(|voters| voters.contains(&server));
    let known = if is_voter { *members.log_id() } else { applied };
    members.membership().get_node(&server).is_none() && known >= *last_change.log_id()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft_types::Membership;

    fn id(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new_term_index(term, index))
    }

    fn members(at: Option<LogId>, voters: &[u64], learners: &[u64]) -> StoredMembership {
        let voters = vec![voters.iter().copied().collect()];
        StoredMembership::new(at, Membership::new_with_defaults(voters, learners.iter().copied()))
    }

    #[test]
    fn a_learner_whose_addition_was_overwritten_is_removed() {
        let (first, added) = (members(id(0, 0), &[1, 2, 3], &[]), members(id(2, 25), &[1, 2, 3], &[4]));
        assert!(!is_removed(4, &added, id(2, 24), &first), "the peer may only lag");
        assert!(!is_removed(4, &added, id(3, 26), &added));
        assert!(is_removed(4, &added, id(3, 25), &first));

        let promoted = members(id(2, 27), &[1, 2, 4], &[]);
        assert!(!is_removed(4, &promoted, id(3, 30), &first));
        assert!(is_removed(4, &promoted, id(3, 30), &members(id(3, 30), &[1, 2, 3], &[])));
    }

    #[test]
    fn a_learner_whose_promotion_or_removal_was_overwritten_is_removed() {
        let without = members(id(1, 25), &[1, 2, 3], &[]);
        let joint = Membership::new_with_defaults(vec![[1, 2, 3].into(), [1, 2, 4].into()], []);
        for overwritten in [StoredMembership::new(id(2, 26), joint), members(id(2, 26), &[1, 2, 3], &[])] {
            assert!(!is_removed(4, &overwritten, id(1, 25), &without), "the peer may only lag");
            assert!(is_removed(4, &overwritten, id(3, 26), &without));
        }
    }
}
