//! Carries out the effects of one leadership.

use super::{
    NodeContext, ReplyTo,
    delivery::deliver,
    event::{Event, Question},
    rows::{Batch, RowReader},
    turns::{RunningRead, RunningTask},
    verdicts,
};
use crate::{
    executor::{
        calls::cancel_call,
        promise_check,
        tenure::Tenure,
        turn_handle::{TurnEvent, TurnHandle, TurnProgress},
        view::AgentRows,
    },
    fail_points::{Moment, steps},
    store::replica::RegionReplica,
    topics::partitions,
};
use afdg_region_leader::{
    CheckPromise, Compaction, Effect, Input, Known, OperatorCommand, ReadRows, Role, RowsRead, Signal,
    Ticket, TurnEnd, TurnNumber,
};
use afdg_region_machine::{Command, Op, OpOutcome, Outcome, table::owned_rows::OwnedRows};
use afdg_replication::{RowStore, WriteError};
use afdg_router::{OutgoingMessage, Router};
use afdg_runtime::{OnEnd, in_order, next_of};
use afdg_types::{
    AgentRef, CallError, Cancel, Control, GridError, MessageId, NodeId, Reason, RegionId, Rows,
    timeline::Timeline, topics::PartitionId,
};
use futures::{future::BoxFuture, stream::FuturesOrdered};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    task::JoinSet,
    time::Instant,
};

/// Timeout for finding the region of a control message.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Messages whose end is awaited at the same time, per unit of the region. Each counts as one of the router's messages in flight.
const AWAITED_MAX: usize = 1_024;
/// Time after which a message without a result gives its permit to the next one. Some have no result for days.
const AWAIT_TIME: Duration = Duration::from_secs(1);

/// Everything of a leadership that is not the leader's state. Dropping it aborts all running turns.
pub struct EffectRunner {
    region: RegionId,
    term: u64,
    leadership: u64,
    replica: RegionReplica,
    tenure: Arc<Tenure>,
    /// The rows of the leadership's slots.
    owned: OwnedRows<Arc<RowStore>>,
    here: Arc<NodeContext>,
    events: mpsc::UnboundedSender<Event>,
    turn_events: mpsc::UnboundedSender<TurnEvent>,
    turns: BTreeMap<TurnNumber, Box<RunningTask>>,
    reads: BTreeMap<TurnNumber, RunningRead>,
    /// Each waits for the end of a message to another agent.
    awaited: JoinSet<()>,
    awaited_permits: Arc<Semaphore>,
    compactions: JoinSet<()>,
    promise_checks: JoinSet<()>,
    /// Each asks for the verdict of a transaction, or tells one.
    verdicts: JoinSet<()>,
    /// Entries in flight, oldest first. With fail points, also their operations.
    entries: FuturesOrdered<BoxFuture<'static, Result<Outcome, WriteError>>>,
    operations: VecDeque<Vec<Op>>,
    rows: RowReader,
    last_ticket: Ticket,
    commands: BTreeMap<Ticket, oneshot::Sender<bool>>,
    finds: BTreeMap<Ticket, oneshot::Sender<Option<Known>>>,
    offers: BTreeMap<Ticket, oneshot::Sender<Result<u32, GridError>>>,
}

/// What the owner has to do after an effect.
#[allow(clippy::large_enum_variant)] // never stored
pub enum After {
    Nothing,
    /// Hand over the result to the leader.
    Handle(Input<ReplyTo>),
    /// The leader's state can't be relied on.
    StartOver(&'static str),
    /// This node's storage can't be read.
    StorageFailed(String),
}

impl EffectRunner {
    pub fn new(
        region: RegionId,
        (term, leadership): (u64, u64),
        (replica, tenure): (RegionReplica, Arc<Tenure>),
        here: NodeContext,
        events: mpsc::UnboundedSender<Event>,
        turn_events: mpsc::UnboundedSender<TurnEvent>,
        scale: afdg_types::limits::LimitScale,
    ) -> Self {
        Self {
            region,
            term,
            leadership,
            owned: OwnedRows::new(Arc::clone(replica.rows()), tenure.ownership().slots()),
            replica,
            tenure,
            here: Arc::new(here),
            events,
            turn_events,
            turns: BTreeMap::new(),
            reads: BTreeMap::new(),
            awaited: JoinSet::new(),
            awaited_permits: Arc::new(Semaphore::new(scale.of(AWAITED_MAX))),
            compactions: JoinSet::new(),
            promise_checks: JoinSet::new(),
            verdicts: JoinSet::new(),
            entries: FuturesOrdered::new(),
            operations: VecDeque::new(),
            rows: RowReader::default(),
            last_ticket: 0,
            commands: BTreeMap::new(),
            finds: BTreeMap::new(),
            offers: BTreeMap::new(),
        }
    }

    /// Carries out an effect. `leader` is the region's leader if it is another node.
    pub fn carry_out(&mut self, effect: Effect<ReplyTo>, leader: Option<NodeId>) -> After {
        match effect {
            Effect::Reply { to, result } => to.reply(result, leader),
            Effect::StartTurn(start) => {
                let (number, agent) = (start.number, start.turn.agent.clone());
                let outer = match start.role {
                    Role::Inner { outer } => self.turns.get(&outer).map(Box::as_ref),
                    Role::New | Role::Recorded => None,
                };
                let rows = self.rows_of(&agent);
                let task = RunningTask::start(&self.here, self.handle_of(agent, number), rows, *start, outer);
                self.turns.insert(number, Box::new(task));
            }
            Effect::StartRead(start) => {
                let (number, rows) = (start.number, self.rows_of(&start.turn.agent));
                let (leadership, events) = (self.leadership, self.events.clone());
                let tenure = Arc::clone(&self.tenure);
                let read =
                    RunningRead::start(&self.here, (rows, tenure), *start, move |waited, again, error| {
                        let input = Input::ReadEnded { read: number, waited, again, error };
                        let _ = events.send(Event::Input { leadership, input });
                    });
                self.reads.insert(number, read);
            }
            Effect::TurnRecorded { turn } => {
                // The turn may have been given up.
                if let Some(task) = self.turns.get_mut(&turn) {
                    task.recorded();
                }
            }
            Effect::AttemptBegun { turn, attempt } => {
                if let Some(task) = self.turns.get_mut(&turn) {
                    task.attempt_begun(attempt);
                }
            }
            Effect::AskVerdict { agent, attempt } => {
                let router = Arc::clone(&self.here.router);
                self.exchange_verdict(async move {
                    Input::VerdictLearned {
                        agent,
                        attempt: attempt.id,
                        verdict: verdicts::ask(&router, &attempt).await,
                    }
                });
            }
            Effect::Resolve { agent, attempt, parts } => {
                let router = Arc::clone(&self.here.router);
                self.exchange_verdict(async move {
                    verdicts::resolve(&router, &agent, attempt, parts).await;
                    Input::Resolved { agent, attempt }
                });
            }
            Effect::PromiseCompleted { turn } => {
                if let Some(task) = self.turns.get(&turn) {
                    task.promise_completed();
                }
            }
            Effect::CheckPromise(check) => self.check_promise(check),
            Effect::AbortTurn { turn } => drop(self.turns.remove(&turn)),
            Effect::StopTurn { turn, error } => {
                if let Some(task) = self.turns.get_mut(&turn) {
                    task.stop(error);
                }
            }
            Effect::InnerTurnsCommitted { outer, number } => {
                if let Some(task) = self.turns.get(&outer) {
                    task.inner_turns_committed(number);
                }
            }
            Effect::Propose(command) => return self.propose(command),
            Effect::ReadRows(request) => {
                if let Some(request) = self.rows.inline(request) {
                    let started = Instant::now();
                    let rows_max = request.rows_max();
                    let rows = request.read(&self.owned);
                    self.rows.record(started.elapsed(), rows_max);
                    return match rows {
                        Ok(rows) => After::Handle(Input::RowsRead(rows)),
                        Err(error) => After::StorageFailed(error.to_string()),
                    };
                }
                self.read_batch();
            }
            Effect::Compact(compaction) => self.compact(compaction),
            Effect::ExpireTombstones { partition, until_ms } => self.expire_tombstones(partition, until_ms),
            Effect::Deliver { lane, numbers, oldest_ms } => {
                let (rows, router) = (Arc::clone(self.replica.rows()), Arc::clone(&self.here.router));
                let (events, leadership, fail_points) =
                    (self.events.clone(), self.leadership, self.here.fail_points);
                let tracer = self.here.world.tracer.clone();
                self.here.tasks.spawn("deliver", OnEnd::PanicStopsServer, async move {
                    let delivery =
                        deliver(rows.as_ref(), &router, &tracer, fail_points, &lane, numbers, oldest_ms)
                            .await;
                    let event = match delivery {
                        Ok(delivery) => {
                            Event::Input { leadership, input: Input::Delivered { lane, delivery } }
                        }
                        Err(error) => Event::StorageFailed { why: error.to_string() },
                    };
                    let _ = events.send(event);
                });
            }
            Effect::Signal { agent, message_id, signal } => self.send_signal(agent, message_id, signal),
            Effect::AwaitEnd { agent, message_id } => self.await_end(agent, message_id),
            Effect::ConfirmLead => {
                let (replica, events, leadership) =
                    (self.replica.clone(), self.events.clone(), self.leadership);
                tokio::spawn(async move {
                    let is_confirmed = replica.linearize().await.is_ok();
                    let _ = events
                        .send(Event::Input { leadership, input: Input::LeadConfirmed { is_confirmed } });
                });
            }
            Effect::OperatorDone { ticket, is_done } => {
                if let Some(answer) = self.commands.remove(&ticket) {
                    let _ = answer.send(is_done);
                }
            }
            Effect::OfferEnded { ticket, result } => {
                if let Some(answer) = self.offers.remove(&ticket) {
                    let _ = answer.send(result);
                }
            }
            Effect::Found { ticket, known } => {
                if let Some(answer) = self.finds.remove(&ticket) {
                    let _ = answer.send(known);
                }
            }
            Effect::StorageFailed { why } => return After::StorageFailed(why),
            Effect::StartOver { why } => return After::StartOver(why),
        }
        After::Nothing
    }

    fn handle_of(&self, agent: AgentRef, number: TurnNumber) -> TurnHandle {
        let (leadership, origin, events) = (self.leadership, self.here.started, self.turn_events.clone());
        TurnHandle { leadership, agent, number, origin, events }
    }

    fn rows_of(&self, agent: &AgentRef) -> AgentRows {
        AgentRows {
            region: self.region,
            agent: agent.clone(),
            rows: Arc::clone(self.replica.rows()),
            cache: Arc::clone(&self.here.storage.cache),
        }
    }

    fn send_signal(&self, agent: AgentRef, id: MessageId, signal: Signal) {
        let router = Arc::clone(&self.here.router);
        let control = match signal {
            Signal::Cancel(Cancel::Turn) => {
                tokio::spawn(async move { cancel_call(&router, agent, id).await });
                return;
            }
            Signal::Cancel(cancel) => Control::Cancel(cancel),
            Signal::Probe(probe) => Control::Probe(probe),
            Signal::AskVerdict => Control::AskVerdict,
            Signal::Resolve(verdict) => Control::Resolve(verdict),
        };
        let message = OutgoingMessage::control(agent, id, Instant::now() + SIGNAL_TIMEOUT, control);
        tokio::spawn(async move { router.call(message).await });
    }

    fn exchange_verdict(&mut self, exchange: impl Future<Output = Input<ReplyTo>> + Send + 'static) {
        let (events, leadership) = (self.events.clone(), self.leadership);
        while self.verdicts.try_join_next().is_some() {}
        self.verdicts.spawn(async move {
            let _ = events.send(Event::Input { leadership, input: exchange.await });
        });
    }

    /// Waits until a message to another agent has its result.
    fn await_end(&mut self, agent: AgentRef, message_id: MessageId) {
        let (router, events, leadership) =
            (Arc::clone(&self.here.router), self.events.clone(), self.leadership);
        let permits = Arc::clone(&self.awaited_permits);
        while self.awaited.try_join_next().is_some() {}
        self.awaited.spawn(async move {
            let is_known = loop {
                // The semaphore is never closed.
                let permit = permits.acquire().await;
                let until = Instant::now() + AWAIT_TIME;
                if let Some(is_known) = attach(&router, agent.clone(), message_id, until).await {
                    break is_known;
                }
                drop(permit);
                tokio::time::sleep_until(until).await;
            };
            let input = Input::MessageEnded { agent, message_id, is_known };
            let _ = events.send(Event::Input { leadership, input });
        });
    }

    fn check_promise(&mut self, check: CheckPromise) {
        let (here, events, leadership) = (Arc::clone(&self.here), self.events.clone(), self.leadership);
        while self.promise_checks.try_join_next().is_some() {}
        self.promise_checks.spawn(async move {
            let completion = check.completion;
            let result = promise_check::check(&here.hosted, check).await;
            let _ =
                events.send(Event::Input { leadership, input: Input::PromiseChecked { completion, result } });
        });
    }

    fn compact(&mut self, compaction: Compaction) {
        let (here, replica) = (Arc::clone(&self.here), self.replica.clone());
        let (events, leadership) = (self.events.clone(), self.leadership);
        while self.compactions.try_join_next().is_some() {}
        self.compactions.spawn(async move {
            let propose = |op| hand_over(&events, OperatorCommand::Compact(op));
            let (partition, result) =
                (compaction.partition, partitions::compact(&here, &replica, compaction, propose).await);
            if let Err(error) = &result {
                tracing::warn!(%partition, %error, "a partition can't be compacted; retrying");
            }
            let input = Input::CompactionEnded { partition, has_failed: result.is_err() };
            let _ = events.send(Event::Input { leadership, input });
        });
    }

    fn expire_tombstones(&mut self, partition: PartitionId, until_ms: u64) {
        let (here, replica) = (Arc::clone(&self.here), self.replica.clone());
        let (events, leadership) = (self.events.clone(), self.leadership);
        while self.compactions.try_join_next().is_some() {}
        self.compactions.spawn(async move {
            let propose = |op| hand_over(&events, OperatorCommand::RemoveTombstones(op));
            let expired = partitions::expire(&here, &replica, (partition, until_ms), propose).await;
            // Other regions may be unavailable, which has warnings of its own.
            let has_kept_some = expired.unwrap_or_else(|error| {
                tracing::debug!(%partition, %error, "expired tombstones are not removed yet");
                true
            });
            let _ = events
                .send(Event::Input { leadership, input: Input::ExpiryEnded { partition, has_kept_some } });
        });
    }

    // --- entries ---

    fn propose(&mut self, command: Command) -> After {
        if self.here.fail_points.any() {
            command.ops.iter().for_each(|op| steps::reach(self.here.fail_points, Moment::Before, op));
        }
        let encoded = match command.encode() {
            Ok(encoded) => encoded,
            // Only possible because of a defect. Nothing has been proposed.
            Err(error) => {
                tracing::error!(%error, "an entry could not be encoded");
                return After::StartOver("an entry could not be encoded");
            }
        };
        if self.here.fail_points.any() {
            self.operations.push_back(command.ops);
        }
        let (replica, term) = (self.replica.clone(), self.term);
        let (hops, proposed) = (Arc::clone(&self.here.hops), Instant::now());
        self.entries.push_back(Box::pin(in_order(async move {
            replica.write_in_term(term, encoded).await.inspect(|_| hops.record_commit(proposed.elapsed()))
        })));
        After::Nothing
    }

    pub fn has_entries_in_flight(&self) -> bool {
        !self.entries.is_empty()
    }

    /// Waits for the outcome of the oldest entry in flight. Never returns while there is none.
    pub async fn next_entry(&mut self) -> Result<Outcome, WriteError> {
        match self.entries.is_empty() {
            false => match next_of(&mut self.entries).await {
                Some(outcome) => outcome,
                None => std::future::pending().await,
            },
            true => std::future::pending().await,
        }
    }

    /// The outcomes of the oldest entry's operations are known.
    pub fn entry_applied(&mut self, outcomes: &[OpOutcome]) {
        for (op, outcome) in self.operations.pop_front().iter().flatten().zip(outcomes) {
            if steps::is_done(outcome) {
                steps::reach(self.here.fail_points, Moment::After, op);
            }
        }
    }

    // --- rows ---

    fn read_batch(&mut self) {
        let Some(requests) = self.rows.next_batch() else { return };
        let (rows, threads) = (self.owned.clone(), Arc::clone(&self.here.world.threads));
        let (events, leadership) = (self.events.clone(), self.leadership);
        self.here.tasks.spawn("read-rows", OnEnd::PanicStopsServer, async move {
            let read_all = move || {
                let (started, rows_max) = (Instant::now(), requests.iter().map(ReadRows::rows_max).sum());
                let rows = requests.into_iter().map(|request| request.read(&rows)).collect();
                Batch { rows, rows_max, elapsed: started.elapsed() }
            };
            let event = match afdg_runtime::blocking(&threads, read_all).await {
                Ok(batch) => Event::RowsRead { leadership, batch },
                Err(error) => Event::StorageFailed { why: error.to_string() },
            };
            let _ = events.send(event);
        });
    }

    /// Another thread has read rows. Returns them.
    pub fn batch_read(&mut self, batch: Batch) -> Result<Vec<RowsRead>, String> {
        let rows = batch.rows.map_err(|error| error.to_string())?;
        self.rows.record(batch.elapsed, batch.rows_max);
        self.rows.batch_ended();
        self.read_batch();
        Ok(rows)
    }

    // --- turns ---

    /// Returns the leader's input for an event of a turn. `is_disk_full` tells whether turns that add data are refused.
    pub fn turn_event(&mut self, event: TurnEvent, is_disk_full: bool) -> Option<Input<ReplyTo>> {
        let TurnEvent { agent, turn, event, .. } = event;
        Some(match event {
            TurnProgress::WantsRecord { step, recorded } => {
                self.turns.get_mut(&turn)?.wait_for_record(recorded);
                match step {
                    Some(step) => Input::TurnWantsStep { turn, suspends: step.suspends, op: step.op },
                    None => Input::TurnWantsRecord { agent, turn },
                }
            }
            TurnProgress::WantsAttempt(begun) => {
                self.turns.get_mut(&turn)?.wait_for_attempt(begun);
                Input::TurnWantsAttempt { agent, turn }
            }
            TurnProgress::CallStarted { ordinal, call } => Input::CallStarted { agent, turn, ordinal, call },
            TurnProgress::CallEnded { ordinal } => Input::CallEnded { agent, turn, ordinal },
            TurnProgress::Ended { result, waited, ended } => {
                let task = self.turns.remove(&turn)?;
                let rows = is_disk_full.then(|| self.replica.rows().as_ref() as &dyn Rows);
                let end = task.end(&self.here, turn, result, (waited, self.here.elapsed_at(ended)), rows);
                Input::TurnEnded { agent, turn, end }
            }
        })
    }

    /// Returns the events of a running turn: see [`RunningTask::timeline`].
    pub fn timeline(&self, turn: TurnNumber) -> Timeline {
        self.turns.get(&turn).map(|task| task.timeline()).unwrap_or_default()
    }

    /// Gives up turns whose handlers occupy a thread for too long. Their own time limit has no effect, because they never
    /// wait. The thread remains occupied until the handler ends.
    pub fn give_up_exceeded(&mut self) -> Vec<Input<ReplyTo>> {
        let overdue = self.turns.iter().filter_map(|(turn, task)| Some((*turn, task.overdue()?)));
        let overdue: Vec<_> = overdue.collect();
        let turns = overdue.into_iter().filter_map(|(turn, result)| {
            let task = self.turns.remove(&turn)?;
            let agent = task.agent.clone();
            tracing::warn!(%agent, ?result, "a handler computes without waiting and keeps a thread");
            let now = self.here.now().elapsed();
            let end: TurnEnd = task.end(&self.here, turn, result, (Duration::ZERO, now), None);
            Some(Input::TurnEnded { agent, turn, end })
        });
        let mut inputs: Vec<_> = turns.collect();
        let reads = self.reads.iter().filter(|(_, read)| read.give_up_if_exceeded());
        inputs.extend(reads.map(|(read, running)| Input::ReadEnded {
            read: *read,
            waited: Duration::ZERO,
            again: None,
            error: running.timed_out().err().map(Box::new),
        }));
        inputs
    }

    /// A read-only turn has ended.
    pub fn read_ended(&mut self, read: TurnNumber) {
        self.reads.remove(&read);
    }

    // --- questions ---

    /// Returns the ticket of an operator's command.
    pub fn command(&mut self, answer: oneshot::Sender<bool>) -> Ticket {
        self.last_ticket += 1;
        self.commands.insert(self.last_ticket, answer);
        self.last_ticket
    }

    /// Returns the ticket of an offer of records.
    pub fn offer(&mut self, answer: oneshot::Sender<Result<u32, GridError>>) -> Ticket {
        self.last_ticket += 1;
        self.offers.insert(self.last_ticket, answer);
        self.last_ticket
    }

    /// Returns the ticket of a search for a message.
    pub fn find(&mut self, answer: oneshot::Sender<Option<Known>>) -> Ticket {
        self.last_ticket += 1;
        self.finds.insert(self.last_ticket, answer);
        self.last_ticket
    }
}

/// Waits for a message's result until `deadline`. Returns `Some(true)` if the message has a result, `Some(false)` if the
/// receiver's region does not know the message, and `None` if neither is certain yet.
async fn attach(router: &Router, agent: AgentRef, id: MessageId, deadline: Instant) -> Option<bool> {
    let message = OutgoingMessage::control(agent, id, deadline, Control::Attach);
    match router.call(message).await {
        Ok(_) | Err(CallError::Agent(_)) => Some(true),
        Err(CallError::Grid(error)) => match error.reason {
            Reason::NotFound | Reason::UnknownType => Some(false),
            Reason::DeadlineExceeded
            | Reason::DeadlineOutcomeUnknown
            | Reason::Overloaded
            | Reason::TurnStuck => None,
            // The message's own result.
            _ => Some(true),
        },
    }
}

/// Hands a task's operation to the leader, which answers `true` once it is applied.
fn hand_over(events: &mpsc::UnboundedSender<Event>, command: OperatorCommand) -> oneshot::Receiver<bool> {
    let (answer, is_applied) = oneshot::channel();
    let _ = events.send(Event::Question(Question::Command { command, answer }));
    is_applied
}
