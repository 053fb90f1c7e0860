//! The hosts of a grid, and the server that runs on each.

use crate::{
    clients::Board,
    disaster::RepairSettings,
    events::Events,
    host::{Ended, Host, Main, Process, Program},
    net::Network,
    plan::{Change, Plan, Shifts},
    referee::Referee,
    versions::Versions,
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

/// The hosts of each role. A seed may leave the last ones absent.
pub const CATALOGS: usize = 3;
pub const NODES: usize = 5;
/// Number of nodes with which the regions are placed. The others join later.
pub const FIRST_NODES: usize = 3;
pub const EXTENSIONS: usize = 2;
const PORT: u16 = 7000;
/// Number of segments at which a node frees the oldest one.
const LOG_SEGMENTS: u64 = 32;
/// Short, so that replicas are replaced during a simulation.
const DEAD_AFTER_MS: u64 = 3_000;
/// Short, so that every third node purges its files during a simulation.
const PURGE_EVERY_MS: u64 = 8_000;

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
    fn catalogs(&self, plan: &Plan) -> BTreeMap<u64, String> {
        (0..plan.catalogs).map(|number| (number as u64 + 1, self.address(number))).collect()
    }
}

/// Creates the hosts: catalog servers, then region nodes, then extensions.
pub fn hosts(
    network: &Network,
    events: &Events,
    referee: &Referee,
    origin: Instant,
    seed: u64,
    plan: &Arc<Plan>,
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
        add(format!("catalog-{id}"), catalog(id, directory.clone(), plan.clone(), board.settings.clone()));
    }
    let versions = Versions::new(events.clone(), board.clone(), plan.clone());
    for number in 0..NODES {
        let name = format!("node-{}", number + 1);
        let (directory, settings) = (directory.clone(), board.settings.clone());
        add(
            name.clone(),
            region_node(name, CATALOGS + number, directory, plan.clone(), versions.clone(), settings),
        );
    }
    for number in 0..EXTENSIONS {
        let name = format!("extension-{}", number + 1);
        add(name.clone(), extension(name, CATALOGS + NODES + number, directory.clone(), plan.clone()));
    }
    let roles = [(CATALOGS, plan.catalogs), (NODES, plan.nodes), (EXTENSIONS, plan.extensions)];
    let are_absent =
        roles.into_iter().flat_map(|(all, present)| (0..all).map(move |number| number >= present));
    for (host, is_absent) in hosts.iter_mut().zip(are_absent) {
        host.is_absent = is_absent;
        host.log_segment_bytes = Some(plan.log_segment_bytes);
        host.segment_sizes = plan.segment_sizes;
    }
    if plan.lasting.has_late_nodes() {
        hosts[CATALOGS + FIRST_NODES..CATALOGS + NODES].iter_mut().for_each(|host| host.is_absent = true);
    }
    if plan.change == Change::Format {
        hosts.iter_mut().for_each(|host| host.earlier_percent = 15);
        hosts[CATALOGS].is_rolled_back = true;
    }
    hosts
}

/// Returns two addresses of extensions, for clients. They are equal if there is only one.
pub fn endpoints(plan: &Plan) -> Vec<String> {
    let host = |number: usize| CATALOGS + NODES + number % plan.extensions;
    (0..EXTENSIONS).map(|number| format!("10.0.0.{}:{PORT}", host(number) + 1)).collect()
}

/// Returns the size of a node's log at which it frees the oldest segment.
pub fn log_bytes(plan: &Plan) -> u64 {
    LOG_SEGMENTS * plan.log_segment_bytes * plan.segment_sizes
}

fn token() -> PeerToken {
    PeerToken::new("simulated").expect("the token is well formed")
}

fn catalog(id: u64, directory: Directory, plan: Arc<Plan>, settings: RepairSettings) -> Program {
    Box::new(move |Process { world, substitutes, phase, stop }| -> Main {
        let servers = directory.catalogs(&plan);
        let regions = if plan.shifts == Shifts::Planned { 0 } else { plan.regions };
        let config = CatalogConfig {
            id,
            folder: format!("/catalog-{id}").into(),
            listen: servers[&id].clone(),
            servers,
            advertise: None,
            peer_token: token(),
            bootstrap: Bootstrap { regions, replicas: 3, nodes: FIRST_NODES as u32 },
            access: Default::default(),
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
    plan: Arc<Plan>,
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
            catalog: directory.catalogs(&plan).into_values().collect(),
            peer_token: token(),
            cache_bytes: 1 << 20,
            disk_reserve_bytes: None,
            accept_older_data: settings.accepts_older_data(),
            accept_incompatible_types: false,
            stop_wait: Default::default(),
            revision: String::new(),
            timing: Timing::default(),
            checkpoints: CheckpointPolicy {
                group_dirty_bytes: plan.checkpoint_bytes,
                wal_bytes: log_bytes(&plan),
                look_every_ms: 200,
                purge_every_ms: PURGE_EVERY_MS * if number.is_multiple_of(3) { 1 } else { 1_000 },
                ..CheckpointPolicy::default()
            },
            substitutes,
            fail_points: Default::default(),
        };
        let agents = versions.program(&name, world.entropy.random_u64());
        let loader = versions.loader(&world);
        Box::pin(async move {
            match RegionNodeServer::start_with_apps(config, world, agents, loader).await {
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

fn extension(name: String, number: usize, directory: Directory, plan: Arc<Plan>) -> Program {
    Box::new(move |Process { world, phase, stop, .. }| -> Main {
        let config = ExtensionConfig {
            is_open_without_rules: true,
            drain_delay: std::time::Duration::ZERO,
            memory_bytes: afdg_extension::MEMORY_BYTES_DEFAULT,
            name: name.clone(),
            listen: directory.address(number),
            health_listen: None,
            console: None,
            http: None,
            kafka: None,
            catalog_addresses: directory.catalogs(&plan).into_values().collect(),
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
