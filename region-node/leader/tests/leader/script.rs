//! Scripts of inputs with the effects that the leader responds with.
//!
//! A line is an input or a command to the test. The leader's effects follow on lines that start with `>`. The test renders
//! the whole script with the actual effects, and compares it with the written one. The state machine and its rows are real:
//! rows are read at once, and entries are applied by `commit`. The leader's counters are validated after each input.
//!
//! | line | input |
//! | --- | --- |
//! | `call AGENT ID CALLER [read\|watch\|append\|delete\|expire\|record\|before:OFFSET] [bytes:N] [chain:AGENT,...] [via:ID] [until:MS]` | a call, which waits until `MS` |
//! | `send AGENT ID CALLER [from:AGENT] [after:ID] [due:MS] [bytes:N]` | a send |
//! | `attach AGENT ID CALLER` | a caller that waits for an earlier message |
//! | `cancel AGENT ID CALLER` | the caller is gone |
//! | `record AGENT ID` | the turn of message `ID` wants to make its first call |
//! | `ask AGENT ID CALLEE` | the turn has sent a call, whose id is `ID.0`, `ID.1` and so on |
//! | `answer AGENT ID N` | the turn has the response to its call number `N` |
//! | `end AGENT ID [refused\|panic\|crashed\|stopped\|unknown] [a=1] [send:AGENT] [every:MS:AGENT[:all]] [unset] [delete] [publish] [keyed:KEY] [tombstone:KEY] [called]` | the turn has ended |
//! | `read CALLER` | a read-only turn has ended |
//! | `delivered SENDER RECEIVER [N...] [REASON:N]` | sends were accepted, or one was refused |
//! | `ended AGENT ID [unknown]` | the message to another agent has its result |
//! | `operator cancel AGENT ID` | an operator cancels the message |
//! | `operator unset AGENT` | an operator cancels the agent's schedule |
//! | `confirm`, `deny` | a quorum has confirmed the lead, or not |
//! | `signals` | all probes and cancellations arrive |
//! | `check`, `house` | the regular checks of waiting turns, and of old rows |
//! | `limit NAME VALUE` | changes a limit of the type |
//! | `as NAME` | the cluster has access rules, and this identity causes the following messages |
//! | `units N` | the region has this many units |
//! | `slots none\|sealed\|arriving` | the region serves no slot |
//! | `topic here\|away\|gone [compact] [delete] [LIMIT:VALUE]...` | the place and the options of the topic's only partition |
//! | `compact END [OFFSET]...` | the partition is compacted up to `END`, and tombstones with these offsets survive |
//! | `compacted [failed]` | the partition's compaction has ended |
//! | `pause [AGENT\|method METHOD]`, `resume` | pauses the type, an agent or a method; ends all pauses |
//! | `drain` | the node is stopping |
//! | `slow`, `rows` | rows are read from now on without being handed over, or are handed over |
//! | `disk full`, `disk free` | the region's disks are nearly full, or no longer |
//!
//! | line | command |
//! | --- | --- |
//! | `commit` | applies the oldest entry |
//! | `wait MS` | lets the time pass, which begins with 0 |
//! | `history AGENT` | shows the agent's history |
//! | `lead` | begins the leadership of the next term |
//!
//! `steps`, `subscriptions` and `transactions` have further lines.
//!
//! `ID` is any text. `AGENT` is the key of an agent. Those whose key begins with `re` have a re-entrant type. A key with a tag
//! is that of a partition, and `limit` is a named limit.

mod render;
mod steps;
mod subscriptions;
mod transactions;

use afdg_agent::{
    host::{
        MethodDescription, Reentrancy, RowWrite, SendRetry, TurnFailure, TurnOutput, TurnRecord,
        TurnSchedule, TurnSend, TypeDescription,
    },
    row::{Head, Row},
};
use afdg_region_leader::{
    Arrival, Attach, Backlog, CallSummary, Caller, Cluster, Condition, Delivery, Effect, FailedDelivery,
    Input, LaneKey, Leadership, NodeLoad, Now, OperatorCommand, Program, RowsRead, RunFailure, Signal, Start,
    StartRead, StartTurn, TurnEnd, TurnNumber, WaitingCall,
};
use afdg_region_machine::{
    CallEnd, CallsMade, Command, MadeCall, Outcome, RegionMachine,
    op::CancelSchedule,
    table::{fence::Fence, replies, schedules},
};
use afdg_types::{
    AgentError, AgentRef, Cancel, DELETE_METHOD, EXPIRE_METHOD, GridError, MessageId, Missed, NodeId, Origin,
    Reason, RegionId, Sending, SlotSet, Timing, TypeLimit, TypeLimits, When,
    access::{AccessRule, Permission},
    holds::{Pause, Scope},
    named_limits::LIMIT_TYPE,
    segments::DELETE_RECORDS_METHOD,
    shift::{Ownership, Transfer},
    streams::with_cursor,
    subscriptions::RECORD_METHOD,
    topics::{APPEND_METHOD, PARTITION_TYPE},
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

/// Wall-clock time at the beginning of a script.
const START_MS: u64 = 1_700_000_000_000;

pub fn check(script: &str) {
    check_after(&[], script);
}

/// Checks a script after running the lines of `preludes`, whose effects are ignored.
pub fn check_after(preludes: &[&str], script: &str) {
    let (mut region, mut rendered, mut written) = (Region::new(), Vec::new(), Vec::new());
    for line in preludes.iter().flat_map(|prelude| prelude.lines()).filter(|line| !line.trim().is_empty()) {
        region.run(line);
    }
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        written.push(line.to_owned());
        if !line.starts_with('>') {
            rendered.push(line.to_owned());
            rendered.extend(region.run(line).into_iter().map(|line| format!("> {line}")));
        }
    }
    let (rendered, written) = (rendered.join("\n"), written.join("\n"));
    assert!(rendered == written, "the leader did something else than the script says:\n{rendered}\n");
}

/// Runs lines of a script, and returns the effects.
pub fn effects_of(script: &str) -> Vec<String> {
    let mut region = Region::new();
    script.lines().map(str::trim).filter(|line| !line.is_empty()).flat_map(|line| region.run(line)).collect()
}

/// Runs lines of a script. Returns the parent of the turn that `a` then has for the message `1`.
pub fn parent_at_end(script: &str) -> MessageId {
    let mut region = Region::new();
    script.lines().for_each(|line| drop(region.run(line)));
    region.turn("a", "1").1.turn.parent
}

type Client = String;

struct Region {
    rows: BTreeMap<Bytes, Bytes>,
    machine: RegionMachine,
    term: u64,
    leader: Leadership<Client>,
    cluster: Cluster,
    origin: Origin,
    ms: u64,
    is_disk_full: bool,
    /// Rows that were read and not handed over.
    slow_rows: Option<Vec<RowsRead>>,
    entries: VecDeque<Command>,
    turns: BTreeMap<(String, String), (TurnNumber, StartTurn)>,
    reads: BTreeMap<Client, StartRead<Client>>,
    signals: Vec<(AgentRef, MessageId, Signal)>,
    /// Completions whose values are being checked.
    checks: VecDeque<MessageId>,
    names: BTreeMap<MessageId, String>,
    /// Calls that each turn has made.
    calls: BTreeMap<TurnNumber, CallsMade>,
    transactions: transactions::Known,
    rendered: Vec<String>,
}

fn agent(key: &str) -> AgentRef {
    AgentRef::new(
        if key.contains('{') {
            PARTITION_TYPE
        } else if key == "limit" {
            LIMIT_TYPE
        } else if key.starts_with("re") {
            "t.Re"
        } else {
            "t.T"
        },
        key,
    )
    .unwrap()
}

fn without_slots(state: &str) -> Ownership {
    let slots = SlotSet::all();
    let (held, transfer) = match state {
        "sealed" => (slots.clone(), Some(Transfer::Sealed { slots, to: RegionId(2) })),
        "arriving" => {
            (SlotSet::default(), Some(Transfer::Receiving { slots, attempt: 1, pieces: 0, bytes: 0 }))
        }
        _ => (SlotSet::default(), None),
    };
    Ownership { transfer, last_shift: 1, ..Ownership::of(held) }
}

fn program() -> Arc<Program> {
    let method = |name: &str, read_only| MethodDescription {
        name: name.to_owned(),
        read_only,
        key_field: None,
        request: String::new(),
        response: String::new(),
    };
    let hosted = [
        ("t.T", Reentrancy::None),
        ("t.Re", Reentrancy::CallChain),
        (PARTITION_TYPE, Reentrancy::None),
        (LIMIT_TYPE, Reentrancy::None),
    ];
    Arc::new(Program::new(&hosted.map(|(name, reentrancy)| TypeDescription {
        name: name.to_owned(),
        descriptors: Bytes::new(),
        methods: vec![
            method("Do", false),
            method("Read", true),
            method(APPEND_METHOD, false),
            method(DELETE_RECORDS_METHOD, false),
        ],
        send_retry: SendRetry { attempts_max: 2, pause_ms_min: 50, pause_ms_max: 50 },
        reentrancy,
        is_eager: false,
        version: 1,
    })))
}

impl Region {
    fn new() -> Self {
        let (start, now) =
            (start(0, Cluster::default(), Backlog::default()), Now::new(START_MS, Duration::ZERO));
        let mut region = Self {
            rows: BTreeMap::new(),
            machine: RegionMachine::default(),
            term: 0,
            leader: Leadership::start(start, now, &mut Vec::new()),
            cluster: Cluster { ownership: Ownership::of(SlotSet::all()).into(), ..Cluster::default() },
            origin: Origin::EMPTY,
            ms: 0,
            is_disk_full: false,
            slow_rows: None,
            entries: VecDeque::new(),
            turns: BTreeMap::new(),
            reads: BTreeMap::new(),
            signals: Vec::new(),
            checks: VecDeque::new(),
            names: BTreeMap::new(),
            calls: BTreeMap::new(),
            transactions: Default::default(),
            rendered: Vec::new(),
        };
        region.lead();
        region.rendered.clear();
        region
    }

    fn history(&mut self, key: &str) {
        for handled in self.leader.history().of_agent(&agent(key)).messages {
            let outcome = if handled.failure.is_some() { handled.reason() } else { "ok" };
            let (id, ms) = (self.name(handled.id), handled.duration_us / 1_000);
            let line = format!("{id} {} {ms} ms {outcome}", handled.method);
            self.rendered.push(line);
        }
    }

    fn now(&self) -> Now {
        Now::new(START_MS + self.ms, Duration::from_millis(self.ms))
    }

    fn run(&mut self, line: &str) -> Vec<String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["call", key, id, client, rest @ ..] => self.call(key, id, client, rest),
            ["send", key, id, client, rest @ ..] => self.send(key, id, client, rest),
            ["attach", key, id, client] => {
                let (agent, message_id, caller) = (agent(key), self.id(id), self.caller(client, None));
                self.handle(Input::Attach(Attach {
                    agent,
                    method: String::new(),
                    message_id,
                    key_ids: None,
                    identity_hash: None,
                    caller,
                }));
            }
            ["cancel", key, id, client] => {
                let (agent, message_id, cancel) = (agent(key), self.id(id), Cancel::Caller(number(client)));
                self.signal(agent, message_id, Signal::Cancel(cancel));
            }
            ["record", key, id] => {
                let turn = self.turn(key, id).0;
                self.handle(Input::TurnWantsRecord { agent: agent(key), turn });
            }
            ["ask", key, id, callee] => self.ask(key, id, callee),
            ["answer", key, id, ordinal] => {
                let (turn, ordinal) = (self.turn(key, id).0, ordinal.parse().unwrap());
                self.handle(Input::CallEnded { agent: agent(key), turn, ordinal });
            }
            ["end", key, id, rest @ ..] => self.end(key, id, rest),
            ["read", client] => {
                let read = self.reads.remove(*client).expect("there is no such read").number;
                self.handle(Input::ReadEnded { read, waited: Duration::ZERO, again: None, error: None });
            }
            ["delivered", sender, receiver, rest @ ..] => self.delivered(sender, receiver, rest),
            ["ended", key, id, rest @ ..] => {
                let (agent, message_id, is_known) = (agent(key), self.id(id), rest.is_empty());
                self.handle(Input::MessageEnded { agent, message_id, is_known });
            }
            ["operator", "cancel", key, id] => {
                let (agent, message_id) = (agent(key), self.id(id));
                self.operator(OperatorCommand::CancelMessage { agent, message_id });
            }
            ["operator", "unset", key] => {
                let (agent, name) = (agent(key), "tick".to_owned());
                let progress = schedules::progress(&self.rows, &agent, &name).unwrap();
                let generation = progress.expect("there is no such schedule").generation;
                self.operator(OperatorCommand::CancelSchedule(CancelSchedule { agent, name, generation }));
            }
            ["history", key] => self.history(key),
            ["confirm"] => self.handle(Input::LeadConfirmed { is_confirmed: true }),
            ["deny"] => self.handle(Input::LeadConfirmed { is_confirmed: false }),
            ["signals"] => {
                for (agent, message_id, signal) in std::mem::take(&mut self.signals) {
                    self.signal(agent, message_id, signal);
                }
            }
            ["check"] => self.handle(Input::CheckWaits),
            ["house"] => self.handle(Input::KeepHouse { retained_ms: Some(START_MS + self.ms) }),
            ["limit", name, value] => {
                let limit =
                    *TypeLimit::ALL.iter().find(|limit| limit.to_string() == *name).expect("no such limit");
                let limits = TypeLimits::of(&[(limit, value.parse().unwrap())].into());
                self.cluster.limits.insert("t.T".to_owned(), limits);
                self.handle(Input::ClusterChanged(self.cluster.clone()));
            }
            ["as", name] => {
                self.origin = Origin::new(Some((*name).into()), [].into()).unwrap();
                let rule = AccessRule { who: "*".into(), allows: Permission::Observe };
                self.cluster.rules = Arc::new([(1, rule)].into_iter().collect());
                self.handle(Input::ClusterChanged(self.cluster.clone()));
            }
            ["units", units] => {
                self.cluster.limit_units = units.parse().unwrap();
                self.handle(Input::ClusterChanged(self.cluster.clone()));
            }
            ["slots", state] => {
                self.cluster.ownership = without_slots(state).into();
                self.lead();
            }
            ["topic", place, limits @ ..] => {
                crate::topics::define(&mut self.cluster, place, limits);
                self.handle(Input::ClusterChanged(self.cluster.clone()));
            }
            ["compact", offsets @ ..] => {
                self.operator(crate::compaction::step(&self.rows, offsets, self.now().wall_ms()))
            }
            ["expired", kept @ ..] => {
                let (partition, has_kept_some) = (crate::topics::PARTITION, !kept.is_empty());
                self.handle(Input::ExpiryEnded { partition, has_kept_some });
            }
            ["compacted", failed @ ..] => {
                let (partition, has_failed) = (crate::topics::PARTITION, !failed.is_empty());
                self.handle(Input::CompactionEnded { partition, has_failed });
            }
            ["pause", scope @ ..] => {
                let scope = match scope {
                    [] => Scope::Type("t.T".to_owned()),
                    ["method", method] => {
                        Scope::Method { agent_type: "t.T".to_owned(), method: (*method).to_owned() }
                    }
                    keys => Scope::Agent(agent(keys[0])),
                };
                let pause = Pause { scope, actor: String::new(), reason: String::new(), since_ms: 0 };
                Arc::make_mut(&mut self.cluster.holds).pauses.push(pause);
                self.handle(Input::ClusterChanged(self.cluster.clone()));
            }
            ["resume"] => {
                self.cluster.holds = Arc::default();
                self.handle(Input::ClusterChanged(self.cluster.clone()));
            }
            ["drain"] => {
                let condition = Condition { is_draining: true, ..Condition::default() };
                self.handle(Input::ConditionChanged(condition));
            }
            ["slow"] => self.slow_rows = Some(Vec::new()),
            ["rows"] => {
                for rows in self.slow_rows.take().into_iter().flatten() {
                    self.handle(Input::RowsRead(rows));
                }
            }
            ["disk", state] => {
                let error = GridError::new(Reason::DiskFull, "").retry_after_ms(100);
                let disk_full = (*state == "full").then_some(error);
                self.is_disk_full = disk_full.is_some();
                self.handle(Input::ConditionChanged(Condition { disk_full, ..Condition::default() }));
            }
            ["commit"] => {
                let Some(command) = self.entries.pop_front() else {
                    return vec!["no entry is in flight".to_owned()];
                };
                match self.apply(&command) {
                    Outcome::Applied(outcomes) => self.handle(Input::EntryApplied(outcomes)),
                    refused => panic!("{refused:?}"),
                }
            }
            ["wait", ms] => {
                self.ms += ms.parse::<u64>().unwrap();
                self.advance();
            }
            ["lead"] => self.lead(),
            words => self.run_for_transactions(words),
        }
        std::mem::take(&mut self.rendered)
    }

    fn apply(&mut self, command: &Command) -> Outcome {
        self.machine.apply(self.term, &command.encode().unwrap(), &mut self.rows).unwrap()
    }

    /// Begins the next leadership. The replies of the last one are rendered first.
    fn lead(&mut self) {
        self.term += 1;
        self.entries.clear();
        self.turns.clear();
        self.reads.clear();
        self.checks.clear();
        let first = Command { term: self.term, sequence: Fence::first_of(1), ops: Vec::new() };
        assert!(matches!(self.apply(&first), Outcome::Applied(_)));
        let backlog = Backlog::read(&self.rows).unwrap();
        let start = start(self.term, self.cluster.clone(), backlog);
        let (mut first_effects, mut last_effects) = (Vec::new(), Vec::new());
        let next = Leadership::start(start, self.now(), &mut first_effects);
        std::mem::replace(&mut self.leader, next).end("the lead moved away", &mut last_effects);
        self.render(last_effects);
        self.render(first_effects);
        self.advance();
    }

    fn handle(&mut self, input: Input<Client>) {
        let effects = self.step(|leader, now, effects| leader.handle(input, now, effects));
        self.render(effects);
        self.advance();
    }

    /// Lets the leader take one step, validates its counters, and returns the effects.
    fn step(
        &mut self,
        step: impl FnOnce(&mut Leadership<Client>, Now, &mut Vec<Effect<Client>>),
    ) -> Vec<Effect<Client>> {
        let (now, mut effects) = (self.now(), Vec::new());
        step(&mut self.leader, now, &mut effects);
        self.leader.validate().unwrap_or_else(|miscount| panic!("{miscount}"));
        effects
    }

    fn advance(&mut self) {
        for step in [Leadership::do_due, Leadership::propose] {
            let effects = self.step(step);
            self.render(effects);
        }
    }

    // --- inputs ---

    fn id(&mut self, name: &str) -> MessageId {
        let known = self.names.iter().find(|(_, known)| *known == name).map(|(id, _)| *id);
        known.unwrap_or_else(|| {
            let id = MessageId::from_idempotency_key(&agent("any"), name);
            self.names.insert(id, name.to_owned());
            id
        })
    }

    fn caller(&self, client: &str, until_ms: Option<u64>) -> Caller<Client> {
        let deadline = until_ms.map(Duration::from_millis);
        Caller { reply_to: client.to_owned(), deadline, number: number(client) }
    }

    fn arrival(&mut self, key: &str, id: &str, client: &str) -> Box<Arrival<Client>> {
        let (agent, method, request) = (agent(key), "Do".to_owned(), Bytes::copy_from_slice(id.as_bytes()));
        Box::new(Arrival {
            digest: replies::digest(&agent, &method, &request),
            agent,
            method,
            message_id: self.id(id),
            key_ids: None,
            request,
            chain: Vec::new(),
            reentries: Vec::new(),
            attempt: None,
            send: None,
            max_staleness: None,
            caller: self.caller(client, None),
            arrived: self.now().elapsed(),
            origin: self.origin.clone(),
        })
    }

    fn signal(&mut self, agent: AgentRef, message_id: MessageId, signal: Signal) {
        self.handle(Input::Signal { agent, message_id, signal, reply_to: String::new() });
    }

    fn operator(&mut self, command: OperatorCommand) {
        self.handle(Input::Operator { ticket: 1, command });
    }

    fn call(&mut self, key: &str, id: &str, client: &str, rest: &[&str]) {
        let mut call = self.arrival(key, id, client);
        for part in rest {
            match part.split_once(':') {
                None => {
                    let (method, request) = match *part {
                        "read" => ("Read", call.request),
                        "watch" => ("Read", with_cursor(None, &call.request)),
                        "expire" => (EXPIRE_METHOD, call.request),
                        "append" => (APPEND_METHOD, crate::topics::batch()),
                        "delete" => (DELETE_METHOD, call.request),
                        "record" => (RECORD_METHOD, call.request),
                        _ => panic!("not a part of a call: {part}"),
                    };
                    call.digest = replies::digest(&call.agent, method, &request);
                    (call.method, call.request) = (method.to_owned(), request);
                }
                Some(("before", offset)) => {
                    call.method = DELETE_RECORDS_METHOD.to_owned();
                    call.request = offset.parse::<u64>().unwrap().to_be_bytes().to_vec().into();
                }
                Some(("bytes", count)) => call.request = vec![0; count.parse().unwrap()].into(),
                Some(("chain", chain)) => call.chain = chain.split(',').map(agent).collect(),
                Some(("via", id)) => call.reentries.push(self.id(id)),
                Some(("until", ms)) => {
                    call.caller.deadline = Some(Duration::from_millis(ms.parse().unwrap()))
                }
                Some(_) => panic!("not a part of a call: {part}"),
            }
        }
        self.handle(Input::Message(call));
    }

    fn send(&mut self, key: &str, id: &str, client: &str, rest: &[&str]) {
        let (mut send, mut sending) = (self.arrival(key, id, client), Sending::default());
        for part in rest {
            match part.split_once(':').unwrap() {
                ("from", sender) => sending.sender = Some(agent(sender)),
                ("after", id) => sending.after = Some(self.id(id)),
                ("bytes", bytes) => {
                    send.request = vec![0; bytes.parse().unwrap()].into();
                    send.digest = replies::digest(&send.agent, &send.method, &send.request);
                }
                ("due", ms) => sending.due_ms = START_MS + ms.parse::<u64>().unwrap(),
                _ => panic!("not a part of a send: {part}"),
            }
        }
        send.send = Some(sending);
        self.handle(Input::Message(send));
    }

    fn turn(&self, key: &str, id: &str) -> &(TurnNumber, StartTurn) {
        self.turns.get(&(key.to_owned(), id.to_owned())).unwrap_or_else(|| panic!("{key} has no turn {id}"))
    }

    fn ask(&mut self, key: &str, id: &str, callee: &str) {
        let (turn, parent) = (self.turn(key, id).0, self.turn(key, id).1.turn.parent);
        let calls = self.calls.entry(turn).or_default();
        let ordinal = calls.calls().len() as u32;
        let (id, name) = (MessageId::derived(parent, ordinal), format!("{id}.{ordinal}"));
        let (method, digest, end) = ("Do".to_owned(), 0, CallEnd::Open);
        calls.add(MadeCall { id, callee: agent(callee), method, digest, end, is_inherited: false });
        self.names.insert(id, name);
        let (callee, method, since) = (agent(callee), "Do".into(), self.now().elapsed());
        let call = WaitingCall { id, callee, method, since };
        self.handle(Input::CallStarted { agent: agent(key), turn, ordinal, call });
    }

    fn end(&mut self, key: &str, id: &str, rest: &[&str]) {
        let turn = self.turns.remove(&(key.to_owned(), id.to_owned()));
        let turn = turn.unwrap_or_else(|| panic!("{key} has no turn {id}"));
        let (number, StartTurn { turn, .. }) = turn;
        let mut output = TurnOutput {
            reply: Ok(Bytes::copy_from_slice(id.as_bytes())),
            writes: Vec::new(),
            sends: Vec::new(),
            schedules: Vec::new(),
            suspension: None,
            records: Vec::new(),
        };
        let (mut failure, mut notes) = (None, None);
        for (ordinal, part) in (0..).zip(rest) {
            let words: Vec<&str> = part.split(':').collect();
            if steps::add_part(key, &words, &mut output, &mut failure, &mut notes)
                || self.transactions.add_part(&words, &mut failure, &mut notes)
            {
                continue;
            }
            match words.as_slice() {
                ["refused"] => output.reply = Err(AgentError::refused("NO", "no")),
                ["crashed"] => {
                    failure = Some(RunFailure::Stopped(GridError::new(Reason::HandlerCrashed, "")))
                }
                ["stopped"] => {
                    let error = GridError::new(Reason::MessageCancelled, "");
                    failure = Some(RunFailure::Stopped(error));
                }
                ["panic"] => {
                    failure = Some(RunFailure::Turn(TurnFailure::Panicked("it panicked".to_owned())))
                }
                ["unknown"] => {
                    let missing = TurnFailure::UnknownMethod("Do".to_owned());
                    failure = Some(RunFailure::Turn(missing));
                }
                ["send", receiver] => {
                    let (agent, method) = (agent(receiver), "Do".to_owned());
                    let request = Bytes::from(format!("{id}>{ordinal}"));
                    self.names.insert(MessageId::of_send(turn.parent, ordinal), format!("{id}>{ordinal}"));
                    output.sends.push(TurnSend { ordinal, agent, method, request, delay_ms: 0 });
                }
                ["every", ms, receiver, rest @ ..] => {
                    let timing = Timing::Every { period_ms: ms.parse().unwrap() };
                    output.schedules.push(TurnSchedule::Set {
                        name: "tick".to_owned(),
                        when: When { timing, start_ms: None, until_ms: None },
                        missed: if rest == ["all"] { Missed::All } else { Missed::default() },
                        agent: agent(receiver),
                        method: "Do".to_owned(),
                        request: Bytes::from("tick"),
                    });
                }
                ["publish"] => {
                    let (topic, value) = ("t".to_owned(), vec![0; 5_000].into());
                    output.records.push(TurnRecord { ordinal, topic, message: String::new(), value });
                }
                [kind @ ("keyed" | "tombstone"), key] => {
                    let value = (*kind == "keyed").then(|| vec![0; 5_000].into());
                    let key = Bytes::copy_from_slice(key.as_bytes());
                    output.records.push(TurnRecord::keyed(
                        ordinal,
                        "t".to_owned(),
                        key,
                        String::new(),
                        value,
                    ));
                }
                ["delete"] => output.schedules.push(TurnSchedule::CancelAll),
                ["unset"] => output.schedules.push(TurnSchedule::Cancel { name: "tick".to_owned() }),
                [write] => {
                    let (key, value) = write.split_once('=').expect("not a part of a turn's end");
                    let tail = vec![Bytes::copy_from_slice(value.as_bytes())];
                    let row = Row::Head(Head { length: 1, generation: 0, tail_first: 0, tail });
                    output.writes.push(RowWrite::Put(Bytes::copy_from_slice(key.as_bytes()), Arc::new(row)));
                }
                _ => panic!("not a part of a turn's end: {part}"),
            }
        }
        let calls = self.calls.remove(&number).map(|made| {
            let (may_have_effect, after_refusal) = (true, made.after_refusal(|_| false));
            Box::new(CallSummary {
                made,
                may_have_effect,
                after_refusal,
                cycles: String::new(),
                unrepeated: CallsMade::default(),
            })
        });
        let end = TurnEnd {
            result: failure.map_or(Ok(output), Err),
            waited: Duration::ZERO,
            ended: self.now().elapsed(),
            calls,
            needs_space: self.is_disk_full,
            conflict: None,
            trace: None,
            notes,
        };
        self.handle(Input::TurnEnded { agent: agent(key), turn: number, end });
    }

    fn delivered(&mut self, sender: &str, receiver: &str, rest: &[&str]) {
        let lane = LaneKey { sender: agent(sender), receiver: agent(receiver) };
        let mut delivery = Delivery::default();
        for part in rest {
            match part.split_once(':') {
                None => delivery.accepted.push(part.parse().unwrap()),
                Some((reason, number)) => {
                    let reason = Reason::ALL.iter().find(|known| known.to_string() == reason).unwrap();
                    let error = GridError::new(*reason, "").into();
                    let (number, sent_ms) = (number.parse().unwrap(), START_MS + self.ms);
                    delivery.failed = Some(FailedDelivery { number, sent_ms, ready_ms: sent_ms, error });
                }
            }
        }
        self.handle(Input::Delivered { lane, delivery });
    }
}

/// Clients are named `c1`, `c2` and so on.
fn number(client: &str) -> u64 {
    client.trim_start_matches(|letter: char| !letter.is_ascii_digit()).parse().unwrap_or(0)
}

fn start(term: u64, cluster: Cluster, backlog: Backlog) -> Start {
    Start {
        region: RegionId(1),
        node: NodeId(1),
        term,
        leadership: 1,
        seed: (7 + term.saturating_sub(1)).into(),
        program: program(),
        node_load: NodeLoad::default(),
        cluster,
        condition: Condition::default(),
        backlog,
    }
}
