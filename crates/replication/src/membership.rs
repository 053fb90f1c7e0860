//! Changes the members of a group, one step at a time.
//!
//! The group's leader calls [`AnyReplica::approach_members`] again and again with the wanted members. A new member
//! first copies the data as a *learner*, which does not vote. The voters change when it is up to date, with joint
//! consensus (Ongaro and Ousterhout, In Search of an Understandable Consensus Algorithm, section 6). Each step
//! depends only on the current members, so another leader can continue at any point.
//!
//! A member with a full disk answers heartbeats and may lack no entry, but takes no more. So before the leader relies on
//! other members, it writes an empty entry and sees whose logs grow.

use crate::{
    AnyReplica,
    raft_types::Membership,
    standing::{BEHIND_ENTRIES_MAX, RECENT},
};
use futures::{FutureExt, future::BoxFuture};
use openraft::{
    ChangeMembers, EntryPayload, async_runtime::WatchReceiver, impls::EmptyNode, raft::Precondition,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    time::Duration,
};

/// Time for which a step waits for the logs of the other members to grow.
const GROWS_WITHIN: Duration = Duration::from_secs(1);

/// The members of a group, as its leader knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// During a change of the voters, both the old and the new ones.
    pub voters: BTreeSet<u64>,
    pub learners: BTreeSet<u64>,
    /// The old and the new voters, while they are being changed.
    pub joint: Option<[BTreeSet<u64>; 2]>,
    /// The last change is committed, so no later leader can lack it.
    pub is_committed: bool,
}

impl Members {
    /// Returns `true` if the voters are `wanted`, there are no learners, and this can't be lost any more.
    pub fn are(&self, wanted: &BTreeSet<u64>) -> bool {
        self.is_settled() && self.learners.is_empty() && self.voters == *wanted
    }

    /// Returns `true` if no change of the voters is in progress.
    pub fn is_settled(&self) -> bool {
        self.is_committed && self.joint.is_none()
    }
}

/// The members could not be changed, for example because another change is in progress. Try again later.
#[derive(Debug, thiserror::Error)]
#[error("the members of group {group} can't be changed now: {why}")]
pub struct MembersUnchanged {
    group: u64,
    why: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// Nothing to do, or only to wait.
    None,
    AddLearner(u64),
    RemoveLearners(BTreeSet<u64>),
    ChangeVoters(BTreeSet<u64>),
    /// This replica leads and is to be removed, so another one has to continue.
    TransferLead(u64),
}

impl Step {
    /// Returns `true` if the step was chosen because other members are up to date.
    fn relies_on_others(&self, members: &Members) -> bool {
        matches!(self, Self::ChangeVoters(_) | Self::TransferLead(_)) && members.joint.is_none()
    }
}

/// Returns the next step of the leader `own` towards the `wanted` voters. `up_to_date` are the other members that have
/// nearly all entries.
fn next_step(own: u64, wanted: &BTreeSet<u64>, members: &Members, up_to_date: &BTreeSet<u64>) -> Step {
    let known = |server: &u64| members.voters.contains(server) || members.learners.contains(server);
    let is_up_to_date = |server: &u64| *server == own || up_to_date.contains(server);
    // A leader that was removed steps down shortly afterwards. It must not change the members any more.
    if !members.is_committed || wanted.is_empty() || !known(&own) {
        return Step::None;
    }
    // An interrupted change must end before another one can begin. It ends with its old or its new voters, because only
    // these two sets are known to have a quorum. Prefer the wanted set, then a set with this leader, which can make the
    // next change, and then the set with more wanted voters.
    if let Some([old, new]) = &members.joint {
        let rank = |voters: &BTreeSet<u64>| {
            (voters == wanted, voters.contains(&own), voters.intersection(wanted).count())
        };
        return Step::ChangeVoters(if rank(old) > rank(new) { old.clone() } else { new.clone() });
    }
    // Before a new one is added, whose copy may take long. Those of a move that was given up still receive data.
    let unwanted: BTreeSet<u64> = members.learners.difference(wanted).copied().collect();
    if !unwanted.is_empty() {
        return Step::RemoveLearners(unwanted);
    }
    if let Some(new) = wanted.iter().find(|server| !known(server)) {
        return Step::AddLearner(*new);
    }
    // Without a quorum of the new voters, the group could commit nothing, not even a change back to the old voters.
    let up_to_date_count = wanted.iter().filter(|server| is_up_to_date(server)).count();
    let is_ready = |server: &u64| is_up_to_date(server) || members.voters.contains(server);
    if !wanted.iter().all(is_ready) || 2 * up_to_date_count <= wanted.len() {
        return Step::None;
    }
    if members.voters != *wanted {
        let successor =
            wanted.iter().find(|server| members.voters.contains(server) && up_to_date.contains(server));
        return match successor.filter(|_| !wanted.contains(&own)) {
            Some(successor) => Step::TransferLead(*successor),
            None => Step::ChangeVoters(wanted.clone()),
        };
    }
    Step::None
}

impl AnyReplica {
    /// Returns the members of the group.
    pub fn membership(&self) -> Members {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let membership = stored.membership();
        Members {
            voters: membership.voter_ids().collect(),
            learners: membership.non_write_voter_ids().collect(),
            joint: <&[_; 2]>::try_from(membership.get_joint_config().as_slice()).ok().cloned(),
            is_committed: stored.log_id().as_ref() <= metrics.last_applied.as_ref(),
        }
    }

    /// Makes the next step towards `wanted` as the group's voters. Does nothing if this replica does not lead, or if the
    /// group has to finish something else first.
    pub fn approach_members<'a>(
        &'a self,
        wanted: &'a BTreeSet<u64>,
    ) -> BoxFuture<'a, Result<(), MembersUnchanged>> {
        self.approach_members_when(wanted, &|| true)
    }

    /// Like [`AnyReplica::approach_members`], but gives the lead away only if `may_give_lead` agrees.
    pub fn approach_members_when<'a>(
        &'a self,
        wanted: &'a BTreeSet<u64>,
        may_give_lead: &'a (dyn Fn() -> bool + Sync),
    ) -> BoxFuture<'a, Result<(), MembersUnchanged>> {
        async move {
            if !self.leads_for_sure() {
                return Ok(());
            }
            let followers = self.followers().into_iter().filter(|follower| {
                follower.has_matched
                    && follower.lag_entries <= BEHIND_ENTRIES_MAX
                    && follower.silent.is_some_and(|silent| silent < RECENT)
            });
            let up_to_date = followers.map(|follower| follower.server).collect();
            let members = self.membership();
            let mut step = next_step(self.server_id(), wanted, &members, &up_to_date);
            if matches!(step, Step::TransferLead(_)) && !may_give_lead() {
                return Ok(());
            }
            if step.relies_on_others(&members) {
                let proved = tokio::time::timeout(GROWS_WITHIN, self.proved_step(wanted, &up_to_date));
                step = proved.await.unwrap_or(Step::None);
            }
            let group = self.group();
            if step != Step::None {
                tracing::info!(group, ?step, "the members of the group change");
            }
            let unchanged = |why: String| MembersUnchanged { group, why };
            let changed = match step {
                Step::None => return Ok(()),
                Step::TransferLead(to) => {
                    return self.transfer_leader(to).await.map_err(|error| unchanged(error.to_string()));
                }
                Step::AddLearner(server) => self.raft().add_learner(server, EmptyNode {}, false).await,
                Step::RemoveLearners(servers) => {
                    self.raft().change_membership(ChangeMembers::RemoveNodes(servers), false).await
                }
                Step::ChangeVoters(servers) => return self.change_voters(servers).await.map_err(unchanged),
            };
            changed.map(|_| ()).map_err(|error| unchanged(error.to_string()))
        }
        .boxed()
    }

    /// Changes the voters, always with joint consensus.
    ///
    /// openraft would add a single voter in one entry. If a new leader overwrote that entry, the learner would regard
    /// itself as a voter, and never accept its [removal](crate::leave).
    async fn change_voters(&self, voters: BTreeSet<u64>) -> Result<(), String> {
        let stored = self.metrics().borrow_watched().membership_config.clone();
        let follows = |last_membership_log_id| [Precondition::LastMembershipLogId { last_membership_log_id }];
        let mut last = *stored.log_id();
        if let [old] = stored.membership().get_joint_config().as_slice() {
            let nodes: BTreeMap<_, _> =
                stored.membership().nodes().map(|(id, _)| (*id, EmptyNode {})).collect();
            let joint = Membership::new(vec![old.clone(), voters.clone()], nodes)
                .map_err(|error| error.to_string())?;
            let appended = self.raft().append_membership(joint, EntryPayload::Blank, follows(last)).await;
            last = Some(appended.map_err(|error| error.to_string())?.log_id);
        }
        let changed = self.raft().change_membership_if(voters, false, follows(last)).await;
        changed.map(drop).map_err(|error| error.to_string())
    }

    /// Writes an empty entry, and returns the next step as soon as the logs of enough `up_to_date` members have grown. Any
    /// entry counts, because a member of a busy group may always be a little behind.
    async fn proved_step(&self, wanted: &BTreeSet<u64>, up_to_date: &BTreeSet<u64>) -> Step {
        let mut metrics = self.metrics();
        let before = self.log_ends();
        // A busy group may take long to apply the entry, which does not matter here.
        let mut written = pin!(self.raft().write_blank().fuse());
        loop {
            let ends = self.log_ends();
            let grown = up_to_date.iter().copied().filter(|server| ends.get(server) > before.get(server));
            let step = next_step(self.server_id(), wanted, &self.membership(), &grown.collect());
            if step != Step::None {
                return step;
            }
            let has_failed = tokio::select! {
                biased;
                written = &mut written => written.is_err(),
                changed = metrics.changed() => changed.is_err(),
            };
            if has_failed {
                return Step::None;
            }
        }
    }

    /// Returns the index of the last entry that each member has acknowledged to this leader.
    fn log_ends(&self) -> BTreeMap<u64, u64> {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.replication.iter().flatten();
        members.filter_map(|(server, matched)| Some((*server, matched.as_ref()?.index()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(servers: &[u64]) -> BTreeSet<u64> {
        servers.iter().copied().collect()
    }

    fn members(voters: &[u64], learners: &[u64]) -> Members {
        Members { voters: set(voters), learners: set(learners), joint: None, is_committed: true }
    }

    fn joint(old: &[u64], new: &[u64]) -> Members {
        Members { joint: Some([set(old), set(new)]), ..members(&[old, new].concat(), &[]) }
    }

    #[test]
    fn a_member_is_replaced_step_by_step() {
        let wanted = set(&[1, 2, 4]);
        let step = |members: &Members, up_to_date: &[u64]| next_step(1, &wanted, members, &set(up_to_date));
        assert_eq!(step(&members(&[1, 2, 3], &[]), &[2, 3]), Step::AddLearner(4));
        let copying = members(&[1, 2, 3], &[4]);
        assert_eq!(step(&copying, &[2, 3]), Step::None);
        assert_eq!(step(&copying, &[2, 4]), Step::ChangeVoters(wanted.clone()));
        let joint = joint(&[1, 2, 3], &[1, 2, 4]);
        assert_eq!(step(&joint, &[]), Step::ChangeVoters(wanted.clone()));
        assert_eq!(step(&Members { is_committed: false, ..joint }, &[]), Step::None);
        let done = members(&[1, 2, 4], &[]);
        assert_eq!(step(&done, &[]), Step::None);
        assert!(done.are(&wanted) && !copying.are(&wanted));
    }

    #[test]
    fn an_interrupted_change_ends_with_its_old_or_its_new_voters() {
        let begun = joint(&[1, 2, 3], &[1, 3, 4]);
        let end = |own: u64, wanted: &[u64]| next_step(own, &set(wanted), &begun, &set(&[2, 3, 4]));
        let (old, new) = (Step::ChangeVoters(set(&[1, 2, 3])), Step::ChangeVoters(set(&[1, 3, 4])));
        assert_eq!(end(2, &[1, 3, 4]), new);
        assert_eq!(end(4, &[1, 2, 3]), old);
        assert_eq!(end(2, &[1, 3, 5]), old, "with only 1 and 3, one failure would lose the quorum");
        assert_eq!(end(3, &[2, 3, 5]), old);
        assert_eq!(end(3, &[3, 4, 5]), new);
        assert_eq!(next_step(3, &set(&[5]), &joint(&[3], &[4]), &set(&[4])), Step::ChangeVoters(set(&[3])));
    }

    #[test]
    fn the_voters_change_only_if_a_quorum_of_the_new_ones_is_up_to_date() {
        let (three, wanted) = (members(&[1, 2, 3], &[]), set(&[1, 3]));
        assert_eq!(next_step(3, &wanted, &three, &set(&[2])), Step::None);
        assert_eq!(next_step(3, &wanted, &three, &set(&[1])), Step::ChangeVoters(wanted));
    }

    #[test]
    fn a_leader_that_is_removed_hands_over_first() {
        let before = members(&[1, 2, 3], &[4]);
        assert_eq!(next_step(3, &set(&[1, 2, 4]), &before, &set(&[2, 4])), Step::TransferLead(2));
        let alone = members(&[3], &[4]);
        assert_eq!(next_step(3, &set(&[4]), &alone, &set(&[4])), Step::ChangeVoters(set(&[4])));
        let removed = members(&[4], &[]);
        assert_eq!(next_step(3, &set(&[4, 5]), &removed, &set(&[4])), Step::None);
    }

    #[test]
    fn a_learner_that_is_no_longer_wanted_is_removed() {
        let left_over = members(&[1, 2, 3], &[4]);
        assert_eq!(next_step(1, &set(&[1, 2, 3]), &left_over, &set(&[])), Step::RemoveLearners(set(&[4])));
        let replaced = members(&[1, 2, 3], &[4, 5]);
        assert_eq!(next_step(1, &set(&[1, 2, 5]), &replaced, &set(&[])), Step::RemoveLearners(set(&[4])));
    }
}
