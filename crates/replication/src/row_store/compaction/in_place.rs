//! Moves sled's pages to the start of its file, so that sled cuts off the end.
//!
//! sled 0.34.7 has no command for this. The method relies on its rules:
//!
//! - The file consists of segments. sled writes to the first free one, and truncates the file if the last one is free.
//! - A change is appended to its page. After ten changes, sled writes the whole page anew.
//! - Whenever sled writes a page anew, it also moves one page out of a segment that is at least half empty.
//! - A compare-and-swap that deletes a missing key counts as a change, although it has no effect.
//!
//! A pass rewrites about every second leaf. Most segments are then half empty, and sled moves their other pages. A pass must
//! not rewrite a leaf twice, because that would leave gaps in the new segments.

use super::{Compaction, Cursor, SCRATCH_TREE};
use crate::row_store::{StoreError, database::Database, sled_log::SEGMENT_BYTES};
use std::sync::Arc;

const CHANGES_PER_REWRITE: usize = 10;
/// Distance between the keys whose leaves a pass rewrites. More than the number of keys in a leaf.
const STRIDE: usize = 18;
/// For each pass, the position of its first key in a tree. Later passes hit the leaves that earlier ones have missed.
const FIRST_KEYS: [usize; 5] = [0, 11, 4, 15, 8];
/// Number of pages that sled may move between two flushes.
const MOVES_PER_FLUSH: usize = 4;
const FLUSHES_PER_STEP: usize = 16;
/// A step that writes fewer bytes has found nothing to move.
const QUIET_BYTES_MAX: u64 = 32 << 10;
/// Number of segments of garbage after a pass. sled frees a segment only after it has written several others.
const PADDING_SEGMENTS: usize = 12;

pub(super) struct InPlace {
    database: Arc<Database>,
    target_bytes: u64,
    pass: usize,
    phase: Phase,
}

enum Phase {
    Rewriting(Cursor),
    /// sled moves the remaining pages. Once half of the segments are free, it does so forever. So the steps are limited.
    Settling {
        steps_left: u64,
        paddings_left: usize,
    },
}

impl InPlace {
    pub fn new(database: Arc<Database>, target_bytes: u64) -> Self {
        Self { phase: Phase::Rewriting(Cursor::new(&database.files().db)), database, target_bytes, pass: 0 }
    }

    fn settling(&self) -> Phase {
        let steps_left = 2 * PADDING_SEGMENTS as u64 + self.target_bytes / (4 * SEGMENT_BYTES);
        Phase::Settling { steps_left, paddings_left: PADDING_SEGMENTS }
    }
}

impl Compaction for InPlace {
    fn step(&mut self) -> Result<bool, StoreError> {
        let files = self.database.files();
        let failing = files.failing("move pages");
        let start = files.flush()?;
        let mut written = 0;
        for _ in 0..FLUSHES_PER_STEP {
            if let Phase::Rewriting(cursor) = &mut self.phase {
                let _writers = self.database.exclude_writers();
                if !rewrite_next_leaf(&files.db, cursor, FIRST_KEYS[self.pass]).map_err(&failing)? {
                    self.phase = self.settling();
                }
            }
            (1..MOVES_PER_FLUSH).try_for_each(|_| clean_one_page(&files.db)).map_err(&failing)?;
            written = files.flush()? - start;
        }
        let Phase::Settling { steps_left, paddings_left } = &mut self.phase else { return Ok(true) };
        if written < QUIET_BYTES_MAX {
            *paddings_left -= 1;
            write_padding(&files.db).map_err(&failing)?;
            files.flush()?;
        }
        *steps_left -= 1;
        if *steps_left > 0 && *paddings_left > 0 {
            return Ok(true);
        }
        self.phase = Phase::Rewriting(Cursor::new(&files.db));
        if files.bytes() <= self.target_bytes || self.pass + 1 == FIRST_KEYS.len() {
            return Ok(false);
        }
        self.pass += 1;
        Ok(true)
    }
}

/// Lets sled move one page out of a half-empty segment, if there is one.
pub(in crate::row_store) fn clean_one_page(db: &sled::Db) -> Result<(), sled::Error> {
    rewrite_leaf(&db.open_tree(SCRATCH_TREE)?, b"")
}

/// Rewrites the leaf that `key` belongs to, and changes nothing in it. Does nothing if the key exists.
fn rewrite_leaf(tree: &sled::Tree, key: &[u8]) -> Result<(), sled::Error> {
    for _ in 0..CHANGES_PER_REWRITE {
        let _key_may_exist = tree.compare_and_swap(key, None::<&[u8]>, None::<&[u8]>)?;
    }
    Ok(())
}

/// Returns `false` at the end of the pass.
fn rewrite_next_leaf(db: &sled::Db, cursor: &mut Cursor, first_key: usize) -> Result<bool, sled::Error> {
    while let Some(tree) = cursor.tree(db)? {
        let skipped = if cursor.from.is_empty() { first_key } else { STRIDE - 1 };
        let Some(key) = tree.range(cursor.from.as_slice()..).keys().nth(skipped).transpose()? else {
            cursor.leave_tree();
            continue;
        };
        cursor.pass(&key);
        return rewrite_leaf(&tree, &cursor.from).map(|()| true);
    }
    Ok(false)
}

/// Writes one segment of garbage.
fn write_padding(db: &sled::Db) -> Result<(), sled::Error> {
    const KEY: &[u8] = b"padding";
    const VALUES: u8 = 8;
    let tree = db.open_tree(SCRATCH_TREE)?;
    for byte in 0..VALUES {
        tree.insert(KEY, vec![byte; SEGMENT_BYTES as usize / usize::from(VALUES)])?;
    }
    tree.remove(KEY).map(|_| ())
}
