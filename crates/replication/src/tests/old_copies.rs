//! Groups whose servers all start from old copies of their folders.

use super::group::{DOWN, GROUP, Group, Server, config};
use crate::{
    HostConfig, ReplicaHost, Timing, codec,
    raft_types::Vote,
    wal::{Wal, WalOptions},
};
use afdg_runtime::World;

#[tokio::test(flavor = "multi_thread")]
async fn old_copies_elect_no_second_leader_for_a_term_that_only_one_of_them_knows() {
    let mut group = Group::start_after(10).await;
    let lost_term = group.up.iter().map(|server| server.replica.current_lead().term).max().unwrap() + 1;
    for server in std::mem::take(&mut group.up) {
        server.stop().await;
    }

    // One copy has followed the leader of a later term, but has none of its entries.
    let wal = Wal::open(World::real().disk, group.folder_of(DOWN).join("wal"), WalOptions::default());
    let (wal, _) = wal.await.unwrap();
    wal.save_vote(GROUP, codec::encode_vote(&Vote::new_committed(lost_term, 4)), Box::new(|_| {}));
    wal.close().await;
    drop(wal);

    // It refuses vote requests as if it had just started, so no election reveals its term.
    let timing = Timing { election_min_ms: 600_000, election_max_ms: 900_000, ..Timing::default() };
    let slow = HostConfig { timing, ..config(&group.folder_of(DOWN), DOWN, &group.addresses) };
    let late = Server::start_prepared(slow, ReplicaHost::expect_old_copies).await.unwrap();
    for id in [1, 2] {
        let config = config(&group.folder_of(id), id, &group.addresses);
        group.up.push(Server::start_prepared(config, ReplicaHost::expect_old_copies).await.unwrap());
    }

    group.write(0..1).await;
    let written = group.up.iter().map(|server| server.replica.log_end()).max().unwrap();
    assert!(written.term > lost_term, "{written:?} after a leader in term {lost_term}");
    late.applied(written).await.unwrap();
}
