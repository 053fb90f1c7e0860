//! The grid to measure: a running one, a new one in one process, or a new one with a process for each server.

use super::cpu::Servers;
use crate::{arguments::IdentityArgs, client::Client, failure::tell};
use afdg_dev_grid::{
    PortClaims, free_addresses,
    processes::{ChildGrid, Options, ProcessGrid, UNTIL_STDIN_CLOSES},
};
use afdg_process::environment::{HEALTH_LISTEN, HTTP_LISTEN};
use afdg_runtime::World;
use anyhow::Context;
use std::ffi::OsString;

pub enum Grid {
    Running { endpoint: String, identity: IdentityArgs, server_pids: Vec<u32> },
    OneProcess(ChildGrid),
    Processes { grid: ProcessGrid, node_metrics: Vec<String>, http: String, _ports: PortClaims },
}

/// The size of a new grid.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// `None` for a development grid in one process.
    pub nodes: Option<u16>,
    /// `None` selects the default.
    pub regions: Option<u16>,
}

impl Size {
    /// Returns the number of regions. By default, a cluster has one per node, and a grid in one process has one.
    pub fn regions(self) -> u16 {
        self.regions.or(self.nodes).unwrap_or(1)
    }
}

/// Selects the agent types of a new grid's region nodes.
pub struct Hosted {
    pub arguments: Vec<OsString>,
    pub environment: Vec<(String, OsString)>,
}

impl Hosted {
    pub fn new(arguments: &[&str]) -> Self {
        Self { arguments: arguments.iter().map(OsString::from).collect(), environment: Vec::new() }
    }
}

impl Grid {
    /// `agents` are the arguments that select further agent types.
    pub async fn in_one_process(regions: u16, agents: &[&str]) -> anyhow::Result<Self> {
        let regions = regions.to_string();
        let mut arguments = vec!["--regions", regions.as_str()];
        arguments.extend_from_slice(agents);
        Ok(Self::OneProcess(ChildGrid::start(&std::env::current_exe()?, &arguments).await?))
    }

    pub async fn of_processes(nodes: u16, regions: Option<u16>, agents: Hosted) -> anyhow::Result<Self> {
        let (nodes, regions) = (usize::from(nodes), regions.unwrap_or(Options::default().regions));
        // The client has one connection.
        let options = Options { extensions: 1, nodes, regions, ..Options::default() };
        let afdg = std::env::current_exe()?;
        let mut grid = ProcessGrid::prepare(&afdg, &options, &[UNTIL_STDIN_CLOSES]).await?;
        let world = World::real();
        let (mut node_metrics, ports) = free_addresses(nodes + 1, &*world.net, &*world.entropy).await?;
        let http = node_metrics.remove(nodes);
        grid.process("extension-1")?.set_variable(HTTP_LISTEN, &http);
        for (number, address) in (1..).zip(&node_metrics) {
            // Replaces the prepared command, because only region nodes accept `agents`.
            let (name, config) = (format!("node-{number}"), format!("node-{number}.toml"));
            let mut command = vec![afdg.clone().into_os_string()];
            let arguments = ["server", "region-node", UNTIL_STDIN_CLOSES, "--config", config.as_str()];
            command.extend(arguments.iter().map(OsString::from).chain(agents.arguments.iter().cloned()));
            grid.add(&name, command);
            grid.process(&name)?.set_environment(agents.environment.clone());
            grid.process(&name)?.set_variable(HEALTH_LISTEN, address);
        }
        grid.start_all()?;
        grid.wait_until_ready().await.with_context(|| grid.last_lines(5))?;
        Ok(Self::Processes { grid, node_metrics, http, _ports: ports })
    }

    pub async fn connect(&self) -> anyhow::Result<Client> {
        let endpoint = match self {
            Self::Running { endpoint, identity, .. } => return Client::connect_to(endpoint, identity).await,
            Self::OneProcess(child) => child.endpoint(),
            Self::Processes { grid, .. } => grid.endpoint()?,
        };
        Client::connect_to(endpoint, &IdentityArgs::default()).await
    }

    /// Returns `host:port` of the HTTP port.
    pub fn http_address(&self) -> anyhow::Result<&str> {
        let Self::Processes { http, .. } = self else { anyhow::bail!("this measurement needs --processes") };
        Ok(http.as_str())
    }

    /// Returns the processes that are measured.
    pub fn servers(&self) -> Servers {
        match self {
            Self::Running { server_pids, .. } => Servers::of_any_kind(server_pids.clone()),
            Self::OneProcess(child) => Servers::of_any_kind(vec![child.pid()]),
            Self::Processes { grid, node_metrics, .. } => {
                let ids = |kind| grid.processes_of(kind).filter_map(|(_, process)| process.id()).collect();
                Servers {
                    extension: ids("extension"),
                    region_nodes: ids("node"),
                    others: ids("catalog"),
                    node_metrics: node_metrics.clone(),
                }
            }
        }
    }

    /// Stops a grid that was started here, and deletes its data.
    pub async fn stop(self) {
        if let Self::OneProcess(child) = self
            && let Err(error) = child.stop().await
        {
            tell(error);
        }
    }
}
