//! Takes backups during the faults, and restores the last one into a cluster of another size.

use crate::{
    chaos::workload::{Acknowledged, Workloads},
    node::{ACCOUNT_VERSIONS, Programs},
};
use afdg_backup::{Actor, Grid, Manifest, Repository, RestoreOptions, Retention};
use afdg_tests::{
    client::Client,
    processes::{Options, Processes},
};
use anyhow::Context;
use std::{path::Path, sync::Arc, time::Duration};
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
            let acknowledged = Acknowledged::of(&workloads).await;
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

    /// Restores the last backup and checks it. After a failure, the stacks of the new servers are in the folder `stacks`.
    pub async fn check_last(self, programs: Programs<'_>, stacks: &Path) -> anyhow::Result<()> {
        let (manifest, acknowledged) = self.last.context("no backup has succeeded")?;
        let size = Options { regions: 2, ..Options::smallest() };
        let (places, _ports) = programs.places(&size).await?;
        let mut grid = Processes::new(programs.afdg.to_owned(), size, tempfile::tempdir()?, &places)?;
        grid.set_variable("node-1", ACCOUNT_VERSIONS, "12")?;
        grid.start_all()?;
        let checked = async {
            grid.wait_until_ready().await?;
            let client = Client::connect(&grid.endpoint()?).await?;
            let actor = Actor { actor: "chaos".into(), reason: "a test".into() };
            let options = RestoreOptions { actor, ..Default::default() };
            afdg_backup::restore(&Grid::new(client.channel(), None), &self.repository, &manifest, &options)
                .await?;
            acknowledged.check_restored(&grid.endpoint()?).await
        };
        if let Err(error) = checked.await {
            // Its failure must not replace this one.
            let _ = grid.save_stacks(stacks).await;
            return Err(error);
        }
        grid.end();
        Ok(())
    }
}
