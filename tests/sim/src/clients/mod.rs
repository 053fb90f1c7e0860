//! Clients that call agents through the extensions and record the history of their calls.
//!
//! Most clients repeat a message under its idempotency key until they know its outcome. Some messages are
//! abandoned, and some have no key. At the end, the clients repeat acknowledged messages under their keys and
//! must receive the same replies.

pub mod backups;
mod census;
mod compacted;
pub mod following;
pub mod indexes;
pub mod mirrors;
mod operator;
mod posting;
pub mod repairs;
mod shopping;
pub mod subscriptions;
mod topics;
pub mod waits;

use crate::{
    alarms,
    cluster::Shifts,
    disaster::{Aftermath, RepairSettings},
    events::Events,
    invariants::answers::{Answer, History, Op},
    letters,
    travel::Agency,
    workload::Workload,
};
use afdg_example_bank::v1 as bank;
use afdg_example_counter::v1 as counter;
use afdg_example_shop::v1 as shop;
use afdg_proto::{
    pb::v1::{CallRequest, grid_client::GridClient, topics_client::TopicsClient},
    status::to_call_error,
};
use afdg_runtime::{Net, World, channel_to};
use afdg_tests::{checkout::Ledger, linearizability::Operation};
use afdg_types::{
    CallError, Reason, Retry, Role,
    planted::{Bug, planted},
};
use census::Census;
use operator::Operator;
use prost::Message;
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tonic::transport::Channel;

const CLIENTS: usize = 6;
const COUNTERS: u64 = 4;
const CUSTOMERS: u64 = 3;
const ACCOUNTS: u64 = 4;
/// Maximum number of times that the accounts are read, one second apart, until their sum is correct.
const AUDITS_MAX: u32 = 40;
/// First deposit into every account, in cents.
const FIRST_DEPOSIT: i64 = 1_000;
/// Final deposit into every account, in cents. It would fail for an account with a turn that never ends.
const LAST_DEPOSIT: i64 = 1;
/// Percentage of messages without an idempotency key.
const KEYLESS_PERCENT: u64 = 10;
/// Percentages of messages that are abandoned after an unknown outcome. Transfers are abandoned more often,
/// so that the grid has to finish them without the client.
const GIVE_UP_PERCENT: u64 = 5;
const GIVE_UP_TRANSFER_PERCENT: u64 = 40;
/// Percentage of attempts of transfers whose client is impatient, and the longest time for which it waits. Half of these
/// attempts have that deadline, and the others disconnect.
const IMPATIENT_PERCENT: u64 = 40;
const PATIENCE_MS_MAX: u64 = 60;
/// Percentage of messages that are letters: sent by the client, or by a box that the client calls.
const LETTERS_PERCENT: u64 = 10;
/// Percentage of messages that make an alarm set a schedule.
const SCHEDULES_PERCENT: u64 = 3;
/// Percentage of messages that are sent while the same agent is read, and the number of these reads.
const WATCHED_PERCENT: u64 = 10;
const WATCHING_READS: usize = 4;
/// Percentage of attempts that go to an extension other than the client's own.
const OTHER_EXTENSION_PERCENT: u64 = 15;

/// State shared by all clients. Cheap to clone.
#[derive(Clone)]
pub struct Board {
    shared: Arc<Mutex<Shared>>,
    events: Events,
    /// The outside service of the checkouts.
    pub ledger: Ledger,
    /// The outside service of the trips.
    pub agency: Agency,
    pub workload: Workload,
    pub settings: RepairSettings,
}

#[derive(Default)]
struct Shared {
    history: History,
    stage: Stage,
    /// Number of clients that have finished the current stage.
    done: usize,
    /// Acknowledged messages with an idempotency key, and their replies.
    kept: Vec<(Question, Reply)>,
    balances: Vec<i64>,
    letters: letters::Sent,
    alarms: Vec<alarms::Set>,
    published: topics::Published,
    trips: waits::Trips,
    /// The last complete backup.
    backup: Option<backups::Backup>,
    /// The clients call a restored grid, which may also contain messages that were acknowledged during the backup.
    is_restored: bool,
    /// Set when the disaster of a seed with repairs has struck.
    aftermath: Option<Aftermath>,
}

/// The task that all clients currently have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// Deposit the initial money.
    #[default]
    Open,
    Load,
    /// Finish messages in progress, and repeat acknowledged ones.
    Settle,
    /// Read all agents.
    Audit,
    Over,
}

/// One message. All attempts send the same content.
#[derive(Clone, Debug)]
struct Question {
    agent: String,
    op: Op,
    /// The receiver of a transfer.
    to: Option<String>,
    key: Option<String>,
}

/// The reply of an agent.
#[derive(Clone, Debug, PartialEq)]
enum Reply {
    Answer(Answer),
    /// Both balances after a transfer.
    Transferred(i64, i64),
    /// The transfer had no effect: the grid refused it to break a call cycle.
    InRing,
}

impl Board {
    pub fn new(events: Events, workload: Workload) -> Self {
        let agency = Agency::new(events.clone());
        Self {
            shared: Arc::default(),
            events,
            ledger: Ledger::default(),
            agency,
            workload,
            settings: RepairSettings::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn stage(&self) -> Stage {
        self.lock().stage
    }

    pub fn set_stage(&self, stage: Stage) {
        let mut shared = self.lock();
        shared.stage = stage;
        shared.done = 0;
    }

    /// Returns `true` if all clients and the operator have finished the current stage.
    pub fn is_done(&self) -> bool {
        self.lock().done == self.parties()
    }

    fn parties(&self) -> usize {
        match self.workload {
            // The clients, the operator, the shoppers together, the clients of topics together, and the census.
            Workload::General => CLIENTS + 4,
            // The operator, and all clients together.
            Workload::Subscriptions | Workload::Waits | Workload::Mirrors => 2,
            Workload::Repairs => 1,
        }
    }

    /// Waits for the next stage.
    async fn finish(&self, stage: Stage) {
        self.lock().done += 1;
        while self.stage() == stage {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub fn history(&self) -> History {
        self.lock().history.clone()
    }

    pub fn balances(&self) -> Vec<i64> {
        self.lock().balances.clone()
    }

    /// Returns the sum of all deposits, in cents.
    pub fn money() -> i64 {
        (FIRST_DEPOSIT + LAST_DEPOSIT) * ACCOUNTS as i64
    }

    fn note(&self, client: usize, question: &Question, called: u64, answered: Option<(u64, Reply)>) {
        let mut shared = self.lock();
        let mut put = |agent: &str, op: Op, answered: Option<(u64, Answer)>| {
            let operations = shared.history.entry(agent.to_owned()).or_default();
            operations.push(Operation { client: client as u32, op, called, answered });
        };
        let Question { agent, op, to, .. } = question;
        match (op, to, answered) {
            (Op::Take(cents), Some(to), Some((at, Reply::Transferred(from_cents, to_cents)))) => {
                put(agent, op.clone(), Some((at, Answer::Value(from_cents))));
                put(to, Op::Deposit(*cents), Some((at, Answer::Value(to_cents))));
            }
            (Op::Take(cents), Some(to), None) => {
                put(agent, op.clone(), None);
                put(to, Op::Deposit(*cents), None);
            }
            (_, _, Some((_, Reply::InRing))) => {}
            (_, _, Some((at, Reply::Answer(answer)))) => put(agent, op.clone(), Some((at, answer))),
            (_, _, _) => put(agent, op.clone(), None),
        }
    }

    fn acknowledge(&self, question: &Question, reply: &Reply) {
        let mut shared = self.lock();
        if question.key.is_some() && !matches!(question.op, Op::Get | Op::GetSummary | Op::GetBalance) {
            shared.kept.push((question.clone(), reply.clone()));
        }
    }
}

/// Runs all clients and the operator on one host.
pub async fn run(world: World, endpoints: Vec<String>, board: Board, shifts: Shifts) {
    let operator = |extension: usize| Operator::new(&world, &endpoints[extension], board.clone());
    let client = Client::new(CLIENTS, &world, &endpoints, board.clone());
    let mut parties = Vec::new();
    if board.workload != Workload::Repairs {
        parties.push(tokio::spawn(operator(0).run(shifts)));
    }
    match board.workload {
        Workload::General => {
            parties.extend([
                tokio::spawn(client.clone().shop(operator(1))),
                tokio::spawn(client.clone().use_topics(operator(0))),
                tokio::spawn(Census::new(client).run(shifts != Shifts::None)),
            ]);
            let clients = (0..CLIENTS).map(|number| Client::new(number, &world, &endpoints, board.clone()));
            parties.extend(clients.map(|client| tokio::spawn(client.run())));
        }
        Workload::Subscriptions => parties.push(tokio::spawn(client.use_subscriptions(operator(1)))),
        Workload::Waits => parties.push(tokio::spawn(client.use_waits(operator(1)))),
        Workload::Repairs => parties.push(tokio::spawn(client.outlive_disaster(operator(0)))),
        Workload::Mirrors => parties.push(tokio::spawn(client.use_mirrors(operator(1)))),
    }
    for client in parties {
        if let Err(error) = client.await {
            board.events.violation("clients", format_args!("a client panicked: {error}"));
        }
    }
}

#[derive(Clone)]
struct Client {
    number: usize,
    world: World,
    /// One for each extension.
    channels: Vec<Channel>,
    grids: Vec<GridClient<Channel>>,
    topics: Vec<TopicsClient<Channel>>,
    board: Board,
    messages: u64,
}

enum Sent {
    Reply(Reply),
    /// The message had no effect.
    Nothing,
    Unknown,
}

impl Client {
    fn new(number: usize, world: &World, endpoints: &[String], board: Board) -> Self {
        let net: &Arc<dyn Net> = &world.net;
        let connect = |endpoint: &String| {
            let channel = channel_to(net, Role::Extension, endpoint, Duration::from_secs(2));
            channel.expect("the address is well formed")
        };
        let channels: Vec<_> = endpoints.iter().map(connect).collect();
        let grids = channels.iter().cloned().map(GridClient::new).collect();
        let topics = channels.iter().cloned().map(TopicsClient::new).collect();
        Self { number, world: world.clone(), channels, grids, topics, board, messages: 0 }
    }

    fn random(&self, below: u64) -> u64 {
        self.world.entropy.random_u64() % below
    }

    async fn run(mut self) {
        if self.number == 0 {
            self.deposit_everywhere("open", FIRST_DEPOSIT).await;
        }
        self.board.finish(Stage::Open).await;
        while self.board.stage() == Stage::Load {
            let kind = self.random(100);
            if kind < LETTERS_PERCENT {
                self.post().await;
            } else if kind < LETTERS_PERCENT + SCHEDULES_PERCENT {
                self.set_alarm().await;
            } else if kind < LETTERS_PERCENT + SCHEDULES_PERCENT + WATCHED_PERCENT {
                self.change_and_read().await;
            } else {
                let question = self.next_question();
                self.ask(question, false).await;
            }
            tokio::time::sleep(Duration::from_micros(self.random(50_000))).await;
        }
        self.ask_again().await;
        if self.number == 0 {
            self.deposit_everywhere("close", LAST_DEPOSIT).await;
        }
        self.board.finish(Stage::Settle).await;
        if self.number == 0 {
            self.audit().await;
        }
        if self.number == 1 {
            self.collect_letters().await;
        }
        if self.number == 2 {
            self.collect_rings().await;
        }
        self.board.finish(Stage::Audit).await;
    }

    async fn deposit_everywhere(&mut self, when: &str, cents: i64) {
        for account in 0..ACCOUNTS {
            let question = Question {
                agent: account_of(account),
                op: Op::Deposit(cents),
                to: None,
                key: Some(format!("{when}-{account}")),
            };
            self.ask(question, true).await;
        }
    }

    /// Changes a counter and reads it at the same time. Some reads arrive between the turn and the commit of its
    /// effects, and must not return them.
    async fn change_and_read(&mut self) {
        let agent = format!("counter.v1.Counter/c{}", self.random(COUNTERS));
        let question = |op| Question { agent: agent.clone(), op, to: None, key: None };
        let mut reader = self.clone();
        let reads = async {
            for _ in 0..WATCHING_READS {
                reader.ask(question(Op::Get), false).await;
            }
        };
        tokio::join!(self.ask(question(Op::Add(1)), false), reads);
    }

    fn next_question(&mut self) -> Question {
        self.messages += 1;
        let keyless = self.random(100) < KEYLESS_PERCENT;
        let key = (!keyless).then(|| format!("{}-{}", self.number, self.messages));
        let question = |agent, op| Question { agent, op, to: None, key: key.clone() };
        let counter = format!("counter.v1.Counter/c{}", self.random(COUNTERS));
        let customer = format!("shop.v1.Customer/s{}", self.random(CUSTOMERS));
        // This bug shows only if a transfer waits for another one when its client leaves.
        let only_transfers = planted(Bug::CallsCancelledWithCaller);
        match if only_transfers { 7 } else { self.random(10) } {
            0..=2 => question(counter, Op::Add(1 + self.random(9) as i64)),
            3 | 4 => question(counter, Op::Get),
            5 => question(customer, Op::RecordPurchase(self.random(10_000) as i64)),
            6 => question(customer, Op::GetSummary),
            7 | 8 => {
                // Transfers go in any direction, so accounts may wait for each other in cycles that the grid
                // has to break.
                let from = self.random(ACCOUNTS);
                let to = (from + 1 + self.random(ACCOUNTS - 1)) % ACCOUNTS;
                let cents = 1 + self.random(300) as i64;
                Question { to: Some(account_of(to)), ..question(account_of(from), Op::Take(cents)) }
            }
            _ => question(account_of(self.random(ACCOUNTS)), Op::GetBalance),
        }
    }

    /// Sends a message until its outcome is known or the client abandons it, and records the operation.
    async fn ask(&mut self, question: Question, patient: bool) {
        let called = self.now_ns();
        let reads = matches!(question.op, Op::Get | Op::GetSummary | Op::GetBalance);
        let mut may_have_had_effect = false;
        loop {
            match self.send(&question).await {
                Sent::Reply(reply) => {
                    let at = self.now_ns();
                    self.board.events.count("calls answered");
                    self.board.acknowledge(&question, &reply);
                    return self.board.note(self.number, &question, called, Some((at, reply)));
                }
                // The message had no effect, so there is nothing to record.
                Sent::Nothing if question.key.is_none() => return,
                Sent::Nothing => self.board.events.count("calls refused"),
                Sent::Unknown => {
                    may_have_had_effect = true;
                    self.board.events.count("unknown outcomes");
                    let percent =
                        if question.to.is_some() { GIVE_UP_TRANSFER_PERCENT } else { GIVE_UP_PERCENT };
                    let gives_up = question.key.is_none() || (!patient && self.random(100) < percent);
                    if gives_up {
                        if !reads {
                            self.board.note(self.number, &question, called, None);
                        }
                        return;
                    }
                }
            }
            if self.board.stage() == Stage::Audit {
                if may_have_had_effect && !reads {
                    self.board.note(self.number, &question, called, None);
                }
                return;
            }
            tokio::time::sleep(Duration::from_millis(20 + self.random(200))).await;
        }
    }

    /// Repeats acknowledged messages and compares the replies with the earlier ones.
    async fn ask_again(&mut self) {
        let kept: Vec<_> = {
            let shared = self.board.lock();
            let own = format!("{}-", self.number);
            let is_own = |question: &Question| question.key.as_ref().is_some_and(|key| key.starts_with(&own));
            let mine = shared.kept.iter().filter(|(question, _)| is_own(question));
            mine.rev().take(12).cloned().collect()
        };
        for (question, before) in kept {
            loop {
                match self.send(&question).await {
                    Sent::Reply(reply) if reply == before => break self.board.events.count("calls repeated"),
                    Sent::Reply(reply) => {
                        let what = format_args!("{question:?} was answered {before:?}, and again {reply:?}");
                        break self.board.events.violation("once", what);
                    }
                    Sent::Nothing | Sent::Unknown => {
                        if self.board.stage() == Stage::Over {
                            return;
                        }
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                }
            }
        }
    }

    /// Reads every agent, for the history. Abandoned transfers may still be in progress, so the accounts are
    /// read until their sum is correct, at most [`AUDITS_MAX`] times.
    async fn audit(&mut self) {
        let ask = |agent: String, op| Question { agent, op, to: None, key: None };
        for counter in 0..COUNTERS {
            self.read(&ask(format!("counter.v1.Counter/c{counter}"), Op::Get)).await;
        }
        for customer in 0..CUSTOMERS {
            self.read(&ask(format!("shop.v1.Customer/s{customer}"), Op::GetSummary)).await;
        }
        for _ in 0..AUDITS_MAX {
            let mut balances = Vec::new();
            for account in 0..ACCOUNTS {
                if let Answer::Value(cents) = self.read(&ask(account_of(account), Op::GetBalance)).await {
                    balances.push(cents);
                }
            }
            let add_up = balances.iter().sum::<i64>() == Board::money();
            self.board.lock().balances = balances;
            if add_up {
                return;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    async fn read(&mut self, question: &Question) -> Answer {
        loop {
            let called = self.now_ns();
            if let Sent::Reply(Reply::Answer(answer)) = self.send(question).await {
                let at = self.now_ns();
                self.board.note(self.number, question, called, Some((at, Reply::Answer(answer.clone()))));
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Returns the start time of the scheduler's current step, in nanoseconds. Operations that are called and
    /// answered in the same step therefore count as concurrent.
    fn now_ns(&self) -> u64 {
        self.board.events.now_ns()
    }

    async fn send(&mut self, question: &Question) -> Sent {
        let (method, request) = encode(question);
        let is_impatient = question.to.is_some() && self.random(100) < IMPATIENT_PERCENT;
        let patience_ms = is_impatient.then(|| 1 + self.random(PATIENCE_MS_MAX));
        let deadline_ms = patience_ms.filter(|_| self.random(2) == 0);
        let timeout_ms = deadline_ms.unwrap_or_else(|| 500 + self.random(4_000));
        // Another replica must know all changes too that were acknowledged before the call.
        let is_read = matches!(question.op, Op::Get | Op::GetSummary | Op::GetBalance);
        let max_staleness_ms = (is_read && self.random(3) == 0).then_some(0);
        let call = CallRequest {
            agent: question.agent.clone(),
            method: method.to_owned(),
            request: request.into(),
            idempotency_key: question.key.clone().unwrap_or_default(),
            timeout_ms,
            max_staleness_ms,
        };
        // Mostly the client's own extension. The other one may have older information about leaders.
        let other = usize::from(self.random(100) < OTHER_EXTENSION_PERCENT);
        let extension = (self.number + other) % self.grids.len();
        let request = limited(call, timeout_ms);
        self.board.events.note("client", format_args!("{} asks {question:?}", self.number));
        let call = self.grids[extension].call(request);
        let result = match patience_ms.filter(|_| deadline_ms.is_none()) {
            None => call.await,
            Some(patience_ms) => match tokio::time::timeout(Duration::from_millis(patience_ms), call).await {
                Ok(result) => result,
                Err(_) => return Sent::Unknown,
            },
        };
        let sent = match result {
            Ok(response) => Sent::Reply(decode(question, &response.into_inner().response)),
            Err(status) => match to_call_error(&status) {
                CallError::Agent(error) if error.reason == "BALANCE_SHORT" => {
                    Sent::Reply(Reply::Answer(Answer::Short))
                }
                CallError::Agent(error) if error.reason == "CALL_CYCLE" && question.to.is_some() => {
                    self.board.events.count("rings broken");
                    Sent::Reply(Reply::InRing)
                }
                CallError::Agent(error) => {
                    let what = format_args!("{question:?} was refused: {error}");
                    self.board.events.violation("answers", what);
                    Sent::Unknown
                }
                CallError::Grid(error) => {
                    self.board.events.note("client", format_args!("{} hears {}", self.number, error.reason));
                    match (error.reason, error.retry()) {
                        (Reason::IdExpired | Reason::Internal, _) | (_, Retry::Unknown) => Sent::Unknown,
                        _ => Sent::Nothing,
                    }
                }
            },
        };
        if let Sent::Reply(reply) = &sent {
            self.board.events.note("client", format_args!("{} is answered {reply:?}", self.number));
        }
        sent
    }
}

/// Creates a request whose transport timeout is slightly longer than the grid's.
fn limited<T>(message: T, timeout_ms: u64) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(Duration::from_millis(timeout_ms + 500));
    // With metadata, stored messages have an origin, as they do in grids that identify their callers.
    request
        .metadata_mut()
        .insert("afdg-meta-client", tonic::metadata::MetadataValue::from_static("simulated"));
    request
}

fn account_of(number: u64) -> String {
    format!("bank.v1.Account/a{number}")
}

fn encode(question: &Question) -> (&'static str, Vec<u8>) {
    let key = |agent: &str| agent.split_once('/').map_or(String::new(), |(_, key)| key.to_owned());
    match (&question.op, &question.to) {
        (Op::Add(delta), _) => {
            ("Add", counter::AddRequest { delta: *delta, ..Default::default() }.encode_to_vec())
        }
        (Op::Get, _) => ("Get", counter::GetRequest::default().encode_to_vec()),
        (Op::RecordPurchase(cents), _) => {
            let request = shop::RecordPurchaseRequest {
                date: "20261101".to_owned(),
                amount_cents: *cents,
                ..Default::default()
            };
            ("RecordPurchase", request.encode_to_vec())
        }
        (Op::GetSummary, _) => ("GetSummary", shop::GetSummaryRequest::default().encode_to_vec()),
        (Op::Deposit(cents), _) => {
            ("Deposit", bank::DepositRequest { cents: *cents, ..Default::default() }.encode_to_vec())
        }
        (Op::GetBalance, _) => ("GetBalance", bank::GetBalanceRequest::default().encode_to_vec()),
        (Op::Take(cents), to) => {
            let to = to.as_deref().map(key).unwrap_or_default();
            ("Transfer", bank::TransferRequest { to, cents: *cents, ..Default::default() }.encode_to_vec())
        }
    }
}

fn decode(question: &Question, response: &[u8]) -> Reply {
    match &question.op {
        Op::Add(_) | Op::Get => {
            Reply::Answer(Answer::Value(counter::Count::decode(response).unwrap_or_default().value))
        }
        Op::RecordPurchase(_) => {
            let response = shop::RecordPurchaseResponse::decode(response).unwrap_or_default();
            Reply::Answer(Answer::Summary(response.count, response.total_cents))
        }
        Op::GetSummary => {
            let summary = shop::Summary::decode(response).unwrap_or_default();
            Reply::Answer(Answer::Summary(summary.count, summary.total_cents))
        }
        Op::Deposit(_) | Op::GetBalance => {
            Reply::Answer(Answer::Value(bank::Balance::decode(response).unwrap_or_default().cents))
        }
        Op::Take(_) => {
            let response = bank::TransferResponse::decode(response).unwrap_or_default();
            Reply::Transferred(response.from_cents, response.to_cents)
        }
    }
}
