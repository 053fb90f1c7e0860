//! Everything around the leader: the log, the rows, turns, messages on their way, and the time.

mod messages;

use crate::{
    agents::{Call, DO, Progress, READ, Turn},
    clients::Clients,
};
use afdg_agent::host::{MethodDescription, Reentrancy, SendRetry, TypeDescription};
use afdg_region_leader::{
    Backlog, Cluster, Condition, Effect, Input, LaneKey, Leadership, NodeLoad, Now, OperatorCommand, Program,
    ReadRows, Signal, Start, StartRead, TurnNumber, WaitingCall,
};
use afdg_region_machine::{Command, Outcome, RegionMachine, table::fence::Fence, validate};
use afdg_types::{
    AgentRef, CallError, ClusterSetting, ClusterSettings, GridError, MessageId, NodeId, Reason, RegionId,
    Sending, SlotSet, shift::Ownership,
};
use bytes::Bytes;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

/// The region must come to rest within so many events after the last message of a client.
const REST_EVENTS_MAX: u64 = 200_000;
/// A message fails by chance at most this often. Otherwise it could become a dead letter.
const FAILURES_MAX: u8 = 4;
const ROUTER_IDS_KEPT_S: u64 = 120;

pub struct World {
    random: StdRng,
    is_verbose: bool,
    events: u64,
    wall_ms: u64,
    elapsed: Duration,
    program: Arc<Program>,
    rows: BTreeMap<Bytes, Bytes>,
    machine: RegionMachine,
    term: u64,
    leadership: u64,
    /// Number of leaderships so far.
    epoch: u64,
    leader: Leadership<ReplyTo>,
    /// Entries that are proposed and not committed, oldest first.
    entries: VecDeque<Bytes>,
    /// Entries of earlier leaderships that may still be committed.
    late_entries: Vec<Bytes>,
    /// No entry is committed before this event, because the other replicas are slow.
    log_paused_until: u64,
    /// The region's disks are nearly full.
    is_disk_full: bool,
    /// Whether the leader gets rows at once.
    reads_inline: bool,
    row_reads: VecDeque<ReadRows>,
    messages: Vec<Message>,
    signals: Vec<(AgentRef, MessageId, Signal)>,
    turns: Vec<(TurnNumber, Turn)>,
    reads: Vec<StartRead<ReplyTo>>,
    deliveries: Vec<InDelivery>,
    last_delivery: u64,
    /// Messages whose end the leader awaits.
    awaited: Vec<(AgentRef, MessageId)>,
    is_confirming: bool,
    inputs: VecDeque<Input<ReplyTo>>,
    is_handling: bool,
    clients: Clients,
    failures: BTreeMap<MessageId, u8>,
    violation: Option<String>,
}

/// Who gets the result of a message.
#[derive(Clone, Debug)]
enum ReplyTo {
    Nobody,
    Client {
        index: usize,
    },
    Turn {
        epoch: u64,
        turn: TurnNumber,
        call: MessageId,
    },
    Delivery {
        epoch: u64,
        delivery: u64,
        number: u64,
    },
    /// A schedule waits for the end of the message.
    Schedule {
        epoch: u64,
        agent: AgentRef,
        id: MessageId,
    },
}

/// A message on its way to the region.
#[derive(Clone)]
struct Message {
    to: ReplyTo,
    agent: AgentRef,
    method: &'static str,
    id: MessageId,
    request: Bytes,
    chain: Vec<AgentRef>,
    send: Option<Sending>,
    deadline: Option<Duration>,
}

/// Messages from the outbox that are being delivered.
struct InDelivery {
    id: u64,
    lane: LaneKey,
    messages: Vec<Outgoing>,
}

/// A message from the outbox, with its result.
struct Outgoing {
    number: u64,
    sent_ms: u64,
    result: Option<Result<Bytes, CallError>>,
}

impl World {
    pub fn new(seed: u64, is_verbose: bool) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let program = Arc::new(program());
        let (wall_ms, elapsed) = (1_700_000_000_000, Duration::from_secs(1));
        let (rows, machine) = (BTreeMap::new(), RegionMachine::default());
        let mut effects = Vec::new();
        let start = start((1, 1), &program, random.random(), Backlog::default());
        let leader = Leadership::start(start, Now::new(wall_ms, elapsed), &mut effects);
        let mut world = Self {
            random,
            is_verbose,
            events: 0,
            wall_ms,
            elapsed,
            program,
            rows,
            machine,
            term: 1,
            leadership: 1,
            epoch: 0,
            leader,
            entries: VecDeque::new(),
            late_entries: Vec::new(),
            log_paused_until: 0,
            is_disk_full: false,
            reads_inline: true,
            row_reads: VecDeque::new(),
            messages: Vec::new(),
            signals: Vec::new(),
            turns: Vec::new(),
            reads: Vec::new(),
            deliveries: Vec::new(),
            last_delivery: 0,
            awaited: Vec::new(),
            is_confirming: false,
            inputs: VecDeque::new(),
            is_handling: false,
            clients: Clients::default(),
            failures: BTreeMap::new(),
            violation: None,
        };
        world.change_leader();
        world
    }

    pub fn events(&self) -> u64 {
        self.events
    }

    /// Simulates `events` events, lets the region come to rest, and checks the result.
    pub fn run(&mut self, events: u64) -> Result<(), String> {
        while self.events < events {
            self.step(true)?;
        }
        while !self.is_at_rest() {
            self.step(false)?;
            if self.events > events + REST_EVENTS_MAX {
                return Err(format!("the region does not come to rest: {:?}", self.leader.measures()));
            }
        }
        validate(&self.rows).map_err(|violation| violation.to_string())?;
        self.clients.check(&self.rows)
    }

    fn is_at_rest(&self) -> bool {
        self.clients.all_have_ended()
            && self.messages.is_empty()
            && self.turns.is_empty()
            && self.reads.is_empty()
            && self.row_reads.is_empty()
            && !self.is_confirming
            && self.awaited.is_empty()
            && self.leader.active_agents() == 0
            && self.leader.measures().inbox_messages + self.leader.measures().outbox_messages == 0
            && self.entries.is_empty()
            && self.leader.time_until_due(self.now()).is_none()
    }

    fn now(&self) -> Now {
        Now::new(self.wall_ms, self.elapsed)
    }

    fn pass(&mut self, duration: Duration) {
        self.elapsed += duration;
        self.wall_ms = 1_700_000_000_000 + self.elapsed.as_millis() as u64;
    }

    fn log(&self, event: impl FnOnce() -> String) {
        if self.is_verbose {
            println!("{:>8} {:>10.3} {}", self.events, self.elapsed.as_secs_f64() * 1_000.0, event());
        }
    }

    /// Lets one event happen, if there is one. `is_busy` allows new messages and changes of the leader.
    fn step(&mut self, is_busy: bool) -> Result<(), String> {
        self.events += 1;
        let passed = self.random.random_range(0..100);
        self.pass(Duration::from_micros(passed));
        match self.random.random_range(0..1_000) {
            0..200 => self.deliver_message(),
            200..450 => self.continue_turn(),
            450..620 => self.apply_next(),
            620..680 => self.read_rows(),
            680..720 => self.confirm_lead(),
            720..760 => self.end_read(),
            760..820 => self.deliver_signal(),
            820..890 if is_busy => {
                let now = self.now();
                if let Some(index) = self.clients.next(&mut self.random, now.wall_ms(), now.elapsed()) {
                    self.send_of_client(index);
                }
            }
            890..930 => {
                if let Some(index) = self.clients.next_repeat(&mut self.random) {
                    self.send_of_client(index);
                }
            }
            930..933 => self.handle(Input::CheckWaits),
            933..937 => self.await_end(),
            937 if is_busy => {
                if let Some((agent, message_id)) = self.clients.next_cancelled(&mut self.random) {
                    let command = OperatorCommand::CancelMessage { agent, message_id };
                    self.handle(Input::Operator { ticket: 1, command });
                }
            }
            940..945 => {
                self.clients.time_out(self.elapsed);
                self.handle(Input::KeepHouse { retained_ms: Some(self.wall_ms) });
            }
            945 if is_busy => self.change_leader(),
            946..950 => self.apply_late(),
            950..960 => self.pass_until_due(),
            960..963 if is_busy => self.log_paused_until = self.events + 200,
            963..966 => self.change_disk(is_busy && !self.is_disk_full),
            _ => {}
        }
        if !is_busy || self.random.random_bool(0.6) {
            self.advance();
        }
        match self.violation.take() {
            Some(violation) => Err(violation),
            None => Ok(()),
        }
    }

    /// Lets the time pass until the leader has something to do, or for a while.
    fn pass_until_due(&mut self) {
        let idle = self.leader.time_until_due(self.now()).unwrap_or(Duration::from_millis(100));
        self.pass(idle.min(Duration::from_secs(5)));
        self.log(|| format!("{idle:?} pass"));
    }

    // --- the leader ---

    /// Hands an input to the leader, after the effects of earlier inputs.
    fn handle(&mut self, input: Input<ReplyTo>) {
        self.inputs.push_back(input);
        if !self.is_handling {
            self.carry_out_first(Vec::new());
        }
    }

    fn advance(&mut self) {
        for step in [Leadership::do_due, Leadership::propose] {
            let (now, mut effects) = (self.now(), Vec::new());
            step(&mut self.leader, now, &mut effects);
            self.carry_out_first(effects);
        }
    }

    /// Lets the leader handle an input, validates its counters, and returns the effects.
    fn effects_of(&mut self, input: Input<ReplyTo>) -> Vec<Effect<ReplyTo>> {
        let mut effects = Vec::new();
        self.leader.handle(input, self.now(), &mut effects);
        if let Err(miscount) = self.leader.validate() {
            self.violation.get_or_insert(miscount.to_string());
        }
        effects
    }

    /// Carries out effects, and then handles the inputs that result from them.
    fn carry_out_first(&mut self, effects: Vec<Effect<ReplyTo>>) {
        self.is_handling = true;
        self.carry_out(effects);
        while let Some(input) = self.inputs.pop_front() {
            self.log(|| format!("> {input:?}"));
            let effects = self.effects_of(input);
            self.carry_out(effects);
        }
        self.is_handling = false;
    }

    fn carry_out(&mut self, effects: Vec<Effect<ReplyTo>>) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            self.log(|| format!("  < {effect:?}"));
            match effect {
                Effect::Reply { to, result } => self.reply(to, result),
                Effect::StartTurn(start) => self.turns.push((start.number, Turn::new(*start))),
                Effect::StartRead(start) => self.reads.push(*start),
                Effect::TurnRecorded { turn } => {
                    if let Some((_, turn)) = self.turns.iter_mut().find(|(number, _)| *number == turn) {
                        turn.recorded();
                    }
                }
                Effect::Propose(command) => {
                    self.entries.push_back(command.encode().expect("an entry can be encoded"));
                }
                Effect::ReadRows(request) if self.reads_inline => {
                    let rows = request.read(&self.rows).expect("rows can be read");
                    effects.extend(self.effects_of(Input::RowsRead(rows)));
                }
                Effect::ReadRows(request) => self.row_reads.push_back(request),
                Effect::Deliver { lane, numbers, oldest_ms: _ } => self.deliver(lane, numbers),
                Effect::Signal { agent, message_id, signal } => {
                    // Some get lost.
                    if self.random.random_bool(0.95) {
                        self.signals.push((agent, message_id, signal));
                    }
                }
                Effect::StopTurn { turn, error } => {
                    if let Some((_, turn)) = self.turns.iter_mut().find(|(number, _)| *number == turn) {
                        turn.stop(error);
                    }
                }
                Effect::AwaitEnd { agent, message_id } => self.awaited.push((agent, message_id)),
                Effect::ConfirmLead => self.is_confirming = true,
                Effect::StorageFailed { why } => self.violation = Some(why),
                Effect::StartOver { why } => {
                    self.violation = Some(format!("the leader has to start over: {why}"))
                }
                Effect::AbortTurn { .. }
                | Effect::AttemptBegun { .. }
                | Effect::AskVerdict { .. }
                | Effect::Resolve { .. }
                | Effect::Compact(_)
                | Effect::ExpireTombstones { .. }
                | Effect::InnerTurnsCommitted { .. }
                | Effect::PromiseCompleted { .. }
                | Effect::CheckPromise(_)
                | Effect::OperatorDone { .. }
                | Effect::OfferEnded { .. }
                | Effect::Found { .. } => {}
            }
        }
    }

    /// Ends the leadership and begins the next one, in the same term or in a later one.
    fn change_leader(&mut self) {
        // Of the entries in flight, some are committed, some are committed later, and others are lost.
        let committed = self.random.random_range(0..=self.entries.len());
        for entry in self.entries.drain(..committed).collect::<Vec<_>>() {
            let _ = self.apply(&entry);
        }
        for entry in std::mem::take(&mut self.entries) {
            if self.random.random_bool(0.5) {
                self.late_entries.push(entry);
            }
        }
        match self.random.random_bool(0.5) {
            true => (self.term, self.leadership) = (self.term + 1, self.random.random_range(1..4)),
            false => self.leadership += 1,
        }
        self.epoch += 1;
        self.log(|| format!("leadership {} of term {}", self.leadership, self.term));
        self.row_reads.clear();
        self.turns.clear();
        self.deliveries.clear();
        self.awaited.clear();
        (self.is_confirming, self.is_disk_full) = (false, false);
        self.reads_inline = self.random.random_bool(0.7);
        // The rows derive from the log alone, so another replica has the same.
        if let Err(error) = self.machine.restore(&self.rows) {
            self.violation = Some(error.to_string());
        }
        let first = Command { term: self.term, sequence: Fence::first_of(self.leadership), ops: Vec::new() };
        let first = first.encode().expect("an entry can be encoded");
        if !matches!(self.apply(&first), Outcome::Applied(_)) {
            self.violation = Some("the first entry of a leadership was not applied".to_owned());
        }
        if let Err(violation) = self.clients.check_seen(&self.rows) {
            self.violation = Some(violation);
        }
        let backlog = Backlog::read(&self.rows).expect("rows can be read");
        let start = start((self.term, self.leadership), &self.program, self.random.random(), backlog);
        let mut effects = Vec::new();
        let next = Leadership::start(start, self.now(), &mut effects);
        let last = std::mem::replace(&mut self.leader, next);
        if self.random.random_bool(0.5) {
            let mut replies = Vec::new();
            last.end("the lead moved away", &mut replies);
            for reply in replies {
                if let Effect::Reply { to, result } = reply {
                    self.reply(to, result);
                }
            }
            for read in std::mem::take(&mut self.reads) {
                let error = GridError::new(Reason::OutcomeUnknown, "the read was stopped");
                self.reply(read.message.caller.reply_to, Err(error.into()));
            }
        } else {
            self.reads.clear();
            self.clients.disconnect();
        }
        self.carry_out_first(effects);
    }

    // --- the log and the rows ---

    fn apply(&mut self, entry: &Bytes) -> Outcome {
        self.machine.apply(self.term, entry, &mut self.rows).expect("rows can be read")
    }

    fn apply_next(&mut self) {
        if self.events < self.log_paused_until {
            return;
        }
        let Some(entry) = self.entries.pop_front() else { return };
        match self.apply(&entry) {
            Outcome::Applied(outcomes) => self.handle(Input::EntryApplied(outcomes)),
            refused => self.violation = Some(format!("an entry was refused: {refused:?}")),
        }
    }

    /// Commits an entry of an earlier leadership.
    fn apply_late(&mut self) {
        if !self.late_entries.is_empty() {
            let entry = self.late_entries.swap_remove(self.random.random_range(0..self.late_entries.len()));
            let outcome = self.apply(&entry);
            self.log(|| format!("a late entry: {outcome:?}"));
        }
    }

    fn read_rows(&mut self) {
        if let Some(request) = self.row_reads.pop_front() {
            let rows = request.read(&self.rows).expect("rows can be read");
            self.handle(Input::RowsRead(rows));
        }
    }

    // --- turns ---

    fn continue_turn(&mut self) {
        if self.turns.is_empty() {
            return;
        }
        let place = self.random.random_range(0..self.turns.len());
        let (number, turn) = &mut self.turns[place];
        if !turn.is_ready() {
            return;
        }
        let (number, id, agent) = (*number, turn.start.turn.message_id, turn.start.turn.agent.clone());
        // The executor runs the turn of a call again if it has called others, so a failure is not seen here.
        let may_fail = turn.start.is_send || !turn.has_called();
        let failures = self.failures.entry(id).or_default();
        let fails = may_fail && *failures < FAILURES_MAX && self.random.random_bool(0.05);
        match turn.advance(&self.rows, fails) {
            Err(violation) => self.violation = Some(violation),
            Ok(Progress::WantsRecord) => self.handle(Input::TurnWantsRecord { agent, turn: number }),
            Ok(Progress::Calls(call)) => {
                self.send_call(number, &call);
                let Call { ordinal, id, callee, .. } = call;
                let call = WaitingCall { id, callee, method: DO.into(), since: self.elapsed };
                self.handle(Input::CallStarted { agent, turn: number, ordinal, call });
            }
            Ok(Progress::Ended(result)) => {
                *failures += u8::from(fails);
                let (_, turn) = self.turns.swap_remove(place);
                let needs_space = self.is_disk_full && self.random.random_bool(0.7);
                let end = turn.into_end(result, self.elapsed, needs_space);
                self.handle(Input::TurnEnded { agent, turn: number, end });
            }
        }
    }

    fn send_call(&mut self, number: TurnNumber, call: &Call) {
        let turn = self.turns.iter().find(|(known, _)| *known == number);
        let Some((_, turn)) = turn else { return };
        let mut chain = turn.start.chain.clone();
        chain.push(turn.start.turn.agent.clone());
        self.messages.push(Message {
            to: ReplyTo::Turn { epoch: self.epoch, turn: number, call: call.id },
            agent: call.callee.clone(),
            method: DO,
            id: call.id,
            request: call.request.clone(),
            chain,
            send: None,
            deadline: None,
        });
    }

    fn change_disk(&mut self, is_full: bool) {
        self.is_disk_full = is_full;
        let error = GridError::new(Reason::DiskFull, "the disk is full by chance").retry_after_ms(10);
        let disk_full = is_full.then_some(error);
        self.handle(Input::ConditionChanged(Condition { disk_full, ..Condition::default() }));
    }

    fn confirm_lead(&mut self) {
        if std::mem::take(&mut self.is_confirming) {
            let is_confirmed = self.random.random_bool(0.95);
            self.handle(Input::LeadConfirmed { is_confirmed });
        }
    }

    /// Ends a read-only turn.
    fn end_read(&mut self) {
        if self.reads.is_empty() {
            return;
        }
        let StartRead { number, message, overlay, .. } =
            self.reads.swap_remove(self.random.random_range(0..self.reads.len()));
        let (waited, mut again) = (Duration::ZERO, None);
        if self.random.random_bool(0.05) {
            again = Some(message);
        } else {
            let count = crate::agents::count_of(&self.rows, &overlay, &message.agent, &message.request);
            self.reply(message.caller.reply_to, Ok(Bytes::copy_from_slice(&count.to_be_bytes())));
        }
        self.handle(Input::ReadEnded { read: number, waited, again, error: None });
    }
}

fn start((term, leadership): (u64, u64), program: &Arc<Program>, seed: u64, backlog: Backlog) -> Start {
    let settings = ClusterSettings::of(&[(ClusterSetting::RouterIdsKept, ROUTER_IDS_KEPT_S)].into());
    // Every other leadership has the limits of a large region.
    let (ownership, limit_units) = (Ownership::of(SlotSet::all()).into(), (seed % 2) as u32 * 64);
    Start {
        region: RegionId(1),
        node: NodeId(1),
        term,
        leadership,
        seed: seed.into(),
        program: Arc::clone(program),
        node_load: NodeLoad::default(),
        cluster: Cluster { ownership, limit_units, settings, ..Cluster::default() },
        condition: Condition::default(),
        backlog,
    }
}

fn program() -> Program {
    let method = |name: &str, read_only| MethodDescription {
        name: name.to_owned(),
        read_only,
        key_field: None,
        request: String::new(),
        response: String::new(),
    };
    Program::new(&[TypeDescription {
        name: "sim.Agent".to_owned(),
        descriptors: Bytes::new(),
        methods: vec![method(DO, false), method(READ, true)],
        send_retry: SendRetry::default(),
        reentrancy: Reentrancy::None,
        is_eager: false,
        version: 1,
    }])
}
