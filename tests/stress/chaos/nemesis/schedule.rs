//! Injects one fault after another until the time is over.
//!
//! Every kind of fault occurs once before any kind occurs again. Before the next fault begins, the grid must
//! recover within a minute. Sometimes two faults occur together. The cluster is upgraded early, because shifts
//! need the newest format version. After half of the time, all nodes restart with the same agent types.

use super::{Fault, Kind, Testbed, programs};
use anyhow::Context;
use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use std::time::Duration;
use tokio::time::Instant;

/// Duration of a fault, in milliseconds.
const FAULT_MS: std::ops::Range<u64> = 1_500..6_000;
/// Pause between two faults, in milliseconds.
const PAUSE_MS: std::ops::Range<u64> = 300..2_000;
/// The cluster is upgraded after this time, or after a quarter of a shorter run.
const MIXED_FORMATS_MAX: Duration = Duration::from_secs(180);
/// Probability that a second fault occurs at the same time.
const SECOND_FAULT: f64 = 0.2;
/// Possible kinds of the second fault, which begins first. They end no process.
const SECOND_KINDS: [Kind; 6] =
    [Kind::Loss, Kind::Clock, Kind::SlowFsync, Kind::Delay, Kind::Drain, Kind::Move];

/// A fault that has ended. Times are nanoseconds since the run began.
#[derive(Clone, Debug)]
pub struct Event {
    pub kind: Kind,
    pub what: String,
    pub began: u64,
    pub ended: u64,
    /// The death of a region leader, if there was no other fault at the same time.
    pub death: Option<LeaderDeath>,
}

#[derive(Clone, Debug)]
pub struct LeaderDeath {
    pub at: u64,
    /// The probed slots that the leader served.
    pub slots: Vec<u32>,
}

pub struct Schedule {
    kinds: Vec<Kind>,
    /// Kinds that still have to occur before all kinds are shuffled again.
    deck: Vec<Kind>,
    random: StdRng,
    began: Instant,
    pub events: Vec<Event>,
}

impl Schedule {
    pub fn new(kinds: Vec<Kind>, seed: u64, began: Instant) -> Self {
        Self { kinds, deck: Vec::new(), random: StdRng::seed_from_u64(seed), began, events: Vec::new() }
    }

    /// Injects one fault after another for `duration`, and waits before each one until the grid is ready.
    /// Fails if the grid does not become ready in time, or if a server exits unexpectedly.
    pub async fn run(&mut self, testbed: &mut Testbed, duration: Duration) -> anyhow::Result<()> {
        let (end, mut is_upgraded) = (Instant::now() + duration, false);
        let upgrade_at = Instant::now() + MIXED_FORMATS_MAX.min(duration / 4);
        while Instant::now() < end {
            let pause = self.random.random_range(PAUSE_MS);
            tokio::time::sleep(Duration::from_millis(pause)).await;
            testbed.grid.wait_until_recovered().await.context("the grid is not ready for the next fault")?;
            let Some(kind) = self.next_kind() else {
                // Without any kind of fault, the run consists of calls and shifts only.
                programs::upgrade(&mut testbed.grid, &mut self.random).await?;
                tokio::time::sleep_until(end).await;
                break;
            };
            if !is_upgraded && Instant::now() >= upgrade_at {
                programs::upgrade(&mut testbed.grid, &mut self.random).await?;
                is_upgraded = true;
            }
            programs::draw(&mut testbed.grid, is_upgraded, &mut self.random)?;
            if Instant::now() + duration / 2 > end {
                programs::unify(&mut testbed.grid)?;
            }
            self.inject(kind, testbed).await?;
        }
        testbed.grid.wait_until_recovered().await.context("the grid is not ready after the last fault")
    }

    /// Injects a fault of this kind, and sometimes a second one at the same time. Ends them after a random
    /// time.
    async fn inject(&mut self, kind: Kind, testbed: &mut Testbed) -> anyhow::Result<()> {
        let mut faults = vec![Fault::draw(kind, &testbed.servers, &mut self.random)];
        // These faults must make a server exit, which requires that writes reach it. A second fault could
        // prevent that.
        let must_exit = [Kind::FsyncError, Kind::FullDisk, Kind::Poison].contains(&kind);
        // Under this fault, every call must succeed in time.
        if !must_exit && kind != Kind::LoneCatalog && self.random.random_bool(SECOND_FAULT) {
            let others =
                SECOND_KINDS.into_iter().filter(|other| *other != kind && self.kinds.contains(other));
            let others: Vec<Kind> = others.collect();
            if let Some(other) = others.choose(&mut self.random) {
                faults.insert(0, Fault::draw(*other, &testbed.servers, &mut self.random));
            }
        }
        let duration = Duration::from_millis(self.random.random_range(FAULT_MS));
        let (alone, clock) = (faults.len() == 1, self.began);
        let now = move || u64::try_from(clock.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let (began, mut death) = (now(), None);
        for fault in &mut faults {
            testbed.grid.tell(format_args!("{kind}: {fault}"));
            let lost = testbed.begin(fault, now).await.with_context(|| format!("{kind}: {fault}"))?;
            death = death.or(lost.filter(|_| alone));
        }
        tokio::time::sleep(duration).await;
        for fault in faults.iter().rev() {
            testbed.end(fault).await.with_context(|| format!("after {kind}: {fault}"))?;
        }
        let what: Vec<String> = faults.iter().rev().map(ToString::to_string).collect();
        testbed.grid.tell(format_args!("ended: {}", what.join("; ")));
        self.events.push(Event { kind, what: what.join("; "), began, ended: now(), death });
        Ok(())
    }

    fn next_kind(&mut self) -> Option<Kind> {
        if self.deck.is_empty() {
            self.deck.clone_from(&self.kinds);
            self.deck.shuffle(&mut self.random);
        }
        self.deck.pop()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_kind_has_its_turn_before_one_has_another() {
        let kinds = vec![Kind::Kill, Kind::Freeze, Kind::Clock];
        let mut schedule = Schedule::new(kinds.clone(), 5, Instant::now());
        for _ in 0..10 {
            let turn: BTreeSet<Kind> = (0..3).filter_map(|_| schedule.next_kind()).collect();
            assert_eq!(turn.len(), kinds.len());
        }
        assert_eq!(Schedule::new(Vec::new(), 5, Instant::now()).next_kind(), None);
    }
}
