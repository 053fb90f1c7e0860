//! The unfinished messages of each caller, which decide about its [share](afdg_types::shares) of the region's limits.

use afdg_types::{
    GridError, Origin,
    access::{ANONYMOUS, AccessRules},
    shares::{Amount, ByCaller, Counted, Counter, beyond_share, open_part},
    subscriptions::TOPIC_METADATA,
};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct Holdings {
    identified: ByCaller<Counter>,
    /// Also has the messages that neither a client nor a record has caused.
    anonymous: Arc<Counter>,
}

/// Counts one message for its caller until it is dropped.
#[derive(Debug)]
pub(crate) struct Held {
    counted: Counted,
    is_of_record: bool,
}

/// A caller that asks for room, with all that it holds already.
#[derive(Clone, Copy)]
pub(crate) struct Holder<'a> {
    name: &'a str,
    held: Amount,
    rules: &'a AccessRules,
}

impl Holdings {
    pub fn add(&mut self, origin: &Origin, bytes: usize) -> Held {
        let counted = match caller_of(origin) {
            Some(caller) => self.identified.add(caller, bytes),
            None => Arc::clone(&self.anonymous).count(bytes),
        };
        Held { counted, is_of_record: is_of_record(origin) }
    }

    /// Returns the bytes of the caller that has the most, apart from `holder`. Visits all callers.
    pub fn bytes_of_largest_other(&self, holder: Holder<'_>) -> usize {
        let own = self.identified.get(holder.name).unwrap_or_else(|| Arc::clone(&self.anonymous));
        let all = self.identified.values().chain([Arc::clone(&self.anonymous)]);
        all.filter(|counts| !Arc::ptr_eq(counts, &own))
            .map(|counts| counts.amount().bytes())
            .max()
            .unwrap_or(0)
    }

    /// Returns `None` in a cluster without rules, whose callers trust each other.
    pub fn holder<'a>(&self, origin: &'a Origin, rules: &'a AccessRules) -> Option<Holder<'a>> {
        if rules.is_empty() {
            return None;
        }
        let held = match caller_of(origin) {
            Some(caller) => self.identified.amount_of(caller),
            None => self.anonymous.amount(),
        };
        Some(Holder { name: caller_of(origin).unwrap_or(ANONYMOUS), held, rules })
    }
}

/// The records of all subscriptions count as one caller.
fn caller_of(origin: &Origin) -> Option<&str> {
    origin.caller().or_else(|| is_of_record(origin).then_some("subscriptions"))
}

pub(crate) fn is_of_record(origin: &Origin) -> bool {
    origin.metadata().contains_key(TOPIC_METADATA)
}

impl Held {
    pub fn bytes(&self) -> usize {
        self.counted.bytes()
    }

    /// Returns what the caller holds besides this message, or `None` if a record has caused it. Records are never held back
    /// for a share: their subscription would fill the room with later records, and starve them.
    pub fn others(&self) -> Option<Amount> {
        (!self.is_of_record).then(|| self.counted.others())
    }

    pub fn set_bytes(&mut self, bytes: usize) {
        self.counted.set_bytes(bytes);
    }
}

impl Holder<'_> {
    pub fn name(&self) -> &str {
        self.name
    }

    pub fn held(&self) -> Amount {
        self.held
    }

    /// Returns the same caller for a limit of which it holds `held`.
    pub fn holding(self, held: Amount) -> Self {
        Self { held, ..self }
    }

    /// Returns the caller without one of its messages.
    pub fn without(self, bytes: usize) -> Self {
        self.holding(Amount::new(
            self.held.messages().saturating_sub(1),
            self.held.bytes().saturating_sub(bytes),
        ))
    }

    /// Checks whether the caller may raise the use of the limit `what` to `used`. Administrators have no share.
    pub fn check(&self, used: Amount, max: Amount, what: impl FnOnce() -> String) -> Result<(), GridError> {
        self.refuse_unless(self.held.is_within_share(used, max), what)
    }

    /// Like [`Holder::check`], for a limit on messages in flight. Stored sends get turns only while less than half of it is
    /// used, so no caller may reach that half alone.
    pub fn check_in_flight(
        &self,
        used: Amount,
        max: Amount,
        what: impl Fn() -> String,
    ) -> Result<(), GridError> {
        let alone_max =
            Amount::new(open_part(max.messages().div_ceil(2)), open_part(max.bytes().div_ceil(2)));
        let own = Amount::new(used.messages().min(self.held.messages()), used.bytes().min(self.held.bytes()));
        self.refuse_unless(own.is_within(alone_max), &what)?;
        self.check(used, max, what)
    }

    pub fn refuse_unless(&self, is_within: bool, what: impl FnOnce() -> String) -> Result<(), GridError> {
        if is_within || self.rules.may_administer(self.name) {
            return Ok(());
        }
        Err(beyond_share(self.name, &what()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::access::{AccessRule, Permission};

    #[test]
    fn no_caller_alone_takes_the_half_that_stored_sends_wait_for() {
        let rules: AccessRules =
            [(1, AccessRule { who: "*".into(), allows: Permission::Observe })].into_iter().collect();
        let [eve, ann] =
            ["jwt:eve", "jwt:ann"].map(|name| Origin::new(Some(name.into()), [].into()).unwrap());
        let (mut holdings, mut held) = (Holdings::default(), Vec::new());
        let fits = |holdings: &Holdings, origin, used: usize| {
            let holder = holdings.holder(origin, &rules).unwrap();
            holder.check_in_flight(Amount::new(used + 1, 0), Amount::new(800, 1), String::new).is_ok()
        };
        while fits(&holdings, &eve, held.len()) {
            held.push(holdings.add(&eve, 0));
        }
        assert_eq!(held.len(), 301);
        assert!(fits(&holdings, &ann, held.len()));
    }
}
