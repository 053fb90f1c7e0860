//! The names of the files in a group's folder of segments.

use afdg_types::{Slot, TopicId, segments::SegmentId, topics::PartitionId};
use std::path::{Path, PathBuf};

/// An empty file that exists while segments are copied from a peer. Files without a row then survive a restart.
pub const COPYING: &str = "COPYING";
/// Suffix of a file that contains the range of bytes that a segment has lost. Later appends hide that a file was short.
pub const DAMAGED: &str = ".damaged";

/// Returns the folder of a group's segments. It is created with the first segment.
pub fn segments_folder(data_folder: &Path, group: u64) -> PathBuf {
    data_folder.join("topics").join(group.to_string())
}

/// Returns the name of a segment's file: topic, partition, slot and base offset.
pub fn segment_file(id: SegmentId) -> String {
    format!("{}-{}-{:020}", id.partition, id.partition.slot.0, id.base_offset)
}

/// The inverse of [`segment_file`].
pub fn parse(name: &str) -> Option<SegmentId> {
    let [topic, index, slot, base_offset] = name.split('-').collect::<Vec<_>>()[..] else { return None };
    let (slot, topic) = (Slot(slot.parse().ok()?), TopicId(topic.parse().ok()?));
    let partition = PartitionId { slot, topic, index: index.parse().ok()? };
    Some(SegmentId { partition, base_offset: base_offset.parse().ok()? })
        .filter(|id| segment_file(*id) == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_never_change() {
        let partition = PartitionId { slot: Slot(512), topic: TopicId(3), index: 1 };
        assert_eq!(parse("3-1-512-00000000000000000077"), Some(SegmentId { partition, base_offset: 77 }));
        assert_eq!(parse("3-1-512-77"), None);
    }
}
