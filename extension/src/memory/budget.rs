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

    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Counts `bytes`, unless more than `level` would then be used.
    pub(super) fn add(&self, bytes: usize, level: usize) -> bool {
        // A failure must not count even briefly, or a large request would make a small one fail.
        let add = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= level);
        self.used.try_update(Relaxed, Relaxed, add).is_ok()
    }

    pub(super) fn remove(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Relaxed);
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
        self.grow_up_to(bytes, self.budget.bytes_max)
    }

    /// Like [`Share::grow`], with a lower limit.
    pub(super) fn grow_up_to(&mut self, bytes: usize, level: usize) -> bool {
        let fits = self.budget.add(bytes, level);
        if fits {
            self.bytes += bytes;
        }
        fits
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.budget.remove(self.bytes);
        }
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
        drop(two);
        assert!(budget.share().grow(10));
    }
}
