//! Why a server does not handle a peer's request.

use afdg_proto::{pb::internal::PeerObstacle, status::of_grid_error};
use afdg_types::{GridError, Reason};
use tonic::Status;

/// The metadata entry of a status with the number of its [`PeerObstacle`].
const OBSTACLE: &str = "afdg-obstacle";

/// A reason for people, and the case for the sender. Any text converts to a refusal without a special case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Refusal {
    pub obstacle: PeerObstacle,
    pub why: String,
}

impl Refusal {
    pub(crate) fn new(obstacle: PeerObstacle, why: impl Into<String>) -> Self {
        Self { obstacle, why: why.into() }
    }

    pub(crate) fn disk_exhausted() -> Self {
        Self::new(PeerObstacle::DiskExhausted, "its disk is full, so it takes no more entries")
    }

    pub(crate) fn copies_rows() -> Self {
        Self::new(PeerObstacle::CopiesRows, "it copies the group's rows first")
    }

    pub(super) fn of_status(status: &Status) -> Self {
        let number =
            status.metadata().get(OBSTACLE).and_then(|value| value.to_str().ok()?.parse::<i32>().ok());
        Self::new(number.and_then(|number| number.try_into().ok()).unwrap_or_default(), status.message())
    }
}

impl From<String> for Refusal {
    fn from(why: String) -> Self {
        Self::new(PeerObstacle::Unspecified, why)
    }
}

impl From<&str> for Refusal {
    fn from(why: &str) -> Self {
        why.to_owned().into()
    }
}

/// Returns the status of a refusal.
pub(super) fn refuse(refusal: impl Into<Refusal>) -> Status {
    let Refusal { obstacle, why } = refusal.into();
    let mut status = of_grid_error(&GridError::new(Reason::InvalidRequest, why));
    status.metadata_mut().insert(OBSTACLE, i32::from(obstacle).into());
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_carries_the_obstacle_whatever_its_text_says() {
        let quoting = Refusal::from(Refusal::copies_rows().why);
        for refusal in [Refusal::copies_rows(), quoting] {
            assert_eq!(Refusal::of_status(&refuse(refusal.clone())), refusal);
        }
    }
}
