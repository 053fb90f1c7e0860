//! Runs random transactions over lists, among ordinary turns and reads, and checks that they have a serial order.

use super::{
    Client, Stage, limited,
    topics::{AUDITS_MAX, TIMEOUT_MS},
};
use crate::plan::Kind;
use afdg_proto::{
    pb::v1::{CallRequest, SendRequest},
    status::to_call_error,
};
use afdg_tests::{
    lists::{
        Planner, Request, TURNS_MAX,
        v1::{Calls, Plan, Seen, Values},
    },
    serializability::{self, Transaction},
};
use afdg_types::{CallError, Reason, Retry, sometimes};
use anyhow::Result;
use bytes::Bytes;
use futures::future::{join, join_all};
use prost::Message;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The clients pause this many times shorter than others.
const PACE: u64 = 8;
/// Percentage of attempts whose client is impatient, and the longest time for which it waits.
const IMPATIENT_PERCENT: u64 = 10;
const PATIENCE_MS_MAX: u64 = 60;
const GIVE_UP_PERCENT: u64 = 20;
const SEND_PERCENT: u64 = 10;
/// The longest time for which a recorded turn occupies a list. A transaction waits 100 ms for it, and then begins again.
const OCCUPIED_MS_MAX: u64 = 300;
const BETWEEN_OCCUPATIONS_MS_MAX: u64 = 2_000;

/// The end of one attempt of a client.
enum Attempt {
    Response(Bytes),
    Refusal(CallError),
    /// The grid has ended the message without any effect.
    Rejected,
    /// This attempt has had no effect.
    Nothing,
    Unknown,
}

impl Client {
    pub(super) async fn use_transactions(self) {
        self.read_lists().await;
        self.board.finish(Stage::Open).await;
        let lists = Planner::lists(0, self.board.plan.lists);
        let clients = (0..self.board.plan.callers as u32).map(|client| self.keep_transacting(client, &lists));
        join(join_all(clients), self.keep_occupying(&lists)).await;
        self.board.finish(Stage::Settle).await;
        self.audit_lists().await;
        self.board.finish(Stage::Audit).await;
    }

    async fn keep_transacting(&self, client: u32, lists: &[String]) {
        let mut planner = Planner::new(client, self.random(u64::MAX));
        while self.board.stage() == Stage::Load {
            self.add_to_history(&planner.draw(lists.to_vec())).await;
            if !planner.looks_back() {
                sleep(Duration::from_micros(self.random(self.board.plan.pause_ms * 1_000 / PACE))).await;
            }
        }
    }

    /// Appends to the lists with slow recorded turns. Their call reads a list that never changes, so they need no isolation.
    async fn keep_occupying(&self, lists: &[String]) {
        // Below the numbers of all planners.
        let mut number = 0;
        while self.board.stage() == Stage::Load {
            number += TURNS_MAX;
            let list = &lists[self.random(lists.len() as u64) as usize];
            let calls = vec![Calls { plans: vec![Plan { number: number + 1, ..Plan::of("empty", "Look") }] }];
            let takes_ms = self.random(OCCUPIED_MS_MAX);
            self.add_to_history(&Plan { number, appends: true, calls, takes_ms, ..Plan::of(list, "Run") })
                .await;
            sleep(Duration::from_millis(self.random(BETWEEN_OCCUPATIONS_MS_MAX))).await;
        }
    }

    async fn add_to_history(&self, plan: &Plan) {
        match self.transact(plan).await {
            Ok(transaction) => self.board.lock().transactions.push(transaction),
            Err(error) => self.board.events.violation("transactions", format_args!("{error:#}")),
        }
    }

    /// Sends a plan until its outcome is known, or the client abandons it.
    async fn transact(&self, plan: &Plan) -> Result<Transaction> {
        // No server gets the request within this step, so it follows all that have been answered in it.
        let called = self.now_ns() + 1;
        let (request, now) = (Request::new(plan, called), || self.now_ns().max(called));
        let is_send = plan.method == "Transact" && request.responds() && self.random(100) < SEND_PERCENT;
        let has_key = self.random(100) >= self.board.plan.keyless_percent;
        let key = if has_key { plan.number.to_string() } else { String::new() };
        self.board.events.note("client", format_args!("begins {plan:?}"));
        let mut is_unknown = false;
        loop {
            let answer = match self.try_plan(plan, &key, is_send).await {
                Attempt::Response(_) if is_send => return Ok(request.accepted()),
                Attempt::Response(response) => Some(Ok(Seen::decode(response)?)),
                Attempt::Refusal(error) => Some(Err(error.into())),
                Attempt::Rejected => return Ok(request.rejected(now())),
                Attempt::Nothing => None,
                Attempt::Unknown => {
                    is_unknown = true;
                    None
                }
            };
            if let Some(answer) = answer {
                self.board.events.note("client", format_args!("{} is answered {answer:?}", plan.number));
                sometimes!("transactions committed", plan.method == "Transact" && answer.is_ok());
                return request.answered(answer, now());
            }
            if !has_key || self.random(100) < GIVE_UP_PERCENT {
                return Ok(if is_unknown { request.unanswered() } else { request.rejected(now()) });
            }
            sleep(Duration::from_millis(20 + self.random(200))).await;
        }
    }

    async fn try_plan(&self, plan: &Plan, key: &str, is_send: bool) -> Attempt {
        let patience_ms = (self.random(100) < IMPATIENT_PERCENT).then(|| 1 + self.random(PATIENCE_MS_MAX));
        let timeout_ms =
            patience_ms.filter(|_| self.random(2) == 0).unwrap_or_else(|| 500 + self.random(4_000));
        let (agent, method, request) = (plan.agent(), plan.method.clone(), plan.encode_to_vec().into());
        let (mut grid, idempotency_key) = (self.grids[self.any_extension()].clone(), key.to_owned());
        // Another replica must know all changes too that were acknowledged before the call.
        let max_staleness_ms = (method == "Look" && self.random(3) == 0).then_some(0);
        let result = async {
            if is_send {
                let send = SendRequest { agent, method, request, idempotency_key, timeout_ms, delay_ms: 0 };
                return grid.send(limited(send, timeout_ms)).await.map(|_| Bytes::new());
            }
            let call = CallRequest { agent, method, request, idempotency_key, timeout_ms, max_staleness_ms };
            grid.call(limited(call, timeout_ms)).await.map(|response| response.into_inner().response)
        };
        match timeout(patience_ms.map_or(Duration::MAX, Duration::from_millis), result).await {
            Ok(Ok(response)) => Attempt::Response(response),
            Ok(Err(status)) => self.attempt_of(plan, to_call_error(&status)),
            Err(_) => Attempt::Unknown,
        }
    }

    fn attempt_of(&self, plan: &Plan, error: CallError) -> Attempt {
        self.board.events.note("client", format_args!("{} hears {error}", plan.number));
        match error {
            CallError::Agent(error) if plan.is_rejected_by(&error.reason, &error.message) => {
                Attempt::Rejected
            }
            CallError::Agent(_) => Attempt::Refusal(error),
            CallError::Grid(error) => match (error.reason, error.retry()) {
                (Reason::IdExpired | Reason::Internal, _) | (_, Retry::Unknown) => Attempt::Unknown,
                _ => Attempt::Nothing,
            },
        }
    }

    async fn read_lists(&self) -> serializability::Lists {
        let read = async |list: String| (list.clone(), self.clone().read_all::<Values>(list).await.values);
        join_all(Planner::lists(0, self.board.plan.lists).into_iter().map(read)).await.into_iter().collect()
    }

    /// Sends and abandoned requests may still be in progress, so the lists are read until they fit the history.
    pub(super) async fn audit_lists(&self) {
        for attempts_left in (0..AUDITS_MAX).rev() {
            let lists = self.read_lists().await;
            let checked = serializability::check(&self.board.lock().transactions, &lists);
            match checked {
                Ok(()) => return,
                Err(error) if attempts_left == 0 => {
                    self.board.events.violation("transactions", format_args!("{error:#}"));
                }
                Err(_) => sleep(Duration::from_secs(1)).await,
            }
        }
    }

    /// Returns once each list has had a turn. A repair may split transactions, but must not leave an agent held.
    pub(super) async fn await_free_lists(&self) {
        for list in Planner::lists(0, self.numbers_of(Kind::Transactions, self.board.plan.lists).end) {
            let plan = Plan::of(&list, "Run");
            while !matches!(self.try_plan(&plan, "", false).await, Attempt::Response(_)) {
                sleep(Duration::from_millis(TIMEOUT_MS / 10)).await;
            }
        }
    }
}
