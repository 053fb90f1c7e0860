//! The invariants of the leader's counters, which hold between any two inputs.

use super::Leadership;
use crate::{entries::Then, load::Census, miscount::Miscount};
use afdg_types::{AgentRef, planted::simulating};
use std::collections::BTreeMap;

impl<R> Leadership<R> {
    /// Recomputes the load of each agent type and the uncommitted turns of each agent, and compares them with their
    /// counters. Visits everything in flight, so it is meant for tests and simulators.
    ///
    /// Checks nothing after [`crate::Effect::StartOver`] or [`crate::Effect::StorageFailed`], which discard the state.
    ///
    /// # Errors
    /// Returns the first counter that differs, or that would have become negative at any time in this leadership.
    pub fn validate(&self) -> Result<(), Miscount> {
        if self.has_failed {
            return Ok(());
        }
        self.load.validate(&self.census())?;
        self.agents.validate(self.uncommitted_turns())?;
        self.entries.validate()?;
        self.inbox.validate()?;
        self.offers.validate(self.uncommitted_records())?;
        self.outbox.quota().validate()?;
        self.suspensions.validate()?;
        self.schedules.validate()
    }

    /// Panics at a wrong counter in the simulator of the whole grid. Other builds don't contain the check.
    pub(super) fn validate_if_simulating(&self) {
        if simulating()
            && let Err(miscount) = self.validate()
        {
            panic!("{miscount}");
        }
    }

    /// Counts messages in flight wherever they are, and the turns that have a permit or wait for one.
    fn census(&self) -> Census<'_> {
        let mut census = Census::default();
        self.lookups.count(&mut census);
        self.promise_checks.count(&mut census);
        self.reads.count(&mut census);
        self.agents.count(&mut census);
        for (agent, bytes) in self.entries.follow_ups().filter_map(Then::message_in_flight) {
            census.add_message(agent, bytes);
        }
        census
    }

    fn uncommitted_records(&self) -> usize {
        let records =
            |then: &Then| if let Then::RecordsAccepted(part) = then { part.amount.messages() } else { 0 };
        self.entries.follow_ups().map(records).sum()
    }

    fn uncommitted_turns(&self) -> BTreeMap<&AgentRef, usize> {
        let mut turns = BTreeMap::new();
        for agent in self.entries.follow_ups().flat_map(Then::agents_of_turns) {
            *turns.entry(agent).or_default() += 1;
        }
        turns
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Backlog, Now, Start, load::PermitWaiter};
    use afdg_types::{NodeId, RegionId};

    /// Returns the error of an idle leader after `defect`.
    fn error_after(defect: impl FnOnce(&mut Leadership<()>)) -> String {
        let start = Start {
            region: RegionId(1),
            node: NodeId(1),
            term: 1,
            leadership: 1,
            seed: 0.into(),
            program: Default::default(),
            node_load: Default::default(),
            cluster: Default::default(),
            condition: Default::default(),
            backlog: Backlog::default(),
        };
        let mut leader = Leadership::start(start, Now::default(), &mut Vec::new());
        assert_eq!(leader.validate(), Ok(()));
        defect(&mut leader);
        leader.validate().unwrap_err().to_string()
    }

    #[test]
    fn a_count_without_its_message_or_turn_is_found() {
        let error = error_after(|leader| leader.load.add("t.T", 3));
        assert_eq!(error, "the leader counts 1 messages in flight of t.T, but has 0");
        let error = error_after(|leader| {
            leader.load.add("t.T", 3);
            leader.load.remove("t.T", 2);
        });
        assert_eq!(error, "the leader counts 1 bytes in flight of t.T, but has 0");
        let error = error_after(|leader| drop(leader.load.take_permit("t.T")));
        assert_eq!(error, "the leader counts 1 turns with a permit of t.T, but has 0");
        let error = error_after(|leader| leader.load.wait_for_permit("t.T", PermitWaiter::Read(1)));
        assert_eq!(error, "the leader counts 1 turns without a permit of t.T, but has 0");
        let error = error_after(|leader| leader.agents.add_uncommitted(&"t.T/a".parse().unwrap()));
        assert_eq!(error, "the leader counts 1 uncommitted turns of t.T/a, but has 0");
    }

    #[test]
    fn an_underflow_is_found_although_the_counter_ends_at_the_correct_value() {
        let error = error_after(|leader| leader.load.remove("t.T", 0));
        assert_eq!(error, "the leader has subtracted 1 from 0 messages in flight");
        let error = error_after(|leader| {
            leader.load.add("t.T", 2);
            leader.load.remove("t.T", 3);
        });
        assert_eq!(error, "the leader has subtracted 3 from 2 bytes in flight");
        let error = error_after(|leader| leader.load.return_permit("t.T"));
        assert_eq!(error, "the leader has subtracted 1 from 0 turns with a permit");
        let error = error_after(|leader| leader.inbox.remove("t.T", None, 0));
        assert_eq!(error, "the leader has subtracted 1 from 0 stored messages");
    }
}
