//! The reads of partitions that are in progress on a node.

use afdg_types::{GridError, Reason, topics::PartitionId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::{Semaphore, watch};

/// Maximum number of requests that wait for records.
const WAITING_MAX: usize = 16_384;
/// Maximum number of requests that load batches at the same time.
const LOADING_MAX: usize = 16;

pub struct Readers {
    waiting: Mutex<Waiting>,
    /// Never closed.
    pub(super) loading: Semaphore,
}

#[derive(Default)]
struct Waiting {
    /// By partition and the number of the request.
    appended: BTreeMap<(PartitionId, u64), watch::Sender<usize>>,
    requests: usize,
    last_number: u64,
}

/// Counts the bytes that are appended to some partitions, until it is dropped.
pub struct Watch<'a> {
    readers: &'a Readers,
    number: u64,
    /// Counts towards [`WAITING_MAX`].
    is_request: bool,
    partitions: Vec<PartitionId>,
    pub appended: watch::Receiver<usize>,
}

impl Default for Readers {
    fn default() -> Self {
        Self { waiting: Mutex::default(), loading: Semaphore::new(LOADING_MAX) }
    }
}

impl Readers {
    pub(super) fn watch(&self, partitions: Vec<PartitionId>) -> Result<Watch<'_>, GridError> {
        let mut waiting = self.waiting.lock();
        if waiting.requests >= WAITING_MAX {
            let text = format!("{WAITING_MAX} reads wait for records on the region's node; try again later");
            return Err(GridError::new(Reason::Overloaded, text));
        }
        Ok(self.register(&mut waiting, partitions, true))
    }

    /// Watches a partition for the reader of a subscription. The limits of subscriptions bound their number.
    pub fn follow(&self, partition: PartitionId) -> Watch<'_> {
        self.register(&mut self.waiting.lock(), vec![partition], false)
    }

    fn register(&self, waiting: &mut Waiting, partitions: Vec<PartitionId>, is_request: bool) -> Watch<'_> {
        waiting.requests += usize::from(is_request);
        waiting.last_number += 1;
        let (number, (sender, appended)) = (waiting.last_number, watch::channel(0));
        waiting.appended.extend(partitions.iter().map(|partition| ((*partition, number), sender.clone())));
        Watch { readers: self, number, is_request, partitions, appended }
    }

    /// Tells the partition's waiting readers that more bytes can be read.
    pub fn notify(&self, partition: PartitionId, bytes: usize) {
        for (_, appended) in self.waiting.lock().appended.range((partition, 0)..=(partition, u64::MAX)) {
            appended.send_modify(|appended| *appended += bytes);
        }
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        let mut waiting = self.readers.waiting.lock();
        waiting.requests -= usize::from(self.is_request);
        for partition in &self.partitions {
            waiting.appended.remove(&(*partition, self.number));
        }
    }
}
