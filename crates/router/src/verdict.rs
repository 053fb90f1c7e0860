//! Decides whether the result of an attempt is final.

use afdg_region_client::{Answer, ForwardError, ForwardResult};
use afdg_types::{CallError, GridError, NodeId, Reason, Retry};
use bytes::Bytes;

pub(crate) enum Verdict {
    /// The result is final.
    Done(Result<Bytes, CallError>),
    Again(Again),
}

/// The result may change with another attempt.
pub(crate) struct Again {
    pub(crate) how: How,
    pub(crate) error: GridError,
    /// The leader, as far as the node knows.
    pub(crate) leader: Option<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum How {
    /// No effect on this replica. The next one may accept the message.
    Elsewhere,
    /// The message may have taken effect. The next replica knows the outcome or will learn it.
    Unknown,
    /// No effect. The region needs time.
    Later,
    /// No effect. The server is overloaded, or the agent is paused.
    Overloaded,
    /// The message's turn is stuck. It can still take effect after an operator or a new program has
    /// resolved the problem.
    Stuck,
}

pub(crate) fn of(result: ForwardResult) -> Verdict {
    match result {
        Ok(Answer::Response(response)) => Verdict::Done(Ok(response)),
        Ok(Answer::AgentError(error)) => Verdict::Done(Err(error.into())),
        Ok(Answer::GridError { error, leader }) => of_grid_error(error, leader),
        Ok(Answer::Keyed { answer, .. }) => of(Ok(*answer)),
        Err(ForwardError::Refused(error)) => of_grid_error(error, None),
        Err(ForwardError::NotSent(why)) => of_grid_error(GridError::new(Reason::Unreachable, why), None),
        Err(ForwardError::Lost(why)) => of_grid_error(GridError::new(Reason::OutcomeUnknown, why), None),
    }
}

fn of_grid_error(error: GridError, leader: Option<NodeId>) -> Verdict {
    let how = match (error.retry(), error.reason) {
        (Retry::Never, _) => return Verdict::Done(Err(error.into())),
        (Retry::Elsewhere, _) => How::Elsewhere,
        (Retry::Unknown, Reason::TurnStuck) => How::Stuck,
        (Retry::Unknown, _) => How::Unknown,
        (Retry::Same, Reason::Overloaded | Reason::DiskFull | Reason::Paused) => How::Overloaded,
        (Retry::Same, _) => How::Later,
    };
    Verdict::Again(Again { how, error, leader })
}

/// Returns `true` if the error is final for this node but not for others, because it is about the program
/// that the node runs. Such an error does not prove that an earlier attempt had no effect.
pub(crate) fn is_of_one_node(error: &GridError) -> bool {
    matches!(error.reason, Reason::UnknownType | Reason::UnknownMethod)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_that_stays_the_same_ends_the_loop() {
        for reason in Reason::ALL {
            let error = GridError::new(*reason, "why");
            let done = matches!(of(Ok(Answer::GridError { error, leader: None })), Verdict::Done(_));
            assert_eq!(done, reason.retry() == Retry::Never, "{reason}");
        }
    }

    #[test]
    fn not_sent_goes_elsewhere_and_lost_is_unknown() {
        for (error, how) in [
            (ForwardError::NotSent(String::new()), How::Elsewhere),
            (ForwardError::Lost(String::new()), How::Unknown),
            (ForwardError::Refused(GridError::new(Reason::Overloaded, "")), How::Overloaded),
        ] {
            let Verdict::Again(again) = of(Err(error)) else { panic!() };
            assert_eq!(again.how, how);
        }
    }
}
