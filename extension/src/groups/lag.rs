//! The lag of groups as a metric.
//!
//! A measurement queries all groups and regions. So it runs only if metrics are requested, and in the background, where an
//! unavailable region can't delay the other metrics.

use super::{Groups, client::GROUPS_AT_ONCE, report::report};
use afdg_proto::pb::admin::Group;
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
/// The same for each partition of a group.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(200);
/// Timeout of the listing. The measurement gets as long, and [`PAUSE_PER_GROUP`] for each group.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which a request waits for a new measurement. After that, it gets the previous one.
const WAIT_MAX: Duration = Duration::from_millis(100);

struct Lag {
    group: String,
    total: u64,
    without_offset: u64,
}

/// Returns `others` together with the lag of groups.
pub(crate) fn measure_lag(others: Measure, groups: Groups, tasks: &Tasks) -> Measure {
    let ((sender, lags), requested) = (watch::channel(Vec::<Lag>::new()), Arc::new(Notify::new()));
    let request = Arc::clone(&requested);
    tasks.spawn("measure lag", OnEnd::StopServer, async move {
        loop {
            requested.notified().await;
            // An unavailable region has its own alert.
            let listing = groups.until(Instant::now() + MEASUREMENT_TIMEOUT);
            let names = listing.names(|_| true).await.unwrap_or_default();
            let for_groups = PAUSE_PER_GROUP * names.len() as u32;
            let groups = groups.until(Instant::now() + MEASUREMENT_TIMEOUT + for_groups);
            let (lags, partitions) = largest_lags(&groups, names).await;
            sender.send_replace(lags);
            sleep(PAUSE_MIN + for_groups + PAUSE_PER_PARTITION * partitions).await;
        }
    });
    Arc::new(move || {
        let (others, mut lags) = (others(), lags.clone());
        lags.mark_unchanged();
        request.notify_one();
        Box::pin(async move {
            let _ = timeout(WAIT_MAX, lags.changed()).await;
            let mut registry = others.await;
            let lags = lags.borrow();
            let help = "Retained records after the committed offsets of a consumer group, or in partitions without one";
            let totals: Vec<_> = lags.iter().map(|lag| (lag.group.clone(), lag.total)).collect();
            put_gauges(&mut registry, "afdg_group_lag_records", help, "group", totals);
            let help = "The part of a consumer group's lag in partitions without a committed offset";
            let parts: Vec<_> = lags.iter().map(|lag| (lag.group.clone(), lag.without_offset)).collect();
            put_gauges(&mut registry, "afdg_group_lag_without_offset_records", help, "group", parts);
            registry
        })
    })
}

/// Also returns the number of partitions that were measured.
async fn largest_lags(groups: &Groups, names: Vec<String>) -> (Vec<Lag>, u32) {
    let lags = stream::iter(names).map(|name| async move {
        let report = report(groups, &name, |_| true).await.ok()?;
        let Group { lag, lag_without_offset, .. } = report.group?;
        Some((Lag { group: name, total: lag?, without_offset: lag_without_offset }, report.positions.len()))
    });
    let (mut lags, partitions): (Vec<_>, Vec<_>) =
        lags.buffered(GROUPS_AT_ONCE).filter_map(ready).unzip().await;
    lags.sort_by_key(|lag| std::cmp::Reverse(lag.total));
    lags.truncate(REPORTED_GROUPS_MAX);
    (lags, partitions.into_iter().sum::<usize>().try_into().unwrap_or(u32::MAX))
}
