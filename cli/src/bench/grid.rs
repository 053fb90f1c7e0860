//! The grid to measure: a running one, a new one in one process, or a new one with a process for each server.

use super::cpu::Servers;
use crate::{arguments::IdentityArgs, client::Client, failure::tell};
use afdg_dev_grid::processes::{ChildGrid, Options, ProcessGrid, UNTIL_STDIN_CLOSES};
use anyhow::Context;

pub enum Grid {
    Running { endpoint: String, identity: IdentityArgs, server_pids: Vec<u32> },
    OneProcess(ChildGrid),
    Processes(ProcessGrid),
}

impl Grid {
    pub async fn in_one_process(regions: u16) -> anyhow::Result<Self> {
        let arguments = ["--regions", &regions.to_string()];
        Ok(Self::OneProcess(ChildGrid::start(&std::env::current_exe()?, &arguments).await?))
    }

    pub async fn of_processes(regions: u16) -> anyhow::Result<Self> {
        // The client has one connection.
        let options = Options { extensions: 1, regions, ..Options::default() };
        let mut grid =
            ProcessGrid::prepare(&std::env::current_exe()?, &options, &[UNTIL_STDIN_CLOSES]).await?;
        grid.start_all()?;
        grid.wait_until_ready().await.with_context(|| grid.last_lines(5))?;
        Ok(Self::Processes(grid))
    }

    pub async fn connect(&self) -> anyhow::Result<Client> {
        let endpoint = match self {
            Self::Running { endpoint, identity, .. } => return Client::connect_to(endpoint, identity).await,
            Self::OneProcess(child) => child.endpoint(),
            Self::Processes(processes) => processes.endpoint()?,
        };
        Client::connect_to(endpoint, &IdentityArgs::default()).await
    }

    /// Returns the processes whose CPU time is measured.
    pub fn servers(&self) -> Servers {
        match self {
            Self::Running { server_pids, .. } => Servers::of_any_kind(server_pids.clone()),
            Self::OneProcess(child) => Servers::of_any_kind(vec![child.pid()]),
            Self::Processes(grid) => {
                let ids = |kind| grid.processes_of(kind).filter_map(|(_, process)| process.id()).collect();
                Servers { extension: ids("extension"), region_nodes: ids("node"), others: ids("catalog") }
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
