//! The hosts of a grid, and the server that runs on each.

use crate::{
    clients::Board,
    disaster::RepairSettings,
    events::Events,
    host::{Ended, Host, Main, Process, Program},
    net::Network,
    referee::Referee,
    versions::{PROGRAMS, Versions},
    workload::Workload,
};
use afdg_catalog::{Bootstrap, CatalogConfig, CatalogServer, RebuildConfig};
use afdg_extension::{ExtensionConfig, ExtensionServer};
use afdg_proto::peer_auth::PeerToken;
use afdg_region_node::{RegionNodeConfig, RegionNodeServer};
use afdg_replication::{CheckpointPolicy, Timing};
use afdg_types::access::ANONYMOUS;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
};
use tokio::time::Instant;

pub const CATALOGS: usize = 3;
pub const NODES: usize = 4;
/// Number of nodes with which the regions are placed. The others join later.
pub const FIRST_NODES: usize = 3;
pub const EXTENSIONS: usize = 2;
const PORT: u16 = 7000;
/// Number of segments at which a node frees the oldest one.
const LOG_SEGMENTS: u64 = 32;
/// Short, so that replicas are replaced during a simulation.
const DEAD_AFTER_MS: u64 = 3_000;

/// The port on which a server listens after its next start. Cheap to clone.
#[derive(Clone, Default)]
pub struct Port(Arc<AtomicU16>);

impl Port {
    /// Changes the port on which the server listens after its next start.
    pub fn change(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn get(&self) -> u16 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The ports of all servers, in the order of their hosts.
#[derive(Clone)]
struct Directory(Vec<Port>);

impl Directory {
    /// Returns the address of a server. The network numbers the hosts in the order of their creation.
    fn address(&self, number: usize) -> String {
        format!("10.0.0.{}:{}", number + 1, self.0[number].get())
    }

    /// Returns the catalog's addresses that a server is configured with if it starts now.
    fn catalogs(&self) -> BTreeMap<u64, String> {
        (0..CATALOGS).map(|number| (number as u64 + 1, self.address(number))).collect()
    }
}

/// Configuration that differs between seeds.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Number of regions at the start. 0: one per node.
    pub regions: u16,
    pub shifts: Shifts,
    /// The load begins before the faults. Otherwise, few requests succeed during shifts.
    pub has_calm_start: bool,
    /// Changed rows of a group in memory, in bytes, that trigger a checkpoint.
    pub checkpoint_bytes: usize,
    pub log_segment_bytes: u64,
    pub change: Change,
    /// Backups are taken, and the last one is restored into another cluster.
    pub has_backups: bool,
}

/// What makes slots shift between regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shifts {
    None,
    /// The operator splits and merges regions.
    Requested,
    /// The cluster has default settings, so the catalog adds and removes regions as nodes join or are drained.
    Planned,
}

impl Shifts {
    pub fn of_seed(seed: u64) -> Self {
        [Self::None, Self::Requested, Self::Planned, Self::Requested][(seed % 4) as usize]
    }
}

/// The part of a server's program that may change when the server restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Nothing,
    /// The versions of an agent type.
    Versions,
    /// The format version. The operator upgrades the cluster when no server has the previous one.
    Format,
}

/// Creates the hosts: catalog servers, then region nodes, then extensions.
pub fn hosts(
    network: &Network,
    events: &Events,
    referee: &Referee,
    origin: Instant,
    seed: u64,
    shape: Shape,
    board: &Board,
) -> Vec<Host> {
    let ports = (0..CATALOGS + NODES + EXTENSIONS).map(|_| Port(Arc::new(AtomicU16::new(PORT))));
    let directory = Directory(ports.collect());
    let mut hosts = Vec::new();
    let mut add = |name: String, program: Program| {
        let own_seed = seed.wrapping_add((hosts.len() as u64 + 1) << 32);
        let port = directory.0[hosts.len()].clone();
        hosts.push(Host::new(&name, network, events, origin, own_seed, referee, (port, program)));
    };
    for id in 1..=CATALOGS as u64 {
        add(format!("catalog-{id}"), catalog(id, directory.clone(), shape, board.settings.clone()));
    }
    let versions = Versions::new(events.clone(), board.ledger.clone(), board.agency.clone(), board.workload);
    for number in 0..NODES {
        let name = format!("node-{}", number + 1);
        let (directory, settings) = (directory.clone(), board.settings.clone());
        add(name.clone(), region_node(name, CATALOGS + number, directory, shape, versions.clone(), settings));
    }
    for number in 0..EXTENSIONS {
        let name = format!("extension-{}", number + 1);
        add(name.clone(), extension(name, CATALOGS + NODES + number, directory.clone()));
    }
    for host in &mut hosts {
        host.earlier_format_version = board.workload.earlier_format_version();
        host.log_segment_bytes = Some(shape.log_segment_bytes);
        if board.workload == Workload::Mirrors {
            (host.log_segment_bytes, host.segment_sizes) = (Some(2_048), 5);
        }
    }
    if shape.change == Change::Format {
        hosts.iter_mut().for_each(|host| host.earlier_percent = 15);
        hosts[CATALOGS].is_rolled_back = true;
    }
    hosts
}

/// Returns the addresses of the extensions, for clients.
pub fn endpoints() -> Vec<String> {
    (0..EXTENSIONS).map(|number| format!("10.0.0.{}:{PORT}", CATALOGS + NODES + number + 1)).collect()
}

fn token() -> PeerToken {
    PeerToken::new("simulated").expect("the token is well formed")
}

fn catalog(id: u64, directory: Directory, shape: Shape, settings: RepairSettings) -> Program {
    Box::new(move |Process { world, substitutes, phase, stop }| -> Main {
        let servers = directory.catalogs();
        let config = CatalogConfig {
            id,
            folder: format!("/catalog-{id}").into(),
            listen: servers[&id].clone(),
            servers,
            advertise: None,
            peer_token: token(),
            bootstrap: Bootstrap { regions: shape.regions, replicas: 3, nodes: FIRST_NODES as u32 },
            rebuild: settings.lost_nodes().map(|lost_nodes| RebuildConfig {
                nodes: (CATALOGS..CATALOGS + FIRST_NODES).map(|number| directory.address(number)).collect(),
                lost_nodes,
                admin: ANONYMOUS.to_owned(),
                keep_rules: true,
            }),
            lease_ms: CatalogConfig::LEASE_MS_DEFAULT,
            dead_after_ms: DEAD_AFTER_MS,
            timing: Timing::default(),
            form_after_ms: 0,
            drain_ms_max: CatalogConfig::DRAIN_MS_MAX_DEFAULT,
            substitutes,
        };
        Box::pin(async move {
            match CatalogServer::start(config, world).await {
                Ok(running) => {
                    if let Some(ended) = Process::until_ended(&phase, &stop, running.failed()).await {
                        return ended;
                    }
                    running.drain().await;
                    Ended::Drained
                }
                Err(error) => Ended::NotStarted(error.to_string()),
            }
        })
    })
}

fn region_node(
    name: String,
    number: usize,
    directory: Directory,
    shape: Shape,
    versions: Versions,
    settings: RepairSettings,
) -> Program {
    Box::new(move |Process { world, substitutes, phase, stop }| -> Main {
        let config = RegionNodeConfig {
            folder: format!("/{name}").into(),
            name: name.clone(),
            listen: directory.address(number),
            health_listen: None,
            advertise: None,
            zone: name.clone(),
            catalog: directory.catalogs().into_values().collect(),
            peer_token: token(),
            cache_bytes: 1 << 20,
            disk_reserve_bytes: None,
            accept_older_data: settings.accepts_older_data(),
            accept_incompatible_types: false,
            timing: Timing::default(),
            checkpoints: CheckpointPolicy {
                group_dirty_bytes: shape.checkpoint_bytes,
                wal_bytes: LOG_SEGMENTS * shape.log_segment_bytes,
                look_every_ms: 200,
                ..CheckpointPolicy::default()
            },
            substitutes,
            fail_points: Default::default(),
        };
        let choices = if shape.change == Change::Versions { PROGRAMS.len() } else { 1 };
        let agents = versions.program(PROGRAMS[world.entropy.random_u64() as usize % choices]);
        Box::pin(async move {
            match RegionNodeServer::start(config, world, agents).await {
                Ok(running) => {
                    if let Some(ended) = Process::until_ended(&phase, &stop, running.failed()).await {
                        return ended;
                    }
                    running.drain().await;
                    Ended::Drained
                }
                Err(error) => Ended::NotStarted(error.to_string()),
            }
        })
    })
}

fn extension(name: String, number: usize, directory: Directory) -> Program {
    Box::new(move |Process { world, phase, stop, .. }| -> Main {
        let config = ExtensionConfig {
            drain_delay: std::time::Duration::ZERO,
            name: name.clone(),
            listen: directory.address(number),
            health_listen: None,
            console: None,
            http: None,
            kafka: None,
            catalog_addresses: directory.catalogs().into_values().collect(),
            peer_token: token(),
            tokens: Default::default(),
        };
        Box::pin(async move {
            match ExtensionServer::start(config, world).await {
                Ok(running) => {
                    if let Some(ended) = Process::until_ended(&phase, &stop, running.failed()).await {
                        return ended;
                    }
                    running.drain().await;
                    Ended::Drained
                }
                Err(error) => Ended::NotStarted(error.to_string()),
            }
        })
    })
}
