//! Splits and merges random regions again and again, whatever else happens to the grid, and records the shifts.

use crate::cluster::Cluster;
use afdg_proto::pb::admin::{ListRegionsResponse, Region};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{
    collections::BTreeSet,
    ops::{Range, RangeInclusive},
    sync::Arc,
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

/// The numbers of regions at which requests aim. With fewer, a node could be left without a replica.
const REGIONS: RangeInclusive<usize> = 3..=7;
/// Number of splits and merges that may be incomplete at the same time.
const CHANGES_MAX: usize = 2;
/// Pause between two requests, in milliseconds.
const PAUSE_MS: Range<u64> = 0..1_500;
/// Shorter than a shift, whose end has to wait for a heartbeat.
const POLL: Duration = Duration::from_millis(100);

/// Requests splits and merges until it is stopped or dropped.
pub struct Shifter {
    seen: Arc<Mutex<Shifts>>,
    _task: JoinSet<()>,
}

/// The shifts that the catalog has listed. Times are those of the clock of [`Shifter::start`].
#[derive(Clone, Debug, Default)]
pub struct Shifts {
    /// For each completed shift, when its slots were first listed with their new region.
    pub completed: Vec<u64>,
    /// When a shift was in progress.
    pub in_progress: Vec<Range<u64>>,
    /// The error of the last request that failed.
    pub last_refusal: Option<String>,
}

impl Shifter {
    /// Starts the requests. Uses the next of the `endpoints` after each failure.
    pub fn start(
        endpoints: &[String],
        seed: u64,
        clock: impl Fn() -> u64 + Send + 'static,
    ) -> anyhow::Result<Self> {
        let clusters = endpoints.iter().map(|endpoint| Cluster::new(endpoint)).collect::<Result<_, _>>()?;
        let (seen, mut task) = (Arc::<Mutex<Shifts>>::default(), JoinSet::new());
        task.spawn(run(clusters, StdRng::seed_from_u64(seed), clock, seen.clone()));
        Ok(Self { seen, _task: task })
    }

    /// Stops the requests. The catalog completes the changes that it has accepted.
    pub fn stop(self) -> Shifts {
        self.seen.lock().clone()
    }
}

impl Shifts {
    /// Returns `true` if a shift was in progress at some point of this time.
    pub fn overlap(&self, time: RangeInclusive<u64>) -> bool {
        self.in_progress.iter().any(|shift| shift.start <= *time.end() && *time.start() < shift.end)
    }

    /// Records what has happened between two listings.
    fn record(&mut self, before: &[Region], after: &[Region], time: Range<u64>) {
        let owner = |slot| {
            let has = |region: &&Region| region.slots.iter().any(|own| own.first <= slot && slot <= own.last);
            after.iter().find(has).map(|region| region.id)
        };
        let mut shifted = BTreeSet::new();
        for region in
            before.iter().filter(|old| !after.iter().any(|new| new.id == old.id && new.slots == old.slots))
        {
            let owners = region.slots.iter().flat_map(|own| own.first..=own.last).filter_map(owner);
            shifted.extend(owners.filter(|to| *to != region.id).map(|to| (region.id, to)));
        }
        self.completed.extend(shifted.iter().map(|_| time.end));
        if before.iter().any(|region| region.shift.is_some()) {
            self.in_progress.push(time);
        }
    }
}

async fn run(clusters: Vec<Cluster>, mut random: StdRng, clock: impl Fn() -> u64, seen: Arc<Mutex<Shifts>>) {
    let (mut before, mut next_request) = ((Vec::new(), 0), Instant::now());
    for cluster in clusters.iter().cycle() {
        while let Ok(listed) = cluster.regions_and_changes().await {
            let now = clock();
            seen.lock().record(&before.0, &listed.regions, before.1..now);
            if listed.changes.len() < CHANGES_MAX && Instant::now() >= next_request {
                match request(cluster, &listed, &mut random).await {
                    Ok(()) => {
                        next_request = Instant::now() + Duration::from_millis(random.random_range(PAUSE_MS))
                    }
                    Err(error) => seen.lock().last_refusal = Some(format!("{error:#}")),
                }
            }
            before = (listed.regions, now);
            sleep(POLL).await;
        }
        sleep(POLL).await;
    }
}

/// Requests one random change. The catalog may refuse it, for example because the region is being merged.
async fn request(cluster: &Cluster, listed: &ListRegionsResponse, random: &mut StdRng) -> anyhow::Result<()> {
    let is_leaving =
        |id: &u64| listed.changes.iter().any(|change| change.kind == "merge" && change.region == *id);
    let staying: Vec<u64> =
        listed.regions.iter().map(|region| region.id).filter(|id| !is_leaving(id)).collect();
    let chosen: Vec<u64> = staying.sample(random, 2).copied().collect();
    match chosen[..] {
        [] => Ok(()),
        [region, other] if staying.len() > random.random_range(*REGIONS.start()..*REGIONS.end()) => {
            // With 0, the catalog chooses the targets.
            let into = if random.random() { other } else { 0 };
            cluster.request_merge(region, into).await
        }
        [region, ..] => cluster.request_split(region).await.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::admin::{Shift, SlotRange};

    fn region(id: u64, first: u32, last: u32) -> Region {
        Region { id, slots: vec![SlotRange { first, last }], ..Region::default() }
    }

    #[test]
    fn only_slots_that_have_changed_their_region_count_as_a_shift() {
        let whole = [region(1, 0, 9)];
        let shifting = [
            Region { shift: Some(Shift::default()), ..region(1, 0, 9) },
            Region { id: 2, ..Region::default() },
        ];
        let halves = [region(1, 0, 4), region(2, 5, 9)];
        let mut shifts = Shifts::default();
        let listings: [&[Region]; 7] = [&[], &whole, &shifting, &whole, &shifting, &halves, &whole];
        for (time, pair) in (0..).zip(listings.windows(2)) {
            shifts.record(pair[0], pair[1], time..time + 1);
        }
        assert_eq!(shifts.completed, [5, 6]);
        assert_eq!([1, 2, 3, 4].map(|time| shifts.overlap(time..=time)), [false, true, false, true]);
    }
}
