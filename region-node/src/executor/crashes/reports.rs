//! Tells the catalog and the log about a crash.
//!
//! The router repeats a message at the next leader long before a crashed node is back. So the process reports before it
//! ends, if it can.

use super::{
    notes::{Notes, Testimony},
    signals::REPORT_LIMIT,
};
use crate::RegionNodeConfig;
use afdg_catalog_client::{CatalogClient, Routes};
use afdg_runtime::World;
use afdg_types::{
    NodeId, Retry,
    holds::{CrashEvent, HandlerRun},
};
use futures::future::select_ok;
use std::{
    io::{self, Read},
    os::unix::net::UnixStream,
    sync::Arc,
    time::Duration,
};
use tokio::sync::watch;

/// Time for which handlers wait for the report of a restarted node. It is repeated until the catalog has a leader.
const RESTART_REPORT_LIMIT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The part of [`REPORT_LIMIT`] that is left for the log.
const LOG_TIME: Duration = Duration::from_millis(500);

/// Spawns the thread that reports a crash of this process. Returns the socket that wakes it. The thread ends when that
/// socket is closed.
///
/// The thread uses a runtime and connections of its own, because those of the node may depend on the crashed thread.
/// `catalog` only provides the current addresses.
pub fn spawn_reporter(
    notes: Arc<Notes>,
    node: NodeId,
    config: &RegionNodeConfig,
    world: &World,
    catalog: CatalogClient,
) -> io::Result<UnixStream> {
    let (alarm, mut alarms) = UnixStream::pair()?;
    let (net, token) = (Arc::clone(&world.net), config.peer_token.clone());
    let tell = move |event: &CrashEvent| -> Result<(), Box<dyn std::error::Error>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let told = runtime.block_on(async {
            // A silent server would use up the time, so each server is asked first by one client. Repeats change nothing.
            let (mut addresses, mut clients) = (catalog.addresses(), Vec::new());
            for _ in 0..addresses.len() {
                clients.push(CatalogClient::new(Arc::clone(&net), addresses.clone(), token.clone())?);
                addresses.rotate_left(1);
            }
            select_ok(clients.iter().map(|own| own.note_crash(node, event, REPORT_LIMIT - LOG_TIME))).await?;
            Ok(())
        });
        runtime.shutdown_background();
        told
    };
    std::thread::Builder::new().name("crash reporter".to_owned()).spawn(move || {
        while alarms.read_exact(&mut [0]).is_ok() {
            let slots: Vec<usize> = notes.waiting().collect();
            if let Some(Testimony { event, .. }) = notes.testimony() {
                // The catalog comes first, because the crashed thread may hold the lock of the log.
                let told = tell(&event);
                slots.iter().filter(|_| told.is_ok()).for_each(|slot| notes.mark_reported(*slot));
                log(&event);
                if let Err(error) = told {
                    tracing::warn!(%error, "the catalog does not know of the crash, so it may recur on other nodes");
                }
            }
            slots.iter().for_each(|slot| notes.dismiss(*slot));
        }
    })?;
    Ok(alarm)
}

/// Reports the end of the node's previous process. Sets `is_open` once the routes contain the consequences.
pub async fn after_restart(
    Testimony { event, is_reported }: Testimony,
    node: NodeId,
    catalog: &CatalogClient,
    mut routes: watch::Receiver<Arc<Routes>>,
    is_open: &watch::Sender<bool>,
) {
    log(&event);
    let mut is_done = is_reported;
    while !is_done {
        match catalog.note_crash(node, &event, RESTART_REPORT_LIMIT).await {
            Ok(epoch) => {
                let has_consequences = routes.wait_for(|routes| routes.epoch >= epoch);
                let _ = tokio::time::timeout(RESTART_REPORT_LIMIT, has_consequences).await;
                is_done = true;
            }
            Err(error) if error.retry() == Retry::Never => {
                tracing::warn!(%error, "the catalog does not take the report of the crash");
                is_done = true;
            }
            Err(error) => {
                tracing::debug!(%error, "the report of the crash did not get through");
                is_open.send_replace(true);
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
    is_open.send_replace(true);
}

fn log(event: &CrashEvent) {
    match event {
        CrashEvent::Caused(cause, runs) => {
            for HandlerRun { agent, method, message_id: id, .. } in runs {
                tracing::error!(%agent, method, %id, %cause, "a handler has crashed this node");
            }
        }
        CrashEvent::Witnessed(_, runs) => {
            for HandlerRun { agent, method, message_id: id, .. } in runs {
                tracing::warn!(%agent, method, %id, "a handler was running when this node's process ended");
            }
        }
        CrashEvent::TrialWanted(_) | CrashEvent::TrialPassed(_) | CrashEvent::TrialStopped(_) => {}
    }
}
