//! Segments that are copied, repaired and removed by whole servers on real files.

use super::group::{DOWN, GROUP, Group, Keeping, Nobody, Server, config, copy, write_to};
use crate::{ReplicaHost, SegmentError, segment_file, segments_folder};
use afdg_runtime::{DiskUse, Tasks, World};
use afdg_types::{
    RowsError, RowsMut, Slot, TopicId,
    segments::{self, Extent, SegmentId},
    topics::PartitionId,
};
use bytes::Bytes;
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::{fs, os::unix::fs::FileExt, path::PathBuf};

const MIB: usize = 1 << 20;

pub fn segment(number: u8) -> SegmentId {
    SegmentId {
        partition: PartitionId { slot: Slot(0), topic: TopicId(1), index: 0 },
        base_offset: number.into(),
    }
}

/// Appends to a segment, or deletes it if there is no content.
pub fn apply(number: u8, content: Bytes, rows: &mut dyn RowsMut) -> Result<(), RowsError> {
    if content.is_empty() {
        segments::delete(rows, segment(number));
        return Ok(());
    }
    segments::append(rows, segment(number), [content]).map(drop)
}

async fn until(what: &str, is_done: impl AsyncFn() -> bool) {
    afdg_test_waiting::until(what, async || Ok(is_done().await)).await.unwrap();
}

impl Server {
    /// Returns the segments that can't be read with the checksum in their row.
    async fn wrong_segments(&self) -> Vec<SegmentId> {
        let mut wrong = Vec::new();
        for (id, extent) in segments::list(&**self.replica.rows(), None, usize::MAX).unwrap() {
            let read = self.replica.read_segment(id, 0, extent.bytes as usize).await;
            let exists = segments::get(&**self.replica.rows(), id).unwrap().is_some();
            if exists && read.map(|bytes| Extent::default().extended(&bytes)) != Ok(extent) {
                wrong.push(id);
            }
        }
        wrong
    }
}

impl Group {
    /// Starts a group whose stopped server can only catch up with a copy. The segments have these lengths.
    async fn with_segments(lengths: &[usize]) -> Self {
        let group = Self::start_after(1).await;
        for (number, length) in (0..).zip(lengths) {
            group.append(number, *length).await;
        }
        group.purge().await;
        group
    }

    async fn append(&self, number: u8, length: usize) {
        let mut pattern = [0; 251];
        StdRng::seed_from_u64(self.newest().replica.applied().index).fill_bytes(&mut pattern);
        let command = [&[b'#', number], &pattern.repeat(length / 251 + 1)[..length]].concat();
        write_to(self.up.iter().map(|server| &server.replica), command.into()).await;
    }

    async fn delete(&self, number: u8) {
        self.append(number, 0).await;
    }

    /// Writes until the running servers have purged all earlier entries.
    async fn purge(&self) {
        use openraft::async_runtime::WatchReceiver;
        let last = self.newest().replica.applied().index;
        let has_purged = |server: &Server| {
            server.replica.metrics().borrow_watched().purged.is_some_and(|id| id.index() > last)
        };
        until("the logs are purged", async || {
            self.write(0..100).await;
            self.up.iter().all(has_purged)
        })
        .await;
    }

    fn newest(&self) -> &Server {
        self.up.iter().max_by_key(|server| server.replica.applied()).unwrap()
    }

    async fn restart(&self) -> Server {
        let server = Server::start(&self.folder_of(DOWN), DOWN, &self.addresses).await.unwrap();
        server.caught_up(self.newest()).await.unwrap();
        server
    }

    /// Stops the restarted server, and gives it new files for its rows. After a slow copy, a task keeps the old ones locked.
    async fn stop(&self, server: Server) {
        server.stop().await;
        let (rows, locked) =
            (self.folder_of(DOWN).join("rows"), self.folder_of(DOWN).with_extension("locked"));
        fs::rename(&rows, &locked).unwrap();
        copy(&locked, &rows);
    }

    fn file(&self, server: u64, number: u8) -> PathBuf {
        segments_folder(&self.folder_of(server), GROUP).join(segment_file(segment(number)))
    }

    fn file_count(&self, server: u64) -> usize {
        fs::read_dir(segments_folder(&self.folder_of(server), GROUP)).unwrap().count()
    }

    fn garble(&self, server: u64, number: u8, position: u64) {
        let file = fs::OpenOptions::new().write(true).open(self.file(server, number)).unwrap();
        file.write_all_at(b"garbage", position).unwrap();
    }

    fn set_copy_rate(&self, bytes_per_s: usize) {
        self.up.iter().for_each(|server| server.host.set_copy_rate(bytes_per_s as u64));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_catches_up_during_appends_and_deletions_and_leaves_no_files() {
    let group = Group::with_segments(&[MIB + 1, MIB, 1, 50, 50, 50, 50, 50]).await;
    group.set_copy_rate(4 * MIB);
    let writes = async {
        for number in 8..40 {
            group.append(0, 100).await;
            group.append(number, 100).await;
            group.delete(number - 4).await;
        }
    };
    let restart = async {
        let server = group.restart().await;
        assert_eq!(server.wrong_segments().await, [], "complete as soon as it has the rows");
        server
    };
    let ((), server) = tokio::join!(writes, restart);
    server.caught_up(group.newest()).await.unwrap();
    until("only the live segments have files", async || group.file_count(DOWN) == 8).await;
    assert_eq!(server.wrong_segments().await, []);
    server.replica.leave().await.unwrap();
    assert_eq!(group.file_count(DOWN), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_reaches_a_follower_whose_disk_is_full() {
    let mut group = Group::start_after(1).await;
    let server = group.restart().await;
    group.up.push(server);
    group.append(0, 100).await;
    group.append(1, 100).await;
    group.up[2].caught_up(group.newest()).await.unwrap();
    let server = group.up.pop().unwrap();
    server.host.storage().checkpointer().checkpoint(server.replica.rows()).await.unwrap();
    group.stop(server).await;
    group.delete(0).await;

    let config = config(&group.folder_of(DOWN), DOWN, &group.addresses);
    config.disk_space.measured(DiskUse { free_bytes: 1, total_bytes: 1_000 });
    let server = Server::start_with(config).await.unwrap();
    until("the deleted segment is removed", async || !group.file(DOWN, 0).exists()).await;
    assert_eq!(server.wrong_segments().await, [segment(0)]);
    server.host.disk_space().measured(DiskUse { free_bytes: 900, total_bytes: 1_000 });
    server.caught_up(group.newest()).await.unwrap();
    assert_eq!(server.wrong_segments().await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_a_full_disk_keeps_what_the_survivor_of_a_recovery_lacks() {
    let mut group = Group::start_after(1).await;
    group.append(0, 100).await;
    group.up[0].caught_up(group.newest()).await.unwrap();
    group.up[0].host.storage().checkpointer().checkpoint(group.up[0].replica.rows()).await.unwrap();
    for server in group.up.drain(..) {
        server.stop().await;
    }
    let survivor = Server::start(&group.folder_of(DOWN), DOWN, &group.addresses).await.unwrap();
    let alone = survivor.replica.continue_alone(0, Keeping, Box::new(Nobody)).await.unwrap();
    write_to([&alone].into_iter(), "key=value".into()).await;

    let config = config(&group.folder_of(1), 1, &group.addresses);
    config.disk_space.measured(DiskUse { free_bytes: 1, total_bytes: 1_000 });
    let left_out = Server::start_with(config).await.unwrap();
    left_out.host.remove_segments(GROUP, &left_out.host.segments(GROUP)).await.unwrap();
    assert!(group.file(1, 0).exists());
    assert_eq!(left_out.wrong_segments().await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_without_room_frees_old_files_and_fetches_nothing() {
    let group = Group::with_segments(&[2 * MIB]).await;
    fs::create_dir_all(segments_folder(&group.folder_of(DOWN), GROUP)).unwrap();
    fs::write(group.file(DOWN, 9), "deleted long ago").unwrap();
    let (tasks, config) = (Tasks::new(), config(&group.folder_of(DOWN), DOWN, &group.addresses));
    let free = |bytes: usize| DiskUse { free_bytes: bytes as u64, total_bytes: 1 << 30 };
    config.disk_space.measured(free(MIB));
    let host = ReplicaHost::open(&World::real(), &tasks, config).await.unwrap();
    tokio::select! {
    _ = host.fetch_rows(GROUP, || [1].into()) => panic!("the copy does not fit"),
    () = until("the folder is empty", async || group.file_count(DOWN) == 0) => {}
    }
    host.disk_space().measured(free(100 * MIB));
    host.fetch_rows(GROUP, || [1].into()).await.unwrap();
    assert!(group.file(DOWN, 0).exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_copy_continues_after_a_restart() {
    let group = Group::with_segments(&[MIB + 100]).await;
    // Only the first part passes this limit.
    group.up[0].host.set_copy_rate(1);
    let (tasks, config) = (Tasks::new(), config(&group.folder_of(DOWN), DOWN, &group.addresses));
    let host = ReplicaHost::open(&World::real(), &tasks, config).await.unwrap();
    let has_part = async || fs::metadata(group.file(DOWN, 0)).is_ok_and(|file| file.len() == MIB as u64);
    tokio::select! {
        _ = host.fetch_rows(GROUP, || [1].into()) => panic!("the rows came before their segment"),
        () = until("the first part has arrived", has_part) => {}
    }
    // Forgets everything that is not on the disk.
    host.reconcile_segments(GROUP, &host.stored_rows(GROUP).unwrap().0).await.unwrap();
    // Fetching the first part again would now fail.
    (1..=2).for_each(|server| group.garble(server, 0, 0));
    host.fetch_rows(GROUP, || [2].into()).await.unwrap();
    let wanted = segments::get(&*host.stored_rows(GROUP).unwrap().0, segment(0)).unwrap();
    assert_eq!(Some(Extent::default().extended(&fs::read(group.file(DOWN, 0)).unwrap())), wanted);
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_short_and_garbled_files_are_repaired() {
    let group = Group::with_segments(&[100; 5]).await;
    // One of these is the leader's, which has to repair it before the copy succeeds.
    group.garble(1, 3, 0);
    group.garble(2, 4, 0);
    let server = group.restart().await;
    until("the copy is intact", async || server.wrong_segments().await.is_empty()).await;
    group.stop(server).await;

    fs::remove_file(group.file(DOWN, 0)).unwrap();
    fs::write(group.file(DOWN, 1), "short").unwrap();
    group.garble(DOWN, 2, 0);
    group.garble(1, 2, 50);
    group.append(1, 100).await;
    let server = group.restart().await;
    until("wrong lengths are repaired", async || server.wrong_segments().await == [segment(2)]).await;
    server.replica.report_damaged_segment(segment(2));
    until("the report is handled", async || server.wrong_segments().await.is_empty()).await;
    until("the notes of damage are removed", async || group.file_count(DOWN) == 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_segment_that_is_damaged_everywhere_does_not_prevent_a_new_replica() {
    let group = Group::with_segments(&[100, 100]).await;
    (1..=2).for_each(|server| group.garble(server, 0, 0));
    let server = group.restart().await;
    assert_eq!(server.wrong_segments().await, [segment(0)]);
    assert_eq!(fs::read(group.file(DOWN, 0)).unwrap(), fs::read(group.file(1, 0)).unwrap());
    assert_eq!(server.host.segment_store().damaged_count(), 1);
    group.delete(0).await;
    until("the damage ends with the segment", async || group.file_count(DOWN) == 1).await;
    assert_eq!(server.host.segment_store().damaged_count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_server_removes_a_deleted_file_once_no_backup_keeps_it() {
    let group = Group::with_segments(&[100]).await;
    let replica = &group.up[0].replica;
    let kept = replica.keep_segments();
    group.delete(0).await;
    group.append(1, 100).await;
    until("a later segment is written", async || group.file(1, 1).exists()).await;
    group.delete(1).await;
    until("the later segment is removed", async || !group.file(1, 1).exists()).await;
    assert!(replica.read_segment(segment(0), 0, 100).await.is_ok());
    drop(kept);
    until("the file is removed", async || group.file_count(1) == 0).await;
    assert_eq!(replica.read_segment(segment(0), 0, 100).await, Err(SegmentError::Deleted));
}
