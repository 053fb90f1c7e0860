//! The options of a grid.

use crate::{Layout, readiness::Probe};
use afdg_agent::host::AgentHost;
use afdg_extension::{HttpConfig, TokenFiles};
use afdg_proto::peer_auth::PeerToken;
use afdg_replication::{CheckpointPolicy, Timing};
use afdg_runtime::Tracer;
use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

/// A restarted replica waits for `election_max_ms` before it leads. Short timeouts are safe for a replica without peers,
/// because no other can start an election while it is slow.
const TIMING_ALONE: Timing = Timing { heartbeat_ms: 50, election_min_ms: 60, election_max_ms: 80 };

#[derive(Clone)]
pub struct DevGridOptions {
    /// `host:port` for clients. Port 0 selects a free port.
    pub listen: String,
    /// `host:port` for the web console. `None` disables it.
    pub console: Option<String>,
    /// `None` disables the HTTP port.
    pub http: Option<HttpConfig>,
    /// `host:port` for Kafka clients, which create topics by using them. `None` disables the port.
    pub kafka: Option<String>,
    /// `host:port` to which Kafka clients are sent after their first request. `None` means `kafka`.
    pub kafka_advertise: Option<String>,
    /// The valid URL of a schema registry, for subscriptions.
    pub schema_registry: Option<String>,
    pub size: Size,
    /// The data folder. If it has the data of an earlier grid, the new grid continues with it. `None` creates
    /// a temporary folder.
    pub data: Option<PathBuf>,
    /// The secret shared by the servers. `None` means a random one.
    pub peer_token: Option<PeerToken>,
    pub timing: Timing,
    pub checkpoints: CheckpointPolicy,
    /// The disk reserve of the region nodes. `None` means their default.
    pub disk_reserve_bytes: Option<u64>,
    /// The agent types that the region nodes host.
    pub agents: Arc<dyn AgentHost>,
    /// A call that has to succeed in each region before the grid counts as started. With `None`, an agent in
    /// each region is inspected instead, which runs no handler.
    pub probe: Option<Probe<'static>>,
    /// Start even if a new version of an agent type is incompatible with the stored one.
    pub accept_incompatible_types: bool,
    /// How far the wall clocks of some servers are ahead, by server name, such as `catalog-1`, `node-1` or
    /// `extension-1`.
    pub clocks_ahead_ms: BTreeMap<String, i64>,
    /// Records the spans of all servers.
    pub tracer: Tracer,
    /// The tokens by which clients can identify themselves.
    pub tokens: TokenFiles,
}

impl DevGridOptions {
    pub fn new(agents: Arc<dyn AgentHost>, probe: impl Into<Option<Probe<'static>>>) -> Self {
        Self {
            listen: "127.0.0.1:0".to_owned(),
            console: None,
            http: None,
            kafka: None,
            kafka_advertise: None,
            schema_registry: None,
            size: Size::default(),
            data: None,
            peer_token: None,
            timing: Timing::default(),
            checkpoints: CheckpointPolicy::default(),
            disk_reserve_bytes: None,
            agents,
            probe: probe.into(),
            accept_incompatible_types: false,
            clocks_ahead_ms: BTreeMap::new(),
            tracer: Tracer::default(),
            tokens: TokenFiles::default(),
        }
    }

    /// Prepares a grid for frequent calls of [`DevGrid::restart_nodes`](crate::DevGrid::restart_nodes). A new grid gets one
    /// server of each kind, unless the options ask for more.
    pub fn for_quick_restarts(mut self) -> Self {
        let servers = match self.data.as_deref().and_then(Layout::stored) {
            Some(layout) => layout.catalogs.len().max(layout.nodes.len()),
            None => usize::from(*self.size.catalogs.get_or_insert(1).max(self.size.nodes.get_or_insert(1))),
        };
        if servers == 1 {
            self.timing = TIMING_ALONE;
        }
        self
    }
}

/// The size of a grid. `None` means the size stored in the data folder, or the default for a new grid.
#[derive(Clone, Copy, Debug, Default)]
pub struct Size {
    /// 1, 3 or 5.
    pub catalogs: Option<u16>,
    pub nodes: Option<u16>,
    /// A fixed number of regions. By default, the catalog keeps one per region node.
    pub regions: Option<u16>,
}

impl Size {
    pub const CATALOGS: u16 = 3;
    pub const NODES: u16 = 3;
}
