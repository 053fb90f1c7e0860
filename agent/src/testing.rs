//! Runs handlers in memory, without a cluster.
//!
//! A [`TestGrid`] stores rows as the bytes that a region would store, and follows the rules of the grid:
//!
//! - A turn that refuses or fails changes nothing.
//! - Agents can call one another. A call back into the call chain is refused, unless the called agent's
//!   type is re-entrant.
//! - The effects of a transaction are committed together, or not at all.
//! - Time and random numbers are set by the test.
//! - A handler that waits for a promise continues when the test completes it: see [`TestGrid::start`].
//!   Timeouts and sleeps end when the test moves the time.
//! - Sends are delivered after the test's call has been answered. Delayed sends and schedules are delivered
//!   once they are due: move the time with [`TestGrid::advance`].
//! - The agents of a type with `expire_after` are deleted when the test moves the time that far.
//! - Records are delivered to subscribers like sends: see [`TestGrid::publish`].
//! - [`TestGrid::given`] tests an event-sourced agent in the form given, when, then.
//! - [`TestGrid::follow`] opens a stream.
//!
//! Everything that needs more than one machine is left out:
//!
//! - Turns run one at a time, so the calls of [`Context::call_all`](crate::Context::call_all)
//!   run in list order.
//! - Messages have no deadline. If a handler drops an unfinished call, the called turn ends without any changes.
//! - A send whose turn fails is not retried. The test can check it with [`TestGrid::take_failed_sends`].
//! - The attempts of an [`Action`](crate::Action) follow each other without pauses, and the grid's time stands still
//!   meanwhile. Their time limits use tokio's clock, which `#[tokio::test(start_paused = true)]` makes virtual. So
//!   do the timers of [`Tasks`](crate::Tasks) while an action runs beside them.
//! - The chunks of an [`Output`](crate::Output) don't expire. A named limit has no rate: see [`TestGrid::set_limit`].
//! - A topic has one partition, and keeps all records.
//! - A panic of a handler propagates to the test.

mod expiry;
mod named_limits;
mod outside_record;
mod promises;
mod scenario;
mod schedules;
mod streams;
mod topics;
mod transactions;
mod view;
mod waits;

pub use outside_record::OutsideRecord;
pub use promises::Started;
pub use scenario::{Given, Outcome};
pub use streams::TestStream;
pub(crate) use view::view_of;

use self::{
    expiry::Expiry,
    promises::Promises,
    schedules::Schedules,
    topics::Topics,
    transactions::{EndedTurn, Transaction},
    view::{Caller, Seen, TestView},
    waits::Waits,
};
use crate::{
    call::{Call, Target},
    error::CallError,
    host::{
        AgentHost, Reentrancy, RowWrite, Suspension, Turn, TurnBounds, TurnSend, TurnView, TypeDescription,
        completed_names,
    },
    inspect, list,
    native::{AgentType, NativeHost},
    output::Outputs,
    read_set::{ReadSet, entity_of},
    replay::replay,
    row::EntityKey,
    store::Store,
};
use afdg_declarations::Declarations;
use afdg_types::{
    AgentRef, GridError, MessageId, Origin, Reason, limits::CALL_CHAIN_AGENTS_MAX,
    saved_workflow::SavedWorkflow,
};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Initial time of a [`TestGrid`]: 2024-01-01T00:00:00Z.
pub const NOW_MS_DEFAULT: u64 = 1_704_067_200_000;

/// An agent's rows as a region stores them.
pub(crate) type AgentRows = BTreeMap<Bytes, Bytes>;

/// A grid of agents in memory. Cheap to clone; clones share all state.
///
/// ```
/// # use afdg_agent::testing::TestGrid;
/// # use afdg_example_bank::{account, v1::*};
/// # futures::executor::block_on(async {
/// let grid = TestGrid::new([account()]);
/// let deposit = AccountCalls::deposit("alice", DepositRequest { cents: 5, ..Default::default() });
/// assert_eq!(grid.call(deposit).await.unwrap().cents, 5);
///
/// let withdraw = AccountCalls::withdraw("alice", WithdrawRequest { cents: 9, ..Default::default() });
/// assert_eq!(grid.call(withdraw).await.unwrap_err().reason(), "BALANCE_SHORT");
/// # });
/// ```
#[derive(Clone)]
pub struct TestGrid {
    host: Arc<dyn AgentHost>,
    types: Arc<[TypeDescription]>,
    /// The methods that are transactions, for each item of `types`.
    transactions: Arc<[BTreeSet<String>]>,
    state: Arc<Mutex<State>>,
    outputs: Arc<Outputs>,
    /// Held while a message from the test is handled, including all calls that it causes.
    one_message: Arc<tokio::sync::Mutex<()>>,
}

struct State {
    now_ms: u64,
    seed: u64,
    messages: u64,
    /// The origin of the test's calls.
    origin: Origin,
    agents: BTreeMap<AgentRef, Arc<AgentRows>>,
    /// Views of the turns that are running or waiting.
    seen: BTreeMap<AgentRef, Arc<Mutex<Seen>>>,
    last_turn_bytes: usize,
    /// Sends that have not been delivered, by due time and order of sending.
    sends: BTreeMap<(u64, u64), (MessageId, Target, Origin)>,
    sent: u64,
    schedules: Schedules,
    promises: Promises,
    waits: Waits,
    failed_sends: Vec<FailedSend>,
    refused_sends: Vec<FailedSend>,
    topics: Topics,
    expiry: Expiry,
    limits: BTreeMap<String, Arc<tokio::sync::Semaphore>>,
}

/// A send or a record whose turn failed or refused.
#[derive(Clone, Debug, PartialEq)]
pub struct FailedSend {
    /// The receiver.
    pub agent: AgentRef,
    /// The name of the method, as in the `.proto`, or `$record` for a record that can't be decoded.
    pub method: String,
    /// The refusal or the failure.
    pub error: CallError,
}

impl TestGrid {
    /// Creates a grid with these agent types: `TestGrid::new([account()])`.
    ///
    /// # Panics
    ///
    /// Panics if a type declares an invalid topic, index or subscription. A region node would refuse to start.
    pub fn new(types: impl IntoIterator<Item = AgentType>) -> Self {
        Self::with_host(types.into_iter().fold(NativeHost::new(), NativeHost::with))
    }

    /// Creates a grid that runs agents on any [`AgentHost`]. Panics like [`TestGrid::new`].
    pub fn with_host(host: impl AgentHost) -> Self {
        Self::try_with_host(host).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Like [`TestGrid::with_host`], but returns the text of an invalid declaration.
    #[doc(hidden)] // For afdg-worker.
    pub fn try_with_host(host: impl AgentHost) -> Result<Self, String> {
        let mut types = host.types();
        // Only the newest version of each type runs, so a search by name has to find that one.
        types.sort_by_key(|description| std::cmp::Reverse(description.version));
        let state = State {
            now_ms: NOW_MS_DEFAULT,
            seed: 0,
            messages: 0,
            origin: Origin::EMPTY,
            agents: BTreeMap::new(),
            seen: BTreeMap::new(),
            last_turn_bytes: 0,
            sends: BTreeMap::new(),
            sent: 0,
            schedules: Schedules::default(),
            promises: Promises::default(),
            waits: Waits::default(),
            failed_sends: Vec::new(),
            refused_sends: Vec::new(),
            topics: Topics::new(&types)?,
            expiry: Expiry::new(&types)?,
            limits: BTreeMap::new(),
        };
        Ok(Self {
            transactions: types
                .iter()
                .map(|one| Declarations::transactions(&one.name, &one.descriptors))
                .collect(),
            types: types.into(),
            host: Arc::new(host),
            state: Arc::new(Mutex::new(state)),
            outputs: Outputs::new(0, |_, _| {}),
            one_message: Arc::default(),
        })
    }

    /// Returns the current time, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.state().now_ms
    }

    /// Lets `time` pass. Delivers each delayed send and each message of a schedule at its due time, including those
    /// that handlers create meanwhile.
    pub async fn advance(&self, time: Duration) {
        let _one_message = self.one_message.lock().await;
        let end_ms = self.now_ms().saturating_add(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        self.deliver().await;
        while self.now_ms() < end_ms {
            let due_ms = self.state().first_due_ms();
            let due_ms = due_ms.into_iter().chain(self.state().promises.first_deadline_ms()).min();
            self.set_now_ms(due_ms.map_or(end_ms, |due_ms| due_ms.min(end_ms)));
            self.deliver().await;
        }
    }

    /// Sets the time of later turns, in milliseconds since the Unix epoch. Delivers nothing, as during an outage: due
    /// times of schedules count as [missed](crate::Missed).
    pub fn set_now_ms(&self, now_ms: u64) {
        let mut state = self.state();
        state.now_ms = now_ms;
        state.expire();
    }

    /// Sets the seed for the random numbers of later turns.
    pub fn set_seed(&self, seed: u64) {
        self.state().seed = seed;
    }

    /// Sets the [identity](crate::Context::caller) and the [metadata](crate::Context::metadata) of later calls:
    /// `grid.set_caller(Some("cert:alice"), &[("language", "ja")])`. Fails if they exceed the grid's limits.
    pub fn set_caller(&self, caller: Option<&str>, metadata: &[(&str, &str)]) -> Result<(), GridError> {
        let metadata = metadata.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
        self.state().origin = Origin::new(caller.map(Into::into), metadata.collect())?;
        Ok(())
    }

    /// Gives the current [caller](TestGrid::set_caller) these [claims](crate::Context::claims), as in
    /// `grid.set_claims(&[("org", "acme"), ("role", "editor"), ("role", "viewer")])`. Fails if they exceed the grid's limits.
    pub fn set_claims(&self, claims: &[(&str, &str)]) -> Result<(), GridError> {
        let mut by_name = afdg_types::access::Claims::new();
        for &(name, value) in claims {
            by_name.entry(name.to_owned()).or_default().push(value.to_owned());
        }
        let mut state = self.state();
        state.origin = state.origin.with_claims(&by_name)?;
        Ok(())
    }

    /// Calls an agent as a client would. Before returning, delivers sends until none is due.
    pub async fn call<R: Message + Default>(&self, call: Call<R>) -> Result<R, CallError> {
        self.start(call).await.result()
    }

    /// Delivers all sends that are due, for example after [`TestGrid::set_now_ms`].
    pub async fn deliver_due(&self) {
        let _one_message = self.one_message.lock().await;
        self.deliver().await;
    }

    /// Checks that the newest code could continue a waiting message. `saved` is the output of `afdg message save`.
    ///
    /// The handler runs up to its wait, and gets the recorded data and results. Only actions that are not recorded run.
    ///
    /// # Errors
    ///
    /// `REQUEST_MALFORMED` if the text is no saved message. `INTERNAL` with the reason if the handler departs from it.
    pub async fn replay(&self, saved: &str) -> Result<(), GridError> {
        let saved = SavedWorkflow::from_text(saved).map_err(|error| GridError::malformed("saved", error))?;
        let _one_message = self.one_message.lock().await;
        replay(&*self.host, saved, None).await.map_err(|why| GridError::new(Reason::Internal, why))
    }

    /// Returns the number of sends that are not yet due. Named sends are among the [schedules](TestGrid::schedules).
    pub fn sends_waiting(&self) -> usize {
        self.state().sends.len()
    }

    /// Returns the names of the agent's schedules, each with its next due time in milliseconds
    /// since the Unix epoch.
    pub fn schedules(&self, agent: &AgentRef) -> Vec<(String, u64)> {
        self.state().schedules.of(agent)
    }

    /// Removes and returns the failed sends, in the order in which they failed. A grid would make them dead letters, most
    /// of them after retries.
    pub fn take_failed_sends(&self) -> Vec<FailedSend> {
        std::mem::take(&mut self.state().failed_sends)
    }

    /// Removes and returns the sends that have ended with a [final](crate::AgentError::into_final) refusal. A grid would
    /// neither retry them nor keep them as dead letters.
    pub fn take_refused_sends(&self) -> Vec<FailedSend> {
        std::mem::take(&mut self.state().refused_sends)
    }

    async fn deliver(&self) {
        loop {
            self.resume_waiting().await;
            self.state().expire();
            let Some((message_id, target, origin)) = self.next_due() else { return };
            let (grid, agent, method) = (self.clone(), target.agent.clone(), target.method.clone());
            let message = async move {
                if let Err(error) = grid.run(message_id, target, origin, Vec::new()).await {
                    grid.state().add_failed(FailedSend { agent, method, error });
                }
            };
            self.drive(Box::pin(message)).await;
        }
    }

    fn next_due(&self) -> Option<(MessageId, Target, Origin)> {
        let mut state = self.state();
        loop {
            let first = state.sends.first_key_value().map(|((due_ms, _), _)| *due_ms);
            let schedule = state.schedules.first_due_ms().filter(|due_ms| *due_ms <= state.now_ms);
            match (first, schedule) {
                (_, Some(due_ms)) if first.is_none_or(|first| due_ms <= first) => state.fire_schedule(),
                (Some(first), _) if first <= state.now_ms => break,
                _ => return None,
            }
        }
        state.sends.pop_first().map(|(_, send)| send)
    }

    /// Returns all items of an agent's entity as JSON. The list is empty if there is no such entity.
    pub async fn items(
        &self,
        agent: &AgentRef,
        entity: &str,
    ) -> Result<Vec<serde_json::Value>, inspect::InspectError> {
        let (mut items, mut next) = (Vec::new(), Some(0));
        while let Some(first) = next {
            let page = inspect::items(self.view(agent), entity, first, u32::MAX).await?;
            items.extend(page.items);
            next = page.next;
        }
        Ok(items)
    }

    /// Returns all items of an agent's entity as they are stored.
    #[doc(hidden)] // For afdg-worker.
    pub async fn stored_items(
        &self,
        agent: &AgentRef,
        entity: &str,
    ) -> Result<Vec<Bytes>, inspect::InspectError> {
        let (store, entity) = (Store::new(self.view(agent), TurnBounds::default()), EntityKey::new(entity)?);
        let (head, mut items) = (store.head(entity).await?, Vec::new());
        while let Some(run) = list::run_at(&store, entity, &head, items.len() as u64).await? {
            items.extend(run);
        }
        Ok(items)
    }

    /// Returns a view of an agent's committed rows, for [`inspect`]. Calls through this view are refused.
    pub fn view(&self, agent: &AgentRef) -> Arc<dyn TurnView> {
        let rows = self.state().agents.get(agent).cloned().unwrap_or_default();
        view_of(rows)
    }

    /// Returns the bytes of rows, keys included, that the last completed turn wrote. A region would
    /// replicate this amount.
    pub fn last_turn_bytes(&self) -> usize {
        self.state().last_turn_bytes
    }

    async fn run_turn(
        &self,
        message_id: MessageId,
        target: Target,
        origin: Origin,
        chain: Vec<AgentRef>,
        resumptions: u64,
    ) -> Result<(Bytes, Option<Box<Suspension>>), CallError> {
        let position = self.types.iter().position(|known| known.name == target.agent.agent_type());
        if position.is_some_and(|position| self.transactions[position].contains(&target.method))
            && !chain.contains(&target.agent)
        {
            return Ok((Box::pin(self.run_transaction(message_id, target, origin, chain)).await?, None));
        }
        let ended = self.run_handler(message_id, target, origin, chain, resumptions, None).await?;
        self.state().commit(ended)
    }

    async fn run_handler(
        &self,
        message_id: MessageId,
        target: Target,
        origin: Origin,
        mut chain: Vec<AgentRef>,
        resumptions: u64,
        transaction: Option<&Arc<Transaction>>,
    ) -> Result<EndedTurn, CallError> {
        let Target { agent, method, request } = target;
        let is_inner = chain.contains(&agent) && self.lets_in(agent.agent_type());
        check_chain(&chain, &agent, is_inner)?;
        chain.push(agent.clone());
        let read_only = self.reads_only(agent.agent_type(), &method) == Some(true);
        let holds_agent = !is_inner && !read_only;
        if holds_agent {
            self.wait_until_free(&agent).await;
        }
        self.state().schedules.begin_turn(message_id).map_err(CallError::Grid)?;
        let changed = transaction.and_then(|transaction| transaction.rows_of(&agent));
        let (now_ms, seed, rows) = {
            let state = self.state();
            let rows = changed.or_else(|| state.agents.get(&agent).cloned()).unwrap_or_default();
            (state.now_ms, state.seed ^ low_half(message_id) ^ resumptions, rows)
        };
        let turn = Turn {
            agent: agent.clone(),
            method,
            message_id,
            parent: message_id,
            request,
            now_ms,
            seed: seed.into(),
            read_only,
            bounds: TurnBounds::default(),
            version: None,
            origin: origin.clone(),
        };
        let caller = Caller {
            grid: self.clone(),
            agent: agent.clone(),
            message_id,
            origin: origin.clone(),
            chain,
            is_inner,
            transaction: transaction.cloned(),
            one_call: Default::default(),
            resets: Arc::default(),
            is_busy: Default::default(),
        };
        let resets = Arc::clone(&caller.resets);
        let seen = Arc::new(Mutex::new(Seen { rows, reads: ReadSet::default() }));
        let view = Arc::new(TestView { seen: Arc::clone(&seen), caller: Some(caller) });
        let held = holds_agent.then(|| Held::new(self, &agent, seen));
        let output = self.host.run(turn, view).await;
        drop(held);
        let output = output.map_err(|failure| CallError::Grid(GridError::from(&failure)))?;
        let resets = std::mem::take(&mut *resets.lock());
        Ok(EndedTurn { agent, message_id, origin, now_ms, output, resets })
    }

    fn lets_in(&self, agent_type: &str) -> bool {
        let lets_in = |known: &TypeDescription| known.reentrancy == Reentrancy::CallChain;
        self.types.iter().find(|known| known.name == agent_type).is_some_and(lets_in)
    }

    /// Returns `None` if there is no such method.
    fn reads_only(&self, agent_type: &str, method: &str) -> Option<bool> {
        let known = self.types.iter().find(|known| known.name == agent_type)?;
        Some(known.methods.iter().find(|known| known.name == method)?.read_only)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Handlers never run while the lock is held, so their panics can't leave the state inconsistent.
        self.state.lock()
    }
}

impl State {
    /// Applies the effects of a turn, all or none of them.
    fn commit(&mut self, turn: EndedTurn) -> Result<(Bytes, Option<Box<Suspension>>), CallError> {
        let EndedTurn { agent, message_id, origin, now_ms, output, resets } = turn;
        let response = output.reply.map_err(CallError::Agent)?;
        let outer = self.seen.get(&agent).cloned();
        if let Some(outer) = &outer
            && let Some(key) = outer.lock().reads.changed_by(&output.writes)
        {
            let text = format!(
                "the message has entered {agent} while a turn of it waits, and would have changed the entity '{}', \
                 which that turn has read",
                entity_of(key)
            );
            return Err(CallError::grid(Reason::ReentrantConflict, text));
        }
        let records = self.topics.records_of_turn(&agent, output.records).map_err(CallError::Grid)?;
        let changed = self.schedules.change(&agent, output.schedules, &origin, now_ms);
        changed.map_err(|failure| CallError::Grid(GridError::from(&failure)))?;
        for record in records {
            self.append(record, now_ms);
        }
        self.waits.wake(&agent, &completed_names(&output.writes));
        resets.into_iter().for_each(|reset| self.waits.keep(&agent, message_id, reset));
        if !output.writes.is_empty() {
            self.expiry.note_change(&agent, self.now_ms);
        }
        let rows = self.agents.entry(agent).or_default();
        let bytes = apply(Arc::make_mut(rows), output.writes);
        if let Some(outer) = outer {
            outer.lock().rows = Arc::clone(rows);
        }
        self.last_turn_bytes = bytes;
        for TurnSend { ordinal, agent, method, request, delay_ms } in output.sends {
            self.sent += 1;
            let place = (now_ms.saturating_add(delay_ms), self.sent);
            let target = Target { agent, method, request };
            self.sends.insert(place, (MessageId::of_send(message_id, ordinal), target, origin.clone()));
        }
        Ok((response, output.suspension))
    }

    fn add_failed(&mut self, send: FailedSend) {
        match &send.error {
            CallError::Agent(error) if error.is_final() => self.refused_sends.push(send),
            // A turn has cancelled the message's schedule.
            CallError::Grid(error) if error.reason == Reason::MessageCancelled => {}
            _ => self.failed_sends.push(send),
        }
    }

    fn first_due_ms(&self) -> Option<u64> {
        let send = self.sends.keys().next().map(|(due_ms, _)| *due_ms);
        send.into_iter().chain(self.schedules.first_due_ms()).min()
    }

    fn fire_schedule(&mut self) {
        for (due_ms, id, target, origin) in self.schedules.fire_first(self.now_ms) {
            self.sent += 1;
            self.sends.insert((due_ms, self.sent), (id, target, origin));
        }
    }
}

/// An agent that a turn holds. Frees the agent also if the turn's caller drops the turn.
struct Held<'a> {
    grid: &'a TestGrid,
    agent: &'a AgentRef,
}

impl<'a> Held<'a> {
    fn new(grid: &'a TestGrid, agent: &'a AgentRef, seen: Arc<Mutex<Seen>>) -> Self {
        grid.state().seen.insert(agent.clone(), seen);
        Self { grid, agent }
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.grid.state().seen.remove(self.agent);
    }
}

/// Applies a turn's writes to the rows, as a region would, and returns the number of bytes written.
pub(crate) fn apply(rows: &mut AgentRows, writes: Vec<RowWrite>) -> usize {
    let (mut bytes, mut cleared) = (0, Vec::new());
    for write in writes {
        bytes += match write {
            RowWrite::Put(key, row) => {
                let value = row.encode();
                let bytes = key.len() + value.len();
                rows.insert(key, value);
                bytes
            }
            RowWrite::Delete(key) => {
                rows.remove(&key);
                key.len()
            }
            RowWrite::DropPrefix { prefix, head } => {
                rows.retain(|key, _| !key.starts_with(&prefix));
                cleared.extend(head);
                prefix.len()
            }
        };
    }
    for head in cleared {
        rows.remove(&head);
    }
    bytes
}

fn check_chain(chain: &[AgentRef], called: &AgentRef, enters: bool) -> Result<(), CallError> {
    let (reason, what) = if chain.contains(called) && !enters {
        (Reason::CallCycle, "the call would close a cycle of agents that wait for each other")
    } else if chain.len() >= CALL_CHAIN_AGENTS_MAX {
        (Reason::CallChainTooLong, "too many agents wait for one another")
    } else {
        return Ok(());
    };
    let chain: Vec<&str> = chain.iter().chain([called]).map(AgentRef::as_str).collect();
    Err(CallError::grid(reason, format!("{what}: {}", chain.join(" -> "))))
}

fn low_half(id: MessageId) -> u64 {
    id.as_bytes()[8..].iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}
