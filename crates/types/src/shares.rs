//! The rule by which callers share a limit, so that none of them can use up all of it.
//!
//! Three quarters of a limit are open to everybody. Beyond that, a caller gets more only while it holds at most a quarter of
//! what is still free. This is the dynamic threshold of Choudhury and Hahne (IEEE/ACM Transactions on Networking, 1998).

use crate::{GridError, Reason};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

/// Metadata key of an [`Overloaded`](Reason::Overloaded) error: the limit of which the caller has used up its share.
pub const SHARE: &str = "share";
const RETRY_AFTER_MS: u64 = 200;
/// Unused entries are not removed from a smaller map.
const SWEPT_ENTRIES_MIN: usize = 64;

/// The name under which a client's use of shared limits is counted.
pub type Holder = Arc<str>;

/// Returns the part of a limit that one caller can use alone.
pub const fn open_part(max: usize) -> usize {
    max - max / 4
}

/// Returns `true` if a caller that holds `held` has to leave what is `free` to others.
pub const fn holds_much(held: usize, free: usize) -> bool {
    held > free / 4
}

/// Returns `true` if a caller that holds `held` may raise the use of a limit to `used`. Does not check the limit itself.
pub const fn is_within_share(held: usize, used: usize, max: usize) -> bool {
    used <= open_part(max) || !holds_much(held, max.saturating_sub(used))
}

/// Like [`is_within_share`], for a caller's *backlog*: work that was admitted earlier, such as a send that falls due. Seven
/// eighths of the limit are open to it, so that new work can't starve it. The rest is for callers that hold little.
pub const fn is_backlog_within_share(held: usize, used: usize, max: usize) -> bool {
    used <= max - max / 8 || !holds_much(held, max / 8)
}

/// Returns the error for a caller that has used up its share of the limit `what`.
pub fn beyond_share(caller: &str, what: &str) -> GridError {
    let text = format!("'{caller}' has used up its share of {what}, and the rest is kept for other callers");
    GridError::new(Reason::Overloaded, text).with(SHARE, what).retry_after_ms(RETRY_AFTER_MS)
}

/// A number of messages, and the total size of their requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    messages: usize,
    bytes: usize,
}

impl Amount {
    pub const fn new(messages: usize, bytes: usize) -> Self {
        Self { messages, bytes }
    }

    pub fn messages(self) -> usize {
        self.messages
    }

    pub fn bytes(self) -> usize {
        self.bytes
    }

    pub fn plus(self, other: Self) -> Self {
        Self { messages: self.messages + other.messages, bytes: self.bytes + other.bytes }
    }

    /// `other` must be a part of this amount.
    pub fn minus(self, other: Self) -> Self {
        Self { messages: self.messages - other.messages, bytes: self.bytes - other.bytes }
    }

    pub fn is_within(self, max: Self) -> bool {
        self.messages <= max.messages && self.bytes <= max.bytes
    }

    /// [`is_within_share`] for a caller that holds this amount, and for both numbers.
    pub fn is_within_share(self, used: Self, max: Self) -> bool {
        is_within_share(self.messages, used.messages, max.messages)
            && is_within_share(self.bytes, used.bytes, max.bytes)
    }
}

/// Counts what one caller holds, or what all of them hold.
#[derive(Debug, Default)]
pub struct Counter {
    messages: AtomicUsize,
    bytes: AtomicUsize,
}

impl Counter {
    pub fn amount(&self) -> Amount {
        Amount::new(self.messages.load(Relaxed), self.bytes.load(Relaxed))
    }

    pub fn count(self: Arc<Self>, bytes: usize) -> Counted {
        self.messages.fetch_add(1, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
        Counted { counter: self, bytes }
    }
}

/// One message, which counts until this is dropped.
#[derive(Debug)]
pub struct Counted {
    counter: Arc<Counter>,
    bytes: usize,
}

impl Counted {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn set_bytes(&mut self, bytes: usize) {
        self.counter.bytes.fetch_add(bytes, Relaxed);
        self.counter.bytes.fetch_sub(std::mem::replace(&mut self.bytes, bytes), Relaxed);
    }

    /// Returns what the counter has besides this message.
    pub fn others(&self) -> Amount {
        self.counter.amount().minus(Amount::new(1, self.bytes))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.counter.messages.fetch_sub(1, Relaxed);
        self.counter.bytes.fetch_sub(self.bytes, Relaxed);
    }
}

/// The use of one limit, in total and by each caller.
#[derive(Debug, Default)]
pub struct Usage {
    total: Arc<Counter>,
    callers: ByCaller<Counter>,
}

/// A part of a limit. Released when dropped.
#[derive(Debug)]
pub struct Taken {
    total: Counted,
    _of_caller: Option<Counted>,
}

impl Usage {
    pub fn total(&self) -> Amount {
        self.total.amount()
    }

    pub fn of(&self, caller: &str) -> Amount {
        self.callers.amount_of(caller)
    }

    /// Counts one message. Without a caller, it counts only towards the total.
    pub fn take(&mut self, caller: Option<&str>, bytes: usize) -> Taken {
        let _of_caller = caller.map(|caller| self.callers.add(caller, bytes));
        Taken { total: Arc::clone(&self.total).count(bytes), _of_caller }
    }
}

impl Taken {
    pub fn bytes(&self) -> usize {
        self.total.bytes
    }
}

impl ByCaller<Counter> {
    pub fn amount_of(&self, caller: &str) -> Amount {
        self.get(caller).map(|counter| counter.amount()).unwrap_or_default()
    }

    pub fn add(&mut self, caller: &str, bytes: usize) -> Counted {
        self.get_or_insert_with(caller, Counter::default).count(bytes)
    }
}

/// One value for each caller, which exists for as long as somebody refers to it.
#[derive(Debug)]
pub struct ByCaller<T> {
    values: BTreeMap<Box<str>, Weak<T>>,
    /// The number of entries at which the unused ones are removed.
    sweep_at: usize,
}

impl<T> Default for ByCaller<T> {
    fn default() -> Self {
        Self { values: BTreeMap::new(), sweep_at: SWEPT_ENTRIES_MIN }
    }
}

impl<T> ByCaller<T> {
    pub fn get(&self, caller: &str) -> Option<Arc<T>> {
        self.values.get(caller)?.upgrade()
    }

    pub fn values(&self) -> impl Iterator<Item = Arc<T>> {
        self.values.values().filter_map(Weak::upgrade)
    }

    pub fn get_or_insert_with(&mut self, caller: &str, create: impl FnOnce() -> T) -> Arc<T> {
        if let Some(value) = self.get(caller) {
            return value;
        }
        if self.values.len() >= self.sweep_at {
            self.values.retain(|_, value| value.strong_count() > 0);
            self.sweep_at = SWEPT_ENTRIES_MIN.max(2 * self.values.len());
        }
        let value = Arc::new(create());
        self.values.insert(caller.into(), Arc::downgrade(&value));
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_callers_leave_room_for_the_next_one() {
        let (max, mut used) = (10_000, 0);
        let mut take_all = || {
            let held = (0..).find(|held| !is_within_share(*held, used + held + 1, max)).unwrap();
            used += held;
            held
        };
        assert_eq!([(); 4].map(|()| take_all()), [7_500, 500, 400, 320]);
        assert!(is_within_share(0, max, max));
    }

    #[test]
    fn callers_that_have_left_need_no_memory() {
        let mut values = ByCaller::default();
        let kept = values.get_or_insert_with("kept", || 1);
        for number in 0..10_000 {
            values.get_or_insert_with(&number.to_string(), || 2);
        }
        assert!(values.values.len() <= SWEPT_ENTRIES_MIN);
        assert_eq!((values.get("kept"), values.get("0")), (Some(kept), None));
    }
}
