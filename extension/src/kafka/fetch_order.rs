//! Decides which partitions get room in the responses of one connection.
//!
//! Kafka serves the partitions in the order of the request, and relies on clients to rotate them (KIP-74). That is not
//! enough here, because each region has only a part of the room. So fetches alternate between two orders:
//!
//! - The partition that was served longest ago comes first. So every partition advances.
//! - The partition with the smallest backlog comes first. So a new record does not wait for the backlogs of others.
//!
//! The order of the request breaks ties.

use afdg_records::Batches;
use afdg_router::{PartitionData, PartitionRead};
use afdg_types::topics::PartitionId;
use std::collections::{BTreeMap, BTreeSet};

/// Smallest limit of a partition with a backlog, whose size is only an estimate.
const BACKLOG_READ_BYTES_MIN: u64 = 4 * 1024;
/// Number of remembered partitions that a request may omit. Clients omit those whose records they have not handled yet.
const OMITTED_PARTITIONS_MAX: usize = 1_024;

#[derive(Default)]
pub(super) struct FetchOrder {
    /// Number of the current fetch, from 1.
    fetch: u64,
    partitions: BTreeMap<PartitionId, Progress>,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Progress {
    /// Number of the last fetch that has returned records.
    served_in: u64,
    /// Estimated size of the records after the last response.
    backlog_bytes: u64,
}

impl FetchOrder {
    /// Begins a fetch, and sorts its reads.
    pub(super) fn begin(&mut self, reads: &mut [PartitionRead]) {
        self.fetch += 1;
        if self.partitions.len() > reads.len() + OMITTED_PARTITIONS_MAX {
            let requested: BTreeSet<_> = reads.iter().map(|read| read.partition).collect();
            self.partitions.retain(|partition, _| requested.contains(partition));
        }
        let prefers_small = self.fetch.is_multiple_of(2);
        reads.sort_by_cached_key(|read| {
            let Progress { served_in, backlog_bytes } = self.progress_of(read.partition);
            (if prefers_small { backlog_bytes } else { 0 }, served_in)
        });
    }

    /// Lowers the limits of sorted reads, so that regions don't load records for which the response has no room.
    ///
    /// The first partitions with a backlog share `bytes_max`. Those without one share the rest, or a quarter of it.
    pub(super) fn ration(&self, reads: &mut [PartitionRead], bytes_max: u32) {
        let (mut left, mut caught_up) = (bytes_max, Vec::new());
        for read in reads {
            match self.progress_of(read.partition).backlog_bytes {
                0 => caught_up.push(read),
                backlog => {
                    let wanted = backlog.saturating_mul(2).max(BACKLOG_READ_BYTES_MIN);
                    read.bytes_max = wanted.min(read.bytes_max.min(left).into()) as u32;
                    left -= read.bytes_max;
                }
            }
        }
        if left < bytes_max {
            let each = (left.max(bytes_max / 4) / caught_up.len().max(1) as u32).max(1);
            for read in caught_up {
                read.bytes_max = read.bytes_max.min(each);
            }
        }
    }

    /// Records a partition's part of the response, which is `None` after an error. Returns `true` if it has more records.
    pub(super) fn record(&mut self, partition: PartitionId, data: Option<&PartitionData>) -> bool {
        let old = self.progress_of(partition);
        let is_served = data.is_some_and(|data| !data.batches.is_empty());
        let new = Progress {
            served_in: if is_served { self.fetch } else { old.served_in },
            backlog_bytes: data.map_or(0, backlog_bytes),
        };
        if new != old {
            self.partitions.insert(partition, new);
        }
        new.backlog_bytes > 0
    }

    fn progress_of(&self, partition: PartitionId) -> Progress {
        self.partitions.get(&partition).copied().unwrap_or_default()
    }
}

/// Estimates the size of the records after `data.batches`. Returns 0 only if there are none.
fn backlog_bytes(data: &PartitionData) -> u64 {
    let last = Batches(data.batches.clone()).flatten().last();
    let offsets = data.records_from(last.map_or(data.offset, |batch| batch.end_offset()));
    // In a compacted partition, most offsets have no record.
    let bytes_per_offset = data.stored_bytes / data.records_from(data.first_offset).max(1);
    offsets.saturating_mul(bytes_per_offset.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_records::{BatchBuilder, Record};
    use afdg_router::Start;
    use afdg_types::{Slot, TopicId};

    /// Returns the partition that a fetch with room for one record serves. The request always has the same order.
    fn fetch(order: &mut FetchOrder, backlogs: &mut [u64]) -> usize {
        let partition = |index| PartitionId { slot: Slot(0), topic: TopicId(1), index };
        let mut reads: Vec<_> = (0..backlogs.len() as u32)
            .map(|index| PartitionRead { partition: partition(index), start: Start::Beginning, bytes_max: 1 })
            .collect();
        order.begin(&mut reads);
        order.ration(&mut reads, 1);
        let mut served = None;
        for PartitionRead { partition, bytes_max, .. } in reads {
            let index = partition.index as usize;
            let mut data = PartitionData { end_offset: backlogs[index], ..PartitionData::default() };
            if served.is_none() && bytes_max > 0 && backlogs[index] > 0 {
                let mut batch = BatchBuilder::default();
                batch.push(&Record::default());
                data.batches = batch.finish(None).unwrap().bytes().clone();
                backlogs[index] -= 1;
                served = Some(index);
            }
            assert_eq!(order.record(partition, Some(&data)), backlogs[index] > 0);
        }
        served.unwrap()
    }

    #[test]
    fn a_trickle_of_records_and_many_backlogs_do_not_starve_each_other() {
        let (mut order, mut backlogs) = (FetchOrder::default(), [1_000; 21]);
        for _ in 0..50 {
            backlogs[20] = 1;
            assert!((0..2).any(|_| fetch(&mut order, &mut backlogs) == 20));
        }
        assert!(backlogs.iter().all(|backlog| *backlog < 1_000), "{backlogs:?}");
    }
}
