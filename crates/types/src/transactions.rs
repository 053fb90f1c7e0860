//! Transactions across agents, as regions tell each other of them. See `docs/internals/adr/0073-transactions.md`.

use crate::{
    AgentRef, CallError, GridError, MessageId, Reason, encoding,
    limits::{TRANSACTION_CALLS_MAX, TRANSACTION_EFFECT_BYTES_MAX},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::BTreeSet;

const VERSION: u8 = 1;

/// The advice for a handler that uses a step in a transaction.
pub const NO_STEPS: &str = "a transaction can't use actions, promises or waits, because it may run several times and \
                            holds its agents. Let a workflow call the transaction, or let the transaction send to one";

/// Operators see a held agent as one that waits for this method of the root.
pub const VERDICT_METHOD: &str = "$transaction";

/// Metadata key of a [`conflict`]: the reason of the error that a call has met.
pub const CAUSE: &str = "cause";

/// One run of a transaction. Stored in parts, so its fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// Random.
    pub id: MessageId,
    /// The agent of the first turn, whose commit decides.
    pub root: AgentRef,
    pub age: Age,
}

/// Orders transactions, the oldest first. All attempts under one leader have the same age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Age {
    /// The beginning of the first attempt, milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// The root's message.
    pub message_id: MessageId,
}

/// Identifies a *part*: the postponed effects of one turn. Random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartId(pub u64);

/// The end of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// These parts take effect, and all others don't.
    Committed(Vec<PartId>),
    /// No part of any agent takes effect, unless it has already.
    Aborted,
}

/// A part of whose turn the caller has got the answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedPart {
    pub agent: AgentRef,
    pub id: PartId,
    /// The agent's last part with effects, which the turn may have read.
    pub previous: Option<PartId>,
    /// Size of the effects. 0 if there are none.
    pub bytes: usize,
}

/// The response to a call in a transaction that has had a turn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartAnswer {
    pub result: Result<Bytes, CallError>,
    /// The turn's part, and those of all that it has called.
    pub parts: Vec<ListedPart>,
    /// The result is an error that no handler may catch, because some of `parts` have effects.
    pub ends_transaction: bool,
}

impl ListedPart {
    pub fn has_effects(&self) -> bool {
        self.bytes > 0
    }
}

/// Encodes a [`PartAnswer`], or the optional [`Verdict`] that answers a question.
pub fn encode(answer: &impl Serialize) -> Result<Bytes, CallError> {
    encoding::encode(VERSION, answer)
        .map_err(|error| GridError::new(Reason::Internal, error.to_string()).into())
}

/// The inverse of [`encode`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, GridError> {
    encoding::decode(VERSION, "an answer in a transaction", bytes)
        .map_err(|error| GridError::new(Reason::Internal, error.to_string()))
}

/// Returns the error that ends an attempt, after which the transaction is tried again.
pub fn conflict(cause: impl Into<String>) -> GridError {
    GridError::new(Reason::TransactionConflict, cause)
}

/// Returns an agent whose listed parts have read one that is not listed. A repeated call leaves such parts.
pub fn agent_with_gap(parts: &[ListedPart]) -> Option<&AgentRef> {
    let listed: BTreeSet<_> = parts.iter().map(|part| part.id).collect();
    let mut followed = BTreeSet::new();
    let mut has_gap = |part: &'_ ListedPart| {
        // Only a region that has lost data lets two parts with effects follow the same one.
        part.previous.is_some_and(|previous| !listed.contains(&previous))
            || part.has_effects() && !followed.insert((part.agent.clone(), part.previous))
    };
    parts.iter().find(|part| has_gap(part)).map(|part| &part.agent)
}

/// Checks the number of a transaction's calls, and the total size of its effects.
pub fn check_size(calls: usize, bytes: usize) -> Result<(), GridError> {
    let text = if calls > TRANSACTION_CALLS_MAX {
        format!(
            "a transaction can make at most {TRANSACTION_CALLS_MAX} calls; split it, or send instead of calling"
        )
    } else if bytes > TRANSACTION_EFFECT_BYTES_MAX {
        format!(
            "the effects of a transaction can have at most {TRANSACTION_EFFECT_BYTES_MAX} bytes; split it"
        )
    } else {
        return Ok(());
    };
    Err(GridError::new(Reason::TurnTooLarge, text))
}

/// Fails if a call in a transaction would wait for itself. `chain` ends with the caller.
pub fn check_chain(chain: &[AgentRef], callee: &AgentRef) -> Result<(), GridError> {
    if !chain.contains(callee) {
        return Ok(());
    }
    let path = chain.iter().chain([callee]).map(AgentRef::as_str).collect::<Vec<_>>().join(" -> ");
    let text = format!(
        "the call would wait for itself: {path}. In a transaction, no agent lets its call chain enter; let the first \
         agent do both steps, or send instead of calling"
    );
    Err(GridError::new(Reason::CallCycle, text).with("chain", &path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(key: &str, id: u64, previous: Option<u64>, bytes: usize) -> ListedPart {
        let agent = AgentRef::new("t.T", key).unwrap();
        ListedPart { agent, id: PartId(id), previous: previous.map(PartId), bytes }
    }

    #[test]
    fn the_parts_of_each_agent_must_form_one_chain() {
        let gap = |parts: &[ListedPart]| agent_with_gap(parts).map(|agent| agent.key().to_owned());
        let whole =
            [part("a", 2, Some(1), 9), part("b", 3, None, 9), part("a", 1, None, 9), part("a", 4, None, 0)];
        assert_eq!(gap(&whole), None);
        assert_eq!(gap(&whole[..2]).unwrap(), "a");
        assert_eq!(gap(&[part("b", 1, None, 9), part("b", 2, None, 9)]).unwrap(), "b");
        assert_eq!(gap(&[part("b", 2, Some(1), 0)]).unwrap(), "b");
    }
}
