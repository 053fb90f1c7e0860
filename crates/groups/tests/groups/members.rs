//! Rebalances and timeouts.

use crate::group::*;
use afdg_groups::{GroupError::*, limits::*, wire::*, *};
use bytes::Bytes;

#[tokio::test]
async fn consumers_that_start_together_share_a_generation_and_elect_a_protocol() {
    let (group, mut tickets) = (Group::new(), Vec::new());
    let mut members = [consumer(&["x", "a", "b"]), consumer(&["x", "b", "a"]), consumer(&["b", "a"])];
    for member in &mut members {
        tickets.push(group.join(member).await.unwrap());
        group.pass(INITIAL_DELAY_MS - 1).await;
        assert_eq!(group.joined(&tickets[0]).await, Ok(None));
    }
    group.pass(1).await;
    let leader = group.joined(&tickets[0]).await.unwrap().unwrap();
    let follower = group.joined(&tickets[1]).await.unwrap().unwrap();
    assert_eq!((leader.generation, &*leader.protocol, leader.members.len()), (1, "b", 3));
    assert_eq!((&follower.leader, follower.members.len()), (&leader.member_id, 0));
    group.sync(&members[1], &follower).await.unwrap();
    assert_eq!(group.synced(&members[1], 1).await, Ok(None));
    group.sync(&members[0], &leader).await.unwrap();

    // A cooperative leader joins again at once. Those that were waiting still get their results.
    let first = group.join(&mut members[0]).await.unwrap();
    assert_eq!(group.synced(&members[1], 1).await, Ok(Some("1/1".into())));
    let late = group.joined(&tickets[2]).await.unwrap().unwrap();
    group.sync(&members[2], &late).await.unwrap();
    assert_eq!(group.synced(&members[2], 1).await, Ok(Some("1/2".into())));

    // Only the latest request of a member waits.
    let second = group.join(&mut members[0]).await.unwrap();
    assert_eq!(
        [group.joined(&first).await, group.joined(&second).await],
        [Err(RebalanceInProgress), Ok(None)]
    );
}

#[tokio::test]
async fn a_member_that_never_asks_for_its_assignment_is_removed() {
    let (group, [a, mut b]) = Group::stable([plain(), plain()]).await;
    group.pass(2_000).await;
    group.join(&mut b).await.unwrap();
    for _ in 0..REBALANCE_MS / 1_000 {
        assert_eq!([group.heartbeat(&a, 1).await, group.heartbeat(&b, 1).await], [Ok(()), Ok(())]);
        group.pass(1_000).await;
    }
    assert_eq!(group.heartbeat(&b, 1).await, Err(UnknownMember));
}

#[tokio::test]
async fn refused_and_repeated_joins_do_not_disturb_a_group() {
    let (group, [a, mut b]) = Group::stable([plain(), plain()]).await;
    let large = Protocol { name: "range".into(), metadata: vec![0; MEMBER_PAYLOAD_BYTES_MAX + 1].into() };
    for (mut request, error) in [
        (consumer(&["other"]), InconsistentProtocol),
        (consumer(&[]), InconsistentProtocol),
        (JoinRequest { protocol_type: "connect".into(), ..plain() }, InconsistentProtocol),
        (JoinRequest { session_timeout_ms: -1, ..plain() }, InvalidSessionTimeout),
        (JoinRequest { session_timeout_ms: i32::MAX, ..plain() }, InvalidSessionTimeout),
        (
            JoinRequest { member: MemberRef { id: "made up".into(), instance: None }, ..plain() },
            UnknownMember,
        ),
        (JoinRequest { protocols: vec![large], ..plain() }, MemberTooLarge),
        (instance(&"x".repeat(NAME_BYTES_MAX + 1)), MemberTooLarge),
    ] {
        assert_eq!(group.join(&mut request).await, Err(error));
    }
    assert!(matches!(group.act(Change::Join(plain())).await, Err(MemberIdRequired(_))));
    assert_eq!(group.rebalance(std::slice::from_mut(&mut b)).await, ["1/1"]);
    assert_eq!(group.heartbeat(&a, 1).await, Ok(()));

    // A cooperative follower reports the partitions that it has released.
    b.protocols[0].metadata = "fewer".into();
    group.join(&mut b).await.unwrap();
    assert_eq!(group.heartbeat(&a, 1).await, Err(RebalanceInProgress));
}

#[tokio::test]
async fn a_static_member_that_restarts_before_it_has_released_partitions_starts_a_rebalance() {
    let mut owner = instance("a");
    // No topics, no user data, and partition 3 of `t`, which its assignment lacks.
    owner.protocols[0].metadata =
        Bytes::from_static(b"\0\x01\0\0\0\0\xff\xff\xff\xff\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x03");
    let (group, [_, other]) = Group::stable([owner, instance("b")]).await;
    group.join(&mut instance("a")).await.unwrap();
    assert_eq!(group.heartbeat(&other, 1).await, Err(RebalanceInProgress));
}

#[tokio::test]
async fn silent_members_expire_even_if_nobody_else_calls() {
    let (group, [a, b]) = Group::stable([plain(), plain()]).await;
    for expected in [Ok(()), Ok(()), Err(RebalanceInProgress)] {
        group.pass(SESSION_MS / 3).await;
        assert_eq!(group.heartbeat(&b, 1).await, expected);
    }
    assert_eq!(group.heartbeat(&a, 1).await, Err(UnknownMember));
    assert_eq!(group.rebalance(&mut [b]).await, ["2/0"]);
    group.pass(SESSION_MS * 3 / 2).await;
    assert_eq!(group.describe().await.unwrap().phase, Phase::Empty);
    group.pass(UNUSED_WITHOUT_OFFSETS_MS_MAX).await;
    assert_eq!(group.heartbeat(&a, 1).await, Err(UnknownMember));
    group.assert_gone().await;
}

#[tokio::test]
async fn outages_and_jumps_of_the_clock_evict_only_dead_members() {
    for jump_ms in [2_000, 4_500, 6_000, 60_000, 99 * DAY_MS as i64, -3_600_000] {
        let (group, [a, b]) = Group::stable([plain(), plain()]).await;
        group.pass(SESSION_MS / 3).await;
        group.heartbeat(&a, 1).await.unwrap();
        group.grid.set_now_ms(group.grid.now_ms().checked_add_signed(jump_ms).unwrap());
        assert_eq!(group.heartbeat(&a, 1).await, Ok(()), "{jump_ms}");
        group.pass(SESSION_MS / 4).await;
        assert_eq!(group.heartbeat(&b, 1).await, Ok(()), "{jump_ms}");
        group.pass(SESSION_MS * 3 / 2).await;
        assert_eq!(group.describe().await.unwrap().phase, Phase::Empty, "{jump_ms}");
    }
}

#[tokio::test]
async fn a_member_that_only_sends_heartbeats_delays_a_rebalance_until_its_timeout() {
    for joins_again in [false, true] {
        let ((group, [mut stuck]), mut new) = (Group::stable([plain()]).await, plain());
        let (ticket, generation) = (group.join(&mut new).await.unwrap(), 1 + i32::from(joins_again));
        if joins_again {
            group.join(&mut stuck).await.unwrap();
            group.sync(&new, &group.joined(&ticket).await.unwrap().unwrap()).await.unwrap();
        }
        for _ in 0..REBALANCE_MS / 1_000 {
            assert_ne!(group.heartbeat(&stuck, generation).await, Err(UnknownMember));
            group.pass(1_000).await;
        }
        if joins_again {
            assert_eq!(group.synced(&new, 2).await, Err(RebalanceInProgress));
        }
        assert_eq!(group.heartbeat(&stuck, generation).await, Err(UnknownMember));
        // The new member has waited for longer than its session.
        assert_eq!(group.rebalance(&mut [new]).await, [format!("{}/0", generation + 1)]);
    }
}

#[tokio::test]
async fn a_restarted_static_member_keeps_its_partitions_and_fences_its_predecessor() {
    let (group, [mut old, other]) = Group::stable([instance("a"), instance("b")]).await;
    for _ in 0..2 {
        let mut new = instance("a");
        new.protocols[0].metadata = Bytes::from_static(b"\0\0\0\0\0\0 other partitions");
        let joined = group.joined(&group.join(&mut new).await.unwrap()).await.unwrap().unwrap();
        assert_ne!(joined.leader, joined.member_id);
        new.member.id.clone_from(&joined.member_id);
        group.sync(&new, &joined).await.unwrap();
        assert_eq!(group.synced(&new, 1).await, Ok(Some("1/0".into())));
    }
    assert_eq!(group.commit(&old, 1, 5).await, Err(FencedInstance));
    assert_eq!(group.join(&mut old).await, Err(FencedInstance));
    assert_eq!(group.leave(&old).await, Err(FencedInstance));
    assert_eq!(group.heartbeat(&other, 1).await, Ok(()));

    let mut with_new_topic = instance("a");
    with_new_topic.protocols[0].metadata = Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t");
    let waiting = group.join(&mut with_new_topic).await.unwrap();
    assert_eq!(group.heartbeat(&other, 1).await, Err(RebalanceInProgress));
    let successor = group.join(&mut instance("a")).await.unwrap();
    assert_eq!(group.joined(&waiting).await, Err(FencedInstance));
    group.leave(&instance("b")).await.unwrap();
    assert_eq!(group.joined(&successor).await.unwrap().unwrap().members.len(), 1);
}

/// In the Java client, only the leader notices a new topic.
#[tokio::test]
async fn a_restarted_static_leader_learns_that_it_leads_if_it_can_skip_the_assignment() {
    let (group, [_, other]) = Group::stable([instance("a"), instance("b")]).await;
    let mut new = JoinRequest { version: 9, ..instance("a") };
    let joined = group.joined(&group.join(&mut new).await.unwrap()).await.unwrap().unwrap();
    assert_eq!((&joined.leader, joined.skips_assignment, joined.members.len()), (&joined.member_id, true, 2));
    assert_eq!(group.heartbeat(&other, 1).await, Ok(()));
}

#[tokio::test]
async fn a_full_group_refuses_members_and_its_heartbeats_stay_small() {
    let (group, mut first) = (Group::new(), plain());
    group.join(&mut first).await.unwrap();
    for _ in 1..MEMBERS_MAX {
        group.join(&mut JoinRequest { version: 3, ..plain() }).await.unwrap();
    }
    assert_eq!(group.join(&mut plain()).await, Err(Full));
    group.rebalance(std::slice::from_mut(&mut first)).await;
    for _ in 0..2 {
        assert!(
            group.grid.schedules(&group.agent)[0].1 > group.grid.now_ms() + 2_500,
            "the alarm would fire"
        );
        group.pass(2_500).await;
        group.heartbeat(&first, 1).await.unwrap();
        assert!(group.grid.last_turn_bytes() < 4_096, "{}", group.grid.last_turn_bytes());
    }
}
