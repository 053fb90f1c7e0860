//! Machines without their types.
//!
//! openraft is generic over its state machine. With one type for all machines, it is compiled once, in this crate.

use crate::machine::{Machine, Observer, Position};
use afdg_types::{ApplyError, Rows, RowsError, RowsMut};
use bytes::Bytes;
use std::{any::Any, fmt::Debug};

/// The outcome of a command.
pub trait AnyOutcome: Any + Debug {}

impl<T: Any + Debug> AnyOutcome for T {}

pub type Outcome = Box<dyn AnyOutcome + Send + Sync>;

/// Returns the outcome as the type that the machine has returned.
pub fn typed<T: 'static>(outcome: Outcome) -> Option<T> {
    let any: Box<dyn Any + Send + Sync> = outcome;
    any.downcast().ok().map(|outcome| *outcome)
}

/// The methods of a [`Machine`] and of its [`Observer`].
pub trait AnyMachine: Send + Sync + 'static {
    fn restore(&mut self, rows: &dyn Rows) -> Result<(), RowsError>;
    fn apply(&mut self, at: Position, command: Bytes, rows: &mut dyn RowsMut) -> Result<Outcome, ApplyError>;
    fn visible(&mut self);
    fn applied(&mut self, at: Position, outcome: Option<Outcome>);
    fn restored(&mut self, at: Position);
}

/// A machine with its observer.
pub struct Observed<M: Machine> {
    pub machine: M,
    pub observer: Box<dyn Observer<M::Outcome>>,
}

impl<M: Machine> AnyMachine for Observed<M> {
    fn restore(&mut self, rows: &dyn Rows) -> Result<(), RowsError> {
        self.machine.restore(rows)
    }

    fn apply(&mut self, at: Position, command: Bytes, rows: &mut dyn RowsMut) -> Result<Outcome, ApplyError> {
        Ok(Box::new(self.machine.apply(at, command, rows)?))
    }

    fn visible(&mut self) {
        self.machine.visible();
    }

    fn applied(&mut self, at: Position, outcome: Option<Outcome>) {
        self.observer.applied(at, outcome.and_then(typed));
    }

    fn restored(&mut self, at: Position) {
        self.observer.restored(at);
    }
}
