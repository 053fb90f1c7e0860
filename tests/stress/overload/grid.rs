//! The grid under load, in a separate process, and a neighbour that makes its own calls during the load.

use afdg_dev_grid::processes::ChildGrid;
use afdg_example_bank::v1::{Balance, DepositRequest};
use afdg_proto::pb::admin::{SetTypeLimitsRequest, cluster_client::ClusterClient};
use afdg_runtime::resident_bytes;
use afdg_tests::{client::Client, usage::cpu_time};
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
}

impl Grid {
    pub async fn start(afdg: &Path) -> anyhow::Result<Self> {
        let child = ChildGrid::start(afdg, &[]).await?;
        Ok(Self { endpoint: child.endpoint().to_owned(), child })
    }

    /// Sets limits for the agent type under load.
    pub async fn limit(&self, limits: impl Iterator<Item = (&str, u64)>) -> anyhow::Result<()> {
        let set = limits.map(|(name, value)| (name.to_owned(), value)).collect::<HashMap<_, _>>();
        if set.is_empty() {
            return Ok(());
        }
        let request = SetTypeLimitsRequest {
            r#type: super::sender::TYPE.to_owned(),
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
        Ok(Neighbour(Client::connect(&self.endpoint).await?))
    }

    /// Returns the processor time that the grid and this program have used since they started.
    pub fn cpu(&self) -> Cpu {
        let pid = self.child.pid();
        Cpu { grid: cpu_time(pid), here: cpu_time(std::process::id()) }
    }

    pub fn watch_memory(&self) -> Memory {
        let highest = Arc::<AtomicU64>::default();
        let watched = Arc::downgrade(&highest);
        let pid = self.child.pid();
        std::thread::spawn(move || {
            while let Some(highest) = watched.upgrade() {
                highest.fetch_max(resident_bytes(pid), Relaxed);
                drop(highest);
                std::thread::sleep(Duration::from_millis(100));
            }
        });
        Memory(highest)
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

/// The maximum resident memory of a process, in bytes.
pub struct Memory(Arc<AtomicU64>);

impl Memory {
    pub fn highest(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// A client that calls agents of another type.
pub struct Neighbour(Client);

impl Neighbour {
    pub async fn call(&self) -> anyhow::Result<()> {
        let deposit = DepositRequest { account: "neighbour".to_owned(), cents: 1 };
        self.0.call::<_, Balance>("/bank.v1.Account/Deposit", deposit).await?;
        Ok(())
    }
}
