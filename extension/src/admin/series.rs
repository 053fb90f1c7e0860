//! The rates and durations of the last minutes, added up over all regions.

use crate::admin::region_questions::region_deadline;
use afdg_proto::pb::{
    admin::{GetSeriesResponse, SeriesPoint},
    internal::{self, SeriesInterval},
};
use afdg_region_client::RegionClient;
use afdg_router::{Router, ask_leader};
use afdg_types::{
    RegionId,
    limits::{SERIES_INTERVAL_MS, SERIES_INTERVALS},
};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::Instant;

/// Maximum number of regions that are asked at the same time.
const REGIONS_AT_ONCE: usize = 64;

/// Asks regions, not slots, because a leader's counts stay with it when slots shift. An empty type means all types.
pub(super) async fn get(router: &Router, agent_type: &str, until: Instant) -> GetSeriesResponse {
    let routes = router.routes();
    let mut regions: Vec<RegionId> =
        routes.regions.values().filter(|region| !region.slots.is_empty()).map(|region| region.id).collect();
    let (mut sums, mut silent_regions) = (Sums::new(router.now_ms()), Vec::new());
    let mut asked = FuturesUnordered::new();
    loop {
        while asked.len() < REGIONS_AT_ONCE
            && let Some(region) = regions.pop()
        {
            asked.push(of_region(router, region, agent_type, until));
        }
        match asked.next().await {
            Some(Ok(intervals)) => sums.add(&intervals),
            Some(Err(region)) => silent_regions.push(region.0),
            None => break,
        }
    }
    silent_regions.sort_unstable();
    GetSeriesResponse { points: sums.points(), interval_ms: SERIES_INTERVAL_MS, silent_regions }
}

/// Returns the region as the error if it does not answer.
async fn of_region(
    router: &Router,
    region: RegionId,
    agent_type: &str,
    until: Instant,
) -> Result<Vec<SeriesInterval>, RegionId> {
    let ask = |node: RegionClient, time| {
        let ask = internal::GetSeriesRequest { region: region.0, r#type: agent_type.to_owned() };
        async move { node.get_series(ask, time).await }
    };
    let answer = ask_leader(router, region, region_deadline(until), ask).await;
    answer.map(|(_, found)| found.intervals).map_err(|_| region)
}

/// Consecutive intervals that have ended, oldest first.
struct Sums(Vec<SeriesInterval>);

impl Sums {
    fn new(now_ms: u64) -> Self {
        let current = now_ms / SERIES_INTERVAL_MS;
        let numbers = current.saturating_sub(SERIES_INTERVALS as u64)..current;
        Self(
            numbers
                .map(|number| SeriesInterval { start_ms: number * SERIES_INTERVAL_MS, ..Default::default() })
                .collect(),
        )
    }

    fn add(&mut self, intervals: &[SeriesInterval]) {
        for interval in intervals {
            let Ok(index) = self.0.binary_search_by_key(&interval.start_ms, |sum| sum.start_ms) else {
                continue;
            };
            let sum = &mut self.0[index];
            sum.messages += interval.messages;
            sum.errors += interval.errors;
            sum.durations.resize(sum.durations.len().max(interval.durations.len()), 0);
            sum.durations.iter_mut().zip(&interval.durations).for_each(|(sum, turns)| *sum += turns);
        }
    }

    fn points(&self) -> Vec<SeriesPoint> {
        let per_second = |count: u64| count as f64 * 1_000.0 / SERIES_INTERVAL_MS as f64;
        let points = self.0.iter().map(|sum| SeriesPoint {
            start_ms: sum.start_ms,
            messages_per_second: per_second(sum.messages),
            errors_per_second: per_second(sum.errors),
            p50_us: percentile_us(&sum.durations, 50),
            p99_us: percentile_us(&sum.durations, 99),
        });
        points.collect()
    }
}

/// Returns the upper bound of the bucket with the percentile, or 0 if there are no turns.
fn percentile_us(durations: &[u64], percent: u64) -> u64 {
    let (rank, mut counted) = ((durations.iter().sum::<u64>() * percent).div_ceil(100).max(1), 0_u64);
    let bucket = durations.iter().position(|turns| {
        counted += turns;
        counted >= rank
    });
    bucket.map_or(0, |bucket| 2_u64.saturating_pow(bucket as u32))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_are_added_up_and_intervals_without_messages_are_zero() {
        let interval = |start_ms, messages, errors, durations: &[u64]| SeriesInterval {
            start_ms,
            messages,
            errors,
            durations: durations.to_vec(),
        };
        let mut sums = Sums::new(1_005_000);
        let (too_old, current) = (interval(90_000, 9, 0, &[9]), interval(1_000_000, 9, 0, &[9]));
        sums.add(&[too_old, interval(990_000, 60, 5, &[0, 0, 60]), current]);
        sums.add(&[interval(990_000, 40, 0, &[0, 0, 0, 38, 0, 2])]);
        let points = sums.points();
        assert_eq!((points.len(), points[0].start_ms), (90, 100_000));
        assert!(
            points[..89]
                .iter()
                .all(|point| *point == SeriesPoint { start_ms: point.start_ms, ..Default::default() })
        );
        let last = SeriesPoint {
            start_ms: 990_000,
            messages_per_second: 10.0,
            errors_per_second: 0.5,
            p50_us: 4,
            p99_us: 32,
        };
        assert_eq!(points[89], last);
    }
}
