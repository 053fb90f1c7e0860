//! Contains handlers that end the process: by a stack overflow, an abort, or a lack of memory.
//!
//! | file | job |
//! | --- | --- |
//! | `notes` | a mapped file that names the handlers which are running |
//! | `signals` | marks the handler that has crashed, and delays the end of the process until it is reported |
//! | `reports` | tells the catalog about a crash: before the process ends, or after its restart |
//! | `trials` | tells the catalog which suspects run on this node |
//! | `gate` | keeps paused and quarantined handlers from running, and watches all others |
//!
//! The catalog decides which request is guilty: see `NoteCrash` in `afdg-catalog-machine`.

mod gate;
mod notes;
mod reports;
mod signals;
mod trials;

pub use gate::{Gate, Watch};
pub use signals::excuse_handler;

use crate::RegionNodeConfig;
use afdg_catalog_client::{CatalogClient, Routes};
use afdg_runtime::{OnEnd, Tasks, World};
use afdg_types::NodeId;
use notes::Notes;
use signals::Witness;
use std::{io, sync::Arc};
use tokio::sync::watch;
use trials::Trials;

/// Starts to report the crash of the node's previous process, if there was one. Returns the gate for all handlers.
pub fn start(
    config: &RegionNodeConfig,
    world: &World,
    tasks: &Tasks,
    node: NodeId,
    catalog: CatalogClient,
    routes: watch::Receiver<Arc<Routes>>,
) -> Gate {
    let (mut witness, mut earlier) = (None, None);
    // A simulated node can't crash its process.
    if world.disk.is_local() {
        match start_witness(config, world, node, catalog.clone()) {
            Ok(started) => (witness, earlier) = (Some(started.0), started.1),
            Err(error) => tracing::warn!(%error, "a handler that crashes this node can't be identified"),
        }
    }
    let trials = Arc::new(Trials::new(node, Arc::clone(&world.clock)));
    let (is_open, opened) = watch::channel(earlier.is_none());
    let gate = Gate::new(node, routes.clone(), opened, witness, Arc::clone(&trials));
    tasks.spawn("report crashes", OnEnd::StopServer, async move {
        if let Some(testimony) = earlier {
            reports::after_restart(testimony, node, &catalog, routes.clone(), &is_open).await;
        }
        trials.follow(&catalog, routes).await;
    });
    gate
}

fn start_witness(
    config: &RegionNodeConfig,
    world: &World,
    node: NodeId,
    catalog: CatalogClient,
) -> io::Result<(Arc<Witness>, Option<notes::Testimony>)> {
    let notes = Arc::new(Notes::open(&config.folder)?);
    let earlier = notes.testimony();
    notes.clear();
    let alarm = reports::spawn_reporter(Arc::clone(&notes), node, config, world, catalog)?;
    Ok((Arc::new(Witness::new(notes, alarm)), earlier))
}
