//! A running turn.

use crate::{
    input::{CallSummary, WaitingCall},
    message::{Message, parent_after},
    overlay::TurnNumber,
};
use afdg_region_machine::{
    op::RecordTurn,
    table::{inbox::PastRun, recorded_turns::RecordedTurn, replies::TurnReply},
};
use afdg_types::{
    AgentRef, MessageId, Seed,
    timeline::Timeline,
    transactions::{Attempt, ListedPart},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

#[derive(Debug)]
pub(crate) struct RunningTurn {
    pub number: TurnNumber,
    pub message: Message,
    /// The turn's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Seed of the turn's randomness.
    pub seed: Seed,
    /// See [`RecordedTurn::overlaps`].
    pub overlaps: bool,
    /// Monotonic time at which the turn started.
    pub started: Duration,
    /// The turn is recorded, or will be with one of the next entries. So it may have called other agents.
    pub is_recorded: bool,
    /// This node lacks [`Message::version`], so another version runs the turn.
    pub lacks_version: bool,
    /// The leader has chosen [`Message::version`], because no earlier run has named one.
    pub has_chosen_version: bool,
    /// Messages of the turn's call chain may enter its agent while it waits.
    pub is_reentrant: bool,
    /// The calls for which the turn waits, by ordinal.
    pub calls: BTreeMap<u32, WaitingCall>,
    /// The events of all turns of the message. Set when the turn has ended, unless there is nothing to tell.
    pub timeline: Option<Box<Timeline>>,
    /// Present for a call in a transaction, and for a root from its first call on.
    pub transaction: Option<Box<Membership>>,
}

/// The attempt to which a turn belongs.
#[derive(Debug)]
pub(crate) struct Membership {
    pub attempt: Arc<Attempt>,
    /// The parts of all that the turn has called. Set when the turn has ended.
    pub listed: Vec<ListedPart>,
}

impl Membership {
    pub fn new(attempt: Arc<Attempt>) -> Self {
        Self { attempt, listed: Vec::new() }
    }
}

impl RunningTurn {
    pub fn attempt(&self) -> Option<&Arc<Attempt>> {
        self.transaction.as_ref().map(|membership| &membership.attempt)
    }

    /// See [`Membership::listed`].
    pub fn listed(&self) -> &[ListedPart] {
        self.transaction.as_ref().map_or(&[], |membership| &membership.listed)
    }

    /// Returns `true` if the turn waits for one of these calls.
    pub fn waits_for_any(&self, ids: &[MessageId]) -> bool {
        self.calls.values().any(|call| ids.contains(&call.id))
    }

    /// Returns `true` if the handler was begun by another version than the one that runs it now.
    pub fn has_other_version(&self) -> bool {
        let suspended_by = self.message.suspended.as_ref().and_then(|suspended| suspended.version);
        self.lacks_version || suspended_by.is_some_and(|version| self.message.version != Some(version))
    }

    /// Returns the time since which the turn waits for a call.
    pub fn waiting_since(&self) -> Option<Duration> {
        self.calls.values().map(|call| call.since).min()
    }

    /// Returns the operation that records the turn.
    pub fn to_record(&self, agent: &AgentRef) -> RecordTurn {
        let message = &self.message;
        let turn = RecordedTurn {
            message_id: message.id,
            method: message.method.clone(),
            request: message.request.clone(),
            digest: message.digest,
            chain: message.chain.clone(),
            now_ms: self.now_ms,
            seed: self.seed,
            reentries: message.reentries.clone(),
            stuck: None,
            origin: message.origin.clone(),
            version: message.version,
            overlaps: self.overlaps,
            parent: message.parent_of_use,
        };
        RecordTurn { agent: agent.clone(), turn }
    }

    /// Returns what the next attempt of a send has to repeat after this one has ended with `failure`.
    pub fn past_run(&self, failure: &TurnReply, calls: Option<&CallSummary>) -> Option<Box<PastRun>> {
        let calls = calls?;
        let inherited = match failure {
            // The handler has decided on the responses that it got. So only calls that had an effect are kept.
            TurnReply::Refused(_) => calls.after_refusal.clone(),
            TurnReply::Response(_) | TurnReply::Failed { .. } => None,
        };
        let (parent, calls) = match inherited {
            Some(calls) => {
                let refusals = self.message.send.as_ref().map_or(0, |send| send.refusals) + 1;
                (parent_after(self.message.parent(), refusals), calls)
            }
            None => (self.message.parent(), calls.made.clone()),
        };
        // A version that has failed does not keep the send, so that a fix can finish it.
        let version =
            self.message.version.filter(|_| self.lacks_version || matches!(failure, TurnReply::Refused(_)));
        let run =
            PastRun { parent, now_ms: self.now_ms, seed: self.seed, calls, version, overlaps: self.overlaps };
        (!run.calls.is_empty()).then(|| Box::new(run))
    }
}
