//! Counters that disagree with the state that they count. See [`crate::Leadership::validate`].

use afdg_types::shares::Amount;

/// A wrong counter, which is a defect of the leader.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Miscount {
    #[error("the leader counts {counted} {counter} of {owner}, but has {actual}")]
    Differs { counter: &'static str, owner: String, counted: usize, actual: usize },
    #[error("the leader has subtracted {amount} from {counted} {counter}")]
    Underflow { counter: &'static str, counted: usize, amount: usize },
}

impl Miscount {
    /// Compares a counter with its recomputed value. `owner` names what the counter belongs to.
    pub(crate) fn compare(
        counter: &'static str,
        owner: &str,
        counted: usize,
        actual: usize,
    ) -> Result<(), Self> {
        match counted == actual {
            true => Ok(()),
            false => Err(Self::Differs { counter, owner: owner.to_owned(), counted, actual }),
        }
    }
}

/// The first underflow of a component's counters.
///
/// Counters stop at zero, because a wrong limit is better than a stopped server. Zero can then be the correct value
/// by accident, so a comparison with the state would not reveal the defect.
#[derive(Debug, Default)]
pub(crate) struct Underflow(Option<Box<Miscount>>);

impl Underflow {
    /// Subtracts `amount` from `value`, down to zero at most.
    pub fn subtract(&mut self, counter: &'static str, value: &mut usize, amount: usize) {
        if amount > *value && self.0.is_none() {
            self.0 = Some(Box::new(Miscount::Underflow { counter, counted: *value, amount }));
        }
        *value = value.saturating_sub(amount);
    }

    pub fn subtract_amount(&mut self, value: &mut Amount, amount: Amount) {
        let mut messages = value.messages();
        let mut bytes = value.bytes();
        self.subtract("stored messages", &mut messages, amount.messages());
        self.subtract("stored bytes", &mut bytes, amount.bytes());
        *value = Amount::new(messages, bytes);
    }

    pub fn check(&self) -> Result<(), Miscount> {
        self.0.as_deref().cloned().map_or(Ok(()), Err)
    }
}
