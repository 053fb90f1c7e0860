//! The last errors of a group's requests to its peers, for the leader's reports.

use crate::peers::Refusal;
use afdg_proto::pb::internal::PeerObstacle;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// A copy that makes no progress for this long is reported. A restart of the follower is shorter.
const COPY_FAILS_FOR: Duration = Duration::from_secs(15);
/// A copy that has begun again this many times is reported.
const COPY_RESTARTS_MAX: u32 = 2;
/// A peer is reported if it has fallen behind again after this many complete copies.
const COPIES_IN_VAIN_MAX: u32 = 3;

/// The problems of all peers to which this server sends requests.
#[derive(Clone, Default)]
pub(crate) struct Problems(Arc<Mutex<ProblemsByPeer>>);

/// By group and server.
type ProblemsByPeer = BTreeMap<(u64, u64), Arc<PeerProblems>>;

impl Problems {
    pub(crate) fn of(&self, group: u64, server: u64) -> Arc<PeerProblems> {
        let mut peers = self.0.lock();
        if !peers.contains_key(&(group, server)) {
            // Removes former members, to which openraft sends nothing any more. Ids are never used again, so they would
            // accumulate.
            peers.retain(|_, problems| Arc::strong_count(problems) > 1);
        }
        Arc::clone(peers.entry((group, server)).or_default())
    }
}

/// The last errors of one group's requests to one peer.
#[derive(Default)]
pub(crate) struct PeerProblems {
    /// Why the last append failed. `None` if it succeeded.
    append: Mutex<Option<Refusal>>,
    copy: Mutex<CopyProblem>,
}

/// Why a peer can't copy the group's rows.
#[derive(Default)]
struct CopyProblem {
    why: String,
    /// Time of the first failure since the last progress.
    failing_since: Option<Instant>,
    /// Part of the rows was copied since the last failure.
    has_progress: bool,
    /// Number of failures after progress. After each of them, the copy begins again.
    restarts: u32,
    is_logged: bool,
    /// Number of complete copies since the peer was last in step.
    completed: u32,
}

impl CopyProblem {
    fn is_lasting(&self) -> bool {
        self.restarts >= COPY_RESTARTS_MAX
            || self.failing_since.is_some_and(|since| since.elapsed() >= COPY_FAILS_FOR)
    }
}

impl PeerProblems {
    /// Records why the last append failed, or that it succeeded.
    pub(crate) fn note_append(&self, why: Option<Refusal>) {
        *self.append.lock() = why;
    }

    /// Records that an append without entries succeeded. A peer with a full disk accepts those, so that problem stays.
    pub(crate) fn note_heartbeat(&self) {
        self.append.lock().take_if(|refusal| refusal.obstacle != PeerObstacle::DiskExhausted);
    }

    /// Records that part of the group's rows was copied.
    pub(crate) fn note_copied_part(&self) {
        let mut copy = self.copy.lock();
        copy.has_progress = true;
        copy.failing_since = None;
    }

    /// Records that the peer is fetching the rows by itself, so its refusal of a snapshot is no failure.
    pub(crate) fn note_fetch(&self) {
        self.copy.lock().failing_since = None;
    }

    pub(crate) fn note_complete_copy(&self) {
        self.note_append(None);
        let mut copy = self.copy.lock();
        *copy = CopyProblem { completed: copy.completed.saturating_add(1), ..CopyProblem::default() };
    }

    /// Records that the peer has nearly all entries.
    pub(crate) fn note_in_step(&self) {
        self.copy.lock().completed = 0;
    }

    /// Forgets the problems of earlier copies. Called when a new leadership begins.
    pub(crate) fn forget_copies(&self) {
        *self.copy.lock() = CopyProblem::default();
    }

    /// Records why `server` could not copy the group's rows.
    pub(crate) fn note_failed_copy(&self, group: u64, server: u64, why: String) {
        let mut copy = self.copy.lock();
        copy.restarts += u32::from(std::mem::take(&mut copy.has_progress));
        copy.failing_since.get_or_insert_with(Instant::now);
        copy.why = why;
        if copy.is_lasting() && !copy.is_logged {
            copy.is_logged = true;
            tracing::warn!(group, server, why = copy.why, "a server can't copy a group's rows; retrying");
        }
    }

    /// Returns why the last append failed. Empty if it succeeded.
    pub(crate) fn append(&self) -> Refusal {
        self.append.lock().clone().unwrap_or_default()
    }

    /// Returns why the peer can't copy the group's rows, if that fails again and again. Otherwise empty.
    pub(crate) fn copy(&self) -> String {
        let copy = self.copy.lock();
        match copy.completed {
            _ if copy.is_lasting() => copy.why.clone(),
            copies @ COPIES_IN_VAIN_MAX.. => {
                format!("it is too slow: it has fallen behind after each of {copies} copies")
            }
            _ => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_members_are_forgotten() {
        let problems = Problems::default();
        let stays = problems.of(1, 1);
        (2..100).for_each(|server| drop(problems.of(1, server)));
        assert_eq!(problems.0.lock().len(), 2);
        assert!(Arc::ptr_eq(&stays, &problems.of(1, 1)));
    }

    #[test]
    fn a_peer_that_never_catches_up_after_its_copies_is_reported() {
        let problems = PeerProblems::default();
        (1..COPIES_IN_VAIN_MAX).for_each(|_| problems.note_complete_copy());
        assert_eq!(problems.copy(), "");
        problems.note_complete_copy();
        assert_eq!(problems.copy(), "it is too slow: it has fallen behind after each of 3 copies");
        problems.note_in_step();
        assert_eq!(problems.copy(), "");
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_is_reported_once_it_fails_again_and_again() {
        let problems = PeerProblems::default();
        let fail = || problems.note_failed_copy(1, 2, "no disk".to_owned());
        fail();
        tokio::time::advance(COPY_FAILS_FOR / 2).await;
        assert_eq!(problems.copy(), "", "the peer may only be restarting");
        problems.note_copied_part();
        tokio::time::advance(10 * COPY_FAILS_FOR).await;
        assert_eq!(problems.copy(), "", "a long copy is no problem");
        fail();
        problems.note_copied_part();
        assert_eq!(problems.copy(), "");
        fail();
        assert_eq!(problems.copy(), "no disk", "it always begins again");
        problems.note_copied_part();
        assert_eq!(problems.copy(), "no disk");
        problems.forget_copies();
        assert_eq!(problems.copy(), "");

        fail();
        tokio::time::advance(COPY_FAILS_FOR).await;
        assert_eq!(problems.copy(), "no disk", "it makes no progress");
    }
}
