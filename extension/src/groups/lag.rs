//! The lag of groups as a metric.
//!
//! A measurement queries all groups and regions. So it runs only if metrics are requested, and in the background, where an
//! unavailable region can't delay the other metrics.

use super::{Groups, client::GROUPS_AT_ONCE, report::report};
use afdg_runtime::{Measure, OnEnd, Tasks, put_gauges};
use futures::{StreamExt, stream};
use std::{future::ready, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

/// Maximum number of groups that are reported. Those with the largest lag come first.
const REPORTED_GROUPS_MAX: usize = 256;
/// Shortest pause between two measurements.
const PAUSE_MIN: Duration = Duration::from_secs(5);
/// Added to the pause for each group, which limits the load that measurements cause.
const PAUSE_PER_GROUP: Duration = Duration::from_millis(20);
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which a request waits for a new measurement. After that, it gets the previous one.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// Returns `others` together with the lag of groups.
pub(crate) fn measure_lag(others: Measure, groups: Groups, tasks: &Tasks) -> Measure {
    let ((sender, lags), requested) = (watch::channel(Vec::new()), Arc::new(Notify::new()));
    let request = Arc::clone(&requested);
    tasks.spawn("measure lag", OnEnd::StopServer, async move {
        loop {
            requested.notified().await;
            let groups = groups.until(Instant::now() + MEASUREMENT_TIMEOUT);
            // An unavailable region has its own alert.
            let names = groups.names().await.unwrap_or_default();
            let pause = PAUSE_MIN + PAUSE_PER_GROUP * names.len() as u32;
            sender.send_replace(largest_lags(&groups, names).await);
            sleep(pause).await;
        }
    });
    Arc::new(move || {
        let (others, mut lags) = (others(), lags.clone());
        lags.mark_unchanged();
        request.notify_one();
        Box::pin(async move {
            let _ = timeout(WAIT_MAX, lags.changed()).await;
            let mut registry = others.await;
            let help = "Retained records after the committed offsets of a consumer group";
            put_gauges(&mut registry, "afdg_group_lag_records", help, "group", lags.borrow().clone());
            registry
        })
    })
}

async fn largest_lags(groups: &Groups, names: Vec<String>) -> Vec<(String, u64)> {
    let lags = stream::iter(names).map(|name| async move {
        let lag = report(groups, &name, |_| true).await.ok()?.group?.lag?;
        Some((name, lag))
    });
    let mut lags: Vec<_> = lags.buffered(GROUPS_AT_ONCE).filter_map(ready).collect().await;
    lags.sort_by_key(|(_, lag)| std::cmp::Reverse(*lag));
    lags.truncate(REPORTED_GROUPS_MAX);
    lags
}
