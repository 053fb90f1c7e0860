//! The messages and turns of one leadership, in total and per agent type, and the limits on them.
//!
//! Limits grow with the length of the call chain. So nested calls are admitted even when the limit for new calls is
//! reached, and waiting turns can finish.

use crate::{
    holdings::Holder,
    miscount::{Miscount, Underflow},
    now::Now,
    pace::{Hop, INTERVAL, Pace, PaceLimit, RunningHandlers},
};
use afdg_types::{
    AgentRef, GridError, PER_SECOND, RateLimiter, Reason, TypeLimit, TypeLimits,
    limits::{self, LimitScale},
    shares::{Amount, is_backlog_within_share},
};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

// The names of the counters, for errors.
const MESSAGES: &str = "messages in flight";
const BYTES: &str = "bytes in flight";
const RUNNING_TURNS: &str = "turns with a permit";
const WAITING_TURNS: &str = "turns without a permit";

/// The load of all regions of a node. Shared by their leaders.
#[derive(Clone, Debug, Default)]
pub struct NodeLoad(Arc<NodeCounters>);

#[derive(Debug, Default)]
struct NodeCounters {
    /// Request bytes in flight.
    bytes: AtomicUsize,
    /// Regions that the node leads.
    leaders: AtomicUsize,
}

impl NodeLoad {
    pub(crate) fn add_leader(&self) {
        self.0.leaders.fetch_add(1, Relaxed);
    }

    pub(crate) fn remove_leader(&self) {
        self.0.leaders.fetch_sub(1, Relaxed);
    }

    pub(crate) fn leaders(&self) -> usize {
        self.0.leaders.load(Relaxed)
    }
}

/// A turn that waits for a permit of its type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PermitWaiter {
    /// The next turn of this agent.
    Agent(AgentRef),
    /// A read-only turn, by its number among the waiting reads.
    Read(u64),
}

#[derive(Debug)]
pub(crate) struct Load {
    messages: usize,
    bytes: usize,
    /// Messages that were refused because a limit was reached.
    refused: usize,
    types: BTreeMap<String, TypeLoad>,
    /// The limits of types that do not have the default limits.
    limits: BTreeMap<String, TypeLimits>,
    scale: LimitScale,
    node: NodeLoad,
    adjusted: Duration,
    underflow: Underflow,
}

#[derive(Debug, Default)]
struct TypeLoad {
    limits: TypeLimits,
    messages: usize,
    bytes: usize,
    running_turns: usize,
    waiting: VecDeque<PermitWaiter>,
    rate: Option<RateLimiter>,
    pace: Pace,
}

impl TypeLoad {
    fn counts(&self) -> Counts {
        let &Self { messages, bytes, running_turns, .. } = self;
        Counts { messages, bytes, running_turns, waiting_turns: self.waiting.len() }
    }

    /// Returns the number of permits if callers get shares of them. They get none if an operator has lowered the
    /// limit, because that operator wants messages to wait, and not to be refused.
    fn shared_permits(&self, scale: LimitScale) -> Option<usize> {
        let limit = TypeLimit::TurnsConcurrent;
        (self.limits.get(limit) >= TypeLimits::default().get(limit)).then(|| self.limits.scaled(limit, scale))
    }

    fn is_unused(&self) -> bool {
        self.messages == 0
            && self.running_turns == 0
            && self.waiting.is_empty()
            && self.rate.is_none()
            && self.pace.is_unused()
    }
}

/// The load of each agent type, recomputed from the other components.
#[derive(Default)]
pub(crate) struct Census<'a>(BTreeMap<&'a str, Counts>);

#[derive(Clone, Copy, Default)]
struct Counts {
    messages: usize,
    bytes: usize,
    running_turns: usize,
    waiting_turns: usize,
}

impl<'a> Census<'a> {
    pub fn add_message(&mut self, agent: &'a AgentRef, bytes: usize) {
        let counts = self.0.entry(agent.agent_type()).or_default();
        counts.messages += 1;
        counts.bytes += bytes;
    }

    pub fn add_running_turn(&mut self, agent: &'a AgentRef) {
        self.0.entry(agent.agent_type()).or_default().running_turns += 1;
    }

    pub fn add_waiting_turn(&mut self, agent: &'a AgentRef) {
        self.0.entry(agent.agent_type()).or_default().waiting_turns += 1;
    }
}

/// Messages in flight end with the leadership.
impl Drop for Load {
    fn drop(&mut self) {
        self.node.0.bytes.fetch_sub(self.bytes, Relaxed);
    }
}

impl Load {
    pub fn new(node: NodeLoad, now: Now) -> Self {
        Self {
            messages: 0,
            bytes: 0,
            refused: 0,
            types: Default::default(),
            limits: Default::default(),
            scale: Default::default(),
            node,
            adjusted: now.elapsed(),
            underflow: Default::default(),
        }
    }

    /// Replaces the limits. Messages in flight are not affected.
    pub fn set_limits(&mut self, limits: BTreeMap<String, TypeLimits>, scale: LimitScale) {
        (self.limits, self.scale) = (limits, scale);
        for (name, load) in &mut self.types {
            load.limits = self.limits.get(name).copied().unwrap_or_default();
        }
    }

    /// Returns the limits of the types that do not have the default ones.
    pub fn all_limits(&self) -> &BTreeMap<String, TypeLimits> {
        &self.limits
    }

    /// Returns the type's limits as they are set, without the region's scale.
    pub fn limits_of(&self, agent_type: &str) -> TypeLimits {
        self.limits.get(agent_type).copied().unwrap_or_default()
    }

    pub fn messages(&self) -> usize {
        self.messages
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn messages_max(&self) -> usize {
        self.scale.of(limits::REGION_IN_FLIGHT_MESSAGES_MAX)
    }

    fn bytes_max(&self) -> usize {
        self.scale.of(limits::REGION_IN_FLIGHT_BYTES_MAX).min(limits::NODE_IN_FLIGHT_BYTES_MAX)
    }

    /// Returns the number of messages in flight up to which stored sends and schedules add further ones. The rest is for
    /// messages that arrive.
    pub fn stored_messages_max(&self) -> usize {
        self.messages_max() / 2
    }

    /// Returns `true` if the region has room for the turns of stored sends.
    pub fn has_room_for_stored(&self) -> bool {
        self.messages < self.stored_messages_max() && self.bytes < self.bytes_max() / 2
    }

    pub fn refused(&self) -> usize {
        self.refused
    }

    pub fn record_refused(&mut self) {
        self.refused += 1;
    }

    /// Changes the load of a type, which is created if it does not exist.
    fn update<T>(&mut self, agent_type: &str, change: impl FnOnce(&mut TypeLoad) -> T) -> T {
        // Copy the name only for a new type.
        if let Some(load) = self.types.get_mut(agent_type) {
            return change(load);
        }
        let load = TypeLoad { limits: self.limits_of(agent_type), ..TypeLoad::default() };
        change(self.types.entry(agent_type.to_owned()).or_insert(load))
    }

    pub fn add(&mut self, agent_type: &str, bytes: usize) {
        self.messages += 1;
        self.bytes += bytes;
        self.node.0.bytes.fetch_add(bytes, Relaxed);
        self.update(agent_type, |load| {
            load.messages += 1;
            load.bytes += bytes;
        });
    }

    /// A message is completed.
    pub fn remove(&mut self, agent_type: &str, bytes: usize) {
        self.discard(agent_type, bytes);
        if let Some(load) = self.types.get_mut(agent_type) {
            load.pace.record_completed();
        }
    }

    /// A message is no longer in flight, and has had no turn.
    pub fn discard(&mut self, agent_type: &str, bytes: usize) {
        self.node.0.bytes.fetch_sub(self.bytes.min(bytes), Relaxed);
        self.underflow.subtract(MESSAGES, &mut self.messages, 1);
        self.underflow.subtract(BYTES, &mut self.bytes, bytes);
        let Some(load) = self.types.get_mut(agent_type) else {
            return self.underflow.subtract(MESSAGES, &mut 0, 1);
        };
        self.underflow.subtract(MESSAGES, &mut load.messages, 1);
        self.underflow.subtract(BYTES, &mut load.bytes, bytes);
    }

    /// Checks the limits on messages in flight, of the region, of the node and of the type. `chain_agents` agents wait
    /// for the message.
    pub fn check_in_flight(
        &self,
        agent_type: &str,
        bytes: usize,
        chain_agents: usize,
    ) -> Result<(), GridError> {
        let share = 1 + chain_agents;
        if self.messages >= share * self.messages_max() || self.bytes + bytes > share * self.bytes_max() {
            return Err(overloaded("the region has reached its limit on messages in flight"));
        }
        if self.node.0.bytes.load(Relaxed) + bytes > share * limits::NODE_IN_FLIGHT_BYTES_MAX {
            return Err(overloaded("the node has reached its limit on bytes of messages in flight"));
        }
        let Some(load) = self.types.get(agent_type) else { return Ok(()) };
        let exceeds =
            |limit, count: usize| count > share.saturating_mul(load.limits.scaled(limit, self.scale));
        let limit = if exceeds(TypeLimit::InFlightMessages, load.messages + 1) {
            TypeLimit::InFlightMessages
        } else if exceeds(TypeLimit::InFlightBytes, load.bytes + bytes) {
            TypeLimit::InFlightBytes
        } else {
            return Ok(());
        };
        Err(at_limit(agent_type, limit, load.limits, self.scale))
    }

    /// Checks whether a client may add a message, within its share of the limits on messages in flight.
    pub fn check_share(&self, agent_type: &str, bytes: usize, client: Holder<'_>) -> Result<(), GridError> {
        let of_region = (
            Amount::new(self.messages + 1, self.bytes + bytes),
            Amount::new(self.messages_max(), self.bytes_max()),
        );
        client.check_in_flight(of_region.0, of_region.1, || "the region's messages in flight".to_owned())?;
        let of_node = [self.node.0.bytes.load(Relaxed) + bytes, limits::NODE_IN_FLIGHT_BYTES_MAX];
        let [used, max] = of_node.map(|bytes| Amount::new(0, bytes));
        client.check(used, max, || "the node's messages in flight".to_owned())?;
        let Some(load) = self.types.get(agent_type) else { return Ok(()) };
        let what = || format!("the messages of {agent_type} in flight in this region");
        let scaled = |limit| load.limits.scaled(limit, self.scale);
        let max = Amount::new(scaled(TypeLimit::InFlightMessages), scaled(TypeLimit::InFlightBytes));
        client.check_in_flight(Amount::new(load.messages + 1, load.bytes + bytes), max, what)?;
        if let Some((waiting, max)) = load.pace.use_of_limit(load.messages) {
            client.check(Amount::new(waiting + 1, 0), Amount::new(max, 0), what)?;
        }
        self.check_share_of_turns(agent_type, client)
    }

    /// Checks whether a client may start a further turn.
    pub fn check_share_of_turns(&self, agent_type: &str, client: Holder<'_>) -> Result<(), GridError> {
        let Some(load) = self.types.get(agent_type) else { return Ok(()) };
        let Some(permits) = load.shared_permits(self.scale) else { return Ok(()) };
        let [used, max] = [load.running_turns + 1, permits].map(|turns| Amount::new(turns, 0));
        client.check(used, max, || format!("the running turns of {agent_type} in this region"))
    }

    /// Returns `true` if a caller that holds `held` may add sends to the queues, within its share of the running turns
    /// and of the room for stored sends, which is half of the limits on messages in flight.
    pub fn is_backlog_within_share(&self, agent_type: &str, added: Amount, held: Amount) -> bool {
        let fits = |used: Amount, max: Amount| {
            let used = used.plus(added);
            is_backlog_within_share(held.messages(), used.messages(), max.messages().div_ceil(2))
                && is_backlog_within_share(held.bytes(), used.bytes(), max.bytes().div_ceil(2))
        };
        let fits_type = |load: &TypeLoad| {
            let scaled = |limit| load.limits.scaled(limit, self.scale);
            let max = Amount::new(scaled(TypeLimit::InFlightMessages), scaled(TypeLimit::InFlightBytes));
            let has_turn =
                |permits| is_backlog_within_share(held.messages(), load.running_turns + 1, permits);
            fits(Amount::new(load.messages, load.bytes), max)
                && load.shared_permits(self.scale).is_none_or(has_turn)
        };
        fits(Amount::new(self.messages, self.bytes), Amount::new(self.messages_max(), self.bytes_max()))
            && self.types.get(agent_type).is_none_or(fits_type)
    }

    /// Checks that messages of the type do not wait for the region for too long.
    pub fn check_pace(&self, agent_type: &str) -> Result<(), GridError> {
        let Some(load) = self.types.get(agent_type) else { return Ok(()) };
        load.pace.check(load.messages).map_err(|limit| at_pace_limit(agent_type, limit))
    }

    /// Takes one message of the type's rate. The error says when to retry.
    pub fn take_rate(&mut self, agent_type: &str, now: Now) -> Result<(), GridError> {
        let scale = self.scale;
        let per_second =
            self.limits.get(agent_type).map_or(0, |limits| limits.scaled(TypeLimit::TurnsPerSecond, scale));
        if per_second == 0 {
            return Ok(());
        }
        self.update(agent_type, |load| {
            let interval = Duration::from_secs(1) / u32::try_from(per_second).unwrap_or(u32::MAX);
            let limiter = load.rate.get_or_insert_default();
            // One second's worth of messages can accumulate.
            let taken =
                limiter.try_take(now.elapsed(), interval, Duration::from_secs(1).saturating_sub(interval));
            taken.map_err(|wait| {
                let error = at_limit(agent_type, TypeLimit::TurnsPerSecond, load.limits, scale);
                error.with(PER_SECOND, per_second).retry_after_ms(wait.as_nanos().div_ceil(1_000_000) as u64)
            })
        })
    }

    /// Returns `true` if half of the type's limits are used. The other half is for messages that arrive.
    pub fn is_half_used(&self, agent_type: &str) -> bool {
        let Some(load) = self.types.get(agent_type) else { return false };
        let wait_max = Duration::from_millis(load.limits.get(TypeLimit::WaitMs));
        load.pace.is_half_used(load.messages, wait_max)
            || load.messages >= load.limits.scaled(TypeLimit::InFlightMessages, self.scale).div_ceil(2)
            || load.bytes >= load.limits.scaled(TypeLimit::InFlightBytes, self.scale).div_ceil(2)
    }

    /// Returns the number of stored sends of the type that may be added before half of a limit is used.
    pub fn room_for_stored(&mut self, agent_type: &str) -> usize {
        if !self.has_room_for_stored() || self.is_half_used(agent_type) {
            return 0;
        }
        let (in_region, scale) = (self.stored_messages_max() - self.messages, self.scale);
        self.update(agent_type, |load| {
            let half = load.limits.scaled(TypeLimit::InFlightMessages, scale).div_ceil(2);
            let wait_max = Duration::from_millis(load.limits.get(TypeLimit::WaitMs));
            let paced = load.pace.room_until_half(load.messages, wait_max);
            half.saturating_sub(load.messages).min(paced).min(in_region)
        })
    }

    pub fn record_wait(&mut self, agent_type: &str, hop: Hop, wait: Duration) {
        if let Some(load) = self.types.get_mut(agent_type) {
            load.pace.record_wait(hop, wait);
        }
    }

    /// Adjusts the limits that depend on waits, at most once per interval, and forgets unused types.
    pub fn adjust_pace(&mut self, now: Now) {
        let elapsed = now.elapsed().saturating_sub(self.adjusted);
        if elapsed < INTERVAL {
            return;
        }
        self.adjusted = now.elapsed();
        self.types.retain(|_, load| {
            let wait_max = Duration::from_millis(load.limits.get(TypeLimit::WaitMs));
            load.pace.adjust(load.messages, wait_max, elapsed);
            !load.is_unused()
        });
    }

    /// Returns `true` if another turn of the type may run, for which `chain_agents` agents wait.
    pub fn has_permit(&self, agent_type: &str, chain_agents: usize) -> bool {
        let Some(load) = self.types.get(agent_type) else { return true };
        let permits = load.limits.scaled(TypeLimit::TurnsConcurrent, self.scale);
        load.running_turns < (1 + chain_agents).saturating_mul(permits)
    }

    /// Takes the permit of a turn that starts.
    pub fn take_permit(&mut self, agent_type: &str) -> RunningHandlers {
        self.update(agent_type, |load| {
            load.running_turns += 1;
            load.pace.handlers()
        })
    }

    /// Returns the handlers of the type, for a turn that needs no permit.
    pub fn handlers(&mut self, agent_type: &str) -> RunningHandlers {
        self.update(agent_type, |load| load.pace.handlers())
    }

    pub fn return_permit(&mut self, agent_type: &str) {
        let running = self.types.get_mut(agent_type).map(|load| &mut load.running_turns);
        self.underflow.subtract(RUNNING_TURNS, running.unwrap_or(&mut 0), 1);
    }

    pub fn wait_for_permit(&mut self, agent_type: &str, waiter: PermitWaiter) {
        self.update(agent_type, |load| load.waiting.push_back(waiter));
    }

    /// Removes the turn that has waited longest, if there is a permit for it.
    pub fn next_with_permit(&mut self, agent_type: &str) -> Option<PermitWaiter> {
        if !self.has_permit(agent_type, 0) {
            return None;
        }
        self.types.get_mut(agent_type)?.waiting.pop_front()
    }

    /// Returns the types with turns that wait for a permit.
    pub fn types_with_waiters(&self) -> Vec<String> {
        let waiting = self.types.iter().filter(|(_, load)| !load.waiting.is_empty());
        waiting.map(|(name, _)| name.clone()).collect()
    }

    /// Compares all counters with the census.
    pub fn validate(&self, Census(census): &Census<'_>) -> Result<(), Miscount> {
        self.underflow.check()?;
        let uncounted = census.keys().copied().filter(|name| !self.types.contains_key(*name));
        for name in self.types.keys().map(String::as_str).chain(uncounted) {
            let counted = self.types.get(name).map(TypeLoad::counts).unwrap_or_default();
            let actual = census.get(name).copied().unwrap_or_default();
            Miscount::compare(MESSAGES, name, counted.messages, actual.messages)?;
            Miscount::compare(BYTES, name, counted.bytes, actual.bytes)?;
            Miscount::compare(RUNNING_TURNS, name, counted.running_turns, actual.running_turns)?;
            Miscount::compare(WAITING_TURNS, name, counted.waiting_turns, actual.waiting_turns)?;
        }
        let messages = census.values().map(|counts| counts.messages).sum();
        Miscount::compare(MESSAGES, "all types", self.messages, messages)?;
        Miscount::compare(BYTES, "all types", self.bytes, census.values().map(|counts| counts.bytes).sum())
    }
}

/// Returns the error for a message that was not admitted because a limit is reached.
pub(crate) fn overloaded(what: &str) -> GridError {
    GridError::new(Reason::Overloaded, format!("{what}; try again later")).retry_after_ms(50)
}

fn at_limit(agent_type: &str, limit: TypeLimit, limits: TypeLimits, scale: LimitScale) -> GridError {
    let (value, scaled) = (limits.size(limit), limits.scaled(limit, scale));
    let in_total = if scaled == value { String::new() } else { format!(" ({scaled} for all of its units)") };
    overloaded(&format!("{agent_type} is at its limit {limit} = {value} in this region{in_total}"))
        .with("limit", limit)
        .with("type", agent_type)
}

fn at_pace_limit(agent_type: &str, pace: PaceLimit) -> GridError {
    let (messages, wait, max) = (pace.messages, pace.wait.as_millis(), pace.wait_max.as_millis());
    let limit = TypeLimit::WaitMs;
    let text = format!(
        "{agent_type} is at its limit {limit} = {max} in this region: its messages wait {wait} ms for the region, which \
         therefore admits at most {messages} of them at a time"
    );
    // Approximately the time until there is room.
    let pause_ms = (max as u64).clamp(10, 1_000);
    let error = overloaded(&text).with("limit", limit).with("type", agent_type);
    error.with(PER_SECOND, pace.per_second).retry_after_ms(pause_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load_with(limits: &[(TypeLimit, u64)]) -> (Load, NodeLoad) {
        let node = NodeLoad::default();
        let mut load = Load::new(node.clone(), Now::default());
        let limits = TypeLimits::of(&limits.iter().copied().collect());
        load.set_limits([("t.T".to_owned(), limits)].into(), LimitScale::default());
        (load, node)
    }

    #[test]
    fn messages_and_bytes_of_a_type_are_limited_and_leave_room_to_others() {
        let bytes = limits::MESSAGE_BYTES_MAX;
        let (mut load, node) =
            load_with(&[(TypeLimit::InFlightMessages, 2), (TypeLimit::InFlightBytes, 2 * bytes as u64)]);
        load.add("t.T", bytes);
        let full = load.check_in_flight("t.T", bytes + 1, 0).unwrap_err();
        assert_eq!(full.metadata["limit"], "in_flight_bytes_max");
        load.add("t.T", 0);
        let full = load.check_in_flight("t.T", 0, 0).unwrap_err();
        assert_eq!(full.metadata["limit"], "in_flight_messages_max");
        assert!(full.retry_after_ms.is_some());
        assert_eq!(load.check_in_flight("t.T", 0, 1), Ok(()), "a call from a waiting agent");
        assert_eq!(load.check_in_flight("t.U", bytes, 0), Ok(()));
        load.remove("t.T", bytes);
        assert_eq!(load.check_in_flight("t.T", bytes, 0), Ok(()));
        load.add("t.U", 7);
        assert_eq!(node.0.bytes.load(Relaxed), 7);
        drop(load);
        assert_eq!(node.0.bytes.load(Relaxed), 0, "messages in flight end with the leadership");
    }

    #[test]
    fn all_regions_of_a_node_share_its_limit() {
        let (mut load, node) = load_with(&[]);
        let other = Load::new(node, Now::default());
        let mut left = limits::NODE_IN_FLIGHT_BYTES_MAX;
        while left >= limits::MESSAGE_BYTES_MAX {
            load.add("t.T", limits::MESSAGE_BYTES_MAX);
            left -= limits::MESSAGE_BYTES_MAX;
        }
        assert!(other.check_in_flight("t.U", left + 1, 0).unwrap_err().message.contains("the node has"));
        assert_eq!(other.check_in_flight("t.U", left, 0), Ok(()));
    }

    #[test]
    fn a_large_region_admits_more_messages_and_no_more_bytes_than_its_node() {
        let (mut load, _) = load_with(&[]);
        load.set_limits(BTreeMap::new(), LimitScale::new(21 * 256, 64));
        let mut fill = |agent_type, bytes| {
            let admit = |_: &u32| {
                load.check_in_flight(agent_type, bytes, 0).map(|()| load.add(agent_type, bytes)).is_ok()
            };
            (0..).take_while(admit).count()
        };
        assert_eq!(fill("t.T", 0), 21 * limits::REGION_IN_FLIGHT_MESSAGES_MAX / 2);
        assert_eq!(fill("t.U", 1 << 20), limits::NODE_IN_FLIGHT_BYTES_MAX >> 20);
    }

    #[test]
    fn the_rate_of_a_large_region_is_told_to_routers() {
        let (mut load, _) = load_with(&[(TypeLimit::TurnsPerSecond, 5)]);
        load.set_limits(load.limits.clone(), LimitScale::new(20 * 256, 64));
        assert!((0..100).all(|_| load.take_rate("t.T", Now::default()).is_ok()));
        let error = load.take_rate("t.T", Now::default()).unwrap_err();
        assert_eq!((error.metadata[PER_SECOND].as_str(), error.retry_after_ms), ("100", Some(10)));
        assert!(error.message.contains("= 5 in this region (100 for all of its units)"), "{error}");
    }

    #[test]
    fn turns_without_a_permit_wait_and_start_in_order() {
        let (mut load, _) = load_with(&[(TypeLimit::TurnsConcurrent, 1)]);
        assert!(load.has_permit("t.T", 0));
        load.take_permit("t.T");
        assert!(!load.has_permit("t.T", 0) && load.has_permit("t.T", 1) && load.has_permit("t.U", 0));
        (1..3).for_each(|number| load.wait_for_permit("t.T", PermitWaiter::Read(number)));
        assert_eq!(load.next_with_permit("t.T"), None);
        load.return_permit("t.T");
        assert_eq!(load.next_with_permit("t.T"), Some(PermitWaiter::Read(1)));
        load.take_permit("t.T");
        assert_eq!(load.next_with_permit("t.T"), None);
    }
}
