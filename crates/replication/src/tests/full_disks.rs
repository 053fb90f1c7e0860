//! A member whose disk is full answers heartbeats, and may lack no entry. The leader must not count on it.

use super::group::{LIMIT, Server, write_to};
use crate::{Follower, peers::Refusal};
use afdg_runtime::DiskUse;
use afdg_test_waiting::{reserved_address, until};
use std::collections::{BTreeMap, BTreeSet};

const FULL: u64 = 3;

/// Servers 1, 2 and 3, of which the first leads. All have all entries, and then the disk of [`FULL`] fills up.
struct Three {
    servers: Vec<Server>,
    _folder: tempfile::TempDir,
}

impl Three {
    /// The servers that are not among the `voters` are learners.
    async fn start(voters: &[u64]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let addresses = BTreeMap::from([1, 2, 3].map(|id| (id, reserved_address().unwrap())));
        let mut servers = Vec::new();
        for id in 1..=3 {
            servers.push(Server::start(&folder.path().join(id.to_string()), id, &addresses).await.unwrap());
        }
        let three = Self { servers, _folder: folder };
        three.leader().replica.initialize([1].into()).await.unwrap();
        three.write().await;
        three.reach(voters).await;
        for learner in (1..=3).filter(|id| !voters.contains(id)) {
            three.leader().replica.raft().add_learner(learner, Default::default(), true).await.unwrap();
        }
        let has_all = async || Ok(three.full().has_matched && three.full().lag_entries == 0);
        until("the last server has all entries", has_all).await.unwrap();
        three.set_free_bytes(0);
        three
    }

    fn leader(&self) -> &Server {
        &self.servers[0]
    }

    fn full(&self) -> Follower {
        self.leader().replica.followers().into_iter().find(|follower| follower.server == FULL).unwrap()
    }

    fn set_free_bytes(&self, free_bytes: u64) {
        self.servers[2].disk_space.measured(DiskUse { free_bytes, total_bytes: 10_000 });
    }

    async fn write(&self) {
        write_to([&self.leader().replica].into_iter(), "key=value".into()).await;
    }

    async fn reach(&self, voters: &[u64]) {
        let (leader, wanted) = (&self.leader().replica, BTreeSet::from_iter(voters.iter().copied()));
        let is_reached = async || {
            // Refused while another change is in progress.
            let _ = leader.approach_members(&wanted).await;
            Ok(leader.membership().are(&wanted))
        };
        until("the group has the wanted voters", is_reached).await.unwrap();
    }

    /// Checks that the group keeps its members and takes writes, until the disk has space again.
    async fn changes_only_with_space(self, voters: &[u64]) {
        let (leader, wanted) = (&self.leader().replica, BTreeSet::from_iter(voters.iter().copied()));
        let before = leader.membership().voters;
        // A change whose voters have no quorum would never return.
        let _ = tokio::time::timeout(LIMIT, leader.approach_members(&wanted)).await;
        assert_eq!((leader.membership().voters, leader.membership().joint), (before, None));
        self.write().await;
        self.set_free_bytes(1_000);
        self.reach(voters).await;
        self.stop().await;
    }

    async fn stop(self) {
        for server in self.servers {
            server.stop().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_with_a_full_disk_does_not_become_a_voter() {
    Three::start(&[1, 2]).await.changes_only_with_space(&[1, 2, FULL]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_stays_while_the_others_need_a_full_disk_for_their_majority() {
    Three::start(&[1, 2, FULL]).await.changes_only_with_space(&[1, FULL]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_do_not_hide_that_a_follower_refuses_entries() {
    let three = Three::start(&[1, 2, FULL]).await;
    three.write().await;
    let is_reported = || three.full().problem.ends_with(&Refusal::disk_exhausted().why);
    until("the leader reports the full disk", async || Ok(is_reported())).await.unwrap();
    for _ in 0..5 {
        let sent = tokio::time::Instant::now();
        three.leader().replica.raft().trigger().heartbeat().await.unwrap();
        let is_answered = async || Ok(three.full().silent.is_some_and(|silent| silent < sent.elapsed()));
        until("the follower answers a heartbeat", is_answered).await.unwrap();
        assert!(is_reported(), "{:?}", three.full());
    }
    three.set_free_bytes(1_000);
    until("the report ends", async || Ok(three.full().problem.is_empty())).await.unwrap();
    three.stop().await;
}
