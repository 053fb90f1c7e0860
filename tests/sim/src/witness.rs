//! Forwards the events of one host's replicas to the [`Referee`].

use crate::{disk::SimDisk, referee::Referee};
use afdg_replication::{Position, RowStore, Witness};
use afdg_types::segments::SegmentId;
use bytes::Bytes;
use std::fmt;

pub struct HostWitness {
    pub host: String,
    pub referee: Referee,
    pub disk: SimDisk,
}

impl HostWitness {
    /// Reports that the process has ended and its memory is lost.
    pub fn process_ended(&self) {
        self.referee.process_ended(&self.host);
    }

    fn tell(&self, event: impl FnOnce(&Referee)) {
        if !self.referee.is_retired() {
            event(&self.referee);
        }
    }
}

impl Witness for HostWitness {
    fn opened(&self, group: u64, purged: Position, entries: &[(Position, Bytes)]) {
        self.tell(|referee| referee.opened(&self.host, group, purged, entries));
    }

    fn lacks_rows(&self, group: u64) {
        self.tell(|referee| referee.lacks_rows(&self.host, group));
    }

    fn lacks_segment(&self, group: u64, id: SegmentId) {
        self.tell(|referee| referee.lacks_segment(&self.host, group, id));
    }

    fn appended(&self, group: u64, at: Position, entry: &Bytes) {
        self.tell(|referee| referee.appended(&self.host, group, at, entry));
    }

    fn truncated(&self, group: u64, from: u64) {
        self.tell(|referee| referee.truncated(&self.host, group, from));
    }

    fn led(&self, group: u64, term: u64) {
        self.tell(|referee| referee.led(&self.host, group, term));
    }

    fn applied(
        &self,
        group: u64,
        at: Position,
        command: Option<&Bytes>,
        outcome: Option<&dyn fmt::Debug>,
        rows: &RowStore,
    ) {
        self.tell(|referee| referee.applied(&self.host, group, at, command, outcome, rows));
    }

    fn restored(&self, group: u64, at: Position, rows: &RowStore) {
        self.tell(|referee| referee.restored(&self.host, group, at, rows, &self.disk));
    }

    fn deleted(&self, group: u64) {
        self.tell(|referee| referee.deleted(&self.host, group));
    }
}
