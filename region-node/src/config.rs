//! The configuration of a region node.

use crate::fail_points::FailPoints;
use afdg_proto::peer_auth::PeerToken;
use afdg_replication::{CheckpointPolicy, Substitutes, Timing};
use afdg_types::{InvalidAdvertised, check_advertised};
use std::{net::SocketAddr, path::PathBuf, time::Duration};

/// Default size of the cache of decoded rows.
pub const CACHE_BYTES_DEFAULT: u64 = 64 * 1024 * 1024;

#[derive(Clone, Debug)]
pub struct RegionNodeConfig {
    /// Unique in the cluster. A data folder can only be used under the name with which it was created.
    pub name: String,
    pub folder: PathBuf,
    /// `host:port` to listen on. Port 0 selects a free port.
    pub listen: String,
    /// `host:port` for health checks and metrics, without TLS. `None` disables it.
    pub health_listen: Option<String>,
    /// `host:port` to which peers and extensions connect. `None` means the address on which the node listens.
    pub advertise: Option<String>,
    /// Availability zone of the node. Replicas of a region are spread over zones. May be empty.
    pub zone: String,
    /// `host:port` of the catalog's servers.
    pub catalog: Vec<String>,
    pub peer_token: PeerToken,
    pub cache_bytes: u64,
    /// Reserve on the data folder's disk. While only the reserve is free, messages that would add data are
    /// refused. `None` selects 1 GiB, or a fifth of the disk if that is less.
    pub disk_reserve_bytes: Option<u64>,
    /// Start even if the catalog knows of a longer log, which means that the data folder is an old copy. For
    /// operators without a newer copy. Acknowledged writes may be lost.
    pub accept_older_data: bool,
    /// Start even if a new version of an agent type would break callers or can't read stored data.
    pub accept_incompatible_types: bool,
    /// Longest wait after a signal until the catalog confirms that the node's regions can do without it.
    pub stop_wait: Duration,
    /// Identifies the node's code in a rollout. May be empty.
    pub revision: String,
    pub timing: Timing,
    pub checkpoints: CheckpointPolicy,
    pub substitutes: Substitutes,
    /// Points at which the process aborts. Empty except in tests.
    pub fail_points: FailPoints,
}

/// Other servers can't connect to the address that the node would advertise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdvertisedError {
    #[error("the setting 'advertise' is wrong: {0}")]
    Given(InvalidAdvertised),
    #[error("the setting 'advertise' is missing, and where the node listens is no address for others: {0}")]
    Derived(InvalidAdvertised),
}

impl RegionNodeConfig {
    /// Returns the address that the node advertises if it listens on `local`.
    pub(crate) fn advertised(&self, local: SocketAddr) -> Result<String, AdvertisedError> {
        let address = self.advertise.clone().unwrap_or_else(|| local.to_string());
        match check_advertised(&address) {
            Ok(()) => Ok(address),
            Err(error) if self.advertise.is_some() => Err(AdvertisedError::Given(error)),
            Err(error) => Err(AdvertisedError::Derived(error)),
        }
    }
}
