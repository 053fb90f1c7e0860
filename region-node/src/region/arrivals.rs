//! Messages that have arrived and that the owner has not handled yet.
//!
//! Searches for deadlocks and cancellations by turns come first, so a flood of data can't delay them. Everything else is in a
//! fair queue between agent types, in which a message keeps its place before later requests about it. The number of calls
//! and sends is limited per type. The limits are per unit of the region, because it receives the bursts of all its slots.
//! Beyond each limit, a [`Reserve`] keeps room for callers that have not caused the flood.

use super::{ReplyTo, reserve::Reserve};
use afdg_region_leader::{Input, Signal};
use afdg_types::{Cancel, FairQueue, GridError, Reason, limits::LimitScale};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use tokio::sync::{Semaphore, mpsc};

/// Inputs on their way to the owner.
const CHANNEL_MESSAGES_MAX: usize = 4_096;
/// Waiting calls and sends of one agent type.
const TYPE_MESSAGES_MAX: usize = 4_096;
/// Waiting calls and sends of all agent types.
const MESSAGES_MAX: usize = 16_384;
/// How many times these limits other requests may reach.
const CONTROLS_TIMES: usize = 2;

/// Boxed, because the queue moves it many times.
type Queued = Box<Input<ReplyTo>>;

/// Adds inputs to the queue. Cheap to clone.
#[derive(Clone)]
pub struct ArrivalSender {
    inputs: mpsc::Sender<Queued>,
    urgent: mpsc::Sender<Queued>,
    channel_max: Arc<AtomicUsize>,
    reserve: Arc<Mutex<Reserve>>,
}

pub struct Arrivals {
    inputs: mpsc::Receiver<Queued>,
    urgent: mpsc::Receiver<Queued>,
    waiting: FairQueue<Queued>,
    reserve: Reserve,
    /// One for each agent type that has reached its limit. Cleared when an input finds `waiting` empty.
    type_reserves: BTreeMap<String, Reserve>,
    next_urgent: Option<Queued>,
    scale: LimitScale,
    /// The limit of each channel. A channel's own capacity can't change.
    channel_max: Arc<AtomicUsize>,
}

impl ArrivalSender {
    /// Adds a message or a request about one. Refuses it if the queue is full or the region has left the node.
    pub fn send(&self, input: Input<ReplyTo>) {
        // Lost ones are repeated, so they need not keep their place.
        let is_urgent =
            matches!(&input, Input::Signal { signal: Signal::Probe(_) | Signal::Cancel(Cancel::Turn), .. });
        let (queue, input) = (if is_urgent { &self.urgent } else { &self.inputs }, Box::new(input));
        let (used, max) = (queue.max_capacity() - queue.capacity(), self.channel_max.load(Relaxed));
        let sent = match used < max || self.reserve.lock().admits(&input, 1, used, max) {
            true => queue.try_send(input),
            false => Err(mpsc::error::TrySendError::Full(input)),
        };
        match sent {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(input)) => {
                refuse(*input, full("the region's queue of arriving messages is full"));
            }
            Err(mpsc::error::TrySendError::Closed(input)) => {
                refuse(*input, GridError::new(Reason::StaleRoute, "the region has left this node"));
            }
        }
    }
}

fn refuse(input: Input<ReplyTo>, error: GridError) {
    if let Some(reply_to) = input.into_reply_to() {
        reply_to.refuse(error);
    }
}

fn full(what: &str) -> GridError {
    GridError::new(Reason::Overloaded, format!("{what}; try again later")).retry_after_ms(50)
}

fn agent_type(input: &Input<ReplyTo>) -> &str {
    input.agent().map_or("", |agent| agent.agent_type())
}

impl Arrivals {
    pub fn new() -> (ArrivalSender, Self) {
        let (sender, inputs) = mpsc::channel(Semaphore::MAX_PERMITS);
        let (urgent_sender, urgent) = mpsc::channel(Semaphore::MAX_PERMITS);
        let channel_max = Arc::new(AtomicUsize::new(CHANNEL_MESSAGES_MAX));
        let waiting = FairQueue::<Queued>::new(
            |input| agent_type(input),
            |input| match &**input {
                Input::Message(arrival) => arrival.request.len(),
                _ => 0,
            },
        );
        (
            ArrivalSender {
                inputs: sender,
                urgent: urgent_sender,
                channel_max: Arc::clone(&channel_max),
                reserve: Arc::default(),
            },
            Self {
                inputs,
                urgent,
                waiting,
                reserve: Reserve::default(),
                type_reserves: BTreeMap::new(),
                next_urgent: None,
                scale: LimitScale::default(),
                channel_max,
            },
        )
    }

    pub fn set_scale(&mut self, scale: LimitScale) {
        self.scale = scale;
        self.channel_max.store(scale.of(CHANNEL_MESSAGES_MAX), Relaxed);
    }

    /// Waits until an input is available. Returns `false` if no more can arrive.
    pub async fn arrived(&mut self) -> bool {
        if !self.waiting.is_empty() || self.next_urgent.is_some() {
            return true;
        }
        tokio::select! {
            biased;
            urgent = self.urgent.recv() => {
                self.next_urgent = urgent;
                self.next_urgent.is_some()
            }
            input = self.inputs.recv() => {
                let Some(input) = input else { return false };
                self.enqueue(input);
                true
            }
        }
    }

    /// Returns the next input.
    pub fn next(&mut self) -> Option<Input<ReplyTo>> {
        let urgent = self.next_urgent.take().or_else(|| self.urgent.try_recv().ok());
        urgent.or_else(|| self.waiting.pop()).map(|input| *input)
    }

    /// Moves inputs from the channel into the fair queue, so that the channel has room for other types.
    pub fn gather(&mut self) {
        for _ in 0..self.scale.of(CHANNEL_MESSAGES_MAX) {
            let Ok(input) = self.inputs.try_recv() else { return };
            self.enqueue(input);
        }
    }

    fn enqueue(&mut self, input: Queued) {
        let times = if matches!(*input, Input::Message(_)) { 1 } else { CONTROLS_TIMES };
        let agent_type = agent_type(&input);
        if self.waiting.is_empty() {
            self.type_reserves.clear();
        }
        let (used, max) = (self.waiting.len_of(agent_type), times * self.scale.of(TYPE_MESSAGES_MAX));
        let has_type_room = used < max
            || self.type_reserves.entry(agent_type.to_owned()).or_default().admits(&input, 1, used, max);
        if !has_type_room
            || !self.reserve.admits(&input, 1, self.waiting.len(), times * self.scale.of(MESSAGES_MAX))
        {
            let error = full(&format!("too many messages for agents of {agent_type} arrive in the region"));
            return refuse(*input, error);
        }
        self.waiting.push(input);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::region::Outgoing;
    use afdg_proto::pb::internal::outcome;
    use afdg_region_leader::{Arrival, Caller};
    use afdg_types::{AgentRef, MessageId, Origin};
    use std::time::Duration;

    /// Returns the number of messages that one caller can add to an empty queue with the limit `max`.
    fn with_reserve(max: usize) -> usize {
        max + (max / 4).div_ceil(5)
    }

    struct Client {
        arrivals: ArrivalSender,
        outcomes: mpsc::UnboundedSender<Outgoing>,
        permits: Arc<Semaphore>,
    }

    impl Client {
        fn caller(&self, number: u64) -> Caller<ReplyTo> {
            let permit = Arc::clone(&self.permits).try_acquire_owned().unwrap();
            Caller {
                reply_to: ReplyTo::new(number, self.outcomes.clone(), permit),
                deadline: None,
                number: 0,
            }
        }

        fn send(&self, agent_type: &str, number: u64) {
            self.send_as("jwt:eve", agent_type, number);
        }

        fn send_as(&self, identity: &str, agent_type: &str, number: u64) {
            self.arrivals.send(Input::Message(Box::new(Arrival {
                agent: AgentRef::new(agent_type, &number.to_string()).unwrap(),
                method: "Add".to_owned(),
                message_id: MessageId::from_router(1, u128::from(number)),
                key_ids: None,
                request: Default::default(),
                digest: 0,
                chain: Vec::new(),
                reentries: Vec::new(),
                send: None,
                attempt: None,
                max_staleness: None,
                caller: self.caller(number),
                arrived: Duration::ZERO,
                origin: Origin::new(Some(identity.into()), Default::default()).unwrap(),
            })));
        }
    }

    #[tokio::test]
    async fn a_large_region_takes_a_larger_burst() {
        let (sender, mut arrivals) = Arrivals::new();
        let (outcomes, refused) = mpsc::unbounded_channel();
        let client = Client { arrivals: sender, outcomes, permits: Arc::new(Semaphore::new(100_000)) };
        arrivals.set_scale(LimitScale::new(512, 64));
        (0..=with_reserve(2 * CHANNEL_MESSAGES_MAX) as u64).for_each(|number| client.send("t.Flood", number));
        assert_eq!(refused.len(), 1);
        (0..2).for_each(|_| arrivals.gather());
        assert_eq!((refused.len(), arrivals.waiting.len()), (1, with_reserve(2 * TYPE_MESSAGES_MAX)));
    }

    #[tokio::test]
    async fn a_caller_that_floods_leaves_room_to_other_callers_of_the_type() {
        let (sender, mut arrivals) = Arrivals::new();
        let (outcomes, mut refused) = mpsc::unbounded_channel();
        let client = Client { arrivals: sender, outcomes, permits: Arc::new(Semaphore::new(100_000)) };
        const OF_ANN: u64 = 0;
        for _ in 0..3 {
            (1..=2 * CHANNEL_MESSAGES_MAX as u64).for_each(|number| client.send("t.Flood", number));
            client.send_as("jwt:ann", "t.Flood", OF_ANN);
            (0..2).for_each(|_| arrivals.gather());
        }
        let refused: Vec<_> =
            std::iter::from_fn(|| refused.try_recv().ok()).map(|one| one.outcome.request_id).collect();
        assert!(!refused.is_empty() && !refused.contains(&OF_ANN));
        assert_eq!(arrivals.waiting.len(), with_reserve(TYPE_MESSAGES_MAX) + 3);
    }

    #[tokio::test]
    async fn a_type_that_floods_leaves_room_to_others_and_to_control_messages() {
        let (sender, mut arrivals) = Arrivals::new();
        let (outcomes, mut refused) = mpsc::unbounded_channel();
        let client = Client { arrivals: sender, outcomes, permits: Arc::new(Semaphore::new(100_000)) };
        for number in 1..=with_reserve(TYPE_MESSAGES_MAX) as u64 + 1 {
            client.send("t.Flood", number);
            arrivals.gather();
        }
        let Outgoing { outcome, .. } = refused.recv().await.unwrap();
        assert!(matches!(outcome.result, Some(outcome::Result::GridError(_))), "{outcome:?}");

        client.send("t.Other", 7);
        let signal = |cancel| {
            let (agent, message_id) = ("t.Flood/1".parse().unwrap(), MessageId::from_router(1, 1));
            let reply_to = client.caller(8).reply_to;
            Input::Signal { agent, message_id, signal: Signal::Cancel(cancel), reply_to }
        };
        client.arrivals.send(signal(Cancel::Caller(7)));
        client.arrivals.send(signal(Cancel::Turn));
        assert!(arrivals.arrived().await);
        arrivals.gather();
        let first = arrivals.next();
        assert!(matches!(first, Some(Input::Signal { signal: Signal::Cancel(Cancel::Turn), .. })));
        let inputs: Vec<_> = std::iter::from_fn(|| arrivals.next()).collect();
        assert!(matches!(inputs.last(), Some(Input::Signal { .. })), "a caller does not overtake its call");
        let agents = inputs.iter().filter(|input| matches!(input, Input::Message(_)));
        let agents: Vec<&AgentRef> = agents.filter_map(Input::agent).collect();
        let ahead = agents.iter().position(|agent| agent.agent_type() == "t.Other").unwrap();
        assert!(ahead < 100, "{ahead} messages of the flood come first");
        assert_eq!(agents.last().unwrap().key(), with_reserve(TYPE_MESSAGES_MAX).to_string());
        drop(client);
        assert!(!arrivals.arrived().await);
    }
}
