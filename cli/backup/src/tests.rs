//! Stored backups, without a grid.

use crate::{
    create::commit,
    envelope::{open, seal},
    parts::{PartWriter, Rows},
    *,
};
use afdg_proto::pb::admin::{MissingRegion, Row, Snapshot, TopicList};
use afdg_types::{Slot, TopicId, segments::SegmentId, topics::PartitionId};
use bytes::Bytes;
use rand::{RngExt, SeedableRng, rngs::StdRng};

const DAY_MS: u64 = 86_400_000;

/// Writes the rows of a backup, but not its manifest.
async fn write(repository: &Repository, time_ms: u64, rows: &Rows, previous: Option<&Manifest>) -> Manifest {
    let mut manifest = Manifest::new(Snapshot { time_ms, ..Snapshot::default() });
    let mut writer =
        PartWriter::new(repository, &manifest.id, 1, previous.map_or(&[], |previous| &previous.regions[&1]));
    for (key, value) in rows.clone() {
        writer.push(Row { key, value }).await.unwrap();
    }
    manifest.regions.insert(1, writer.finish().await.unwrap());
    manifest
}

pub(crate) async fn back_up(
    repository: &Repository,
    time_ms: u64,
    rows: &Rows,
    previous: Option<&Manifest>,
) -> Manifest {
    let manifest = write(repository, time_ms, rows, previous).await;
    commit(repository, &manifest, previous).await.unwrap();
    manifest
}

pub(crate) async fn read(repository: &Repository, id: &str) -> Result<Rows, Error> {
    let mut rows = Rows::new();
    for part in repository.manifest(id).await?.parts() {
        rows.extend(part.read(repository).await?);
    }
    Ok(rows)
}

fn random_rows(count: usize, random: &mut StdRng) -> Rows {
    let mut bytes = |length| (0..length).map(|_| random.random::<u8>()).collect::<Bytes>();
    (0..count).map(|_| (bytes(2), bytes(40))).collect()
}

#[tokio::test]
async fn a_long_series_of_backups_stays_exact_and_small() {
    let (repository, mut random) = (Repository::in_memory(), StdRng::seed_from_u64(1));
    let mut rows = random_rows(1_000, &mut random);
    let mut last = back_up(&repository, 0, &rows, None).await;
    for time_ms in 1..60 {
        rows.extend(random_rows(if time_ms % 20 == 0 { 2_000 } else { 10 }, &mut random));
        rows.retain(|key, _| random.random_bool(0.99) && (time_ms % 25 != 0 || key[0] < 60));
        last = back_up(&repository, 2 * time_ms, &rows, Some(&last)).await;
        assert!(time_ms > 1 || last.added_bytes() < last.bytes() / 10, "{last:?}");
        last = back_up(&repository, 2 * time_ms + 1, &rows, Some(&last)).await;
        assert_eq!(last.added_bytes(), 0, "nothing has changed");
        prune(&repository, &Retention::KeepNewest(1), false, 0).await.unwrap();
        assert_eq!(read(&repository, &last.id).await.unwrap(), rows);
        let stored: u64 = repository.list_rows().await.unwrap().iter().map(|(_, object)| object.size).sum();
        assert!(stored < 3 * 42 * rows.len() as u64, "{stored} bytes for {} rows", rows.len());
    }
}

#[tokio::test]
async fn daily_backups_forget_a_deleted_row_and_still_share_the_unchanged_parts() {
    let (repository, mut rows) = (Repository::in_memory(), random_rows(1_000, &mut StdRng::seed_from_u64(1)));
    let mut last = back_up(&repository, 0, &rows, None).await;
    let (deleted, _) = rows.pop_first().unwrap();
    for day in 1..=7 {
        last = back_up(&repository, day * DAY_MS, &rows, Some(&last)).await;
        assert!(last.added_bytes() < last.bytes() / 10, "{last:?}");
        let base: Rows = repository.get(&last.regions[&1][0].base.name).await.unwrap();
        assert_eq!(base.contains_key(&deleted), day < 6, "day {day}");
    }
    prune(&repository, &Retention::KeepNewest(1), false, 7 * DAY_MS).await.unwrap();
    assert_eq!(read(&repository, &last.id).await.unwrap(), rows);
    let stored: u64 = repository.list_rows().await.unwrap().iter().map(|(_, object)| object.size).sum();
    assert_eq!(stored, last.bytes());
}

#[tokio::test]
async fn a_backup_does_not_inherit_damage() {
    let (repository, rows) = (Repository::in_memory(), random_rows(200, &mut StdRng::seed_from_u64(1)));
    let first = back_up(&repository, 0, &rows, None).await;
    repository.delete(&first.regions[&1][1].base.name).await.unwrap();
    assert!(matches!(read(&repository, &first.id).await, Err(Error::Damaged { .. })));
    let second = back_up(&repository, 1, &rows, Some(&first)).await;
    prune(&repository, &Retention::KeepNewest(1), false, 0).await.unwrap();
    assert_eq!(read(&repository, &second.id).await.unwrap(), rows);
}

#[tokio::test]
async fn a_prune_leaves_no_incomplete_backup() {
    let (repository, rows) = (Repository::in_memory(), random_rows(200, &mut StdRng::seed_from_u64(1)));
    let first = back_up(&repository, 0, &rows, None).await;
    let incremental = write(&repository, 1, &rows, Some(&first)).await;
    let (full, interrupted) =
        (write(&repository, 2, &rows, None).await, write(&repository, 3, &rows, None).await);
    let delete = Retention::Delete(vec![first.id.clone()]);
    let tried = prune(&repository, &delete, true, DAY_MS).await.unwrap();
    assert_eq!(prune(&repository, &delete, false, DAY_MS).await.unwrap(), tried);

    assert!(matches!(commit(&repository, &incremental, Some(&first)).await, Err(Error::BaseDeleted)));
    commit(&repository, &full, None).await.unwrap();
    let pruned = prune(&repository, &Retention::KeepNewest(1), false, 3 * DAY_MS).await.unwrap();
    assert_eq!(pruned, Pruned { backups: Vec::new(), bytes: interrupted.bytes() });
    assert_eq!(read(&repository, &full.id).await.unwrap(), rows);
}

#[tokio::test]
async fn a_segment_needs_its_topic_and_all_its_bytes() {
    let is_intact = async |rows: &Rows, last_id| {
        let repository = Repository::in_memory();
        let mut manifest = write(&repository, 0, rows, None).await;
        manifest.snapshot.topics = Some(TopicList { topics: Vec::new(), last_id });
        error::unless_damaged(verify(&repository, &manifest).await).unwrap().is_some()
    };
    let id =
        SegmentId { partition: PartitionId { slot: Slot(0), topic: TopicId(2), index: 0 }, base_offset: 0 };
    let mut rows = Rows::new();
    afdg_types::segments::append(&mut rows, id, [1, 2, 3].map(|byte| vec![byte; 1_500].into())).unwrap();
    assert!(is_intact(&rows, 2).await);
    assert!(!is_intact(&rows, 1).await);
    for key in rows.keys() {
        let mut damaged = rows.clone();
        damaged.insert(key.clone(), vec![0; 1_500].into());
        assert!(!is_intact(&damaged, 2).await);
        damaged.remove(key);
        assert!(!is_intact(&damaged, 2).await);
    }
}

#[tokio::test]
async fn the_position_of_a_subscription_needs_valid_definitions() {
    let partition = PartitionId { slot: Slot(0), topic: TopicId(2), index: 0 };
    let key = [&[0x29][..], &7_u64.to_be_bytes()[..], &partition.to_bytes()[..]].concat();
    let (repository, rows) = (Repository::in_memory(), Rows::from([(key.into(), vec![1_u8, 7, 5].into())]));
    let mut manifest = write(&repository, 0, &rows, None).await;
    let valid = afdg_types::definitions::Definitions { revision: 7, ..Default::default() }.encode().unwrap();
    for (bytes, is_intact) in [(0, false), (2, false), (valid.len(), true)] {
        manifest.snapshot.definitions = valid.slice(..bytes);
        assert_eq!(error::unless_damaged(verify(&repository, &manifest).await).unwrap().is_some(), is_intact);
    }
}

#[test]
fn an_object_opens_only_unchanged_and_with_its_name_and_key() {
    let [key, other]: [Key; 2] = ["1", "2"].map(|digit| digit.repeat(64).parse().unwrap());
    for (key, wrong) in [(None, Some(&key)), (Some(&key), None), (Some(&key), Some(&other))] {
        let object = seal("a", b"secret", key).unwrap();
        assert_eq!(open("a", &object, key).unwrap(), b"secret");
        assert_eq!(object.windows(6).any(|bytes| bytes == b"secret"), key.is_none());
        assert!(matches!(open("a", &object, wrong), Err(Error::Invalid(_))));
        assert!(open("b", &object, key).is_err());
        for index in 0..object.len() {
            let mut changed = object.clone();
            changed[index] ^= 1;
            assert!(matches!(open("a", &changed, key), Err(Error::Damaged { .. })));
            assert!(matches!(open("a", &object[..index], key), Err(Error::Damaged { .. })));
        }
    }
}

#[tokio::test]
async fn partial_backups_are_marked_and_never_replace_whole_ones() {
    let repository = Repository::in_memory();
    let whole = back_up(&repository, 0, &Rows::new(), None).await;
    let partial = [1, 2].map(|time_ms| {
        let missing_regions = vec![MissingRegion { region: 2, slots: Vec::new() }];
        Manifest::new(Snapshot { time_ms, missing_regions, ..Snapshot::default() })
    });
    for manifest in &partial {
        commit(&repository, manifest, None).await.unwrap();
    }
    prune(&repository, &Retention::KeepNewest(1), false, 0).await.unwrap();
    assert_eq!(repository.ids().await.unwrap(), [whole.id.as_str(), "19700101T000000.002Z-0000-partial"]);
}
