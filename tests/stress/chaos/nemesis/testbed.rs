//! The grid under test, and the tools that inject faults, as far as permissions and programs are available.

use super::{Fault, Kind, LeaderDeath, Servers, lone_catalog, programs, workers};
use crate::{
    chaos::{network::Network, probes, rights, shim::Shim, small_disk::SmallDisk},
    node::Programs,
};
use afdg_dev_grid::PortClaims;
use afdg_proto::pb::admin::{GetStatusRequest, cluster_client::ClusterClient};
use afdg_runtime::process::EXIT_SERVER_FAILED;
use afdg_tests::{
    client::Client,
    cluster::Cluster,
    eventually,
    processes::{Options, Place, Processes},
    register::v1::{WriteRequest, WriteResponse},
};
use anyhow::{Context, ensure};
use clap::ValueEnum;
use std::{collections::BTreeMap, convert::Infallible, path::Path, process::ExitStatus, time::Duration};
use tonic::transport::Endpoint;

const REPLICAS: usize = 3;
/// One more, so that replicas can move.
const NODES: usize = REPLICAS + 1;
/// Bytes of changed rows that trigger a checkpoint. Small, so that short runs include checkpoints and
/// snapshots.
const REGION_DIRTY_BYTES: u64 = 128 * 1024;
/// Time limit for a server to exit after its disk starts to fail.
const END_LIMIT: Duration = Duration::from_secs(30);
/// Time to wait, after a full disk is freed, for the exit of a server whose last write has failed.
const LATE_END_LIMIT: Duration = Duration::from_secs(3);
/// A region node logs this when it accepts no entries because its disk is full.
const PAUSED: &str = "replicas on this server take no entries";
/// Size of the values that use up the log's preallocated space on a full disk.
const BALLAST_BYTES: usize = 256 * 1024;
/// Number of registers that receive such values.
const BALLAST: usize = 64;
const BALLAST_PAUSE: Duration = Duration::from_millis(50);
const ASK_LIMIT: Duration = Duration::from_secs(3);

/// A grid, and everything that is needed to inject faults into it.
pub struct Testbed {
    pub grid: Processes,
    pub servers: Servers,
    /// Where each server listens.
    addresses: BTreeMap<String, String>,
    network: Option<Network>,
    shim: Option<Shim>,
    /// A small disk, and the name of the region node that uses it.
    small_disk: Option<(String, SmallDisk)>,
    /// Faults that can't be injected here, and why.
    pub missing: BTreeMap<Kind, String>,
    _ports: PortClaims,
}

pub struct TestbedOptions<'a> {
    pub programs: Programs<'a>,
    /// The folder in which the grid's folder is created.
    pub folder: &'a Path,
    /// Frequent checkpoints, and regions that change only on request, instead of default settings.
    pub small: bool,
    /// Duration of the run. A longer run needs a larger small disk.
    pub duration: Duration,
    /// Why the run has no separate namespaces, or `None` if it has.
    pub unenclosed: Option<&'a str>,
    /// Why the nodes have no workers, or `None` if they have.
    pub without_python: Option<&'a str>,
}

impl Testbed {
    /// Creates the grid's configuration and the fault tools. Starts no server.
    pub async fn build(options: TestbedOptions<'_>) -> anyhow::Result<Self> {
        let TestbedOptions { programs, folder: parent, small, duration, unenclosed, without_python } =
            options;
        let options = match small {
            true => {
                Options { nodes: NODES, region_dirty_bytes: Some(REGION_DIRTY_BYTES), ..Options::small() }
            }
            false => Options { nodes: NODES, ..Options::default() },
        };
        let all = options.servers();
        let mut missing = BTreeMap::new();
        let mut lack = |kinds: &[Kind], why: &str| {
            missing.extend(kinds.iter().map(|kind| (*kind, why.to_owned())));
        };
        if let Some(why) = without_python {
            lack(&[Kind::KillWorkers, Kind::FreezeWorkers], why);
        }
        let names: Vec<String> = all.iter().map(|server| server.name.clone()).collect();
        let network = match unenclosed {
            Some(why) => Err(why.to_owned()),
            None => Network::build(&names).map_err(|error| format!("{error:#}")),
        };
        match &network {
            Err(why) => {
                lack(&[Kind::Partition, Kind::OneWay, Kind::LoneCatalog, Kind::Loss, Kind::Delay], why)
            }
            Ok(network) => {
                if !network.has_loss() {
                    lack(&[Kind::Loss], "no iptables with the statistic match");
                }
                if !network.has_delay() {
                    lack(&[Kind::Delay], "the kernel has no netem, or there is no tc");
                }
            }
        }
        let network = network.ok();
        let folder = tempfile::Builder::new().prefix(GRID).tempdir_in(parent)?;
        let shim = rights::find("cc").context("there is no C compiler 'cc'");
        let shim = shim.and_then(|compiler| Shim::build(folder.path(), &compiler));
        if let Err(why) = &shim {
            lack(&[Kind::Clock, Kind::SlowFsync, Kind::FsyncError], &format!("{why:#}"));
        }
        let shim = shim.ok();
        let small_disk = match unenclosed {
            Some(why) => Err(why.to_owned()),
            None => small_disk(folder.path(), parent, duration).map_err(|error| format!("{error:#}")),
        };
        if let Err(why) = &small_disk {
            lack(&[Kind::FullDisk], why);
        }
        let (mut places, ports) = programs.places(&options).await?;
        for (name, place) in &mut places {
            expose(name, place, network.as_ref(), shim.as_ref())?;
        }
        let mut grid = Processes::new(programs.afdg.to_owned(), options, folder, &places)?;
        programs::mix_formats(&mut grid)?;
        lone_catalog::prepare(&mut grid)?;
        let servers =
            Servers { all: grid.names(), nodes: grid.names_of("node"), catalogs: grid.names_of("catalog") };
        let addresses = places.into_iter().map(|(name, place)| (name, place.listen)).collect();
        Ok(Self {
            grid,
            servers,
            addresses,
            network,
            shim,
            small_disk: small_disk.ok(),
            missing,
            _ports: ports,
        })
    }

    /// Returns the kinds of faults that can be injected here.
    pub fn possible(&self) -> Vec<Kind> {
        Kind::value_variants().iter().filter(|kind| !self.missing.contains_key(kind)).copied().collect()
    }

    /// Begins a fault. If it kills a leader, changes `fault` to name the killed server. For a region's
    /// leader, returns the probed slots that it served.
    pub async fn begin(
        &mut self,
        fault: &mut Fault,
        now: impl Fn() -> u64,
    ) -> anyhow::Result<Option<LeaderDeath>> {
        match fault {
            Fault::KillLeader(place) => {
                let (node, slots) = self.leader(*place).await?;
                self.grid.kill(&node)?;
                *fault = Fault::Kill(vec![node]);
                return Ok(Some(LeaderDeath { at: now(), slots }));
            }
            Fault::KillCatalogLeader => {
                let leader = self.catalog_leader().await?;
                self.grid.kill(&leader)?;
                *fault = Fault::Kill(vec![leader]);
            }
            Fault::Kill(names) => self.grid.kill_together(names)?,
            Fault::Poison(key, ending) => super::poison::call(&mut self.grid, *key, *ending).await?,
            Fault::Freeze(name) => self.grid.freeze(name)?,
            Fault::KillWorkers(nodes) => {
                for node in &*nodes {
                    workers::until_started(node, &self.addresses[node]).await?;
                }
                workers::kill(&self.grid, nodes).await?;
            }
            Fault::FreezeWorkers(nodes) => workers::freeze(&self.grid, nodes)?,
            Fault::Cut(cuts) => {
                let network = self.network()?;
                cuts.iter().try_for_each(|(from, to)| network.cut(from, to))?;
            }
            Fault::LoneCatalog(names) => lone_catalog::cut_each(&self.grid, self.network()?, names).await?,
            Fault::Loss { servers, percent } => {
                servers.iter().try_for_each(|server| self.network()?.lose(server, *percent))?;
            }
            Fault::Delay(servers) => {
                servers.iter().try_for_each(|server| self.network()?.delay(server))?;
            }
            Fault::Clock { server, ms } => self.shim()?.move_clock(server, *ms)?,
            Fault::SlowFsync { servers, by } => {
                servers.iter().try_for_each(|server| self.shim()?.slow_fsync(server, *by))?;
            }
            Fault::FsyncError(name) => {
                self.shim()?.fail_fsync(name, true)?;
                self.ends_by_itself(&name.clone()).await?;
            }
            Fault::FullDisk => {
                let (node, disk) = self.small_disk.as_ref().context("no small disk")?;
                let node = node.clone();
                let paused = |grid: &Processes| grid.log(&node).matches(PAUSED).count();
                let before = paused(&self.grid);
                disk.fill()?;
                let ended = self.ends_by_itself(&node).await;
                // If the node notices the full disk before a write fails, it accepts no entries and continues to run.
                if !self.grid.names_that_run().contains(&node) || paused(&self.grid) == before {
                    ended?;
                }
            }
            Fault::LoseDisk(name) => {
                Cluster::new(&self.grid.endpoint()?)?.until_whole(REPLICAS).await?;
                self.grid.kill(name)?;
                self.delete_data(name)?;
            }
            Fault::Drain(name) => Cluster::new(&self.grid.endpoint()?)?.drain(name, false).await?,
            Fault::Move(place) => Cluster::new(&self.grid.endpoint()?)?.move_replica(*place).await?,
        }
        Ok(None)
    }

    /// Ends a fault and restarts the servers that are down.
    pub async fn end(&mut self, fault: &Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Kill(_)
            | Fault::KillLeader(_)
            | Fault::KillCatalogLeader
            | Fault::KillWorkers(_)
            | Fault::Poison(..)
            | Fault::LoseDisk(_)
            | Fault::Move(_) => {}
            Fault::Drain(name) => Cluster::new(&self.grid.endpoint()?)?.drain(name, true).await?,
            Fault::Freeze(name) => self.grid.thaw(name)?,
            Fault::FreezeWorkers(nodes) => workers::thaw(&self.grid, nodes)?,
            Fault::Cut(_) | Fault::LoneCatalog(_) => self.network()?.heal()?,
            Fault::Loss { servers, .. } => {
                servers.iter().try_for_each(|server| self.network()?.lose_nothing(server))?;
            }
            Fault::Delay(servers) => {
                servers.iter().try_for_each(|server| self.network()?.delay_nothing(server))?;
            }
            Fault::Clock { server, .. } => self.shim()?.move_clock(server, 0)?,
            Fault::SlowFsync { servers, .. } => {
                servers.iter().try_for_each(|server| self.shim()?.slow_fsync(server, Duration::ZERO))?;
            }
            Fault::FsyncError(name) => self.shim()?.fail_fsync(name, false)?,
            Fault::FullDisk => self.free_disk().await?,
        }
        self.grid.check_all_run()?;
        self.grid.start_all()
    }

    /// Returns the name of a region's leader, and the probed slots in all regions that it leads.
    async fn leader(&self, place: usize) -> anyhow::Result<(String, Vec<u32>)> {
        let cluster = Cluster::new(&self.grid.endpoint()?)?;
        eventually(async || {
            let regions = cluster.regions().await?;
            let of = regions.get(place % regions.len().max(1)).context("there are no regions")?.leader;
            ensure!(of != 0, "the region has no leader");
            let led = regions.iter().filter(|region| region.leader == of);
            Ok((cluster.name_of(of).await?, led.flat_map(probes::slots_in).collect()))
        })
        .await
    }

    async fn catalog_leader(&self) -> anyhow::Result<String> {
        let endpoint = Endpoint::from_shared(self.grid.endpoint()?)?.timeout(ASK_LIMIT);
        let status = ClusterClient::new(endpoint.connect_lazy()).get_status(GetStatusRequest {}).await?;
        let leader = status.into_inner().catalog.into_iter().find(|server| server.leader);
        Ok(format!("catalog-{}", leader.context("the catalog has no leader")?.id))
    }

    /// Waits until a server with a failing disk exits. Meanwhile, makes it write.
    async fn ends_by_itself(&mut self, name: &str) -> anyhow::Result<()> {
        let ballast = write_ballast(Client::lazy(&self.grid.endpoint()?)?);
        let status = tokio::select! {
            status = self.grid.ended(name, END_LIMIT) => status,
            never = ballast => match never {},
        };
        check_exit(name, status.with_context(|| format!("{name}, whose disk fails"))?)
    }

    /// Frees the small disk. A write that has failed just before may still end its node.
    async fn free_disk(&mut self) -> anyhow::Result<()> {
        let (node, disk) = self.small_disk.as_ref().context("no small disk")?;
        disk.free()?;
        if self.grid.names_that_run().contains(node)
            && let Ok(status) = self.grid.ended(node, LATE_END_LIMIT).await
        {
            check_exit(node, status)?;
        }
        Ok(())
    }

    /// Deletes the contents of a server's data folder. The folder remains, because it may be a link to the small disk.
    fn delete_data(&self, name: &str) -> anyhow::Result<()> {
        for entry in std::fs::read_dir(self.grid.folder().join(name))? {
            let path = entry?.path();
            if path.is_dir() { std::fs::remove_dir_all(path)? } else { std::fs::remove_file(path)? }
        }
        Ok(())
    }

    fn network(&self) -> anyhow::Result<&Network> {
        self.network.as_ref().context("the run has no separate network")
    }

    fn shim(&self) -> anyhow::Result<&Shim> {
        self.shim.as_ref().context("the library for LD_PRELOAD is missing")
    }
}

fn check_exit(name: &str, status: ExitStatus) -> anyhow::Result<()> {
    ensure!(
        status.code() == Some(EXIT_SERVER_FAILED.into()),
        "{name} exited with {status} after its disk failed"
    );
    Ok(())
}

/// Makes the servers write large values, so that a log uses up the space that it had preallocated before the
/// disk was full. Small calls alone would take too long.
async fn write_ballast(client: Client) -> Infallible {
    for number in (0..BALLAST).cycle() {
        let register = format!("ballast-{number}");
        let write = WriteRequest { register, value: "x".repeat(BALLAST_BYTES) };
        let written = client.call::<_, WriteResponse>("/register.v1.Register/Write", write);
        // It doesn't matter whether the call succeeds.
        let _ = tokio::time::timeout(ASK_LIMIT, written).await;
        tokio::time::sleep(BALLAST_PAUSE).await;
    }
    std::future::pending().await
}

/// Prefix of the grids' folders.
const GRID: &str = "grid-";

/// Removes the folders of earlier runs that were killed. No other run may use `folder` at the same time.
pub fn forget_earlier_runs(folder: &Path) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        if entry.file_type()?.is_dir() && name.to_string_lossy().starts_with(GRID) {
            std::fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

/// Mounts a small disk for the data of one region node.
fn small_disk(grid: &Path, folder: &Path, duration: Duration) -> anyhow::Result<(String, SmallDisk)> {
    const NODE: &str = "node-3";
    let disk = SmallDisk::mount(folder.join("small-disk"), duration)?;
    let data = disk.folder().join(NODE);
    std::fs::create_dir(&data)?;
    std::os::unix::fs::symlink(&data, grid.join(NODE))?;
    Ok((NODE.to_owned(), disk))
}

/// Moves a server into its network, and preloads the shim.
fn expose(
    name: &str,
    place: &mut Place,
    network: Option<&Network>,
    shim: Option<&Shim>,
) -> anyhow::Result<()> {
    if let Some(network) = network {
        place.command.splice(..0, network.enter(name));
        place.listen = network.listen(name)?;
    }
    if let Some(shim) = shim {
        place.environment.extend(shim.environment(name)?);
    }
    Ok(())
}
