//! The leader's state, and the dispatch of inputs.
//!
//! | file | rules |
//! | --- | --- |
//! | `messages` | a message is admitted, looked up, and enters its agent's queue or the inbox |
//! | `turns` | turns start and end |
//! | `decision` | an ended turn is committed, suspended, retried, rejected or stuck |
//! | `failed_sends` | a send that has failed is retried, or becomes a dead letter |
//! | `releases` | turns of apps wait for their release, and keep it from being retired |
//! | `stuck` | recorded turns that can't finish block their agents |
//! | `pauses` | calls to paused handlers are refused, and sends wait |
//! | `topics` | records are placed in partitions, and old ones are deleted or compacted |
//! | `definitions` | the catalog's subscriptions and indexes are copied, and the rows follow them |
//! | `subscriptions` | offered records enter the inbox |
//! | `steps` | actions, promises and waits are recorded, and messages are suspended |
//! | `promises` | completions of promises are checked and proposed |
//! | `wakes` | suspended messages and failed sends become due before their time |
//! | `timelines` | what operators see of an ended turn |
//! | `commits` | operations are applied: replies are sent, and sends leave |
//! | `due` | what happens at a set time: delayed sends, retries, deliveries, schedules |
//! | `waits` | turns that wait for calls: re-entrant messages, deadlocks, cancelled calls |
//! | `transactions` | turns whose effects are postponed, and committed together |
//! | `finished` | the stored timelines of workflows that have ended |
//! | `deletions` | the messages and replies of deleted agents are erased |
//! | `expiry` | agents without changes are marked and deleted |
//! | `requests` | read-only calls, attached callers, housekeeping |
//! | `output` | the effects of an ended turn, and their conversion to the types of the log |
//! | `operators` | operators' commands |
//! | `views` | what operators and metrics see |
//! | `validate` | the counters agree with the state |

mod commits;
mod decision;
mod definitions;
mod deletions;
mod due;
mod expiry;
mod failed_sends;
mod finished;
mod messages;
mod operators;
mod output;
mod pauses;
mod promises;
mod releases;
mod requests;
mod shares;
mod steps;
mod stuck;
mod subscriptions;
mod timelines;
mod topics;
mod transactions;
mod turns;
mod validate;
mod views;
mod waits;
mod wakes;

pub use requests::turn_of_read;
pub(crate) use subscriptions::Part;
pub use subscriptions::subscribed_type;
pub(crate) use transactions::{CommittedPart, CommittedTransaction, Resolution};
pub use views::{
    ActiveTurn, Activity, AgentState, BlockedAgent, LiveMessage, LiveMessages, LiveState, Measures,
    MessageView, Wanted,
};
pub use waits::CYCLE_BROKEN;

use crate::{
    admission::Admission,
    agents::Agents,
    callers::{Acceptance, Callers, refuse},
    compactions::Compactions,
    effect::Effect,
    entries::Entries,
    history::History,
    holdings::Holdings,
    inbox::{
        Inbox,
        unfinished::{Deleted, UnfinishedSend},
    },
    input::{Arrival, Cluster, Condition, Input, RowsRead},
    key_ids::Recorded,
    lane::LaneKey,
    load::{Load, NodeLoad},
    lookups::{Lookups, Request},
    message::{Message, SendState},
    now::Now,
    offers::Offers,
    outbox::Outbox,
    partitions::Partitions,
    program::Program,
    promise_checks::PromiseChecks,
    reads::{Read, Reads},
    schedules::Schedules,
    suspensions::Suspensions,
    transactions::{StoredPart, Transactions},
};
use afdg_agent::host::Random;
use afdg_region_machine::table::{
    decisions::Decision, outbox::StoredSend, partitions::Head, recorded_turns::RecordedTurn, restore::Gap,
    schedules::Progress,
};
use afdg_types::{
    AgentRef, CallError, Feature, GridError, MessageId, NodeId, Reason, RegionId, Seed,
    steps::COMPLETE_METHOD, subscriptions::RECORD_METHOD, topics::PartitionId,
};
use bytes::Bytes;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The state of one leadership. It is lost with the lead, and the next leader rebuilds it from the rows.
pub struct Leadership<R> {
    now: Now,
    effects: Vec<Effect<R>>,
    /// The source of the turns' seeds, and of ids.
    random: Random,
    gap: Gap,
    /// An effect has demanded the end of the leadership, and messages may have been dropped without being counted.
    has_failed: bool,
    admission: Admission,
    load: Load,
    lookups: Lookups<R>,
    callers: Callers<R>,
    agents: Agents,
    inbox: Inbox,
    offers: Offers,
    outbox: Outbox,
    schedules: Schedules,
    suspensions: Suspensions,
    transactions: Transactions<R>,
    holdings: Holdings,
    promise_checks: PromiseChecks<R>,
    partitions: Partitions,
    compactions: Compactions,
    expiries: Compactions,
    reads: Reads<R>,
    entries: Entries,
    history: History,
    waits: waits::Waits,
    resumed: pauses::ResumedAgents,
    housekeeping: requests::Housekeeping,
    finished: finished::InFlight,
    /// For each agent, the number of its deletions whose sends to itself are not all found yet.
    deleting: BTreeMap<AgentRef, u32>,
    copy: definitions::DefinitionsCopy,
}

/// What a leadership begins with.
pub struct Start {
    pub region: RegionId,
    pub node: NodeId,
    pub term: u64,
    /// Number of this leadership among those of the term.
    pub leadership: u64,
    /// Random. Determines the seeds of all turns.
    pub seed: Seed,
    pub program: Arc<Program>,
    pub node_load: NodeLoad,
    pub cluster: Cluster,
    pub condition: Condition,
    pub backlog: Backlog,
}

/// What earlier leaders have left to do, as the rows contain it.
#[derive(Debug, Default)]
pub struct Backlog {
    /// Turns that may have called other agents.
    pub recorded_turns: Vec<(AgentRef, RecordedTurn)>,
    /// The parts of transactions, in the order of each agent's turns.
    pub parts: Vec<StoredPart>,
    /// The committed transactions whose participants may not know that, with their roots.
    pub decisions: Vec<(AgentRef, Decision)>,
    pub inbox: Vec<UnfinishedSend>,
    pub outbox: Vec<StoredSend>,
    pub schedules: Vec<(AgentRef, String, Progress)>,
    pub partitions: Vec<(PartitionId, Head)>,
    pub dead_letters: usize,
    /// Ids that routers created before this time may be forgotten, milliseconds since the Unix epoch.
    pub ids_forgotten_until_ms: u64,
    /// The time between the backup and the restore of the region. Empty if it was not restored.
    pub gap: Gap,
    /// Revision of the region's copy of the definitions. 0 if it has none.
    pub definitions_revision: u64,
}

impl<R> Leadership<R> {
    /// Begins to lead. All entries of earlier leaderships must be applied, and no later one may be let in.
    pub fn start(start: Start, now: Now, effects: &mut Vec<Effect<R>>) -> Self {
        let Start { region, node, term, leadership, seed, program, node_load, cluster, condition, backlog } =
            start;
        let admission = Admission::new(region, node, program, backlog.ids_forgotten_until_ms);
        let mut this = Self {
            now,
            effects: Vec::new(),
            random: Random::new(seed),
            gap: backlog.gap,
            has_failed: false,
            admission,
            history: History::new(node_load.clone(), now),
            load: Load::new(node_load, now),
            lookups: Lookups::new(),
            callers: Callers::new(),
            agents: Agents::default(),
            inbox: Inbox::new(backlog.dead_letters),
            offers: Offers::default(),
            outbox: Outbox::new(),
            schedules: Schedules::default(),
            suspensions: Suspensions::new(),
            transactions: Transactions::new(),
            holdings: Holdings::default(),
            promise_checks: PromiseChecks::new(),
            partitions: Partitions::new(&backlog),
            compactions: Compactions::of_segments(),
            expiries: Compactions::of_tombstones(),
            reads: Reads::new(),
            entries: Entries::new(term, leadership, now),
            waits: waits::Waits::default(),
            resumed: BTreeMap::new(),
            housekeeping: requests::Housekeeping::default(),
            finished: finished::InFlight::default(),
            deleting: BTreeMap::new(),
            copy: definitions::DefinitionsCopy::new(backlog.definitions_revision),
        };
        this.offers = Offers::new(this.random.next_u128());
        this.set_cluster(cluster);
        this.admission.set_condition(condition);
        for (agent, name, progress) in backlog.schedules {
            this.schedules.update(&agent, &name.into(), Some(progress));
        }
        this.take_over_transactions(backlog.parts, backlog.decisions);
        this.take_over_inbox(backlog.recorded_turns, backlog.inbox);
        for StoredSend { sender, to, number, bytes } in backlog.outbox {
            this.outbox.add(LaneKey { sender, receiver: to }, number, bytes);
        }
        effects.append(&mut this.effects);
        this
    }

    /// Handles one input. The caller has to carry out the effects in order. After the last input that is available, it has to
    /// call [`Leadership::do_due`] and then [`Leadership::propose`].
    pub fn handle(&mut self, input: Input<R>, now: Now, effects: &mut Vec<Effect<R>>) {
        self.now = now;
        std::mem::swap(&mut self.effects, effects);
        match input {
            Input::Message(arrival) => self.message_arrived(arrival),
            Input::Attach(attach) => self.attach(attach),
            Input::Find { ticket, message_id, method, caller } => {
                self.find(ticket, message_id, method, caller)
            }
            Input::Signal { agent, message_id, signal, reply_to } => {
                self.signalled(agent, message_id, signal, reply_to);
            }
            Input::Offer { ticket, offer } => self.records_offered(ticket, offer),
            Input::TurnEnded { agent, turn, end } => self.turn_ended(&agent, turn, end),
            Input::TurnWantsRecord { agent, turn } => self.record_turn(&agent, turn),
            Input::TurnWantsAttempt { agent, turn } => self.begin_attempt(&agent, turn),
            Input::VerdictLearned { agent, attempt, verdict } => {
                self.verdict_learned(&agent, attempt, verdict)
            }
            Input::Resolved { agent, attempt } => self.participant_resolved(&agent, attempt),
            Input::TurnWantsStep { turn, op, suspends } => self.record_step(turn, op, suspends),
            Input::PromiseChecked { completion, result } => self.promise_checked(completion, result),
            Input::CallStarted { agent, turn, ordinal, call } => {
                self.note_called(&agent, turn, &call.callee);
                self.agents.start_call(&agent, turn, ordinal, call);
                self.start_inner(&agent);
            }
            Input::CallEnded { agent, turn, ordinal } => self.agents.end_call(&agent, turn, ordinal),
            Input::ReadEnded { read, waited, again, error } => self.read_ended(read, waited, again, error),
            Input::EntryApplied(outcomes) => self.entry_applied(outcomes),
            Input::RowsRead(rows) => self.rows_read(rows),
            Input::Delivered { lane, delivery } => self.delivered(lane, delivery),
            Input::MessageEnded { agent, message_id, is_known } => {
                self.awaited_message_ended(agent, message_id, is_known);
            }
            Input::ExpiryEnded { partition, has_kept_some } => self.expiry_ended(partition, has_kept_some),
            Input::CompactionEnded { partition, has_failed } => self.compaction_ended(partition, has_failed),
            Input::LeadConfirmed { is_confirmed } => self.lead_confirmed(is_confirmed),
            Input::Operator { ticket, command } => self.operator(ticket, command),
            Input::ClusterChanged(cluster) => self.set_cluster(cluster),
            Input::ConditionChanged(condition) => self.admission.set_condition(condition),
            Input::KeepHouse { retained_ms } => self.keep_house(retained_ms),
            Input::CheckWaits => self.check_waits(),
        }
        std::mem::swap(&mut self.effects, effects);
        self.validate_if_simulating();
    }

    /// Does what is due by now. To be called before [`Leadership::propose`].
    pub fn do_due(&mut self, now: Now, effects: &mut Vec<Effect<R>>) {
        self.now = now;
        std::mem::swap(&mut self.effects, effects);
        self.load.adjust_pace(now);
        self.entries.adjust_window(now);
        self.accept_overdue();
        self.fire_transaction_timers();
        self.take_due();
        self.serve_offers();
        std::mem::swap(&mut self.effects, effects);
    }

    /// Proposes the operations that have accumulated.
    pub fn propose(&mut self, now: Now, effects: &mut Vec<Effect<R>>) {
        self.now = now;
        std::mem::swap(&mut self.effects, effects);
        if self.reads.start_confirmation() {
            self.effects.push(Effect::ConfirmLead);
        }
        if !self.admission.is_paused() {
            self.propose_waiting();
        }
        std::mem::swap(&mut self.effects, effects);
    }

    /// Returns the time until [`Leadership::do_due`] has something to do, or `None` if only an input can cause that.
    pub fn time_until_due(&self, now: Now) -> Option<Duration> {
        let (inbox_ms, deferred) = self.inbox.next_due();
        let due_ms = [inbox_ms, self.outbox.next_due_ms(), self.schedules.next_due_ms()];
        let due_ms = due_ms.into_iter().flatten().min();
        let wall = due_ms.map(|due_ms| Duration::from_millis(due_ms.saturating_sub(now.wall_ms())));
        let monotonic =
            deferred.into_iter().chain(self.offers.next_check()).chain(self.transactions.timers.next());
        monotonic.map(|until| until.saturating_sub(now.elapsed())).chain(wall).min()
    }

    /// Ends the leadership. Messages whose turns have not started can be sent to the next leader. The outcome of all others
    /// is unknown.
    pub fn end(mut self, why: &str, effects: &mut Vec<Effect<R>>) {
        let not_started = self.agents.waiting_ids();
        let not_leader = || GridError::new(Reason::NotLeader, why);
        for (id, acceptance, callers) in self.callers.take_all() {
            let is_safe = not_started.contains(&id) && acceptance != Acceptance::Proposed;
            for to in callers {
                let error = match is_safe {
                    true => not_leader(),
                    false => {
                        let text = format!("{why} before the turn's effects were known to be committed");
                        GridError::new(Reason::OutcomeUnknown, text)
                    }
                };
                effects.push(refuse(to, error));
            }
        }
        let lookups = self.lookups.take_all().flat_map(|lookup| lookup.requests);
        let lookups = lookups.filter_map(Request::into_reply_to).chain(self.promise_checks.take_all());
        let reads = self.reads.take_all().map(|read| match read {
            Read::Call(call) => call.caller.reply_to,
            Read::Attach(attach) => attach.caller.reply_to,
        });
        effects.extend(
            lookups
                .chain(reads)
                .chain(self.transactions.replies.take_all())
                .map(|to| refuse(to, not_leader())),
        );
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    fn set_cluster(&mut self, mut cluster: Cluster) {
        self.history.set_limits(&cluster.limits);
        let scale = cluster.limit_scale();
        self.load.set_limits(std::mem::take(&mut cluster.limits), scale);
        self.inbox.set_scale(scale);
        self.outbox.set_scale(scale);
        self.schedules.set_scale(scale);
        self.suspensions.set_scale(scale);
        self.partitions.set_scale(scale);
        let has_other_pauses = cluster.holds.pauses != self.admission.cluster().holds.pauses;
        self.admission.set_cluster(cluster);
        self.follow_definitions();
        if has_other_pauses {
            self.agents.with_paused().iter().for_each(|agent| self.start_next(agent));
        }
        // There may be more permits now.
        for agent_type in self.load.types_with_waiters() {
            self.grant_permits(&agent_type);
        }
    }

    fn rows_read(&mut self, rows: RowsRead) {
        match rows {
            RowsRead::Message { message_id, reply, is_erased, previous } => {
                let stored = Recorded { reply: reply.as_ref(), previous: previous.as_deref() };
                self.message_looked_up(message_id, stored, is_erased);
            }
            RowsRead::DueSends(sends) => self.due_sends_read(sends),
            RowsRead::ParkedSends(sends) => self.parked_sends_read(sends),
            RowsRead::Schedule { agent, name, schedule } => self.schedule_read(agent, name, schedule),
            RowsRead::DeadLetter { ticket, op, letter } => self.settle_letter(ticket, op, letter),
            RowsRead::RecordedTurn { ticket, agent, retry, turn } => {
                self.settle_stuck(ticket, agent, retry, turn);
            }
            // The cancellation of a schedule does not interrupt a handler.
            RowsRead::Send { message_id, ticket: None, .. } if self.suspensions.contains(message_id) => {}
            RowsRead::Send { agent, message_id, ticket, send } => {
                self.cancel_send(agent.clone(), message_id, ticket, send);
                self.start_next(&agent);
            }
            RowsRead::Promise { completion, state } => self.promise_read(completion, state),
            RowsRead::OwnSends { agent, sends, next } => self.own_sends_read(agent, sends, next),
            RowsRead::Finished(due) => self.finished_reviewed(due),
            RowsRead::Partitions(results) => self.partitions_reviewed(results),
            RowsRead::Housekeeping { has_expired_ids, has_garbage, needs_upkeep } => {
                self.start_housekeeping(has_expired_ids, has_garbage);
                if needs_upkeep {
                    self.start_upkeep();
                }
            }
        }
    }

    fn refuse(&mut self, arrival: Box<Arrival<R>>, error: GridError) {
        if error.reason == Reason::Overloaded {
            self.load.record_refused();
        }
        if arrival.method == COMPLETE_METHOD {
            self.note_refused(&arrival, &error);
        }
        // `ID_REUSED` is the normal result for a repeated webhook, so it is not listed as an error. The extension answers
        // with the result of the first request.
        let is_http_repeat = error.reason == Reason::IdReused
            && self.admission.program().is_http_method(arrival.agent.agent_type(), &arrival.method);
        if !is_http_repeat {
            self.history.add_refused(&arrival, &error, self.now);
        }
        self.effects.push(refuse(arrival.caller.reply_to, error));
    }

    /// Ends an admitted message with an error that is not recorded, so a repeated message may get a turn.
    fn reject(&mut self, agent: &AgentRef, message: &Message, error: GridError) {
        self.load.remove(agent.agent_type(), message.bytes());
        let handled = self.history.describe(message).failed(&error);
        self.history.add_other(agent.clone(), handled, self.now);
        self.answer(message.id, &Err(error.into()));
    }

    /// Replies to all that wait for a message.
    fn answer(&mut self, id: MessageId, result: &Result<Bytes, CallError>) {
        self.schedules.message_ended(self.now, id);
        self.suspensions.remove(id);
        self.callers.answer(id, result, &mut self.effects);
    }

    fn start_over(&mut self, why: &'static str) {
        self.has_failed = true;
        self.effects.push(Effect::StartOver { why });
    }

    fn storage_failed(&mut self, why: String) {
        self.has_failed = true;
        self.effects.push(Effect::StorageFailed { why });
    }

    /// Returns the seed of a new turn. It has no secret while a replica may be unable to read one.
    fn new_seed(&mut self) -> Seed {
        let number = self.random.next_u64();
        match Feature::SecretSeeds.is_in(self.admission.cluster().format_version) {
            true => Seed::with_secret(number, self.random.next_u128()),
            false => number.into(),
        }
    }

    /// Takes over the inbox of earlier leaders. Sends whose turn is recorded run again.
    fn take_over_inbox(&mut self, recorded: Vec<(AgentRef, RecordedTurn)>, sends: Vec<UnfinishedSend>) {
        let mut states: BTreeMap<_, _> = recorded.iter().map(|(_, turn)| (turn.message_id, None)).collect();
        for UnfinishedSend { receiver: agent, send, bytes, suspended, deleted } in &sends {
            self.inbox.add(agent.agent_type(), send.sender.as_ref(), *bytes);
            let held = self.holdings.add(&send.origin, *bytes);
            self.callers.insert(send.message_id, agent, send.digest, Acceptance::Committed, held);
            self.callers.set_failures(send.message_id, send.attempts);
            if let Some(outline) = suspended.as_deref() {
                self.suspensions.insert_committed(agent, send, *bytes, outline.clone());
            }
            if deleted.is_some() {
                self.suspensions.set_forgotten(send.message_id);
            }
            states.entry(send.message_id).and_modify(|state| *state = Some(SendState::new(send)));
            let blocks = send.attempts > 0 && send.method != RECORD_METHOD;
            if let Some(sender) = send.sender.as_ref().filter(|_| blocks) {
                self.agents.block(agent, sender, send.message_id);
            }
        }
        for (agent, turn) in recorded {
            let send = states.get_mut(&turn.message_id).and_then(Option::take);
            self.run_again(&agent, turn, send);
        }
        for unfinished in sends.into_iter().filter(|one| !states.contains_key(&one.send.message_id)) {
            if unfinished.deleted == Some(Deleted::Obsolete) {
                self.end_obsolete(unfinished);
                continue;
            }
            let has_request = unfinished.has_request();
            let UnfinishedSend { receiver: agent, send, bytes, .. } = unfinished;
            if send.sender.as_ref() == Some(&agent) {
                self.note_if_fired(&agent, Message::of_stored(&agent, send.clone()), bytes);
            }
            // Delayed sends that are due by now keep the order of their due times.
            let is_delayed = send.attempts == 0 && send.due_ms > send.accepted_ms;
            if send.due_ms > self.now.wall_ms() || is_delayed {
                self.inbox.schedule(send.message_id, send.due_ms);
            } else if has_request {
                self.enqueue_due(agent, send);
            } else {
                let is_first = self.goes_first(&agent, &send);
                self.inbox.parked().park(self.now, agent, send.message_id, is_first);
            }
        }
    }
}
