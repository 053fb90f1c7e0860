//! Keeps the workers of a development grid up to date with their source files.

use super::{earlier_data, sources::Sources, tell};
use crate::workers;
use afdg_agent::host::AgentHost;
use afdg_dev_grid::{DevGrid, DevGridError};
use afdg_process::SettingsError;
use afdg_region_node::type_check::Schemas;
use afdg_worker::{Reloaded, WorkerOptions, Workers};
use std::{
    mem,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

/// The current workers of a development grid, and their sources.
pub(super) struct Reloader {
    /// The folder of the `.proto` files.
    proto: PathBuf,
    workers: Workers,
    sources: Sources,
}

impl Reloader {
    /// Starts the workers, and writes their `.proto` files. `data` is the grid's folder.
    pub(super) async fn start(
        options: WorkerOptions,
        native: Arc<dyn AgentHost>,
        data: Option<&Path>,
    ) -> Result<Self, SettingsError> {
        let proto = options.proto.clone();
        // Before the workers read the code, so that a change in between is not lost.
        let sources = Sources::new(&options.files, &proto, data);
        let workers = workers::start(WorkerOptions { writes_protos: true, ..options }, native).await?;
        let mut reloader = Self { proto, workers: workers.clone(), sources };
        reloader.report_protos(&workers);
        if !reloader.sources.is_complete() {
            tell(
                "note: the folder is too large to be watched in full; move the agents into a folder of their own",
            );
        }
        Ok(reloader)
    }

    pub(super) fn host(&self) -> Arc<dyn AgentHost> {
        Arc::new(self.workers.clone())
    }

    /// Waits until source files have changed, and returns them.
    pub(super) async fn changed(&mut self) -> Vec<PathBuf> {
        self.sources.changed().await
    }

    /// Runs the code that is on disk, and prints the result. Fails only if the grid runs neither the new code nor the old.
    pub(super) async fn reload(
        &mut self,
        grid: &mut DevGrid,
        changed: &[PathBuf],
    ) -> Result<(), DevGridError> {
        let (started, changed) = (Instant::now(), summary(changed));
        let result = match self.workers.reload().await {
            Ok(Reloaded::Code) => Ok(""),
            Ok(Reloaded::Api(new)) => self.restart(grid, new).await?.map(|()| ", with a new API"),
            Err(error) => Err(error.to_string()),
        };
        match result {
            Ok(how) => {
                tell(&format!("reloaded {changed} in {} ms{how}", started.elapsed().as_millis()));
                // The types of stored items can change without the API.
                earlier_data::report(grid.endpoint(), &self.workers).await;
            }
            Err(why) => {
                tell(&format!("error: can't reload {changed}, so the earlier code keeps running:\n{why}"))
            }
        }
        Ok(())
    }

    pub(super) async fn stop(self) {
        self.workers.stop().await;
    }

    /// Restarts the region nodes with `new`. The inner error says why they run the earlier workers again.
    async fn restart(
        &mut self,
        grid: &mut DevGrid,
        new: Workers,
    ) -> Result<Result<(), String>, DevGridError> {
        self.report_protos(&new);
        if let Err(why) = earlier_data::check_schemas(&Schemas::of(&self.workers), &new) {
            new.stop().await;
            return Ok(Err(why));
        }
        if let Err(error) = grid.restart_nodes(Arc::new(new.clone())).await {
            new.stop().await;
            grid.restart_nodes(self.host()).await?;
            return Ok(Err(error.to_string()));
        }
        mem::replace(&mut self.workers, new).stop().await;
        Ok(Ok(()))
    }

    fn report_protos(&mut self, workers: &Workers) {
        for name in workers.written_protos() {
            let file = self.proto.join(name);
            self.sources.accept(&file);
            tell(&format!("wrote {}", shown(&file)));
        }
    }
}

/// Returns the first file, and the number of the others.
fn summary(files: &[PathBuf]) -> String {
    let first = files.first().map(|file| shown(file)).unwrap_or_default();
    match files.len() {
        0 | 1 => first,
        2 => format!("{first} and 1 more file"),
        count => format!("{first} and {} more files", count - 1),
    }
}

/// Returns a path for the terminal: relative to the current folder, and without control characters.
fn shown(file: &Path) -> String {
    let current = std::env::current_dir().unwrap_or_default();
    file.strip_prefix(current).unwrap_or(file).display().to_string().replace(char::is_control, "\u{fffd}")
}
