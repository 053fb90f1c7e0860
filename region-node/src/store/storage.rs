//! The storage components that the replicas of a node share.

use super::{cache::RowCache, replica::CachedRegionMachine};
use crate::{RegionNodeConfig, topics::partitions::Readers};
use afdg_replication::DiskSpace;
use afdg_runtime::{OnEnd, Tasks, World};
use afdg_types::RegionId;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Maximum number of partitions that a node compacts at the same time. Each compaction needs up to about 50 MiB.
const COMPACTIONS_MAX: usize = 4;

/// Cheap to clone.
#[derive(Clone)]
pub struct Storage {
    pub cache: Arc<RowCache>,
    /// Requests that wait for new records of partitions.
    pub readers: Arc<Readers>,
    /// Never closed.
    pub compactions: Arc<Semaphore>,
    pub disk_space: DiskSpace,
    /// The newest format version that this node can read.
    format_version: u32,
}

impl Storage {
    /// Spawns the task that measures the free disk space.
    pub fn start(config: &RegionNodeConfig, world: &World, tasks: &Tasks) -> Self {
        let disk_space = DiskSpace::new(config.disk_reserve_bytes);
        let watched = disk_space.clone().watch(Arc::clone(&world.disk), config.folder.clone());
        tasks.spawn("watch-disk-space", OnEnd::Finish, watched);
        Self {
            cache: Arc::new(RowCache::new(config.cache_bytes)),
            readers: Arc::default(),
            compactions: Arc::new(Semaphore::new(COMPACTIONS_MAX)),
            disk_space,
            format_version: config.substitutes.format_version,
        }
    }

    /// Returns the state machine for a replica of `region`. It keeps the cache up to date and wakes the readers.
    pub fn machine(&self, region: RegionId) -> CachedRegionMachine {
        CachedRegionMachine::new(region, Arc::clone(&self.cache), self.format_version)
            .with_readers(&self.readers)
    }
}
