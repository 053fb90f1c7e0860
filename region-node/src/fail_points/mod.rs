//! Fail points: the process aborts before or after a durable step of a message. Tests use them to check
//! recovery from a crash at each of these points.
//!
//! Only builds with debug assertions contain fail points. In all other builds [`BUILT_IN`] is `false`, the
//! compiler removes the checks, and a node that is configured with fail points refuses to start.

pub(crate) mod steps;

use afdg_types::AgentRef;
use std::{fmt, str::FromStr};

/// Whether this build contains fail points.
pub const BUILT_IN: bool = cfg!(debug_assertions);

macro_rules! steps {
    ($($(#[doc = $doc:literal])* $step:ident = $name:literal;)*) => {
        /// A durable step of a message, or a message between two agents.
        ///
        /// A fail point can be restricted to one agent: the one that runs the turn, receives the send, or
        /// owns the schedule or the dead letter, unless the step names another one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Step {
            $($(#[doc = $doc])* $step,)*
        }

        impl Step {
            pub const ALL: &'static [Step] = &[$(Step::$step),*];

            pub fn name(self) -> &'static str {
                match self { $(Step::$step => $name,)* }
            }
        }
    };
}

steps! {
    /// Commits the effects and the reply of a call's turn without calls, sends and schedules.
    Turn = "turn";
    /// Records a turn before its first call to another agent.
    RecordTurn = "record-turn";
    /// Calls another agent from a turn: before the request is sent, and after the reply. Agent: the caller.
    Call = "call";
    /// Runs an action of a handler, such as a request to an outside service.
    Action = "action";
    /// Records the result of an action, or the state of a promise.
    RecordStep = "record-step";
    /// Commits the effects of a turn that releases its agent while it waits for a promise.
    Suspend = "suspend";
    /// Completes a promise.
    Complete = "complete";
    /// Commits the effects and the reply of a recorded turn.
    RecordedTurn = "recorded-turn";
    /// Adds a send to the inbox.
    Accept = "accept";
    /// Adds a send with a delay to the inbox.
    AcceptHeld = "accept-held";
    /// Commits the effects of a send's turn, and removes the send from the inbox.
    InboxTurn = "inbox-turn";
    /// Counts a failed attempt of a send that will be retried.
    FailAttempt = "fail-attempt";
    /// Turns a send into a dead letter of its receiver after the last failed attempt.
    GiveUp = "give-up";
    /// Commits the effects of a turn that sends, and adds its sends to the outbox.
    SendingTurn = "sending-turn";
    /// Delivers a send from the outbox: before the send leaves, and after the receiver's region has accepted
    /// it. Agent: the sender.
    Deliver = "deliver";
    /// Removes an accepted send from the outbox. Agent: the sender.
    SettleSends = "settle-sends";
    /// Turns a send that can't be delivered into a dead letter of its sender.
    GiveUpDelivery = "give-up-delivery";
    /// Commits the effects of a turn that sets or cancels schedules.
    SchedulingTurn = "scheduling-turn";
    /// Adds the sends of a due schedule to the inbox or the outbox, and stores its next due time.
    FireSchedule = "fire-schedule";
    /// Cancels a schedule at an operator's request.
    CancelSchedule = "cancel-schedule";
    /// Retries a dead letter at an operator's request.
    RetryDeadLetter = "retry-dead-letter";
    /// Drops a dead letter at an operator's request.
    DropDeadLetter = "drop-dead-letter";
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Moment {
    /// Everything that leads to the step is done, and nothing of the step itself.
    Before,
    /// The step is done, and nobody has been notified.
    After,
}

/// A moment and a step. Written `before-STEP` or `after-STEP`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailPoint {
    pub moment: Moment,
    pub step: Step,
}

impl FailPoint {
    /// Returns all fail points.
    pub fn all() -> impl Iterator<Item = Self> {
        let both = [Moment::Before, Moment::After];
        Step::ALL.iter().flat_map(move |step| both.map(|moment| Self { moment, step: *step }))
    }
}

impl fmt::Display for FailPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let moment = match self.moment {
            Moment::Before => "before",
            Moment::After => "after",
        };
        write!(f, "{moment}-{}", self.step.name())
    }
}

/// Why a text is not a list of fail points.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FailPointsError {
    #[error("'{0}' is no fail point; there are: {known}", known = known())]
    Unknown(String),
    #[error("'{text}' of the fail point {point} is no agent: {error}")]
    Agent { point: FailPoint, text: String, error: String },
}

fn known() -> String {
    FailPoint::all().map(|point| point.to_string()).collect::<Vec<_>>().join(", ")
}

impl FromStr for FailPoint {
    type Err = FailPointsError;

    fn from_str(text: &str) -> Result<Self, FailPointsError> {
        let found = Self::all().find(|point| point.to_string() == text);
        found.ok_or_else(|| FailPointsError::Unknown(text.to_owned()))
    }
}

/// The fail points that are armed in this process. Normally none.
#[derive(Clone, Copy, Debug, Default)]
pub struct FailPoints {
    /// Leaked, so that this type is `Copy`. Parsed only once, at the start of the process.
    armed: &'static [(FailPoint, Option<AgentRef>)],
}

impl FailPoints {
    pub fn any(&self) -> bool {
        BUILT_IN && !self.armed.is_empty()
    }

    /// Aborts the process if the fail point is armed for `agent` or for all agents.
    #[inline(always)]
    pub(crate) fn reach(&self, moment: Moment, step: Step, agent: &AgentRef) {
        if self.any() && self.is_armed(FailPoint { moment, step }, agent) {
            end_at(FailPoint { moment, step }, agent);
        }
    }

    fn is_armed(&self, point: FailPoint, agent: &AgentRef) -> bool {
        self.armed.iter().any(|(armed, of)| *armed == point && of.as_ref().is_none_or(|of| of == agent))
    }
}

/// Ends the process without running destructors or flushing buffers, as SIGKILL does.
fn end_at(point: FailPoint, agent: &AgentRef) -> ! {
    tracing::warn!(%point, %agent, "fail point: the process ends here");
    crate::executor::crashes::excuse_handler();
    std::process::abort()
}

/// Parses a comma-separated list of `POINT`, which applies to all agents, and `POINT:AGENT`.
impl FromStr for FailPoints {
    type Err = FailPointsError;

    fn from_str(text: &str) -> Result<Self, FailPointsError> {
        let one = |part: &str| {
            let Some((point, agent)) = part.trim().split_once(':') else {
                return Ok((part.trim().parse()?, None));
            };
            let point: FailPoint = point.parse()?;
            let parsed = agent.parse().map_err(|error| FailPointsError::Agent {
                point,
                text: agent.to_owned(),
                error: format!("{error}"),
            });
            Ok((point, Some(parsed?)))
        };
        let armed: Vec<_> = text.split(',').map(one).collect::<Result<_, _>>()?;
        Ok(Self { armed: armed.leak() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn armed(text: &str, point: &str, agent: &str) -> bool {
        let points: FailPoints = text.parse().unwrap();
        points.is_armed(point.parse().unwrap(), &agent.parse().unwrap())
    }

    #[test]
    fn every_step_has_a_point_before_and_after_it_under_names_of_their_own() {
        let names: BTreeSet<_> = FailPoint::all().map(|point| point.to_string()).collect();
        assert_eq!(names.len(), 2 * Step::ALL.len());
        for point in FailPoint::all() {
            assert_eq!(point.to_string().parse(), Ok(point));
        }
    }

    #[test]
    fn a_point_is_armed_for_one_agent_or_for_all() {
        let text = "before-turn:t.T/a, after-accept,after-turn:t.T/b:c";
        assert!(armed(text, "before-turn", "t.T/a"));
        assert!(!armed(text, "before-turn", "t.T/b"));
        assert!(!armed(text, "after-turn", "t.T/a"));
        assert!(armed(text, "after-turn", "t.T/b:c"));
        assert!(armed(text, "after-accept", "t.T/a") && armed(text, "after-accept", "t.T/b"));
        assert!(!FailPoints::default().any());
    }

    #[test]
    fn what_is_no_point_or_no_agent_is_told_with_what_there_is() {
        let error = |text: &str| text.parse::<FailPoints>().unwrap_err().to_string();
        let unknown = error("before-turn,befor-turn:t.T/a");
        assert!(unknown.starts_with("'befor-turn' is no fail point; there are: before-turn, "), "{unknown}");
        assert!(error("").starts_with("'' is no fail point"));
        assert!(error("after-turn:alice").starts_with("'alice' of the fail point after-turn is no agent: "));
    }
}
