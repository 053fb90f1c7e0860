//! A linearizability checker. It searches for an order of an agent's operations in which every answer is
//! correct. Each operation must take effect between its call and its answer.
//!
//! The algorithm is Wing and Gong's search ("Testing and Verifying Concurrent Objects", 1993) with Lowe's
//! cache of visited configurations ("Testing for Linearizability", 2017). A history belongs to one agent.
//! This is sufficient because linearizability is local: a set of agents is linearizable if each agent is.
//!
//! An operation with an unknown outcome may have taken effect at any time after its call, or never.
//!
//! The only existing crate, porcupine-rs 0.3.0, is not suitable. It reports a violation if its time runs out
//! while it collects details, starts a thread for every key, and doesn't support unknown outcomes.

mod models;
mod search;
mod shrink;
#[cfg(test)]
mod tests;

pub use models::{Counter, CounterOp, List, ListAnswer, ListOp, Register, RegisterAnswer, RegisterOp};
pub use shrink::{Shrunk, shrink};

use search::{GivenUp, Search};
use std::{fmt::Debug, hash::Hash, time::Duration};

/// The sequential behaviour of an agent.
pub trait Model {
    /// The default value is the initial state.
    type State: Clone + Debug + Default + Eq + Hash;
    type Op: Clone + Debug + PartialEq;
    type Answer: Clone + Debug + PartialEq;

    /// Returns the state after an operation, and the operation's answer.
    fn step(state: &Self::State, op: &Self::Op) -> (Self::State, Self::Answer);

    /// Returns `true` if the operation changes no state at all.
    fn is_read(op: &Self::Op) -> bool;
}

#[derive(Clone, Debug, PartialEq)]
pub struct Operation<O, A> {
    /// The client that made the operation. Each client makes one operation at a time.
    pub client: u32,
    pub op: O,
    /// Time of the call, in the same unit as that of the answer.
    pub called: u64,
    /// Time and content of the answer, or `None` if the outcome is unknown.
    pub answered: Option<(u64, A)>,
}

pub type History<M> = Vec<Operation<<M as Model>::Op, <M as Model>::Answer>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Linearizable,
    Violation,
    /// The search exceeded its limit of time or memory.
    Undecided,
}

/// Checks the history of an agent that starts in the default state. Searches for at most `limit`.
pub fn check<M: Model>(history: &[Operation<M::Op, M::Answer>], limit: Duration) -> Verdict {
    check_from::<M>(&M::State::default(), history, limit)
}

/// Checks the history of an agent that starts in `state`. Searches for at most `limit`.
pub fn check_from<M: Model>(
    state: &M::State,
    history: &[Operation<M::Op, M::Answer>],
    limit: Duration,
) -> Verdict {
    match Search::<M>::new(state, history, limit).next_end() {
        Ok(Some(_)) => Verdict::Linearizable,
        Ok(None) => Verdict::Violation,
        Err(GivenUp) => Verdict::Undecided,
    }
}
