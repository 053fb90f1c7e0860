//! Takes backups during the faults, and restores the last one into a cluster of another size.

use crate::chaos::{
    node::program,
    workload::{Acknowledged, Workloads},
};
use afdg_backup::{Actor, Grid, Manifest, Repository, RestoreOptions, Retention};
use afdg_dev_grid::Size;
use afdg_tests::client::Client;
use anyhow::Context;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(5);

pub struct Backups {
    repository: Repository,
    count: usize,
    last: Option<(Manifest, Acknowledged)>,
}

impl Backups {
    /// Takes incremental backups until `stop` changes. Faults may let some of them fail.
    pub async fn take(
        client: Client,
        workloads: Arc<Workloads>,
        mut stop: watch::Receiver<bool>,
    ) -> anyhow::Result<Self> {
        let (grid, repository, mut count, mut last) =
            (Grid::new(client.channel(), None), Repository::in_memory(), 0, None);
        while tokio::time::timeout(INTERVAL, stop.changed()).await.is_err() {
            let acknowledged = Acknowledged::of(&workloads.bank).await;
            if let Ok(manifest) = afdg_backup::create(&grid, &repository, false).await {
                count += 1;
                if let Some((Manifest { id, .. }, _)) = last.replace((manifest, acknowledged)) {
                    afdg_backup::prune(&repository, &Retention::Delete(vec![id]), false, u64::MAX).await?;
                }
            }
        }
        Ok(Self { repository, count, last })
    }

    pub fn count(&self) -> usize {
        self.count
    }

    pub async fn check_last(self) -> anyhow::Result<()> {
        let (manifest, acknowledged) = self.last.context("no backup has succeeded")?;
        let (grid, _folder) = afdg_tests::grid(|options| {
            options.agents = Arc::new(program("12"));
            options.size = Size { catalogs: Some(1), nodes: Some(1), regions: Some(2) };
        })
        .await?;
        let client = Client::connect(&grid.endpoint()).await?;
        let options = RestoreOptions {
            actor: Actor { actor: "chaos".into(), reason: "a test".into() },
            ..Default::default()
        };
        afdg_backup::restore(&Grid::new(client.channel(), None), &self.repository, &manifest, &options)
            .await?;
        let checked = acknowledged.check(&client).await;
        grid.stop().await;
        checked
    }
}
