//! The event log of one seed: all events in order, with their simulated time.
//!
//! Two runs of a seed must produce the same log, byte for byte. A running hash is enough to compare them, so
//! the lines themselves are only stored on request.

use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, sync::Arc};
use xxhash_rust::xxh3::Xxh3;

/// Cheap to clone.
#[derive(Clone)]
pub struct Events {
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    now_ns: u64,
    hash: Xxh3,
    lines: Option<Vec<String>>,
    count: u64,
    /// How often each fault and each kind of operation occurred, by name.
    counts: BTreeMap<&'static str, u64>,
    /// The names that were counted since [`Events::take_recent`].
    recent: Vec<&'static str>,
    violations: Vec<String>,
}

impl Events {
    /// Creates an empty log. `keep` stores its lines.
    pub fn new(keep: bool) -> Self {
        let shared = Shared {
            now_ns: 0,
            hash: Xxh3::new(),
            lines: keep.then(Vec::new),
            count: 0,
            counts: BTreeMap::new(),
            recent: Vec::new(),
            violations: Vec::new(),
        };
        Self { shared: Arc::new(Mutex::new(shared)) }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    pub fn set_now(&self, ns: u64) {
        self.lock().now_ns = ns;
    }

    pub fn now_ns(&self) -> u64 {
        self.lock().now_ns
    }

    /// Appends an event of `host`.
    pub fn note(&self, host: &str, what: std::fmt::Arguments<'_>) {
        let mut shared = self.lock();
        let ms = shared.now_ns as f64 / 1e6;
        let line = format!("{ms:>10.3} {host:<12} {what}");
        shared.hash.update(line.as_bytes());
        shared.hash.update(b"\n");
        shared.count += 1;
        if let Some(lines) = &mut shared.lines {
            lines.push(line);
        }
    }

    /// Records a violated invariant. The run continues, so that the log shows the consequences.
    pub fn violation(&self, invariant: &str, what: std::fmt::Arguments<'_>) {
        self.note("VIOLATION", format_args!("{invariant}: {what}"));
        self.lock().violations.push(format!("{invariant}: {what}"));
    }

    pub fn count(&self, what: &'static str) {
        self.add(what, 1);
    }

    pub fn add(&self, what: &'static str, number: u64) {
        let mut shared = self.lock();
        *shared.counts.entry(what).or_default() += number;
        shared.recent.extend((number > 0).then_some(what));
    }

    /// Calls `each` with the names that were counted since the last call.
    pub fn take_recent(&self, each: impl FnMut(&'static str)) {
        self.lock().recent.drain(..).for_each(each);
    }

    pub fn count_of(&self, what: &str) -> u64 {
        self.lock().counts.get(what).copied().unwrap_or(0)
    }

    pub fn has_counted(&self, what: &str) -> bool {
        self.count_of(what) > 0
    }

    pub fn violations(&self) -> Vec<String> {
        self.lock().violations.clone()
    }

    pub fn has_violation(&self) -> bool {
        !self.lock().violations.is_empty()
    }

    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.lock().counts.clone()
    }

    pub fn take_lines(&self) -> Vec<String> {
        self.lock().lines.take().unwrap_or_default()
    }

    /// Returns the hash of all lines so far.
    pub fn digest(&self) -> u128 {
        self.lock().hash.digest128()
    }
}
