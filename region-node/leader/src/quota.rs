//! A limit on the sends that a region stores, in total and per agent type.
//!
//! One type may use half of the total. So sends that are delayed for long, or can't be delivered, leave room for
//! other types.

use crate::miscount::{Miscount, Underflow};
use afdg_types::{limits::LimitScale, shares::Amount};
use std::collections::BTreeMap;

/// The sends in the inbox by the type of their receivers, or in the outbox by the type of their senders.
#[derive(Debug)]
pub(crate) struct Quota {
    /// The limit per unit, and that of the region.
    unit_max: Amount,
    max: Amount,
    total: Amount,
    types: BTreeMap<String, Amount>,
    underflow: Underflow,
}

impl Quota {
    pub fn new(messages_max: usize, bytes_max: usize) -> Self {
        let max = Amount::new(messages_max, bytes_max);
        Self {
            unit_max: max,
            max,
            total: Amount::default(),
            types: BTreeMap::new(),
            underflow: Underflow::default(),
        }
    }

    pub fn set_scale(&mut self, scale: LimitScale) {
        self.max = Amount::new(scale.of(self.unit_max.messages()), scale.of(self.unit_max.bytes()));
    }

    pub fn total(&self) -> Amount {
        self.total
    }

    pub fn add(&mut self, agent_type: &str, amount: Amount) {
        self.total = self.total.plus(amount);
        match self.types.get_mut(agent_type) {
            Some(used) => *used = used.plus(amount),
            None => drop(self.types.insert(agent_type.to_owned(), amount)),
        }
    }

    pub fn remove(&mut self, agent_type: &str, amount: Amount) {
        self.underflow.subtract_amount(&mut self.total, amount);
        let Some(used) = self.types.get_mut(agent_type) else {
            return self.underflow.subtract_amount(&mut Amount::default(), amount);
        };
        self.underflow.subtract_amount(used, amount);
        if used.messages() == 0 {
            self.types.remove(agent_type);
        }
    }

    /// Returns `true` if the type may store `amount` more.
    pub fn has_room(&self, agent_type: &str, amount: Amount) -> bool {
        self.uses_with(agent_type, amount).iter().all(|(used, max)| used.is_within(*max))
    }

    /// Returns what the type and what all types would use with `amount` more, each with its limit.
    pub fn uses_with(&self, agent_type: &str, amount: Amount) -> [(Amount, Amount); 2] {
        let used = self.types.get(agent_type).copied().unwrap_or_default();
        let half = Amount::new(self.max.messages() / 2, self.max.bytes() / 2);
        [(used.plus(amount), half), (self.total.plus(amount), self.max)]
    }

    pub fn has_room_in_total(&self, amount: Amount) -> bool {
        self.total.plus(amount).is_within(self.max)
    }

    /// Checks that messages were removed with the sizes with which they were added. Otherwise a counter has underflowed, or
    /// a type was forgotten with a rest of bytes.
    pub fn validate(&self) -> Result<(), Miscount> {
        self.underflow.check()?;
        let bytes = self.types.values().map(|used| used.bytes()).sum();
        Miscount::compare("stored bytes", "all types", self.total.bytes(), bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_may_use_half_of_the_total() {
        let one = Amount::new(1, 10);
        let mut quota = Quota::new(8, 1_000);
        for _ in 0..4 {
            assert!(quota.has_room("t.T", one));
            quota.add("t.T", one);
        }
        assert!(!quota.has_room("t.T", one) && quota.has_room("t.U", one));
        quota.remove("t.T", one);
        assert!(quota.has_room("t.T", one) && !quota.has_room("t.T", Amount::new(1, 471)));
        quota.add("t.T", one);
        (0..4).for_each(|number| quota.add(&format!("t.T{number}"), one));
        assert!(!quota.has_room("t.U", one), "the total is limited too");
        assert_eq!(quota.total(), Amount::new(8, 80));
        quota.remove("t.T", Amount::new(4, 40));
        assert_eq!(quota.types.len(), 4, "unused types are forgotten");
    }

    #[test]
    fn a_quota_grows_with_its_region_and_recovers_from_an_excess() {
        let one = Amount::new(1, 10);
        let mut quota = Quota::new(8, 1_000);
        quota.set_scale(LimitScale::new(768, 64));
        assert!(quota.has_room("t.T", Amount::new(12, 1_500)));
        assert!(!quota.has_room("t.T", Amount::new(13, 0)) && !quota.has_room("t.T", Amount::new(1, 1_501)));
        quota.add("t.T", Amount::new(12, 120));
        quota.set_scale(LimitScale::new(256, 64));
        assert!(!quota.has_room("t.T", one));
        quota.remove("t.T", Amount::new(9, 90));
        assert!(quota.has_room("t.T", one) && quota.validate().is_ok());
    }
}
