//! The histories that clients record must be linearizable for each agent (promises 1, 3, 4, 10, 11 and 13).
//! This includes that a message id has only one effect (promise 5), and that transfers neither create nor
//! lose money (promise 7).

use crate::events::Events;
use afdg_tests::linearizability::{self, Model, Operation, Verdict, shrink};
use std::{collections::BTreeMap, time::Duration};

/// Has no effect, because simulated time stands still during a check. Memory bounds the search instead.
const CHECK_LIMIT: Duration = Duration::from_secs(1);

/// An operation that a client requests from an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Add(i64),
    Get,
    RecordPurchase(i64),
    GetSummary,
    Deposit(i64),
    GetBalance,
    /// Withdrawal by a transfer. The receiving account's history contains a matching `Deposit`.
    Take(i64),
}

/// The agent's answer to an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Value(i64),
    Summary(u64, i64),
    /// The balance is too low for the withdrawal.
    Short,
}

/// Model of an agent of any type. Its state is the number of items and a value.
pub struct Agent;

impl Model for Agent {
    type State = (u64, i64);
    type Op = Op;
    type Answer = Answer;

    fn step(state: &(u64, i64), op: &Op) -> ((u64, i64), Answer) {
        let (count, value) = *state;
        let value_of = |state: (u64, i64)| (state, Answer::Value(state.1));
        match op {
            Op::Add(delta) | Op::Deposit(delta) => value_of((count, value + delta)),
            Op::Get | Op::GetBalance => value_of(*state),
            Op::RecordPurchase(cents) => {
                ((count + 1, value + cents), Answer::Summary(count + 1, value + cents))
            }
            Op::GetSummary => (*state, Answer::Summary(count, value)),
            Op::Take(cents) if value < *cents => (*state, Answer::Short),
            Op::Take(cents) => value_of((count, value - cents)),
        }
    }

    fn is_read(op: &Op) -> bool {
        matches!(op, Op::Get | Op::GetSummary | Op::GetBalance)
    }
}

/// All operations by agent.
pub type History = BTreeMap<String, Vec<Operation<Op, Answer>>>;

/// Ends at the seed's first violation, because shrinking a wrong history can take minutes.
pub fn check(history: &History, events: &Events) {
    for (agent, operations) in history.iter().take_while(|_| !events.has_violation()) {
        match linearizability::check::<Agent>(operations, CHECK_LIMIT) {
            Verdict::Linearizable => {}
            Verdict::Violation => {
                let shrunk = shrink::<Agent>(operations);
                events.note(agent, format_args!("held {:?} when this began:", shrunk.state));
                tell(agent, &shrunk.history, events);
                let (kept, all) = (shrunk.history.len(), operations.len());
                let what = format_args!("{agent}: {kept} of {all} operations fit in no order");
                events.violation("linearizable", what);
            }
            Verdict::Undecided => {
                tell(agent, operations, events);
                events.violation("linearizable", format_args!("{agent}: the search was given up"));
            }
        }
    }
}

/// Writes a readable form of a history to the event log.
fn tell(agent: &str, operations: &[Operation<Op, Answer>], events: &Events) {
    let mut sorted: Vec<_> = operations.iter().collect();
    sorted.sort_by_key(|operation| operation.called);
    let ms = |ns: u64| ns as f64 / 1e6;
    for Operation { client, op, called, answered } in sorted {
        let called = ms(*called);
        match answered {
            Some((at, answer)) => {
                let until = ms(*at);
                events.note(
                    agent,
                    format_args!("client {client}: {op:?} from {called:.0} to {until:.0}: {answer:?}"),
                );
            }
            None => events.note(agent, format_args!("client {client}: {op:?} from {called:.0}: unknown")),
        }
    }
}
