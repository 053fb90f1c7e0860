//! The state of a replica within its group, for health checks, status and metrics.
//!
//! A replica's own view may be outdated: a leader without a majority still believes that it leads, and a
//! follower without a leader still names the last one. So only recent messages from other servers count.

use crate::AnyReplica;
use afdg_proto::pb::internal::PeerObstacle;
use openraft::{Instant as _, async_runtime::WatchReceiver};
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Maximum age of a recent message. Leaders and followers exchange messages several times a second.
pub(crate) const RECENT: Duration = Duration::from_secs(2);
/// Maximum number of missing entries with which a follower still counts as up to date.
pub(crate) const BEHIND_ENTRIES_MAX: u64 = 1_000;

/// A leader's view of one of its followers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Follower {
    pub server: u64,
    /// `false` for a learner, which is being added to the group.
    pub is_voter: bool,
    /// `false` until the leader knows which entries the follower has.
    pub has_matched: bool,
    /// Number of entries that the follower lacks, as last reported.
    pub lag_entries: u64,
    /// Time since the follower's last response. `None` if it has not responded to this leadership yet.
    pub silent: Option<Duration>,
    /// Why the last append to the follower failed. Empty if it succeeded.
    pub problem: String,
    /// The follower copies the group's rows before it starts its replica. Until then, it refuses appends.
    pub is_copying: bool,
    /// Why the follower can't copy this leader's rows, if that fails again and again. Otherwise empty.
    pub copy_problem: String,
}

/// Time at which a replica last accepted entries or a heartbeat from a leader, and the committed index at
/// that time.
#[derive(Clone, Default)]
pub(crate) struct Followed(Arc<Mutex<Option<(Instant, u64)>>>);

impl Followed {
    pub(crate) fn note(&self, committed: u64) {
        *self.0.lock() = Some((Instant::now(), committed));
    }
}

impl AnyReplica {
    /// Returns `true` if this replica has followed a leader that votes, and has applied all entries that were committed
    /// then.
    ///
    /// Until then, a replica that started without a log may not stand for election. It may have lost its disk. Then it
    /// receives the group's log from the beginning, and that can contain a time when it was the only member.
    pub(crate) fn has_followed(&self) -> bool {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.filter(|leader| *leader != metrics.id);
        let is_voter =
            |leader: u64| metrics.membership_config.membership().voter_ids().any(|id| id == leader);
        let followed = *self.followed().0.lock();
        followed.is_some_and(|(_, committed)| self.applied().index >= committed)
            && leader.is_some_and(is_voter)
    }

    /// Returns `true` if this replica leads and a majority has confirmed it recently.
    pub fn leads_for_sure(&self) -> bool {
        if !self.lead().borrow().is_mine {
            return false;
        }
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let voters = metrics.membership_config.membership().voter_ids().count();
        voters == 1 || metrics.last_quorum_acked.is_some_and(|acked| acked.elapsed() < RECENT)
    }

    /// Returns `true` if [`Self::leads_for_sure`] does, or if this replica has recently followed a leader and
    /// has nearly all committed entries.
    pub fn is_of_use(&self) -> bool {
        let followed = *self.followed().0.lock();
        let follows = followed.is_some_and(|(at, committed)| {
            at.elapsed() < RECENT && self.applied().index + BEHIND_ENTRIES_MAX >= committed
        });
        follows || self.leads_for_sure()
    }

    /// Returns the followers that can take over leadership quickly: they vote, have responded recently and have
    /// nearly all entries. Empty if this replica does not lead.
    pub fn followers_in_step(&self) -> BTreeSet<u64> {
        let followers = self.followers().into_iter();
        let in_step = followers.filter(|follower| {
            follower.is_voter
                && follower.lag_entries <= BEHIND_ENTRIES_MAX
                && follower.silent.is_some_and(|silent| silent < RECENT)
        });
        in_step.map(|follower| follower.server).collect()
    }

    /// Returns `true` if a follower votes, but is not [in step](Self::followers_in_step).
    pub fn has_voter_behind(&self) -> bool {
        self.followers().iter().filter(|follower| follower.is_voter).count() > self.followers_in_step().len()
    }

    /// Returns the group's other members. Empty if this replica does not lead.
    pub fn followers(&self) -> Vec<Follower> {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let voters: BTreeSet<u64> = metrics.membership_config.membership().voter_ids().collect();
        let heard = metrics.heartbeat.as_ref();
        let others = metrics.replication.iter().flatten().filter(|(server, _)| **server != metrics.id);
        let followers = others.map(|(server, matched)| {
            let heard = heard.and_then(|heard| *heard.get(server)?);
            let problems = self.problems().of(self.group(), *server);
            let problem = problems.append();
            let is_copying = problem.obstacle == PeerObstacle::CopiesRows;
            let lag_entries = last.saturating_sub(matched.as_ref().map_or(0, |id| id.index()));
            if lag_entries <= BEHIND_ENTRIES_MAX {
                problems.note_in_step();
            }
            Follower {
                server: *server,
                is_voter: voters.contains(server),
                has_matched: matched.is_some(),
                lag_entries,
                silent: heard.map(|at| at.elapsed()),
                problem: if is_copying { String::new() } else { problem.why },
                is_copying,
                copy_problem: problems.copy(),
            }
        });
        followers.collect()
    }
}
