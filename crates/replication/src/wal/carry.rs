//! Writes the remaining entries of the oldest segment again, so that the segment can be deleted.
//!
//! A group without a majority can't purge its last entries, and one that copies rows can't for a long time. Segments are
//! deleted in order, so a single such entry would keep all later ones on the disk.

use super::{
    Wal,
    ledger::Segment,
    record::{Body, Record},
    segment::{HEADER_BYTES, file_name},
    writer::Op,
};
use afdg_runtime::{Blocking, blocking};
use bytes::Bytes;
use std::{collections::BTreeMap, io, sync::Arc};
use tokio::sync::oneshot;

/// Size at which one write takes no further entries. The appends of all groups wait for it.
const WRITE_BYTES_TARGET: usize = 1024 * 1024;

pub(super) struct OldEntry {
    pub group: u64,
    pub index: u64,
    pub entry: Bytes,
}

impl Wal {
    /// Carries the entries of the oldest segment to the newest one.
    ///
    /// # Errors
    /// If the segment can't be read, or if its remaining entries are larger than `bytes_max`. The log remains usable.
    pub async fn carry_oldest(&self, threads: &Arc<dyn Blocking>, bytes_max: u64) -> io::Result<()> {
        let Some(oldest) = self.shared.ledger().oldest().cloned() else { return Ok(()) };
        let segment = oldest.first_sequence;
        let bytes = match self.shared.disk.read(&self.shared.folder.join(file_name(segment))).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            read => read?,
        };
        let mut entries = blocking(threads, move || read_entries(&bytes, &oldest)).await??;
        {
            let ledger = self.shared.ledger();
            entries.retain(|old| ledger.is_in(segment, old.group, old.index));
        }
        if entries.iter().map(|old| old.entry.len() as u64).sum::<u64>() > bytes_max {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            let (mut part, mut bytes) = (Vec::new(), 0);
            while let Some(old) = entries.next_if(|_| bytes < WRITE_BYTES_TARGET) {
                bytes += old.entry.len();
                part.push(old);
            }
            let (done, written) = oneshot::channel();
            self.enqueue(Op::Carry {
                segment,
                entries: part,
                done: Box::new(|result| drop(done.send(result))),
            });
            written.await.map_err(io::Error::other)??;
        }
        // The writer deletes the segment before its next batch.
        let (done, swept) = oneshot::channel();
        self.append(0, Vec::new(), Box::new(|result| drop(done.send(result))));
        swept.await.map_err(io::Error::other)?
    }
}

/// Returns the last entry with each group and index. Fails at any damage, behind which a later one could be.
fn read_entries(bytes: &Bytes, segment: &Segment) -> io::Result<Vec<OldEntry>> {
    let (mut entries, mut offset) = (BTreeMap::new(), HEADER_BYTES);
    for _ in 0..segment.records {
        let (Record { group, body }, next) = Record::decode(bytes, offset)
            .map_err(|found| io::Error::new(io::ErrorKind::InvalidData, found))?;
        if let Body::Entry { index, entry } | Body::Carried { index, entry } = body {
            entries.insert((group, index), entry);
        }
        offset = next;
    }
    Ok(entries.into_iter().map(|((group, index), entry)| OldEntry { group, index, entry }).collect())
}

#[cfg(test)]
mod tests {
    use super::super::{
        test_disk::TestDisk,
        tests::{Groups, ask, entry, open},
    };
    use super::*;
    use afdg_runtime::TokioBlocking;

    const SEGMENT_BYTES: u64 = 300;

    async fn carry(wal: &Wal) -> io::Result<()> {
        wal.carry_oldest(&(Arc::new(TokioBlocking) as _), u64::MAX).await
    }

    /// Waits for the deletions that follow earlier writes.
    async fn settle(wal: &Wal) {
        for _ in 0..2 {
            ask(|done| wal.append(0, Vec::new(), done)).await.unwrap().unwrap();
        }
    }

    async fn recover(disk: &TestDisk) -> Groups {
        open(&disk.copy(), SEGMENT_BYTES).await.unwrap().1
    }

    /// Returns a log in which group 1 keeps entries in several segments, and group 2 has purged all of its own.
    async fn pinned(disk: &TestDisk) -> Wal {
        let (wal, _) = open(disk, SEGMENT_BYTES).await.unwrap();
        entry(&wal, 1, 1, "first").await.unwrap();
        entry(&wal, 1, 2, "replaced").await.unwrap();
        ask(|done| wal.truncate_from(1, 2, done)).await.unwrap().unwrap();
        entry(&wal, 1, 2, "second").await.unwrap();
        for index in 1..=40 {
            entry(&wal, 2, index, "of a busy group").await.unwrap();
            if index == 20 {
                entry(&wal, 1, 3, "third").await.unwrap();
            }
        }
        wal.purge(2, 40, "mark".into());
        settle(&wal).await;
        wal
    }

    #[tokio::test]
    async fn carried_entries_free_their_segments_and_come_back() {
        let disk = TestDisk::default();
        let wal = pinned(&disk).await;
        let (before, expected) = (wal.status().segments, recover(&disk).await);
        assert_eq!(expected[&1].entries, [(1, "first".into()), (2, "second".into()), (3, "third".into())]);
        assert_eq!(wal.oldest_groups(), [1]);

        carry(&wal).await.unwrap();
        assert!(wal.status().segments < before);
        assert_eq!(wal.oldest_groups(), [1]);
        assert_eq!(recover(&disk).await, expected);
        carry(&wal).await.unwrap();
        assert_eq!((wal.status().segments, recover(&disk).await), (1, expected));

        wal.close().await;
        let (wal, _) = open(&disk, SEGMENT_BYTES).await.unwrap();
        wal.end_segment();
        settle(&wal).await;
        carry(&wal).await.unwrap();
        ask(|done| wal.truncate_from(1, 3, done)).await.unwrap().unwrap();
        entry(&wal, 1, 3, "another third").await.unwrap();
        wal.purge(1, 1, "mark".into());
        settle(&wal).await;
        assert_eq!(recover(&disk).await[&1].entries, [(2, "second".into()), (3, "another third".into())]);
    }

    #[test]
    fn the_bytes_of_a_carried_entry_are_frozen() {
        let mut bytes = bytes::BytesMut::new();
        Record::new(5, Body::Carried { index: 7, entry: "entry".into() }).encode(&mut bytes);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "1600000059de4bcd0905000000000000000700000000000000656e747279");
    }

    #[tokio::test]
    async fn a_write_that_ends_at_any_byte_loses_no_entry() {
        let disk = TestDisk::default();
        let wal = pinned(&disk).await;
        let (before, expected) = (disk.copy(), recover(&disk).await);
        carry(&wal).await.unwrap();
        let file = disk.last_file();
        let whole = disk.content().files[&file].clone();
        let start = before.content().files.get(&file).map_or(0, Vec::len);
        assert!(whole.len() > start + "firstsecond".len());

        for bytes in 0..whole.len() - start {
            let disk = TestDisk::default();
            let wal = pinned(&disk).await;
            disk.content().append_fails_after = Some(bytes);
            assert!(carry(&wal).await.is_err());
            assert_eq!(recover(&disk).await, expected, "after a failure at byte {bytes}");

            let crashed = before.copy();
            crashed.content().files.insert(file.clone(), whole[..start + bytes].to_vec());
            assert_eq!(recover(&crashed).await, expected, "after a crash at byte {bytes}");
        }
    }

    #[tokio::test]
    async fn an_entry_that_is_replaced_after_the_read_is_not_carried() {
        let disk = TestDisk::default();
        let wal = pinned(&disk).await;
        ask(|done| wal.truncate_from(1, 2, done)).await.unwrap().unwrap();
        entry(&wal, 1, 2, "newer").await.unwrap();
        let entries = vec![OldEntry { group: 1, index: 2, entry: "second".into() }];
        ask(|done| wal.enqueue(Op::Carry { segment: 0, entries, done })).await.unwrap().unwrap();
        assert_eq!(recover(&disk).await[&1].entries, [(1, "first".into()), (2, "newer".into())]);
    }

    #[tokio::test]
    async fn nothing_is_carried_from_a_damaged_segment_or_without_space() {
        let disk = TestDisk::default();
        let wal = pinned(&disk).await;
        let refused = wal.carry_oldest(&(Arc::new(TokioBlocking) as _), 10).await;
        assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::StorageFull);
        let oldest = disk.names().remove(0);
        let at = disk.content().files[&oldest].windows(6).position(|bytes| bytes == b"second").unwrap();
        disk.content().files.get_mut(&oldest).unwrap()[at] ^= 1;
        assert_eq!(carry(&wal).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert_eq!(wal.oldest_groups(), [1]);
    }
}
