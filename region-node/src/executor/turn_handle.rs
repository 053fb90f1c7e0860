//! How a running turn talks to its region's owner.

use super::RunResult;
use afdg_region_leader::{TurnNumber, WaitingCall};
use afdg_region_machine::op::RecordStep;
use afdg_types::{AgentRef, MessageId, transactions::Attempt};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

/// An event of a running turn.
pub struct TurnEvent {
    /// Number of the leadership in which the turn runs.
    pub leadership: u64,
    pub agent: AgentRef,
    pub turn: TurnNumber,
    pub event: TurnProgress,
}

pub enum TurnProgress {
    /// The turn waits until it is recorded, or until `step` is.
    WantsRecord {
        step: Option<Box<WantedStep>>,
        recorded: oneshot::Sender<()>,
    },
    /// The turn is the root of a transaction, and waits for its attempt.
    WantsAttempt(oneshot::Sender<Arc<Attempt>>),
    CallStarted {
        ordinal: u32,
        call: WaitingCall,
    },
    CallEnded {
        ordinal: u32,
    },
    Ended {
        result: RunResult,
        waited: Duration,
        ended: Instant,
    },
}

/// A step that a turn wants recorded.
pub struct WantedStep {
    pub op: RecordStep,
    /// See [`afdg_region_leader::Input::TurnWantsStep`].
    pub suspends: bool,
}

/// Identifies a turn for its owner. Cheap to clone.
#[derive(Clone)]
pub struct TurnHandle {
    pub leadership: u64,
    pub agent: AgentRef,
    pub number: TurnNumber,
    /// Origin of the leader's monotonic time.
    pub origin: Instant,
    pub events: mpsc::UnboundedSender<TurnEvent>,
}

impl TurnHandle {
    /// Reports an event. Has no effect if the region has left the node.
    pub fn report(&self, event: TurnProgress) {
        let Self { leadership, agent, number, events, .. } = self;
        let _ =
            events.send(TurnEvent { leadership: *leadership, agent: agent.clone(), turn: *number, event });
    }

    /// Returns once the turn or its step is recorded. Never returns if the leadership ends before: the turn is dropped then.
    pub async fn record(&self, step: Option<Box<WantedStep>>) {
        let (recorded, waiting) = oneshot::channel();
        self.report(TurnProgress::WantsRecord { step, recorded });
        if waiting.await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns once the leader knows the attempt, and so can answer questions about it. Never returns if the leadership ends
    /// before.
    pub async fn begin_attempt(&self) -> Arc<Attempt> {
        let (begun, waiting) = oneshot::channel();
        self.report(TurnProgress::WantsAttempt(begun));
        match waiting.await {
            Ok(attempt) => attempt,
            Err(_) => std::future::pending().await,
        }
    }

    /// Reports that the turn waits for a call, until the returned value is dropped.
    pub fn start_call(
        &self,
        ordinal: u32,
        id: MessageId,
        callee: AgentRef,
        method: &str,
    ) -> CallInProgress<'_> {
        let call = WaitingCall { id, callee, method: method.into(), since: self.origin.elapsed() };
        self.report(TurnProgress::CallStarted { ordinal, call });
        CallInProgress { turn: self, ordinal }
    }
}

/// A call for which a turn waits.
pub struct CallInProgress<'a> {
    turn: &'a TurnHandle,
    ordinal: u32,
}

impl Drop for CallInProgress<'_> {
    fn drop(&mut self) {
        self.turn.report(TurnProgress::CallEnded { ordinal: self.ordinal });
    }
}
