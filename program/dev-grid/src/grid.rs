//! The servers of a grid: start, stop and restart.

mod restart;

use crate::{
    DevGridError, DevGridOptions, Layout, PortClaims, free_addresses,
    readiness::{Probe, Wanted, wait_until_ready},
};
use afdg_agent::host::AgentHost;
use afdg_catalog::{AccessConfig, Bootstrap, CatalogConfig, CatalogServer};
use afdg_extension::{ConsoleConfig, ExtensionConfig, ExtensionServer, KafkaConfig};
use afdg_proto::peer_auth::PeerToken;
use afdg_region_node::{
    CACHE_BYTES_DEFAULT, RegionNodeConfig, RegionNodeError, RegionNodeServer, RunningRegionNode,
};
use afdg_replication::format_0::{self, NeedsMigration};
use afdg_runtime::{Clock, Disk, FolderLock, World};
use afdg_types::access::AccessRule;
use futures::future::{BoxFuture, join_all, select_all, try_join_all};
use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// Timeout for the readiness check after the servers have started.
const READY_MS_MAX: u64 = 60_000;
/// Timeout for restarting a stopped node.
const START_AGAIN_MS_MAX: u64 = 20_000;
const START_AGAIN_PAUSE_MS: u64 = 200;
/// Number of replicas per region, if there are enough nodes.
const REPLICAS: u8 = 3;

/// A running grid. If it is dropped without [`DevGrid::stop`], its servers continue to run.
pub struct DevGrid {
    options: DevGridOptions,
    folder: Folder,
    layout: Layout,
    /// Number of regions when the grid became ready.
    regions_at_start: usize,
    world: World,
    token: PeerToken,
    /// The running catalog servers, by id.
    catalogs: BTreeMap<u64, afdg_catalog::Running>,
    /// The running region nodes, by name.
    nodes: BTreeMap<String, RunningRegionNode>,
    extension: afdg_extension::Running,
    /// Addresses that region nodes advertise instead of their real ones, by node name.
    advertised: BTreeMap<String, String>,
    /// The claims on all ports of the grid.
    ports: Vec<PortClaims>,
    _lock: Arc<dyn FolderLock>,
}

enum Folder {
    Given(PathBuf),
    /// Removed with the grid.
    Temporary(PathBuf),
}

impl Folder {
    fn path(&self) -> &Path {
        match self {
            Self::Given(path) | Self::Temporary(path) => path,
        }
    }
}

/// Retries the removal: if the grid's start was aborted, its servers were not stopped and may still write for
/// a moment.
impl Drop for Folder {
    fn drop(&mut self) {
        const TRIES: u32 = 20;
        let Self::Temporary(path) = self else { return };
        for _ in 0..TRIES {
            match std::fs::remove_dir_all(&*path) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    std::thread::sleep(Duration::from_millis(25));
                }
                Ok(()) | Err(_) => return,
            }
        }
        tracing::warn!(folder = %path.display(), "the grid's folder can't be removed");
    }
}

/// Locks the folder against use by other grids. Creates it if it does not exist.
async fn lock(folder: &Path, disk: &dyn Disk) -> Result<Arc<dyn FolderLock>, DevGridError> {
    let failed = |error: io::Error| {
        DevGridError::Folder(io::Error::new(error.kind(), format!("{}: {error}", folder.display())))
    };
    disk.create_folder(folder).await.map_err(failed)?;
    disk.lock_folder(folder).await.map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => DevGridError::InUse(folder.to_owned()),
        _ => failed(error),
    })
}

/// Fails if the folder of any server has to be migrated, before the other servers write to theirs.
async fn refuse_format_0(folder: &Path, disk: &dyn Disk) -> Result<(), DevGridError> {
    for name in disk.list(folder).await.map_err(DevGridError::Folder)? {
        // Each server checks its commands itself.
        let refused = format_0::refuse(disk, &folder.join(name), |_| true).await;
        refused.map_err(|error| NeedsMigration { folder: folder.to_owned(), ..error })?;
    }
    Ok(())
}

impl DevGrid {
    /// Starts all servers; returns once calls succeed in every region.
    pub fn start(options: DevGridOptions) -> BoxFuture<'static, Result<Self, DevGridError>> {
        // Boxed, so that programs which start a server don't compile its code again.
        Box::pin(async move {
            let world = World { tracer: options.tracer.clone(), ..World::real() };
            let folder = match &options.data {
                Some(path) => Folder::Given(path.clone()),
                None => {
                    let made = afdg_runtime::temporary_folder("afdg-dev-");
                    Folder::Temporary(made.map_err(DevGridError::Folder)?.keep())
                }
            };
            let lock = lock(folder.path(), &*world.disk).await?;
            refuse_format_0(folder.path(), &*world.disk).await?;
            let (layout, ports) =
                Layout::open(folder.path(), options.size, &*world.net, &*world.entropy).await?;
            let token = match &options.peer_token {
                Some(token) => token.clone(),
                None => PeerToken::new(&world.entropy.random_name()).map_err(failed("the peer token"))?,
            };
            // The extension starts first, since the user chooses its port: if the port is taken, no other server
            // has started.
            let config = ExtensionConfig {
                // There is no load balancer that has to notice the drain.
                drain_delay: Duration::ZERO,
                memory_bytes: afdg_extension::MEMORY_BYTES_DEFAULT,
                name: "extension-1".to_owned(),
                listen: options.listen.clone(),
                health_listen: None,
                console: options.console.clone().map(|listen| ConsoleConfig { listen, hosts: Vec::new() }),
                http: options.http.clone(),
                kafka: options.kafka.clone().map(|listen| KafkaConfig {
                    listen,
                    advertise: options.kafka_advertise.clone(),
                    brokers: Vec::new(),
                    uses_tls: false,
                    create_topics: true,
                }),
                catalog_addresses: layout.catalogs.clone(),
                peer_token: token.clone(),
                tokens: options.tokens.clone(),
                is_open_without_rules: true,
            };
            let own_world = world_of(&world, &options, "extension-1");
            let extension = ExtensionServer::start(config, own_world).await;
            let extension = extension.map_err(|error| DevGridError::Extension(error.to_string()))?;
            let (catalogs, nodes) = (BTreeMap::new(), BTreeMap::new());
            let mut grid = Self {
                options,
                folder,
                layout,
                regions_at_start: 0,
                world,
                token,
                catalogs,
                nodes,
                extension,
                advertised: BTreeMap::new(),
                ports: vec![ports],
                _lock: lock,
            };
            grid.start_all().await?;
            grid.regions_at_start = grid.ready_regions(Duration::from_millis(READY_MS_MAX)).await?;
            Ok(grid)
        })
    }

    async fn start_all(&mut self) -> Result<(), DevGridError> {
        // All at the same time, since catalog servers wait for each other.
        let ids = 1..=self.layout.catalogs.len() as u64;
        let configs: Vec<_> = ids.map(|id| self.catalog_config(id)).collect::<Result<_, _>>()?;
        let ids: Vec<_> = configs.iter().map(|config| config.id).collect();
        let started = configs.into_iter().map(|config| self.start_one_catalog(config));
        self.catalogs = ids.into_iter().zip(try_join_all(started).await?).collect();

        // One by one, so that the nodes of a new grid get their ids in order.
        for name in self.node_names() {
            let config = self.node_config(&name)?;
            let started = self
                .start_one_node(config, self.options.agents.clone())
                .await
                .map_err(failed(format!("region node {name}")))?;
            self.nodes.insert(name, started);
        }
        Ok(())
    }

    /// Waits until an agent in each region has answered and the grid reports a healthy status.
    pub async fn wait_until_ready(&self, limit: Duration) -> Result<(), DevGridError> {
        self.ready_regions(limit).await.map(drop)
    }

    /// Waits until the grid is ready, and returns the number of its regions.
    async fn ready_regions(&self, limit: Duration) -> Result<usize, DevGridError> {
        let wanted = Wanted { nodes: self.layout.nodes.len() };
        let types = self.options.agents.types();
        let inspection = types.first().map(|first| Probe { agent_type: &first.name, method: None });
        let probe = self.options.probe.or(inspection).ok_or(DevGridError::NoAgents)?;
        wait_until_ready(&self.endpoint(), wanted, probe, limit).await
    }

    /// Returns the address for clients, as `http://host:port`.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.extension.local_address())
    }

    /// Returns `host:port` of the Kafka port, if it is enabled.
    pub fn kafka_address(&self) -> Option<String> {
        self.extension.kafka_address().map(|address| address.to_string())
    }

    /// Returns the URL of the HTTP port, if it is enabled.
    pub fn http_url(&self) -> Option<String> {
        self.extension.http_address().map(|address| format!("http://{address}"))
    }

    /// Returns the URL of the web console, if it is enabled.
    pub fn console_url(&self) -> Option<String> {
        self.extension.console_address().map(|address| format!("http://{address}"))
    }

    /// Returns the addresses for health checks and metrics of the running nodes, by name.
    pub fn health_addresses(&self) -> BTreeMap<String, SocketAddr> {
        let address =
            |(name, node): (&String, &RunningRegionNode)| Some((name.clone(), node.health_address?));
        self.nodes.iter().filter_map(address).collect()
    }

    /// Returns the data folder, and whether it is kept when the grid ends.
    pub fn data(&self) -> (&Path, bool) {
        (self.folder.path(), matches!(self.folder, Folder::Given(_)))
    }

    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns the grid's size as text: `3 region nodes, 3 catalog servers, 3 regions`.
    pub fn size(&self) -> String {
        let Layout { catalogs, nodes, .. } = &self.layout;
        let count =
            |number: usize, one: &str| format!("{number} {one}{}", if number == 1 { "" } else { "s" });
        [
            count(nodes.len(), "region node"),
            count(catalogs.len(), "catalog server"),
            count(self.regions_at_start, "region"),
        ]
        .join(", ")
    }

    /// Returns the names of all region nodes, including stopped ones.
    pub fn node_names(&self) -> Vec<String> {
        (1..=self.layout.nodes.len()).map(node_name).collect()
    }

    /// Returns the running node that leads the most regions, and their number.
    pub fn busiest_node(&self) -> Option<(String, usize)> {
        let leads = self.nodes.iter().map(|(name, node)| (name.clone(), node.leads().len()));
        leads.max_by_key(|(_, leads)| *leads)
    }

    /// Returns the running node that considers itself the leader of a region.
    pub fn leader_of(&self, region: u64) -> Option<String> {
        let mut nodes = self.nodes.iter();
        let leads = |node: &RunningRegionNode| node.leads().iter().any(|led| led.0 == region);
        nodes.find(|(_, node)| leads(node)).map(|(name, _)| name.clone())
    }

    /// Stops a region node without a drain, as if it had failed.
    pub async fn stop_node(&mut self, name: &str) -> Result<(), DevGridError> {
        self.take_node(name)?.stop().await;
        Ok(())
    }

    /// Drains and stops a region node, as SIGTERM does: it first hands over the leadership of its regions.
    pub async fn drain_node(&mut self, name: &str) -> Result<(), DevGridError> {
        self.take_node(name)?.drain().await;
        Ok(())
    }

    /// Starts a further region node on a new port, and returns its name. It is not part of the stored layout.
    pub async fn add_node(&mut self) -> Result<String, DevGridError> {
        let address = self.free_address().await?;
        self.layout.nodes.push(address);
        let name = node_name(self.layout.nodes.len());
        self.start_node(&name).await?;
        Ok(name)
    }

    /// Stops a region node without a drain, and deletes its data.
    pub async fn lose_node(&mut self, name: &str) -> Result<(), DevGridError> {
        self.stop_node(name).await?;
        std::fs::remove_dir_all(self.folder.path().join(name)).map_err(DevGridError::Folder)
    }

    fn take_node(&mut self, name: &str) -> Result<RunningRegionNode, DevGridError> {
        let unknown = || DevGridError::Unknown(format!("running region node '{name}'"));
        self.nodes.remove(name).ok_or_else(unknown)
    }

    /// Restarts a region node with its existing data.
    pub async fn start_node(&mut self, name: &str) -> Result<(), DevGridError> {
        self.start_node_with(name, self.options.agents.clone()).await
    }

    /// Restarts a region node with its existing data and other agent types, as a new program would.
    pub async fn start_node_with(
        &mut self,
        name: &str,
        agents: Arc<dyn AgentHost>,
    ) -> Result<(), DevGridError> {
        let config = self.node_config(name)?;
        if self.nodes.contains_key(name) {
            return Ok(());
        }
        // The stopped server may hold its files for a moment longer.
        let give_up = Instant::now() + Duration::from_millis(START_AGAIN_MS_MAX);
        loop {
            match self.start_one_node(config.clone(), agents.clone()).await {
                Ok(node) => {
                    self.nodes.insert(name.to_owned(), node);
                    return Ok(());
                }
                Err(error)
                    if Instant::now() > give_up || matches!(error, RegionNodeError::Incompatible(_)) =>
                {
                    return Err(failed(format!("region node {name}"))(error));
                }
                Err(error) => tracing::debug!(%error, "the node can't be started again yet"),
            }
            tokio::time::sleep(Duration::from_millis(START_AGAIN_PAUSE_MS)).await;
        }
    }

    /// Drains and stops a catalog server. It hands over leadership if it leads the catalog.
    pub async fn stop_catalog(&mut self, id: u64) -> Result<(), DevGridError> {
        let unknown = || DevGridError::Unknown(format!("running catalog server {id}"));
        self.catalogs.remove(&id).ok_or_else(unknown)?.drain().await;
        Ok(())
    }

    /// Restarts a catalog server with its existing data.
    pub async fn start_catalog(&mut self, id: u64) -> Result<(), DevGridError> {
        if !self.catalogs.contains_key(&id) {
            let running = self.start_one_catalog(self.catalog_config(id)?).await?;
            self.catalogs.insert(id, running);
        }
        Ok(())
    }

    /// Moves a stopped region node to another port, from its next start on.
    pub async fn move_node(&mut self, name: &str) -> Result<(), DevGridError> {
        let unknown = || DevGridError::Unknown(format!("region node '{name}'"));
        let place = self.node_names().iter().position(|known| known == name).ok_or_else(unknown)?;
        self.layout.nodes[place] = self.free_address().await?;
        Ok(())
    }

    /// Sets the address that a region node advertises from its next start on. `None` means its real address.
    pub fn set_advertised(&mut self, name: &str, address: Option<&str>) {
        self.advertised.remove(name);
        self.advertised.extend(address.map(|address| (name.to_owned(), address.to_owned())));
    }

    /// Moves a stopped catalog server to another port, from its next start on. Running servers keep their
    /// configuration, which has the old address.
    pub async fn move_catalog(&mut self, id: u64) -> Result<(), DevGridError> {
        let address = self.free_address().await?;
        let place = usize::try_from(id).ok().and_then(|id| self.layout.catalogs.get_mut(id.checked_sub(1)?));
        *place.ok_or_else(|| DevGridError::Unknown(format!("catalog server {id}")))? = address;
        Ok(())
    }

    async fn free_address(&mut self) -> Result<String, DevGridError> {
        let (addresses, claims) = free_addresses(1, &*self.world.net, &*self.world.entropy).await?;
        self.ports.push(claims);
        addresses.into_iter().next().ok_or_else(|| DevGridError::Unknown("free port".to_owned()))
    }

    /// Waits until a server can't continue, and returns the reason.
    pub async fn failed(&self) -> String {
        let mut all: Vec<BoxFuture<'_, String>> = vec![Box::pin(self.extension.failed())];
        all.extend(self.catalogs.values().map(|catalog| Box::pin(catalog.failed()) as _));
        all.extend(self.nodes.values().map(|node| Box::pin(node.failed()) as _));
        select_all(all).await.0
    }

    /// Stops all servers and removes a temporary data folder. The extension is drained first, so that calls
    /// in flight are completed.
    pub async fn stop(self) {
        self.extension.drain().await;
        // All at the same time and without a drain, since no node remains to take over leadership.
        join_all(self.nodes.into_values().map(RunningRegionNode::stop)).await;
        join_all(self.catalogs.into_values().map(afdg_catalog::Running::drain)).await;
    }

    #[expect(clippy::result_large_err, reason = "a server fails at most once, and its error type is public")]
    async fn start_one_node(
        &self,
        config: RegionNodeConfig,
        agents: Arc<dyn AgentHost>,
    ) -> Result<RunningRegionNode, RegionNodeError> {
        let world = world_of(&self.world, &self.options, &config.name);
        RegionNodeServer::start(config, world, agents).await
    }

    async fn start_one_catalog(&self, config: CatalogConfig) -> Result<afdg_catalog::Running, DevGridError> {
        let what = format!("catalog server {}", config.id);
        let world = world_of(&self.world, &self.options, &format!("catalog-{}", config.id));
        CatalogServer::start(config, world).await.map_err(failed(what))
    }

    fn serves_other_machines(&self) -> bool {
        let ports = &self.extension;
        let all = [
            Some(ports.local_address()),
            ports.console_address(),
            ports.http_address(),
            ports.kafka_address(),
        ];
        all.iter().flatten().any(|address| !address.ip().is_loopback())
    }

    fn catalog_config(&self, id: u64) -> Result<CatalogConfig, DevGridError> {
        let servers: BTreeMap<u64, String> = (1..).zip(self.layout.catalogs.iter().cloned()).collect();
        let listen = servers.get(&id).cloned();
        let nodes = self.layout.nodes.len();
        Ok(CatalogConfig {
            id,
            folder: self.folder.path().join(format!("catalog-{id}")),
            listen: listen.ok_or_else(|| DevGridError::Unknown(format!("catalog server {id}")))?,
            servers,
            advertise: None,
            peer_token: self.token.clone(),
            bootstrap: Bootstrap {
                regions: if self.layout.adjusts_regions { 0 } else { self.layout.regions },
                replicas: if nodes >= usize::from(REPLICAS) { REPLICAS } else { 1 },
                nodes: u32::try_from(nodes).unwrap_or(u32::MAX),
            },
            access: AccessConfig {
                admins: self.serves_other_machines().then(|| vec![AccessRule::open().who]),
                ..AccessConfig::default()
            },
            rebuild: None,
            lease_ms: CatalogConfig::LEASE_MS_DEFAULT,
            dead_after_ms: CatalogConfig::DEAD_AFTER_MS_DEFAULT,
            timing: self.options.timing,
            form_after_ms: 0,
            drain_ms_max: CatalogConfig::DRAIN_MS_MAX_DEFAULT,
            substitutes: Default::default(),
        })
    }

    fn node_config(&self, name: &str) -> Result<RegionNodeConfig, DevGridError> {
        let unknown = || DevGridError::Unknown(format!("region node '{name}'"));
        let mut places = (1..).zip(&self.layout.nodes);
        let (number, listen) = places.find(|(number, _)| node_name(*number) == name).ok_or_else(unknown)?;
        Ok(RegionNodeConfig {
            folder: self.folder.path().join(name),
            name: name.to_owned(),
            listen: listen.clone(),
            // Health checks and metrics, on any free port.
            health_listen: Some("127.0.0.1:0".to_owned()),
            advertise: self.advertised.get(name).cloned(),
            zone: format!("zone-{number}"),
            catalog: self.layout.catalogs.clone(),
            peer_token: self.token.clone(),
            cache_bytes: CACHE_BYTES_DEFAULT,
            disk_reserve_bytes: self.options.disk_reserve_bytes,
            accept_older_data: false,
            accept_incompatible_types: self.options.accept_incompatible_types,
            stop_wait: Duration::ZERO,
            revision: String::new(),
            timing: self.options.timing,
            checkpoints: self.options.checkpoints,
            substitutes: Default::default(),
            fail_points: Default::default(),
        })
    }
}

fn node_name(number: usize) -> String {
    format!("node-{number}")
}

/// A wall clock that is ahead by a constant time.
struct Ahead {
    clock: Arc<dyn Clock>,
    by_ms: i64,
}

impl Clock for Ahead {
    fn now_ms(&self) -> u64 {
        self.clock.now_ms().saturating_add_signed(self.by_ms)
    }
}

fn world_of(world: &World, options: &DevGridOptions, server: &str) -> World {
    let mut world = World {
        reloads: Default::default(),
        schema_registry: options.schema_registry.clone(),
        ..world.clone()
    };
    if let Some(by_ms) = options.clocks_ahead_ms.get(server).copied() {
        world.clock = Arc::new(Ahead { clock: world.clock, by_ms });
    }
    world
}

fn failed<E: std::fmt::Display>(server: impl Into<String>) -> impl FnOnce(E) -> DevGridError {
    let server = server.into();
    move |error| DevGridError::Server { server, why: error.to_string() }
}
