//! The reads and results of one turn, as a journal stores them. The encoding has no names, so never reorder fields or
//! variants.

use crate::overlap::Outcome;
use afdg_types::{AgentRef, CallError, MessageId, Seed, steps::StepResult};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct TurnRecord {
    pub start: Start,
    pub reads: BTreeMap<Read, Vec<(Bytes, Bytes)>>,
    /// By ordinal.
    pub calls: BTreeMap<u32, (CallKey, Result<Bytes, CallError>)>,
    pub steps: BTreeMap<StepKey, Option<StepResult>>,
    /// The promise whose wait has ended the turn, the number of a wait with `WAIT_BIT`, or [`OVERLAPPING_WAITS`].
    pub promise: u16,
    /// Number of the handler's calls and sends at that point.
    pub messages: u32,
    /// The results of overlapping operations, in the order in which the handler has got them. Encoded separately.
    #[serde(skip)]
    pub batches: VecDeque<Batch>,
}

/// [`TurnRecord::promise`] of a turn that has ended at overlapping waits.
pub(crate) const OVERLAPPING_WAITS: u16 = u16::MAX;

/// Results that a handler has got together. A batch without any stands for the end of the turn.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Batch {
    /// Digest of the overlapping operations that the handler had begun by then.
    pub begun: u64,
    /// Each operation's handle and its result.
    pub ended: Vec<(u32, Outcome)>,
}

/// The values with which a turn begins. See [`Turn`](crate::host::Turn).
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) parent: MessageId,
    pub(crate) now_ms: u64,
    pub(crate) seed: Seed,
    /// Number of calls and sends of earlier turns. Ordinals continue from it, so that all ids differ.
    pub(crate) messages: u32,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Read {
    Row(Vec<u8>),
    Last(Vec<u8>, Vec<u8>),
    Range(Vec<u8>, Vec<u8>, usize),
}

/// Variants are stored by position: add new ones at the end.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum StepKey {
    Run(String),
    Create(u16),
    Wait(u16),
    CreateLabelled(u16, String),
    Close(u16),
    /// The wait's number, and a digest of its promises, because its end refers to them by position. A wait has this entry
    /// in the turn that it ends, and in the turn after it.
    First(u16, u64),
    /// The handler has taken the new branch of this patch.
    Patch(String),
}

/// Agent, method and digest of the request.
pub(super) type CallKey = (AgentRef, String, u64);

impl TurnRecord {
    /// Returns the record of a turn that has just begun.
    pub fn new(start: Start) -> Self {
        let (reads, calls, steps, batches) = Default::default();
        Self { start, reads, calls, steps, promise: 0, messages: start.messages, batches }
    }

    /// Returns the results of these steps, or `None` if one is missing.
    pub fn results(&self, keys: &[StepKey]) -> Option<Vec<StepResult>> {
        keys.iter().map(|key| self.steps.get(key)?.clone()).collect()
    }
}
