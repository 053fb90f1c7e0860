//! Single calls of counters, customers and accounts.

use super::{Client, OTHER_EXTENSION_PERCENT, limited};
use crate::invariants::answers::{Answer, Op};
use afdg_example_bank::v1 as bank;
use afdg_example_counter::v1 as counter;
use afdg_example_shop::v1 as shop;
use afdg_proto::{pb::v1::CallRequest, status::to_call_error};
use afdg_types::{CallError, Reason, Retry};
use prost::Message;
use std::time::Duration;

/// Percentage of attempts of transfers whose client is impatient, and the longest time for which it waits. Half of these
/// attempts have that deadline, and the others disconnect.
const IMPATIENT_PERCENT: u64 = 40;
const PATIENCE_MS_MAX: u64 = 60;

/// One message. All attempts send the same content.
#[derive(Clone, Debug)]
pub(super) struct Question {
    pub agent: String,
    pub op: Op,
    /// The receiver of a transfer.
    pub to: Option<String>,
    pub key: Option<String>,
}

/// The reply of an agent.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Reply {
    Answer(Answer),
    /// Both balances after a transfer.
    Transferred(i64, i64),
    /// The transfer had no effect: the grid refused it to break a call cycle.
    InRing,
}

pub(super) enum Sent {
    Reply(Reply),
    /// The message had no effect.
    Nothing,
    Unknown,
}

impl Client {
    pub(super) async fn send(&mut self, question: &Question) -> Sent {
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
