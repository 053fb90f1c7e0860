//! Checks that a region's backup contains all records of its topics.

use crate::{Error, Manifest};
use afdg_proto::pb::admin::Row;
use afdg_region_machine::table::backup_row::BackupRow;
use afdg_types::segments::{Extent, SEGMENTS, SegmentId};
use std::collections::BTreeMap;

/// Compares the chunks of each segment with its length and checksum. Keeps no chunk in memory.
pub(crate) struct SegmentCheck<'a> {
    manifest: &'a Manifest,
    /// The extent in each segment's row, and that of its chunks so far.
    segments: BTreeMap<SegmentId, (Extent, Extent)>,
}

impl<'a> SegmentCheck<'a> {
    pub fn new(manifest: &'a Manifest) -> Self {
        Self { manifest, segments: BTreeMap::new() }
    }

    /// Adds any row. Rows must come in key order.
    pub fn push(&mut self, Row { key, value }: &Row) -> Result<(), Error> {
        if key.first() < Some(&SEGMENTS) {
            return Ok(());
        }
        let row = BackupRow::decode(key, value).map_err(|error| Error::damaged(&self.manifest.id, error))?;
        if let BackupRow::Segment { id, extent } = row {
            if self
                .manifest
                .snapshot
                .topics
                .as_ref()
                .is_none_or(|topics| topics.last_id < id.partition.topic.0)
            {
                return Err(self.damaged(id, "belong to no topic"));
            }
            self.segments.insert(id, (extent, Extent::default()));
        } else if let BackupRow::Chunk { id, position, bytes } = row {
            match self.segments.get_mut(&id) {
                Some((_, found)) if found.bytes == position => *found = found.extended(&bytes),
                Some(_) | None => return Err(self.damaged(id, "are incomplete")),
            }
        }
        Ok(())
    }

    pub fn finish(self) -> Result<(), Error> {
        let wrong = self.segments.iter().find(|(_, (expected, found))| expected != found);
        wrong.map_or(Ok(()), |(id, _)| Err(self.damaged(*id, "have the wrong length or checksum")))
    }

    fn damaged(&self, SegmentId { partition, base_offset }: SegmentId, problem: &str) -> Error {
        Error::damaged(
            &self.manifest.id,
            format!("the records of partition {partition} from offset {base_offset} {problem}"),
        )
    }
}
