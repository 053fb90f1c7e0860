//! Callers, which record the history of their calls.
//!
//! Most repeat a message under its idempotency key until they know its outcome. Some messages are abandoned, and some have no
//! key. At the end, the callers repeat acknowledged messages under their keys and must receive the same replies.

use super::{
    Board, Client, Stage,
    questions::{Question, Reply, Sent},
};
use crate::{
    invariants::answers::{Answer, Op},
    plan::{Kind, Plan},
};
use afdg_tests::linearizability::Operation;
use std::{ops::Range, time::Duration};

const COUNTERS: u64 = 4;
const CUSTOMERS: u64 = 3;
const ACCOUNTS: u64 = 4;
/// Maximum number of times that the accounts are read, one second apart, until their sum is correct.
const AUDITS_MAX: u64 = 40;
/// First deposit into every account, in cents.
const FIRST_DEPOSIT: i64 = 1_000;
/// Final deposit into every account, in cents. It would fail for an account with a turn that never ends.
const LAST_DEPOSIT: i64 = 1;
/// Percentages of messages that are abandoned after an unknown outcome. Transfers are abandoned more often,
/// so that the grid has to finish them without the client.
const GIVE_UP_PERCENT: u64 = 5;
const GIVE_UP_TRANSFER_PERCENT: u64 = 40;
/// Number of reads of a counter during one change.
const WATCHING_READS: usize = 4;
/// Callers pause this many times shorter than the other clients.
const PACE: u64 = 8;

/// Returns the kinds of messages that the callers send, each as many times as it is frequent.
pub(super) fn shares(plan: &Plan) -> Vec<Kind> {
    let all = [
        (Kind::Counters, 18),
        (Kind::Transfers, 8),
        (Kind::Readers, 3),
        (Kind::Letters, 3),
        (Kind::Alarms, 1),
    ];
    let chosen = all.into_iter().filter(|(kind, _)| plan.has(*kind));
    chosen.flat_map(|(kind, share)| std::iter::repeat_n(kind, share)).collect()
}

impl Board {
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

impl Client {
    pub(super) async fn keep_calling(mut self) {
        if self.number == 0 {
            self.deposit_everywhere("open", FIRST_DEPOSIT).await;
        }
        self.board.finish(Stage::Open).await;
        let shares = shares(&self.board.plan);
        while self.board.stage() == Stage::Load {
            match shares[self.random(shares.len() as u64) as usize] {
                Kind::Letters => self.post().await,
                // Alone, they would set thousands of schedules.
                Kind::Alarms if self.pause().await => self.set_alarm().await,
                Kind::Alarms => {}
                Kind::Readers => self.change_and_read().await,
                kind => {
                    let question = self.next_question(kind);
                    self.ask(question, false).await;
                }
            }
            let pause_us = self.random(self.board.plan.pause_ms * 1_000 / PACE);
            tokio::time::sleep(Duration::from_micros(pause_us)).await;
        }
        self.ask_again().await;
        if self.number == 0 {
            self.deposit_everywhere("close", LAST_DEPOSIT).await;
        }
        self.board.finish(Stage::Settle).await;
        if self.number == 0 {
            self.audit().await;
            self.collect_letters().await;
            self.collect_rings().await;
        }
        self.board.finish(Stage::Audit).await;
    }

    /// Checks replies, money and schedules in a restored grid.
    pub(super) async fn audit_restored_calls(&mut self) {
        for number in 0..self.board.plan.callers {
            Client { number, ..self.clone() }.ask_again().await;
        }
        self.deposit_everywhere("close", LAST_DEPOSIT).await;
        self.audit().await;
        self.collect_rings().await;
    }

    /// Returns the numbers below `count` if the seed has this kind of clients, and otherwise none.
    pub(super) fn numbers_of(&self, kind: Kind, count: u64) -> Range<u64> {
        0..if self.board.plan.has(kind) { count } else { 0 }
    }

    async fn deposit_everywhere(&mut self, when: &str, cents: i64) {
        for account in self.numbers_of(Kind::Transfers, ACCOUNTS) {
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

    fn next_question(&mut self, kind: Kind) -> Question {
        self.messages += 1;
        let keyless = self.random(100) < self.board.plan.keyless_percent;
        let key = (!keyless).then(|| format!("{}-{}", self.number, self.messages));
        let question = |agent, op| Question { agent, op, to: None, key: key.clone() };
        let counter = format!("counter.v1.Counter/c{}", self.random(COUNTERS));
        let customer = format!("shop.v1.Customer/s{}", self.random(CUSTOMERS));
        match if kind == Kind::Transfers { 7 + self.random(3) } else { self.random(7) } {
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
        for customer in self.numbers_of(Kind::Counters, CUSTOMERS) {
            self.read(&ask(format!("shop.v1.Customer/s{customer}"), Op::GetSummary)).await;
        }
        for _ in self.numbers_of(Kind::Transfers, AUDITS_MAX) {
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

    pub(super) async fn read(&mut self, question: &Question) -> Answer {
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
}

fn account_of(number: u64) -> String {
    format!("bank.v1.Account/a{number}")
}
