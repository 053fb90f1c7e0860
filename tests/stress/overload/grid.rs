//! The grid under load, in a separate process, and a neighbour that makes its own calls during the load.

use crate::python::{NEIGHBOUR_ADD, Python};
use afdg_dev_grid::processes::ChildGrid;
use afdg_example_bank::v1::{Balance, DepositRequest};
use afdg_example_counter::v1::{AddRequest, Count};
use afdg_proto::pb::admin::{SetTypeLimitsRequest, cluster_client::ClusterClient};
use afdg_runtime::resident_bytes;
use afdg_tests::{
    client::Client,
    usage::{cpu_time, workers_of},
};
use std::{
    collections::HashMap,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

pub struct Grid {
    child: ChildGrid,
    pub endpoint: String,
    python: Option<Python>,
}

impl Grid {
    pub async fn start(afdg: &Path, python: Option<Python>) -> anyhow::Result<Self> {
        let file = python.as_ref().map(|python| python.file().to_string_lossy().into_owned());
        let arguments = file.iter().flat_map(|file| ["--worker", file, "--http-listen", "127.0.0.1:0"]);
        let child = ChildGrid::start(afdg, &arguments.collect::<Vec<_>>()).await?;
        Ok(Self { endpoint: child.endpoint().to_owned(), child, python })
    }

    /// Sets limits for the agent type under load.
    pub async fn limit(
        &self,
        agent_type: &str,
        limits: impl Iterator<Item = (&str, u64)>,
    ) -> anyhow::Result<()> {
        let set = limits.map(|(name, value)| (name.to_owned(), value)).collect::<HashMap<_, _>>();
        if set.is_empty() {
            return Ok(());
        }
        let request = SetTypeLimitsRequest {
            r#type: agent_type.to_owned(),
            set,
            reset: Vec::new(),
            actor: "overload".to_owned(),
            reason: "to know what the grid can take".to_owned(),
        };
        let mut cluster = ClusterClient::connect(self.endpoint.clone()).await?;
        cluster.set_type_limits(request).await?;
        // Region nodes receive the new limits a moment later.
        tokio::time::sleep(Duration::from_secs(2)).await;
        Ok(())
    }

    pub async fn neighbour(&self) -> anyhow::Result<Neighbour> {
        Ok(Neighbour { client: Client::connect(&self.endpoint).await?, is_python: self.python.is_some() })
    }

    /// Returns the processor time that the grid and this program have used since they started.
    pub fn cpu(&self) -> Cpu {
        let pid = self.child.pid();
        Cpu {
            grid: workers_of(pid).into_iter().chain([pid]).map(cpu_time).sum(),
            here: cpu_time(std::process::id()),
        }
    }

    pub fn watch_memory(&self) -> Memory {
        let highest = Arc::<AtomicU64>::default();
        let watched = Arc::downgrade(&highest);
        let (pid, has_workers) = (self.child.pid(), self.python.is_some());
        std::thread::spawn(move || {
            while let Some(highest) = watched.upgrade() {
                let workers = if has_workers { workers_of(pid) } else { Vec::new() };
                highest.fetch_max(workers.into_iter().chain([pid]).map(resident_bytes).sum(), Relaxed);
                drop(highest);
                std::thread::sleep(Duration::from_millis(100));
            }
        });
        Memory(highest)
    }

    /// Returns the process ids of the workers.
    pub fn workers(&self) -> Vec<u32> {
        workers_of(self.child.pid())
    }

    pub async fn stop(self) -> anyhow::Result<()> {
        Ok(self.child.stop().await?)
    }
}

#[derive(Clone, Copy)]
pub struct Cpu {
    pub grid: Duration,
    pub here: Duration,
}

/// The maximum resident memory of the grid and its workers, in bytes.
pub struct Memory(Arc<AtomicU64>);

impl Memory {
    pub fn highest(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// A client that calls agents of another type.
pub struct Neighbour {
    client: Client,
    /// The other type shares the workers of the type under load.
    is_python: bool,
}

impl Neighbour {
    pub async fn call(&self) -> anyhow::Result<()> {
        if self.is_python {
            let add = AddRequest { counter: "neighbour".to_owned(), delta: 1 };
            self.client.call::<_, Count>(NEIGHBOUR_ADD, add).await?;
            return Ok(());
        }
        let deposit = DepositRequest { account: "neighbour".to_owned(), cents: 1 };
        self.client.call::<_, Balance>("/bank.v1.Account/Deposit", deposit).await?;
        Ok(())
    }
}
