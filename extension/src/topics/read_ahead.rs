//! Loads the next batches of a reader with a backlog, while the reader receives and decodes the previous ones.
//!
//! Only the batches are used later. A read still asks the region for the partition's offsets, so it sees all
//! acknowledged records, and no deleted ones.

use afdg_router::{PartitionData, PartitionRead, ReadLimits, Router, Start};
use afdg_types::topics::PartitionId;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, oneshot},
    time::{Instant, timeout_at},
};

/// Permits for the loads that are in progress or wait for their readers: see [`load_permits`].
const LOADS_MAX: usize = 32;
/// The size of a load that needs one permit.
const PERMIT_BYTES: u32 = 1024 * 1024;
/// Time after which a load is dropped if its reader has not returned.
const KEEP_TIME: Duration = Duration::from_secs(1);

/// The partition, the offset and the limit in bytes.
pub(super) type Position = (PartitionId, u64, u32);

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct ReadAhead {
    loads: Arc<Mutex<BTreeMap<Position, Load>>>,
    /// Never closed.
    permits: Arc<Semaphore>,
}

struct Load {
    data: oneshot::Receiver<PartitionData>,
    /// Ends the load's task when it is dropped.
    _is_wanted: oneshot::Receiver<()>,
}

impl ReadAhead {
    pub(super) fn new() -> Self {
        Self { loads: Arc::default(), permits: Arc::new(Semaphore::new(LOADS_MAX)) }
    }

    /// Starts to load the batches at a position, unless too many loads exist.
    pub(super) fn start(&self, router: &Router, position: Position) {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_many_owned(load_permits(position.2)) else {
            return;
        };
        let ((loaded, data), (mut wanted, _is_wanted)) = (oneshot::channel(), oneshot::channel());
        self.loads.lock().insert(position, Load { data, _is_wanted });
        let (this, router, end) = (self.clone(), router.clone(), Instant::now() + KEEP_TIME);
        tokio::spawn(async move {
            let (partition, offset, bytes_max) = position;
            let reads = vec![PartitionRead { partition, start: Start::Offset(offset), bytes_max }];
            let limits = ReadLimits { bytes_max, ..ReadLimits::default() };
            let result = router.read_partitions(reads, limits, end).await.pop();
            // Without data, the sender is dropped, and the reader loads the batches itself.
            let _ = result.and_then(Result::ok).map(move |data| loaded.send(data));
            if timeout_at(end, wanted.closed()).await.is_err() {
                this.loads.lock().remove(&position);
            }
            drop(permit);
        });
    }

    /// Returns the result of the load that was started at this position, if there is one and it has succeeded.
    pub(super) async fn take(&self, position: Position) -> Option<PartitionData> {
        let mut load = self.loads.lock().remove(&position)?;
        (&mut load.data).await.ok()
    }
}

/// Returns the number of permits for a load, so that permits limit the memory of loads.
pub(super) fn load_permits(bytes_max: u32) -> u32 {
    bytes_max.div_ceil(PERMIT_BYTES).max(1)
}
