//! The cases: each fail point with the scenarios that reach it.

use afdg_region_node::fail_points::{FailPoint, Moment, Step};
use std::fmt;

/// The actions that lead to a fail point. The leader of the agent `here` aborts. The agent `there` is in
/// another region, whose leader keeps running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// A client calls `here`.
    Called,
    /// A client calls `there`, which calls `here`.
    CalledByAgent,
    /// A client calls `here`, which calls `there` twice and then sends to it.
    CallsAndSends,
    /// Like `CallsAndSends`, but the client goes away when the leader aborts, and repeats the call later.
    CallerGoes,
    /// A client sends to `here`, whose first turns fail.
    SentByClient,
    /// A client sends to `here`, whose turn is slow, so the message is replicated before its effects.
    SlowForClient,
    /// `there` sends to `here` twice.
    SentByAgent,
    /// A client sends to `here` with a delay.
    HeldForClient,
    /// `there` sends to `here` with a delay.
    HeldForAgent,
    /// `there` sends to `here` twice. The first message fails at first, and the second one waits for it.
    FailsAtFirst,
    /// `there` sends to `here` twice. All turns of the first message fail.
    FailsForGood,
    /// `here` sends to `there` twice, and then to itself.
    Sends,
    /// `here` sends to an agent whose type no node hosts. With its clock ahead, the leader considers the
    /// message older than a day.
    NeverTaken,
    /// `here` sets a schedule that sends to `here` three times.
    RingsItself,
    /// `here` sets a schedule that sends to `there` three times.
    RingsAnother,
    /// An operator cancels a schedule of `here` before its first message.
    Cancelled,
    /// An operator retries a dead letter of `here`, which succeeds.
    LetterRetried,
    /// The same for a message that `here` could not deliver.
    DeliveryRetried,
    /// An operator drops a dead letter of `here`.
    LetterDropped,
    /// The same for a message that `here` could not deliver.
    DeliveryDropped,
    /// A client calls a checkout, which charges an outside server.
    Charges,
    /// The same, but the checkout then holds its agent until a promise is completed.
    Holds,
    /// The same, but the checkout releases its agent.
    Releases,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Case {
    pub point: FailPoint,
    pub scenario: Scenario,
}

/// Returns the scenarios of a fail point. Without a `_` arm, a new step does not compile until it has one.
fn scenarios(point: FailPoint) -> &'static [Scenario] {
    use Scenario::*;
    match point.step {
        Step::Turn => &[Called, CalledByAgent],
        // At this point only the caller knows of the turn, so the caller must not go away.
        Step::RecordTurn if point.moment == Moment::Before => &[CallsAndSends],
        Step::RecordTurn | Step::Call => &[CallsAndSends, CallerGoes],
        Step::RecordedTurn => &[CallsAndSends, CallerGoes, Charges, Releases],
        Step::Action | Step::RecordStep => &[Charges],
        Step::Suspend => &[Releases],
        Step::Complete => &[Holds, Releases],
        Step::Accept => &[SentByClient, SlowForClient, SentByAgent],
        Step::AcceptHeld => &[HeldForClient, HeldForAgent],
        Step::InboxTurn => &[SlowForClient, SentByAgent, HeldForClient, RingsItself],
        Step::FailAttempt => &[FailsAtFirst],
        Step::GiveUp => &[FailsForGood],
        Step::SendingTurn | Step::Deliver | Step::SettleSends => &[Sends],
        Step::GiveUpDelivery => &[NeverTaken],
        Step::SchedulingTurn => &[RingsItself],
        Step::FireSchedule => &[RingsItself, RingsAnother],
        Step::CancelSchedule => &[Cancelled],
        Step::RetryDeadLetter => &[LetterRetried, DeliveryRetried],
        Step::DropDeadLetter => &[LetterDropped, DeliveryDropped],
    }
}

pub fn all() -> Vec<Case> {
    FailPoint::all()
        .flat_map(|point| scenarios(point).iter().map(move |scenario| Case { point, scenario: *scenario }))
        .collect()
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:?}", self.point, self.scenario)
    }
}
