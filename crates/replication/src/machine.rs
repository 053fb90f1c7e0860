//! The interface that a replicated state machine implements.

use afdg_types::{ApplyError, Rows, RowsError, RowsMut};
use bytes::Bytes;

/// Position of an entry in a group's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub term: u64,
    pub index: u64,
}

/// A deterministic state machine.
///
/// All its state is stored in rows. Anything else that it keeps is derived from the rows, and
/// [`Machine::restore`] rebuilds it.
pub trait Machine: Send + Sync + 'static {
    /// Result of one command: the reply, and actions for the leader.
    type Outcome: std::fmt::Debug + Send + Sync + 'static;

    /// Rebuilds the derived state from `rows`. Called before the first command, and after a snapshot has
    /// replaced the rows.
    fn restore(&mut self, rows: &dyn Rows) -> Result<(), RowsError>;

    /// Applies one committed command. The only function that changes rows. After an error, the replica stops.
    fn apply(
        &mut self,
        at: Position,
        command: Bytes,
        rows: &mut dyn RowsMut,
    ) -> Result<Self::Outcome, ApplyError>;

    /// Called when readers of the rows can see the changes of the last [`Machine::apply`].
    fn visible(&mut self) {}
}

/// Observes every applied entry, in log order, on every replica. Its methods must not block.
pub trait Observer<O>: Send + Sync + 'static {
    /// Called after an entry was applied.
    ///
    /// `outcome` is `None` for an entry without a command (a new leader's first entry, a membership change),
    /// and for a command whose proposer receives the outcome itself ([`crate::Replica::write`]).
    fn applied(&mut self, at: Position, outcome: Option<O>);

    /// Called after a snapshot that includes the entries up to `at` has replaced the rows.
    fn restored(&mut self, at: Position);
}
