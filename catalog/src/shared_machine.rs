//! Adapts [`CatalogMachine`] to replication, and publishes each new state to the rest of the server.

use afdg_catalog_machine::{CatalogMachine, CatalogState, Outcome};
use afdg_replication::{Machine, Observer, Position};
use afdg_types::{ApplyError, Rows, RowsError, RowsMut};
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::watch;

pub(crate) struct SharedMachine {
    machine: CatalogMachine,
    state: watch::Sender<Arc<CatalogState>>,
}

impl SharedMachine {
    /// Returns the machine and a receiver for its state. The receiver shows the effects of a command before
    /// the proposer gets the outcome.
    pub(crate) fn new(format_version: u32) -> (Self, watch::Receiver<Arc<CatalogState>>) {
        let machine = CatalogMachine::with_format_version(format_version);
        let (state, receiver) = watch::channel(Arc::clone(machine.state()));
        (Self { machine, state }, receiver)
    }

    fn share(&self) {
        let new = self.machine.state();
        self.state.send_if_modified(|held| {
            let changed = !Arc::ptr_eq(held, new);
            if changed {
                *held = Arc::clone(new);
            }
            changed
        });
    }
}

impl Machine for SharedMachine {
    type Outcome = Outcome;

    fn restore(&mut self, rows: &dyn Rows) -> Result<(), RowsError> {
        self.machine.restore(rows)?;
        self.share();
        Ok(())
    }

    fn apply(&mut self, at: Position, command: Bytes, rows: &mut dyn RowsMut) -> Result<Outcome, ApplyError> {
        self.machine.apply(at.index, &command, rows)
    }

    fn visible(&mut self) {
        self.share();
    }
}

/// Ignores single entries: the server needs only the published state.
pub(crate) struct NoObserver;

impl Observer<Outcome> for NoObserver {
    fn applied(&mut self, _at: Position, _outcome: Option<Outcome>) {}

    fn restored(&mut self, _at: Position) {}
}
