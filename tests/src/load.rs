//! Clients that add to counters, one call at a time, and remember what was acknowledged.
//!
//! Each client has its own counters in one region. It repeats every addition under its idempotency key until
//! the addition is answered. The returned value therefore shows whether an addition was lost (too low) or
//! took effect twice (too high). After each addition, the client reads the counter through another extension.
//! A read that begins after an acknowledgement must include the acknowledged addition.

use crate::{
    persistent::Persistent,
    stalls::{Stalls, crowding},
};
use afdg_example_counter::v1::{AddRequest, Count, GetRequest};
use afdg_proto::pb::admin::Region;
use afdg_types::{AgentRef, Slot};
use anyhow::{Context, ensure};
use parking_lot::{Mutex, MutexGuard};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    task::{JoinHandle, JoinSet},
    time::Instant,
};

const ADD: &str = "/counter.v1.Counter/Add";
const GET: &str = "/counter.v1.Counter/Get";
/// Number of counters per client. The client adds to them in turn.
const COUNTERS: usize = 24;
/// Time limit for clients to make the progress that a test waits for.
const PROGRESS_LIMIT: Duration = Duration::from_secs(90);
/// How many times the longest stall may delay one answer. An election and the first entry of a new leader
/// consist of about ten consecutive steps of threads and disks. On an idle machine, stalls take a few
/// milliseconds, and this allowance is negligible.
const STALLS_IN_A_GAP: u32 = 10;
/// How many times longer a gap may be on an overloaded machine, where any leader can lose an election.
const CROWDING_MAX: f64 = 3.0;

pub struct Load {
    clients: Vec<AddingClient>,
    stalls: Stalls,
    stop: watch::Sender<bool>,
}

struct AddingClient {
    shared: Arc<Shared>,
    task: JoinHandle<anyhow::Result<()>>,
}

struct Shared {
    name: String,
    region: u64,
    counters: Vec<String>,
    /// `additions` and `reads` begin with different extensions.
    additions: Persistent,
    reads: Persistent,
    longest_gap: Mutex<Duration>,
    /// Number of acknowledged additions. Addition `n` goes to the counter `n` modulo [`COUNTERS`].
    acknowledged: watch::Sender<usize>,
}

/// Everything that was acknowledged, once the clients have stopped.
pub struct Acknowledged {
    clients: Vec<Arc<Shared>>,
}

impl Load {
    /// Starts one client for each combination of a region with slots and an extension.
    pub fn start(endpoints: &[String], regions: &[Region]) -> anyhow::Result<Self> {
        let (stop, stopped) = watch::channel(false);
        let mut clients = Vec::new();
        for region in regions.iter().filter(|region| !region.slots.is_empty()) {
            for extension in 0..endpoints.len() {
                let name = format!("client-{}-{extension}", region.id);
                let shared = Arc::new(Shared {
                    region: region.id,
                    counters: keys_in(region, "counter.v1.Counter", &name).take(COUNTERS).collect(),
                    name,
                    additions: Persistent::new(endpoints, extension)?,
                    reads: Persistent::new(endpoints, extension + 1)?,
                    longest_gap: Mutex::default(),
                    acknowledged: watch::Sender::new(0),
                });
                let task = tokio::spawn(shared.clone().run(stopped.clone()));
                clients.push(AddingClient { shared, task });
            }
        }
        Ok(Self { clients, stalls: Stalls::watch(), stop })
    }

    /// Waits until `more` additions of every client have been acknowledged.
    pub async fn go_on(&self, more: usize) -> anyhow::Result<()> {
        self.go_on_in(more, |_| true).await
    }

    /// Waits until `more` additions of the clients in some regions have been acknowledged.
    pub async fn go_on_in(&self, more: usize, region: impl Fn(u64) -> bool) -> anyhow::Result<()> {
        let give_up = Instant::now() + PROGRESS_LIMIT;
        let some: Vec<_> = self.clients.iter().filter(|client| region(client.shared.region)).collect();
        ensure!(!some.is_empty(), "no client calls these regions");
        let goals: Vec<_> = some.iter().map(|client| *client.shared.acknowledged.borrow() + more).collect();
        for (AddingClient { shared, task }, goal) in some.into_iter().zip(goals) {
            let mut acknowledged = shared.acknowledged.subscribe();
            let waited = tokio::time::timeout_at(give_up, async {
                tokio::select! {
                    reached = acknowledged.wait_for(|count| *count >= goal) => reached.is_ok(),
                    () = ended(task) => false,
                }
            });
            let why =
                || format!("{} made {} of {goal} additions", shared.name, *shared.acknowledged.borrow());
            ensure!(waited.await.with_context(why)?, "{} has ended early", shared.name);
        }
        Ok(())
    }

    /// Waits for `time`, and then until every client has made progress. Shows that something doesn't happen
    /// within a time.
    pub async fn go_on_for(&self, time: Duration) -> anyhow::Result<()> {
        tokio::time::sleep(time).await;
        self.go_on(2).await
    }

    /// Starts a new measurement of gaps. A call in progress counts with its whole duration.
    pub fn forget_gaps(&self) {
        self.stalls.forget();
        for client in &self.clients {
            *client.shared.longest_gap() = Duration::ZERO;
        }
    }

    /// Checks the longest time for which a client has waited for an answer, including repeats. Fails if it
    /// exceeds `max` by more than the machine's load and stalls explain.
    pub fn check_gap(&self, max: Duration, after: &str) -> anyhow::Result<()> {
        let gaps = self.clients.iter().map(|client| *client.shared.longest_gap());
        let (gap, stall) = (gaps.max().unwrap_or_default(), self.stalls.longest());
        let max = max.mul_f64(crowding().min(CROWDING_MAX));
        let found =
            format!("longest gap after {after}: {gap:.3?}, {max:?} at most; longest stall {stall:.1?}");
        eprintln!("{found}");
        ensure!(gap <= max + STALLS_IN_A_GAP * stall, found);
        Ok(())
    }

    /// Returns the number of attempts beyond the first of each call.
    pub fn repeats(&self) -> u64 {
        self.clients.iter().map(|c| c.shared.additions.repeats() + c.shared.reads.repeats()).sum()
    }

    /// Stops the clients after their current calls.
    pub async fn finish(self) -> anyhow::Result<Acknowledged> {
        self.stop.send_replace(true);
        let mut clients = Vec::new();
        for AddingClient { shared, task } in self.clients {
            task.await?.with_context(|| shared.name.clone())?;
            clients.push(shared);
        }
        Ok(Acknowledged { clients })
    }
}

/// Polls the task, because a handle can be awaited only once.
async fn ended(task: &JoinHandle<anyhow::Result<()>>) {
    while !task.is_finished() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

impl Shared {
    async fn run(self: Arc<Self>, stopped: watch::Receiver<bool>) -> anyhow::Result<()> {
        let mut number = 0;
        while !*stopped.borrow() {
            let begin = Instant::now();
            let answer = self.add(number).await?;
            self.note_gap(begin);
            self.acknowledged.send_replace(number + 1);
            let begin = Instant::now();
            let seen = self.read(number % COUNTERS).await?;
            self.note_gap(begin);
            let wanted = (number / COUNTERS) as i64 + 1;
            ensure!(
                answer == wanted && seen == wanted,
                "addition {number} made {answer} of {}, and a read after it found {seen}; {wanted} is right",
                self.counters[number % COUNTERS],
            );
            number += 1;
        }
        Ok(())
    }

    async fn add(&self, number: usize) -> anyhow::Result<i64> {
        let request = AddRequest { counter: self.counters[number % COUNTERS].clone(), delta: 1 };
        let key = format!("{}-{number}", self.name);
        Ok(self.additions.call::<_, Count>(ADD, request, &key).await?.value)
    }

    async fn read(&self, counter: usize) -> anyhow::Result<i64> {
        let counter = self.counters[counter].clone();
        Ok(self.reads.read::<_, Count>(GET, GetRequest { counter }).await?.value)
    }

    fn note_gap(&self, begin: Instant) {
        let mut longest = self.longest_gap();
        *longest = longest.max(begin.elapsed());
    }

    fn longest_gap(&self) -> MutexGuard<'_, Duration> {
        self.longest_gap.lock()
    }

    /// Checks that the value of every counter is the number of acknowledged additions.
    async fn check_sums(&self) -> anyhow::Result<()> {
        let made = *self.acknowledged.borrow();
        for (place, counter) in self.counters.iter().enumerate() {
            let wanted = (made + COUNTERS - 1 - place) / COUNTERS;
            let found = self.read(place).await?;
            ensure!(found == wanted as i64, "{counter} is {found}, and {wanted} additions were acknowledged");
        }
        Ok(())
    }

    /// Repeats the last `most` additions. Each must have the same answer as before.
    async fn repeat(&self, most: usize) -> anyhow::Result<()> {
        let made = *self.acknowledged.borrow();
        for number in made.saturating_sub(most)..made {
            let (again, before) = (self.add(number).await?, (number / COUNTERS) as i64 + 1);
            ensure!(again == before, "addition {number} made {before} and, repeated under its key, {again}");
        }
        Ok(())
    }
}

impl Acknowledged {
    pub fn count(&self) -> usize {
        self.clients.iter().map(|client| *client.acknowledged.borrow()).sum()
    }

    /// Checks that the value of every counter is the number of acknowledged additions. Then repeats the last
    /// `most` additions of every client under their idempotency keys, which must have no effect. Checks the
    /// values again.
    pub async fn check(&self, most: usize) -> anyhow::Result<()> {
        let mut checks = JoinSet::new();
        for client in &self.clients {
            let client = client.clone();
            checks.spawn(async move {
                client.check_sums().await.with_context(|| client.name.clone())?;
                client.repeat(most).await.with_context(|| client.name.clone())?;
                client.check_sums().await.with_context(|| format!("{} after repeats", client.name))
            });
        }
        while let Some(check) = checks.join_next().await {
            check??;
        }
        Ok(())
    }
}

/// Returns an infinite sequence of keys that begin with `prefix` and belong to agents in `region`.
///
/// # Panics
///
/// If the region has no slots.
pub fn keys_in(region: &Region, agent_type: &str, prefix: &str) -> impl Iterator<Item = String> {
    assert!(!region.slots.is_empty(), "region {} has no slots", region.id);
    (0..).map(move |number: u32| format!("{prefix}-{number}")).filter(move |key| {
        let slot = |agent: AgentRef| u32::from(Slot::of(&agent).0);
        let is_here = |slot| region.slots.iter().any(|range| range.first <= slot && slot <= range.last);
        AgentRef::new(agent_type, key).is_ok_and(|agent| is_here(slot(agent)))
    })
}
