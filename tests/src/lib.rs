//! Shared code for tests of whole grids: a grid in one process, a grid of real processes, gRPC clients, and
//! checkers for the histories that clients record.

pub mod afdg;
pub mod alarm;
pub mod checkout;
pub mod client;
pub mod cluster;
pub mod counters;
pub mod decoders;
pub mod errand;
pub mod hazard;
mod kafka_decoders;
pub mod linearizability;
pub mod lists;
pub mod load;
pub mod mail;
pub mod meter;
pub mod names;
pub mod persistent;
pub mod preload;
pub mod processes;
pub mod register;
pub mod relay;
pub mod serializability;
pub mod shelf;
pub mod shifter;
pub mod stacks;
pub mod stalls;
pub mod ticker;
pub mod usage;
pub mod visit;

pub use afdg_test_waiting::{PATIENCE, eventually, until};

use afdg_agent::NativeHost;
use afdg_dev_grid::{DevGrid, DevGridOptions, Probe};
use std::sync::Arc;
use tempfile::TempDir;

/// Returns the number in an environment variable, or `otherwise` if it is not set. Some tests have a longer
/// form that is selected this way: see docs/internals/testing.md.
///
/// # Panics
///
/// If the variable is set to anything but a number above 0.
pub fn number_of(name: &str, otherwise: u64) -> u64 {
    let Ok(text) = std::env::var(name) else { return otherwise };
    text.parse()
        .ok()
        .filter(|number| *number > 0)
        .unwrap_or_else(|| panic!("{name}={text} is no number above 0"))
}

/// Returns the example agents, and the agent types of [`mail`] and [`alarm`].
pub fn example_agents() -> Arc<NativeHost> {
    Arc::new(
        NativeHost::new()
            .with(afdg_example_counter::counter())
            .with(afdg_example_counter::fanout())
            .with(afdg_example_bank::account())
            .with(afdg_example_shop::customer())
            .with(mail::mail_box())
            .with(alarm::alarm()),
    )
}

/// Starts a grid and waits until calls succeed. Returns it together with the folder of its data.
///
/// The grid has three fixed regions. With `options.size.regions = None`, it has one per node, like a default cluster.
pub async fn grid(change: impl FnOnce(&mut DevGridOptions)) -> anyhow::Result<(DevGrid, TempDir)> {
    let _ = tracing_subscriber::fmt()
        .with_env_filter(
            tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "warn".into()),
        )
        .with_test_writer()
        .try_init();
    let folder = tempfile::tempdir()?;
    let mut options = DevGridOptions::new(example_agents(), Probe::COUNTER);
    options.data = Some(folder.path().to_owned());
    options.size.regions = Some(3);
    change(&mut options);
    Ok((DevGrid::start(options).await?, folder))
}
