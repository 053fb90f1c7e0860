//! A read waits for the effects of the transactions that may have responded before it began.

use crate::{input::Arrival, leadership::Leadership, reads::ReadBehindParts};
use afdg_types::{
    AgentRef,
    planted::{Bug, planted},
};

impl<R> Leadership<R> {
    pub(in crate::leadership) fn start_read_after_parts(&mut self, call: Box<Arrival<R>>) {
        let attempts = self.transactions.holds.unapplied(&call.agent);
        if attempts.is_empty() || planted(Bug::ReadIgnoresParts) {
            return self.start_read(call);
        }
        afdg_types::sometimes!("transaction: a read waits for it");
        let _held = self.holdings.add(&call.origin, call.request.len());
        self.reads.wait_for_parts(ReadBehindParts { call, attempts, _held });
    }

    /// Starts the agent's reads whose transactions have ended here, and ends those whose deadline has passed.
    pub(super) fn wake_reads(&mut self, agent: &AgentRef) {
        let unapplied = self.transactions.holds.unapplied(agent);
        for read in self.reads.take_behind_parts(agent) {
            let is_late = read.call.caller.deadline.is_some_and(|deadline| deadline <= self.now.elapsed());
            match is_late || !read.attempts.iter().any(|attempt| unapplied.contains(attempt)) {
                true => self.start_read(read.call),
                false => self.reads.wait_for_parts(read),
            }
        }
    }
}
