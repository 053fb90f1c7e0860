//! The files that tie a data folder to one node of one cluster.

use super::{RegionNodeError, node_file::NodeFile};
use crate::RegionNodeConfig;
use afdg_catalog_client::Registered;
use afdg_replication::{Identity, IdentityError, format_0};
use afdg_runtime::{Disk, FolderLock, World};
use std::sync::Arc;

/// A data folder that this process has locked.
pub struct DataFolder {
    identity: Identity,
    node_file: NodeFile,
}

impl DataFolder {
    /// Opens or creates the folder. Fails if it belongs to another server, or has to be migrated.
    pub async fn open(config: &RegionNodeConfig, world: &World) -> Result<Self, RegionNodeError> {
        let disk = world.disk.as_ref();
        let is_readable = |command: &[u8]| afdg_region_machine::Command::decode(command).is_ok();
        format_0::refuse(disk, &config.folder, is_readable).await.map_err(IdentityError::from)?;
        let identity = Identity::open(disk, &config.folder, "region-node", &config.name).await?;
        let opened = NodeFile::open(disk, world.entropy.as_ref(), &config.folder).await;
        Ok(Self { identity, node_file: opened.map_err(RegionNodeError::Folder)? })
    }

    pub fn node_file(&self) -> &NodeFile {
        &self.node_file
    }

    /// Stores the result of a registration. Fails if the folder belongs to another cluster.
    pub async fn join(&mut self, disk: &dyn Disk, registered: &Registered) -> Result<(), RegionNodeError> {
        self.identity.join_cluster(disk, &registered.cluster).await?;
        self.node_file.registered(disk, registered).await.map_err(RegionNodeError::Folder)
    }

    /// Returns the folder's lock. It is held until its last handle is dropped.
    pub fn lock(&self) -> Arc<dyn FolderLock> {
        self.identity.lock()
    }
}
