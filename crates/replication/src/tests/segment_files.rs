//! The segment files of one replica, on a disk in memory. No background task runs, so the tests decide when bytes are written.

use super::segment_copies::segment;
use crate::{
    RowStore, RowWriter, SegmentError, Substitutes,
    checkpoint::Checkpointer,
    row_store::{CheckpointStore, MemoryStore},
    segment_file,
    segments::SegmentFiles,
    wal::test_disk::TestDisk,
};
use afdg_runtime::{Tasks, TokioBlocking};
use afdg_types::segments;
use bytes::Bytes;
use std::{io, path::PathBuf, sync::Arc};

struct Stored {
    disk: TestDisk,
    store: MemoryStore,
    tasks: Tasks,
    files: Arc<SegmentFiles>,
    rows: Arc<RowStore>,
}

fn path(number: u8) -> PathBuf {
    PathBuf::from("topics").join(segment_file(segment(number)))
}

impl Stored {
    async fn new() -> Self {
        Self::open(TestDisk::default(), MemoryStore::default()).await
    }

    async fn open(disk: TestDisk, store: MemoryStore) -> Self {
        let (tasks, witness) = (Tasks::new(), Substitutes::default().witness);
        let files =
            Arc::new(SegmentFiles::new(1, "topics".into(), Arc::new(disk.clone()), tasks.clone(), witness));
        let rows =
            Arc::new(RowStore::open(store.tree(1).unwrap()).unwrap().with_segments(Arc::clone(&files)));
        files.reconcile(&*rows).await.unwrap();
        Self { disk, store, tasks, files, rows }
    }

    async fn restart(self) -> Self {
        Self::open(self.disk, self.store).await
    }

    fn apply(&self, change: impl FnOnce(&mut RowWriter<'_>)) {
        let mut writer = RowWriter::new(&self.rows);
        change(&mut writer);
        writer.commit(self.rows.version().to_string().into());
    }

    fn append(&self, number: u8, chunk: impl Into<Bytes>) {
        self.apply(|rows| assert!(segments::append(rows, segment(number), [chunk.into()]).is_ok()));
    }

    async fn checkpoint(&self) -> io::Result<()> {
        Checkpointer::new(Arc::new(self.store.clone()), Arc::new(TokioBlocking))
            .checkpoint(&self.rows)
            .await?;
        self.files.remove_deleted().await
    }

    async fn read(&self, position: usize, length: usize) -> Result<Bytes, SegmentError> {
        self.files.read(segment(1), position as u64, length).await
    }
}

#[tokio::test]
async fn every_range_is_readable_across_file_and_memory() {
    let stored = Stored::new().await;
    stored.append(1, "abc");
    stored.checkpoint().await.unwrap();
    assert!(stored.disk.content().unsynced.is_empty());
    ["d", "efg", "", "hi"].into_iter().for_each(|chunk| stored.append(1, chunk));
    assert_eq!(stored.disk.length(&path(1)), 3);
    for (from, to) in (0..=9).flat_map(|to| (0..=to).map(move |from| (from, to))) {
        assert_eq!(stored.read(from, to - from).await.unwrap(), "abcdefghi"[from..to]);
    }
    assert!(matches!(stored.read(5, usize::MAX).await, Err(SegmentError::Unavailable(_))));
}

#[tokio::test]
async fn a_restart_discards_bytes_and_files_that_the_checkpoint_lacks() {
    let stored = Stored::new().await;
    stored.append(1, "abc");
    stored.checkpoint().await.unwrap();
    stored.append(1, "def");
    stored.append(2, vec![0; 9 << 20]);
    stored.files.make_room().await.unwrap();
    assert_eq!(stored.disk.content().unsynced.len(), 2, "so much memory is written, without a sync");
    let stored = stored.restart().await;
    assert_eq!(stored.disk.content().files, [(path(1), b"abc".to_vec())].into());
}

#[tokio::test]
async fn a_file_stays_while_one_of_the_last_two_checkpoints_has_its_segment() {
    let stored = Stored::new().await;
    stored.append(1, "abc");
    stored.checkpoint().await.unwrap();
    stored.apply(|rows| segments::delete(rows, segment(1)));
    let holds_checkpoints_back = stored.rows.snapshot();
    stored.checkpoint().await.unwrap();
    drop(holds_checkpoints_back);
    stored.checkpoint().await.unwrap();
    assert_eq!(stored.read(0, 3).await.unwrap(), "abc");
    stored.checkpoint().await.unwrap();
    assert_eq!(stored.read(0, 3).await, Err(SegmentError::Deleted));
    assert!(stored.disk.names().is_empty());
}

#[tokio::test]
async fn a_segment_that_is_created_again_survives_its_earlier_deletion() {
    let stored = Stored::new().await;
    stored.append(1, "earlier");
    stored.apply(|rows| segments::delete(rows, segment(1)));
    stored.append(1, "new");
    for _ in 0..3 {
        assert_eq!(stored.read(0, 3).await.unwrap(), "new");
        stored.checkpoint().await.unwrap();
    }
}

#[tokio::test]
async fn a_damaged_segment_that_is_created_again_is_readable_and_leaves_no_file() {
    let stored = Stored::new().await;
    stored.append(1, "abcd");
    stored.checkpoint().await.unwrap();
    stored.disk.content().files.remove(&path(1));
    let stored = stored.restart().await;
    stored.apply(|rows| segments::delete(rows, segment(1)));
    stored.append(1, "abcd");
    assert_eq!(stored.read(0, 4).await.unwrap(), "abcd");

    stored.apply(|rows| segments::delete(rows, segment(1)));
    for _ in 0..3 {
        stored.checkpoint().await.unwrap();
    }
    assert_eq!(stored.disk.content().files.keys().next(), None);
}

#[tokio::test]
async fn appends_and_restarts_do_not_hide_lost_bytes() {
    let stored = Stored::new().await;
    stored.append(1, "abcd");
    stored.checkpoint().await.unwrap();
    stored.disk.content().files.insert(path(1), b"ab".to_vec());
    let stored = stored.restart().await;
    assert_eq!(stored.disk.content().files[&path(1).with_extension("damaged")], [1, 2, 4]);
    stored.append(1, "ef");
    stored.checkpoint().await.unwrap();
    let stored = stored.restart().await;
    assert!(matches!(stored.read(1, 2).await, Err(SegmentError::Unavailable(_))));
    assert_eq!(stored.read(0, 2).await.unwrap(), "ab");
    assert_eq!(stored.read(4, 2).await.unwrap(), "ef");
}

#[tokio::test]
async fn a_failed_write_stops_the_server_and_all_checkpoints() {
    let stored = Stored::new().await;
    stored.append(1, "abc");
    for refuses_changes in [true, false] {
        stored.disk.content().refuses_changes = refuses_changes;
        assert!(stored.checkpoint().await.is_err() && stored.tasks.is_failing());
    }
    assert_eq!(stored.restart().await.rows.mark(), None);
}
