//! A rolling update of all servers, as by a StatefulSet: one server at a time, in reverse order, and each
//! only after the previous one is ready.

use crate::processes::AFDG;
use afdg_dev_grid::{PortClaims, free_addresses};
use afdg_runtime::World;
use afdg_tests::{
    cluster::Cluster,
    eventually,
    load::Load,
    processes::{Options, Processes},
};
use anyhow::{Result, ensure};
use std::{collections::BTreeMap, time::Duration};
use tonic::transport::Endpoint;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

/// Somewhat longer than the longest drain.
const END_LIMIT: Duration = Duration::from_secs(20);
/// Longest pause of calls. Short enough that calls with a deadline of 10 s succeed.
const GAP_MAX: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread")]
async fn an_update_that_waits_for_readiness_fails_no_call() -> Result<()> {
    let mut grid = Processes::prepare(AFDG, Options::small()).await?;
    let (health, _ports) = with_health(&grid).await?;
    grid.start_all()?;
    // Waits for all servers, because a single server never becomes ready.
    grid.wait_until_ready().await?;
    let cluster = Cluster::new(&grid.endpoints()[0])?;
    let load = Load::start(&grid.endpoints(), &cluster.regions().await?)?;
    load.go_on(5).await?;
    load.forget_gaps();
    for name in health.keys().rev() {
        grid.terminate(name)?;
        let status = grid.ended(name, END_LIMIT).await?;
        ensure!(status.code() == Some(0), "{name} ended with {status}");
        grid.restart(name)?;
        until_ready(name, &health[name]).await?;
    }
    load.go_on(5).await?;
    load.check_gap(GAP_MAX, "all servers were updated")?;
    ensure!(load.repeats() == 0, "clients had to repeat {} calls", load.repeats());

    // Without the other two, the third server must not report that it is ready.
    load.finish().await?.check(5).await?;
    for kind in ["catalog", "node"] {
        grid.kill_together(&[format!("{kind}-1"), format!("{kind}-2")])?;
        let name = format!("{kind}-3");
        until_status(&name, &health[&name], ServingStatus::NotServing).await?;
    }
    grid.end();
    Ok(())
}

/// Configures health checks for all catalog servers and region nodes. Returns their addresses by server name.
async fn with_health(grid: &Processes) -> Result<(BTreeMap<String, String>, PortClaims)> {
    let names: Vec<_> = grid.names_of("catalog").into_iter().chain(grid.names_of("node")).collect();
    let world = World::real();
    let (addresses, ports) = free_addresses(names.len(), &*world.net, &*world.entropy).await?;
    for (name, address) in names.iter().zip(&addresses) {
        let file = grid.folder().join(format!("{name}.toml"));
        let text = std::fs::read_to_string(&file)?;
        std::fs::write(&file, format!("health_listen = \"{address}\"\n{text}"))?;
    }
    Ok((names.into_iter().zip(addresses).collect(), ports))
}

async fn until_ready(name: &str, address: &str) -> Result<()> {
    until_status(name, address, ServingStatus::Serving).await
}

async fn until_status(name: &str, address: &str, wanted: ServingStatus) -> Result<()> {
    eventually(async || {
        let found = readiness(address).await;
        ensure!(found.as_ref().is_ok_and(|found| *found == wanted), "{name} is not {wanted:?}: {found:?}");
        Ok(())
    })
    .await
}

async fn readiness(address: &str) -> Result<ServingStatus> {
    let mut client = HealthClient::new(Endpoint::from_shared(format!("http://{address}"))?.connect().await?);
    let request = HealthCheckRequest { service: "readiness".to_owned() };
    Ok(client.check(request).await?.into_inner().status())
}
