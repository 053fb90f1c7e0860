//! Commits, expiry, and the requests of operators.

use crate::group::*;
use afdg_groups::{GroupError::*, limits::*, wire::*, *};
use afdg_types::TopicId;
use bytes::Bytes;

#[tokio::test]
async fn only_members_of_the_current_generation_commit() {
    let (group, [mut a, b]) = Group::stable([plain(), plain()]).await;
    assert_eq!(group.store(at(1)).await, Err(MembersOnly));
    group.leave(&b).await.unwrap();
    assert_eq!(group.commit(&a, 1, 2).await, Ok(()));
    assert_eq!(group.commit(&b, 1, 3).await, Err(UnknownMember));
    group.join(&mut a).await.unwrap();
    assert_eq!(group.commit(&a, 1, 4).await, Err(IllegalGeneration));
    assert_eq!(group.commit(&a, 2, 5).await, Err(RebalanceInProgress));
    assert_eq!(group.positions().await.offsets, at(2));
    assert_eq!(group.act(Change::Delete).await, Err(NotEmpty));
    group.leave(&a).await.unwrap();
    assert_eq!(group.store(at(6)).await, Ok(()));
    assert_eq!([group.act(Change::Delete).await, group.act(Change::Delete).await], [Ok(()), Err(NotFound)]);
    group.assert_gone().await;
}

#[tokio::test]
async fn offsets_are_bounded_and_stored_all_or_none() {
    let group = Group::new();
    let noted = |bytes| Committed { offset: 1, metadata: "x".repeat(bytes) };
    let last_of = |topics: std::ops::Range<u64>| topics.map(|id| ((TopicId(id), 1_023), noted(3))).collect();
    assert_eq!(group.store([((TopicId(1), 0), noted(4_097))].into()).await, Err(OffsetMetadataTooLarge));
    let many = |count| (0..count).map(|index| ((TopicId(1), index), noted(4_096))).collect::<Offsets>();
    assert_eq!(group.store(many(513)).await, Err(TooManyOffsets));
    assert_eq!(group.store(last_of(1..258)).await, Err(TooManyOffsets));
    assert_eq!(group.positions().await.offsets, Offsets::new());
    group.store(many(512)).await.unwrap();
    assert_eq!(group.store(last_of(2..3)).await, Err(TooManyOffsets));
    assert_eq!(group.pages(None).await, [many(512)]);
    group.act(Change::Forget(vec![TopicId(1)])).await.unwrap();
    group.store(last_of(2..3)).await.unwrap();
    assert_eq!(group.positions().await.offsets, last_of(2..3));
}

#[tokio::test]
async fn a_group_reads_all_topics_of_a_default_cluster() {
    let group = Group::new();
    let keys = (1..=1_024).flat_map(|topic| (0..64).map(move |index| (TopicId(topic), index)));
    let mut offsets: Offsets = keys.map(|key| (key, Committed::at(1 << 40))).collect();
    group.store(offsets.clone()).await.unwrap();
    group.store(at(7)).await.unwrap();
    offsets.extend(at(7));
    let pages = group.pages(None).await;
    assert!(pages.len() > 1);
    assert!(pages.into_iter().flatten().eq(offsets.clone()));
    assert_eq!(group.pages(Some(vec![TopicId(1)])).await, [Offsets::from_iter(offsets.into_iter().take(64))]);
}

#[tokio::test]
async fn the_largest_metadata_and_assignment_fit_together() {
    let protocol = Protocol { name: "range".into(), metadata: vec![255; MEMBER_PAYLOAD_BYTES_MAX].into() };
    let (group, mut member) = (Group::new(), JoinRequest { protocols: vec![protocol], ..plain() });
    let ticket = group.join(&mut member).await.unwrap();
    group.pass(INITIAL_DELAY_MS).await;
    group.joined(&ticket).await.unwrap().unwrap();
    for (bytes, result) in [(ASSIGNMENT_BYTES_MAX + 1, Err(MemberTooLarge)), (ASSIGNMENT_BYTES_MAX, Ok(()))] {
        let assignments = [(member.member.id.clone(), vec![255; bytes].into())].into();
        let sync =
            SyncRequest { member: member.member.clone(), generation: 1, assignments, ..Default::default() };
        assert_eq!(group.change::<u64>(Change::Sync(sync)).await.map(drop), result);
    }
    assert_eq!(group.synced(&member, 1).await.unwrap().unwrap().len(), ASSIGNMENT_BYTES_MAX);
}

#[tokio::test]
async fn negative_offsets_are_stored_and_hidden_from_older_extensions() {
    let (group, mut offsets) = (Group::new(), at(7));
    offsets.insert((TopicId(1), 0), Committed { offset: Committed::BEGINNING, metadata: "m".into() });
    group.store(offsets.clone()).await.unwrap();
    assert_eq!(group.pages(None).await, [offsets]);
    assert_eq!(group.positions().await.offsets, at(7));
}

#[test]
fn the_encoding_of_offsets_never_changes() {
    let encode = |offset| rmp_serde::to_vec_named(&Committed { offset, ..Default::default() }).unwrap();
    // Older servers read an unsigned number.
    assert_eq!(encode(1 << 40), b"\x81\xa6offset\xcf\0\0\x01\0\0\0\0\0");
    assert_eq!(encode(-2), b"\x81\xa6offset\xfe");
}

#[tokio::test]
async fn offsets_are_deleted_unless_a_member_subscribes() {
    let deletion =
        |id, name: &str| OffsetDeletion { topic: TopicId(id), name: name.into(), partitions: vec![2, 5] };
    let delete = async |group: &Group| {
        group.change::<Vec<String>>(Change::DeleteOffsets(vec![deletion(1, "a"), deletion(2, "b")])).await
    };
    let subscriber = |metadata| JoinRequest {
        protocols: vec![Protocol { name: "range".into(), metadata: Bytes::from_static(metadata) }],
        ..plain()
    };
    assert_eq!(delete(&Group::new()).await, Err(NotFound));
    let (workers, _) = Group::stable([JoinRequest { protocol_type: "connect".into(), ..plain() }]).await;
    assert_eq!(delete(&workers).await, Err(NotEmpty));
    let (unreadable, _) = Group::stable([subscriber(b"?")]).await;
    assert_eq!(delete(&unreadable).await.unwrap(), ["a", "b"]);

    let (group, mut offsets) = (Group::new(), at(7));
    offsets.insert((TopicId(2), 2), Committed::at(8));
    group.store(offsets).await.unwrap();
    let mut members = [subscriber(b"\0\0\0\0\0\x01\0\x01a")];
    group.rebalance(&mut members).await;
    assert_eq!(delete(&group).await.unwrap(), ["a"]);
    assert_eq!(group.pages(None).await, [at(7)]);
    group.leave(&members[0]).await.unwrap();
    assert!(delete(&group).await.unwrap().is_empty());
    assert_eq!(group.positions().await.topics, []);
}

#[tokio::test]
async fn a_commit_removes_offsets() {
    let group = Group::new();
    group.store(at(7)).await.unwrap();
    let removed = [(TopicId(1), 2), (TopicId(1), 9), (TopicId(2), 0)].into();
    let commit = CommitRequest { removed, ..CommitRequest::without_membership(Offsets::new()) };
    group.act(Change::Commit(commit)).await.unwrap();
    let positions = group.positions().await;
    assert_eq!((positions.offsets, positions.topics), (Offsets::new(), Vec::new()));
}

#[tokio::test]
async fn a_group_expires_unless_it_is_read_or_paused() {
    let group = Group::new();
    group.store(at(7)).await.unwrap();
    assert!(!group.positions().await.needs_touch);
    for change in
        [Change::Touch, Change::SetPaused(true), Change::Tick, Change::SetPaused(false), Change::Tick]
    {
        group.pass(UNUSED_MS_MAX - DAY_MS).await;
        let positions = group.positions().await;
        assert_eq!((positions.offsets, positions.needs_touch), (at(7), true));
        group.act(change).await.unwrap();
    }
    group.pass(DAY_MS).await;
    group.assert_gone().await;
}

#[tokio::test]
async fn a_seek_needs_a_pause_and_no_late_commit_undoes_it() {
    let (group, mut members) = Group::stable([plain(), plain()]).await;
    assert_eq!(group.act(Change::Seek(at(1))).await, Err(NotPaused));
    group.act(Change::SetPaused(true)).await.unwrap();
    assert_eq!(group.act(Change::Seek(at(1))).await, Err(StillPausing));
    for assignment in group.rebalance(&mut members).await {
        assert_eq!(consumer::assigned_partitions(&assignment), Some(Vec::new()));
    }
    // Cooperative members commit after they have received the empty assignment.
    assert_eq!(group.commit(&members[0], 2, 50).await, Ok(()));
    group.act(Change::Seek(at(1))).await.unwrap();
    assert_eq!(group.commit(&members[1], 2, 60).await, Err(OffsetsMoved));
    group.act(Change::SetPaused(false)).await.unwrap();
    assert_eq!(group.commit(&members[1], 2, 60).await, Err(OffsetsMoved));
    assert_eq!(group.rebalance(&mut members).await, ["3/0", "3/1"]);
    assert_eq!(group.positions().await.offsets, at(1));
    assert_eq!(group.commit(&members[1], 3, 2).await, Ok(()));

    for other in [JoinRequest { protocol_type: "connect".into(), ..plain() }, consumer(&["stream"])] {
        assert_eq!(Group::stable([other]).await.0.act(Change::SetPaused(true)).await, Err(NotPausable));
    }
}

/// Items are stored with the names of their fields. A new field needs a default, and no field may be renamed.
#[tokio::test]
async fn stored_items_never_change() {
    let (group, [member]) = Group::stable([instance("i")]).await;
    let offsets = [((TopicId(1), 1), Committed { offset: 7, metadata: "m".into() })].into();
    group
        .act(Change::Commit(CommitRequest {
            member: member.member.clone(),
            generation: 1,
            offsets,
            ..Default::default()
        }))
        .await
        .unwrap();
    let mut stored = String::new();
    for entity in ["group", "members", "payloads", "topics", "offsets/1"] {
        let items =
            afdg_agent::inspect::items(group.grid.view(&group.agent), entity, 0, 9).await.unwrap().items;
        stored.extend(items.iter().map(|item| format!("{entity} {item}\n").replace(&member.member.id, "ID")));
    }
    assert!(stored == include_str!("stored_items.txt"), "\n{stored}");
}
