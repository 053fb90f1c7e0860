//! A grid with a process for each server. Its costs are those of a deployment, without the network.

use super::{Options, Process, Server};
use crate::{PortClaims, Probe, Wanted, free_addresses, readiness::wait_until_serving, wait_until_ready};
use afdg_runtime::World;
use std::{collections::BTreeMap, ffi::OsString, io, path::Path, time::Duration};
use tempfile::TempDir;

/// Time limit for a grid or a server to become ready, which means that calls succeed.
pub const READY_LIMIT: Duration = Duration::from_secs(60);

/// Where a server listens, and how it is started.
#[derive(Clone, Debug)]
pub struct Place {
    /// `host:port`
    pub listen: String,
    /// The program and its arguments. `--config FILE` is appended.
    pub command: Vec<OsString>,
    pub environment: Vec<(String, OsString)>,
}

/// The servers are named `catalog-1`, `node-1`, `extension-1` and so on. On drop, they are killed and their data is
/// deleted.
pub struct ProcessGrid {
    wanted: Wanted,
    processes: BTreeMap<String, Process>,
    endpoints: BTreeMap<String, String>,
    folder: TempDir,
    _ports: PortClaims,
}

impl ProcessGrid {
    /// Creates a grid on free ports, without starting its servers. Each server gets `arguments`.
    pub async fn prepare(afdg: &Path, options: &Options, arguments: &[&str]) -> io::Result<Self> {
        let folder = afdg_runtime::temporary_folder("afdg-processes-")?;
        let (world, servers) = (World::real(), options.servers());
        let (addresses, ports) =
            free_addresses(servers.len(), &*world.net, &*world.entropy).await.map_err(io::Error::other)?;
        let place = |(server, listen): (&Server, String)| {
            let mut command = vec![afdg.into(), "server".into(), server.role.into()];
            command.extend(arguments.iter().map(OsString::from));
            (server.name.clone(), Place { listen, command, environment: Vec::new() })
        };
        let places = servers.iter().zip(addresses).map(place).collect();
        Ok(Self { _ports: ports, ..Self::new(options, folder, &places)? })
    }

    /// Creates a grid without starting its servers. `places` contains a place for each of them.
    pub fn new(options: &Options, folder: TempDir, places: &BTreeMap<String, Place>) -> io::Result<Self> {
        let servers = options.servers();
        let place = |server: &Server| {
            places.get(&server.name).ok_or_else(|| io::Error::other(format!("{} has no place", server.name)))
        };
        let (mut catalogs, mut processes, mut endpoints) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
        for server in servers.iter().filter(|server| server.role == "catalog") {
            catalogs.push(place(server)?.listen.clone());
        }
        for server in &servers {
            let Place { listen, command, environment } = place(server)?;
            options.write(folder.path(), server, listen, &catalogs)?;
            if server.role == "extension" {
                endpoints.insert(server.name.clone(), format!("http://{listen}"));
            }
            let mut command = command.clone();
            command.extend(["--config".into(), format!("{}.toml", server.name).into()]);
            let mut process = Process::new(folder.path(), &server.name, command);
            process.set_environment(environment.clone());
            processes.insert(server.name.clone(), process);
        }
        let wanted = Wanted { nodes: options.nodes };
        Ok(Self { wanted, processes, endpoints, folder, _ports: PortClaims::default() })
    }

    /// Returns the folder that contains `NAME.toml`, `NAME.log` and the data `NAME/` of every server.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns all processes by name: catalog servers, then extensions, then region nodes.
    pub fn processes(&self) -> &BTreeMap<String, Process> {
        &self.processes
    }

    /// Returns the processes of one kind: `catalog`, `node` or `extension`.
    pub fn processes_of(&self, kind: &str) -> impl Iterator<Item = (&String, &Process)> {
        self.processes.iter().filter(move |(name, _)| name.rsplit_once('-').is_some_and(|(of, _)| of == kind))
    }

    pub fn process(&mut self, name: &str) -> io::Result<&mut Process> {
        self.processes.get_mut(name).ok_or_else(|| io::Error::other(format!("there is no process '{name}'")))
    }

    /// Adds a process that runs in the grid's folder, without starting it.
    pub fn add(&mut self, name: &str, command: Vec<OsString>) {
        self.processes.insert(name.to_owned(), Process::new(self.folder.path(), name, command));
    }

    /// Kills and forgets a process, and deletes its log.
    pub fn remove(&mut self, name: &str) -> io::Result<()> {
        self.processes.remove(name);
        std::fs::remove_file(self.folder.path().join(format!("{name}.log")))
    }

    /// Returns the URL of every extension, `http://host:port`, for clients.
    pub fn endpoints(&self) -> Vec<String> {
        self.endpoints.values().cloned().collect()
    }

    /// Returns the URL of a running extension.
    pub fn endpoint(&self) -> io::Result<&str> {
        let running = self.endpoints.iter().find(|(name, _)| self.processes[*name].is_running());
        Ok(running.ok_or_else(|| io::Error::other("no extension runs"))?.1)
    }

    /// Starts all processes that are not running.
    pub fn start_all(&mut self) -> io::Result<()> {
        self.processes.values_mut().filter(|process| !process.is_running()).try_for_each(Process::start)
    }

    /// Waits until an agent in every region answers and the grid reports no problem.
    pub async fn wait_until_ready(&self) -> io::Result<()> {
        wait_until_ready(self.endpoint()?, self.wanted, Probe::COUNTER, READY_LIMIT)
            .await
            .map(drop)
            .map_err(io::Error::other)
    }

    /// [`Self::wait_until_ready`] without the seconds in which all servers confirm the declared topics and indexes.
    pub async fn wait_until_serving(&self) -> io::Result<()> {
        let serving = wait_until_serving(self.endpoint()?, self.wanted, Probe::COUNTER, READY_LIMIT);
        serving.await.map(drop).map_err(io::Error::other)
    }

    /// Returns the last `count` lines of each process's log, for an error.
    pub fn last_lines(&self, count: usize) -> String {
        let end = |(name, process): (&String, &Process)| {
            format!("==> the end of what {name} printed:\n{}", process.last_lines(count))
        };
        self.processes.iter().map(end).collect::<Vec<_>>().join("\n")
    }
}
