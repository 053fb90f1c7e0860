//! The watched agents of a node, with their tokens and their waiting requests.
//!
//! A token begins at a random number, and grows with each change. So a token of another node, or of an entry that has
//! expired, does not match, and its watch is answered at once.

use crate::region::ReplyTo;
use afdg_region_machine::table::entities;
use afdg_runtime::Entropy;
use afdg_types::{AgentRef, GridError, NodeId, Reason, RegionId, SLOTS, Slot};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// Maximum number of waiting watches of a node, and of watched agents of a region.
const WATCHES_MAX: usize = 250_000;
/// Time for which an agent's token is kept after its last watch has ended.
const KEPT_FOR: Duration = Duration::from_secs(10);
const FULL_RETRY_AFTER_MS: u64 = 1_000;

pub struct Watches {
    /// The number of watched agents in each slot. Changes in other slots need no lock.
    watched: Vec<AtomicU32>,
    /// Contains a region for exactly as long as a task sweeps it.
    regions: Mutex<BTreeMap<RegionId, Agents>>,
    permits: Arc<Semaphore>,
    agents_max: usize,
}

/// By the key prefix of the agent's entity rows.
type Agents = BTreeMap<Vec<u8>, Watched>;

struct Watched {
    slot: Slot,
    /// Never 0.
    token: u64,
    waiters: Vec<Waiter>,
    expires: Instant,
}

pub(super) struct Waiter {
    pub(super) reply_to: ReplyTo,
    /// From this time on, the watch is answered with the unchanged token.
    pub(super) until: Instant,
}

impl Default for Watches {
    fn default() -> Self {
        Self::new(WATCHES_MAX)
    }
}

impl Watches {
    fn new(watches_max: usize) -> Self {
        Self {
            watched: (0..SLOTS).map(|_| AtomicU32::new(0)).collect(),
            regions: Mutex::default(),
            permits: Arc::new(Semaphore::new(watches_max)),
            agents_max: watches_max,
        }
    }

    /// Returns the permit that a watch holds until its answer is written.
    pub fn permit(&self) -> Result<OwnedSemaphorePermit, GridError> {
        Arc::clone(&self.permits).try_acquire_owned().map_err(|_| full())
    }

    /// Returns the number of watched agents.
    pub fn agents(&self) -> usize {
        self.regions.lock().values().map(BTreeMap::len).sum()
    }

    /// Answers the watches of the agents that own these entity rows. The changed rows must be visible to reads.
    pub fn notify(&self, region: RegionId, rows: &[Bytes]) {
        let is_watched = |row: &&Bytes| {
            let [_, high, low, ..] = row[..] else { return false };
            self.count_of(Slot(u16::from_be_bytes([high, low]))).load(SeqCst) > 0
        };
        let mut rows = rows.iter().filter(is_watched).peekable();
        if rows.peek().is_none() {
            return;
        }
        let mut regions = self.regions.lock();
        let Some(agents) = regions.get_mut(&region) else { return };
        for row in rows {
            // No agent's prefix begins with that of another agent.
            let until_row = (Bound::Unbounded, Bound::Included(&row[..]));
            if let Some((prefix, watched)) = agents.range_mut::<[u8], _>(until_row).next_back()
                && row.starts_with(prefix)
            {
                watched.change();
            }
        }
    }

    /// Answers all watches of a region, because a snapshot has replaced its rows.
    pub fn notify_all(&self, region: RegionId) {
        if let Some(agents) = self.regions.lock().get_mut(&region) {
            agents.values_mut().for_each(Watched::change);
        }
    }

    /// Answers the watch unless `seen` is the agent's token. Returns `true` if the caller has to start sweeping the region.
    pub(super) fn add(
        &self,
        region: RegionId,
        agent: &AgentRef,
        seen: u64,
        waiter: Waiter,
        now: Instant,
        entropy: &dyn Entropy,
    ) -> bool {
        let prefix = entities::prefix(agent);
        let mut regions = self.regions.lock();
        let is_new = !regions.contains_key(&region);
        let agents = regions.entry(region).or_default();
        if agents.len() >= self.agents_max && !agents.contains_key(&prefix) {
            waiter.reply_to.refuse(full());
            return is_new;
        }
        let watched = agents.entry(prefix).or_insert_with(|| {
            let slot = Slot::of(agent);
            self.count_of(slot).fetch_add(1, SeqCst);
            Watched { slot, token: entropy.random_u64().max(1), waiters: Vec::new(), expires: now }
        });
        watched.expires = now + KEPT_FOR;
        if watched.token == seen {
            // Each extension has one watch of an agent, and most agents are watched by one extension.
            if watched.waiters.is_empty() {
                watched.waiters.reserve_exact(1);
            }
            watched.waiters.push(waiter);
        } else {
            waiter.answer(watched.token);
        }
        is_new
    }

    /// Answers the watches whose time is over, refuses those whose slot fails `check`, and removes expired agents. Returns
    /// `false` if the region has no watched agents left, and needs no further sweep.
    pub(super) fn sweep(
        &self,
        region: RegionId,
        now: Instant,
        check: &dyn Fn(Slot) -> Result<(), GridError>,
    ) -> bool {
        let mut regions = self.regions.lock();
        let Some(agents) = regions.get_mut(&region) else { return false };
        agents.retain(|_, watched| {
            let is_kept = match check(watched.slot) {
                Ok(()) => {
                    watched.answer_overdue(now);
                    now < watched.expires
                }
                Err(error) => {
                    watched.refuse(&error, None);
                    false
                }
            };
            if !is_kept {
                self.count_of(watched.slot).fetch_sub(1, SeqCst);
            }
            is_kept
        });
        let has_any = !agents.is_empty();
        if !has_any {
            regions.remove(&region);
        }
        has_any
    }

    /// Refuses all watches of the region, which needs no further sweep.
    pub(super) fn refuse_all(&self, region: RegionId, error: &GridError, leader: Option<NodeId>) {
        let agents = self.regions.lock().remove(&region).unwrap_or_default();
        for mut watched in agents.into_values() {
            watched.refuse(error, leader);
            self.count_of(watched.slot).fetch_sub(1, SeqCst);
        }
    }

    fn count_of(&self, slot: Slot) -> &AtomicU32 {
        &self.watched[usize::from(slot.0 % SLOTS)]
    }
}

impl Watched {
    fn change(&mut self) {
        self.token = self.token.wrapping_add(1).max(1);
        for waiter in self.waiters.drain(..) {
            waiter.answer(self.token);
        }
    }

    fn answer_overdue(&mut self, now: Instant) {
        if self.waiters.is_empty() {
            return;
        }
        self.expires = now + KEPT_FOR;
        for waiter in self.waiters.extract_if(.., |waiter| waiter.until <= now) {
            waiter.answer(self.token);
        }
    }

    fn refuse(&mut self, error: &GridError, leader: Option<NodeId>) {
        for waiter in self.waiters.drain(..) {
            waiter.reply_to.reply(Err(error.clone().into()), leader);
        }
    }
}

impl Waiter {
    fn answer(self, token: u64) {
        self.reply_to.reply(Ok(Bytes::copy_from_slice(&token.to_le_bytes())), None);
    }
}

fn full() -> GridError {
    GridError::new(Reason::Overloaded, "this node has reached its limit of watches; try again later")
        .retry_after_ms(FULL_RETRY_AFTER_MS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::region::Outgoing;
    use afdg_region_client::{Answer, result_of};
    use afdg_runtime::SystemEntropy;
    use tokio::sync::mpsc;

    const REGION: RegionId = RegionId(1);
    const WAIT: Duration = Duration::from_secs(30);

    struct Node {
        watches: Watches,
        start: Instant,
    }

    /// The connection of one watch.
    struct Asked(mpsc::UnboundedReceiver<Outgoing>);

    impl Asked {
        fn answer(&mut self) -> Option<Result<u64, Reason>> {
            Some(match result_of(self.0.try_recv().ok()?.outcome).unwrap() {
                Answer::Response(token) => Ok(u64::from_le_bytes(token[..].try_into().unwrap())),
                Answer::GridError { error, .. } => Err(error.reason),
                other => panic!("{other:?}"),
            })
        }
    }

    /// All of these agents are in the same slot.
    fn agent(name: &str) -> AgentRef {
        AgentRef::new("t.Hall", &format!("{{tag}}{name}")).unwrap()
    }

    impl Node {
        fn new(watches_max: usize) -> Self {
            Self { watches: Watches::new(watches_max), start: Instant::now() }
        }

        fn watch(&self, name: &str, seen: u64) -> Asked {
            let (outcomes, received) = mpsc::unbounded_channel();
            let reply_to = ReplyTo::new(0, outcomes, self.watches.permit().unwrap());
            let waiter = Waiter { reply_to, until: self.start + WAIT };
            self.watches.add(REGION, &agent(name), seen, waiter, self.start, &SystemEntropy);
            Asked(received)
        }

        fn token(&self, name: &str) -> u64 {
            self.watch(name, 0).answer().unwrap().unwrap()
        }

        fn change(&self, region: RegionId, name: &str) {
            self.watches.notify(region, &[entities::key(&agent(name), b"seats")]);
        }

        fn sweep(&self, after: Duration) -> bool {
            self.watches.sweep(REGION, self.start + after, &|_| Ok(()))
        }

        fn is_empty(&self) -> bool {
            self.watches.regions.lock().is_empty()
                && self.watches.count_of(Slot::of(&agent("a"))).load(SeqCst) == 0
        }
    }

    #[test]
    fn a_watch_waits_for_a_change_of_its_own_agent() {
        let node = Node::new(9);
        let token = node.token("b");
        let [mut first, mut second] = [node.watch("b", token), node.watch("b", token)];
        for (region, name) in [(REGION, "a"), (REGION, "c"), (REGION, "bb"), (RegionId(2), "b")] {
            node.change(region, name);
        }
        assert_eq!(first.answer(), None);
        node.change(REGION, "b");
        let next = node.token("b");
        assert_ne!(next, token);
        assert_eq!([first.answer(), second.answer()], [Some(Ok(next)); 2]);
    }

    #[test]
    fn a_change_between_two_watches_is_not_missed() {
        let node = Node::new(9);
        let token = node.token("a");
        node.change(REGION, "a");
        let next = node.watch("a", token).answer().unwrap().unwrap();
        node.watches.notify_all(REGION);
        assert!(node.watch("a", next).answer().is_some());
    }

    #[test]
    fn a_watch_ends_with_the_same_token_and_the_token_expires_later() {
        let node = Node::new(9);
        let token = node.token("a");
        let mut asked = node.watch("a", token);
        assert!(node.sweep(WAIT / 2));
        assert_eq!(asked.answer(), None);
        assert!(node.sweep(WAIT));
        assert_eq!(asked.answer(), Some(Ok(token)));
        assert!(!node.sweep(WAIT + KEPT_FOR) && node.is_empty());
        assert!(node.watch("a", token).answer().is_some());
    }

    #[test]
    fn watches_are_refused_when_their_slot_or_the_leadership_is_lost() {
        let node = Node::new(9);
        let mut asked = node.watch("a", node.token("a"));
        assert!(!node.watches.sweep(REGION, node.start, &|_| Err(GridError::new(Reason::StaleRoute, ""))));
        assert_eq!((asked.answer(), node.is_empty()), (Some(Err(Reason::StaleRoute)), true));
        let mut asked = node.watch("a", node.token("a"));
        node.watches.refuse_all(REGION, &GridError::new(Reason::NotLeader, ""), None);
        assert_eq!((asked.answer(), node.is_empty()), (Some(Err(Reason::NotLeader)), true));
    }

    #[test]
    fn agents_and_waiting_watches_are_limited() {
        let node = Node::new(2);
        let tokens = [node.token("a"), node.token("b")];
        assert_eq!(node.watch("c", 0).answer(), Some(Err(Reason::Overloaded)));
        let _waiting = [node.watch("a", tokens[0]), node.watch("b", tokens[1])];
        assert_eq!(node.watches.permit().unwrap_err().reason, Reason::Overloaded);
        assert_eq!(node.watches.agents(), 2);
    }
}
