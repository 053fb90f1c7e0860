//! Keeps routes up to date, and the clock at cluster time.

use crate::{
    CatalogClient, Routes,
    client::{PeerChannel, SERVERS_MAX},
    nodes::stub,
};
use afdg_proto::pb::internal::{ReadClockRequest, WatchRequest};
use afdg_runtime::{ClusterClock, OnEnd, Tasks};
use afdg_types::limits::FORMAT_VERSION;
use futures::{StreamExt, stream::FuturesUnordered};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

/// Longest wait for the next table, after which the stream counts as dead. A catalog server sends its table
/// at least once a second.
const SILENCE_MAX: Duration = Duration::from_secs(3);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Interval at which the clock is compared with cluster time.
const READ_CLOCK_EVERY: Duration = Duration::from_secs(1);
const READ_CLOCK_LIMIT: Duration = Duration::from_secs(1);
/// How long to wait for a catalog that knows cluster time. A catalog that has just started knows it after a
/// few seconds. After a longer time the catalog has lost its quorum, and its routes are better than none.
const TIME_UNKNOWN_MAX: Duration = Duration::from_secs(10);

impl CatalogClient {
    /// Returns the routes of the first catalog server that responds, or `None` if none does `within` the time.
    pub async fn read_routes(&self, watcher: &str, within: Duration) -> Option<Routes> {
        let servers: BTreeMap<_, _> = (0..SERVERS_MAX).filter_map(|place| self.server(place)).collect();
        let reads = servers.into_values().map(|channel| async move {
            let request = WatchRequest { watcher: watcher.to_owned(), format_version: FORMAT_VERSION };
            let table = stub(channel).watch(request).await.ok()?.into_inner().message().await.ok()??;
            Routes::from_table(table).ok().filter(|routes| routes.cluster_id.is_some())
        });
        let mut found = FuturesUnordered::from_iter(reads).filter_map(std::future::ready);
        timeout(within, found.next()).await.ok()?
    }

    /// Returns the routes, which a task in `tasks` keeps up to date until the drain. They are empty until the
    /// first table arrives. `watcher` names this client in the catalog's log.
    ///
    /// The same task keeps `clock` at cluster time. If the catalog knows cluster time, the clock is set
    /// before the first routes are published.
    pub fn watch_routes(
        &self,
        tasks: &Tasks,
        watcher: &str,
        clock: &Arc<ClusterClock>,
    ) -> watch::Receiver<Arc<Routes>> {
        let (sender, receiver) = watch::channel(Arc::new(Routes::default()));
        let fresh = keep_fresh(self.clone(), watcher.to_owned(), Arc::clone(clock), sender);
        tasks.spawn("watch routes", OnEnd::StopServer, fresh);
        receiver
    }
}

async fn keep_fresh(
    client: CatalogClient,
    watcher: String,
    clock: Arc<ClusterClock>,
    routes: watch::Sender<Arc<Routes>>,
) {
    // The first server depends on the watcher's name, so that watchers spread over the servers.
    let mut place = watcher.bytes().fold(0_usize, |sum, byte| sum.wrapping_add(usize::from(byte)));
    let mut pause = PAUSE_MIN;
    // Log a warning only once per outage.
    let mut told = false;
    let began = Instant::now();
    loop {
        if let Some((address, channel)) = client.server(place) {
            // Set the clock first: once there are routes, calls begin, and their ids need cluster time.
            let (heard, why) = match read_clock(channel.clone(), &clock).await {
                Ok(()) if clock.ahead_ms().is_none() && began.elapsed() < TIME_UNKNOWN_MAX => {
                    (false, "the catalog does not know the time yet".to_owned())
                }
                Ok(()) => tokio::select! {
                    ended = follow(&client, channel.clone(), &watcher, &routes) => ended,
                    () = keep_time(channel, &clock) => (true, "the clock was read no more".to_owned()),
                },
                Err(why) => (false, why),
            };
            tracing::debug!(%address, %why, "a stream of routes has ended");
            if heard {
                pause = PAUSE_MIN;
                told = false;
            } else if pause == PAUSE_MAX && !told {
                told = true;
                tracing::warn!(%address, %why, "no catalog server sends a routing table that can be used; trying again");
            }
        }
        place = place.wrapping_add(1);
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Compares the clock with a catalog server's clock at regular intervals. Never returns.
async fn keep_time(channel: PeerChannel, clock: &ClusterClock) {
    loop {
        sleep(READ_CLOCK_EVERY).await;
        // Errors can be ignored: the stream of routes shows whether the server is still there.
        let _ = read_clock(channel.clone(), clock).await;
    }
}

async fn read_clock(channel: PeerChannel, clock: &ClusterClock) -> Result<(), String> {
    let asked = Instant::now();
    match timeout(READ_CLOCK_LIMIT, stub(channel).read_clock(ReadClockRequest {})).await {
        Ok(Ok(answer)) => {
            // 0 means that the server does not know cluster time yet. The clock then continues as it is.
            let now_ms = answer.get_ref().now_ms;
            if now_ms > 0 {
                clock.measured(now_ms, asked);
            }
            Ok(())
        }
        Ok(Err(status)) => Err(status.to_string()),
        Err(_) => Err("the server does not answer".to_owned()),
    }
}

/// Applies tables from one server until the stream ends. Returns whether at least one table was usable, and
/// why the stream ended.
async fn follow(
    client: &CatalogClient,
    channel: PeerChannel,
    watcher: &str,
    routes: &watch::Sender<Arc<Routes>>,
) -> (bool, String) {
    let mut heard = false;
    let mut stub = stub(channel);
    let request = WatchRequest { watcher: watcher.to_owned(), format_version: FORMAT_VERSION };
    let mut stream = match timeout(SILENCE_MAX, stub.watch(request)).await {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => return (heard, status.to_string()),
        Err(_) => return (heard, "the server does not answer".to_owned()),
    };
    loop {
        let table = match timeout(SILENCE_MAX, stream.message()).await {
            Ok(Ok(Some(table))) => table,
            Ok(Ok(None)) => return (heard, "the server has ended it".to_owned()),
            Ok(Err(status)) => return (heard, status.to_string()),
            Err(_) => return (heard, "the server is silent".to_owned()),
        };
        let servers: Vec<String> = table.catalog.iter().map(|server| server.address.clone()).collect();
        let next = routes.borrow().next(table);
        match next {
            Ok(next) => {
                heard = true;
                client.learn(servers.into_iter());
                if let Some(next) = next {
                    routes.send_replace(Arc::new(next));
                }
            }
            Err(refused) => {
                tracing::debug!(%refused, "a routing table was refused");
                return (heard, refused.to_string());
            }
        }
    }
}
