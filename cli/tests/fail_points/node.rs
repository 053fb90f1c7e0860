//! The region node that this program runs for the tests.

use crate::outside::Remote;
use afdg_agent::NativeHost;
use afdg_example_counter::counter;
use afdg_process::{End, Settings, read_file};
use afdg_region_node::{RegionNodeServer, process::resolve};
use afdg_runtime::{Clock, World};
use afdg_tests::{
    checkout::checkouts,
    relay::{guest, relay},
};
use anyhow::{Context, Result};
use std::{path::Path, sync::Arc};

/// Milliseconds by which the node's clock is ahead.
pub const CLOCK_AHEAD_MS: &str = "TEST_CLOCK_AHEAD_MS";
/// If set, the node hosts guests.
pub const HOSTS_GUESTS: &str = "TEST_HOSTS_GUESTS";

struct Ahead {
    clock: Arc<dyn Clock>,
    by_ms: u64,
}

impl Clock for Ahead {
    fn now_ms(&self) -> u64 {
        self.clock.now_ms() + self.by_ms
    }

    fn may_be_corrected(&self) -> bool {
        self.by_ms == 0
    }
}

/// Runs a region node until it receives a signal, like `afdg server region-node --config FILE`.
pub async fn run(file: Option<&String>) -> Result<()> {
    let file = Path::new(file.context("the file's name is missing")?);
    let environment = |name: &str| std::env::var(name).ok();
    let (config, process) = resolve(read_file(file)?, &mut Settings::new(file, &environment))?;
    process.prepare_process()?;
    let mut host = checkouts(Remote, "charge")
        .into_iter()
        .chain([counter(), relay()])
        .fold(NativeHost::new(), NativeHost::with);
    if environment(HOSTS_GUESTS).is_some() {
        host = host.with(guest());
    }
    let world = World::real();
    let by_ms = environment(CLOCK_AHEAD_MS).map_or(Ok(0), |text| text.parse())?;
    let clock = Arc::new(Ahead { clock: Arc::clone(&world.clock), by_ms });
    let end = End::listen()?;
    let node = RegionNodeServer::start(config, World { clock, ..world }, Arc::new(host)).await?;
    let end = end.wait(node.failed()).await;
    node.drain().await;
    Ok(end?)
}
