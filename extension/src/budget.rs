//! A limit in bytes that many holders share.

use bytes::Bytes;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

#[derive(Clone)]
pub(crate) struct Budget {
    used: Arc<AtomicUsize>,
    bytes_max: usize,
}

impl Budget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { used: Arc::default(), bytes_max }
    }

    pub(crate) fn share(&self) -> Share {
        Share { budget: self.clone(), bytes: 0 }
    }
}

/// The bytes that one holder has reserved. Released when dropped.
pub(crate) struct Share {
    budget: Budget,
    bytes: usize,
}

impl Share {
    /// Reserves more bytes. If the budget is exhausted, returns `false` and reserves nothing.
    pub(crate) fn grow(&mut self, bytes: usize) -> bool {
        // Most requests arrive whole and reserve nothing. They don't touch the counter, which all threads share.
        if bytes == 0 {
            return true;
        }
        let before = self.budget.used.fetch_add(bytes, Relaxed);
        if before.saturating_add(bytes) > self.budget.bytes_max {
            self.budget.used.fetch_sub(bytes, Relaxed);
            return false;
        }
        self.bytes += bytes;
        true
    }

    /// Releases all reserved bytes.
    pub(crate) fn clear(&mut self) {
        if self.bytes > 0 {
            self.budget.used.fetch_sub(std::mem::take(&mut self.bytes), Relaxed);
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Returns bytes that keep `shares` reserved until their last clone is dropped.
pub(crate) fn holding(bytes: Bytes, shares: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Holding { bytes, _shares: shares })
}

struct Holding<T> {
    bytes: Bytes,
    _shares: T,
}

impl<T> AsRef<[u8]> for Holding<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_never_pass_the_budget_and_come_back() {
        let budget = Budget::new(10);
        let (mut one, mut two) = (budget.share(), budget.share());
        assert!(one.grow(6) && !two.grow(5) && two.grow(4));
        drop(one);
        assert!(two.grow(6) && !two.grow(1));
        two.clear();
        assert!(budget.share().grow(10));
    }
}
