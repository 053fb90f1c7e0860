//! Deduplication of log messages about lasting problems.
//!
//! An operation that is retried may fail the same way thousands of times. A log line per attempt would bury
//! all others and say no more than the first. So the caller reports each failure here, logs only the first
//! one, and logs the end of the problem with the number of failures.

use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// Maximum number of problems tracked at the same time. Further ones count as new each time.
const EPISODES_MAX: usize = 4_096;

/// The current problems, by a distinguishing text such as an address or the name of a type.
#[derive(Debug, Default)]
pub struct Episodes(Mutex<BTreeMap<String, Episode>>);

/// A problem that lasted for some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Episode {
    /// Number of failures.
    pub times: u64,
    since: Instant,
}

impl Episode {
    pub fn lasted(&self) -> Duration {
        self.since.elapsed()
    }
}

impl Episodes {
    /// Counts a failure. Returns `true` if the problem is new and should be logged.
    pub fn meet(&self, what: &str) -> bool {
        let mut episodes = self.0.lock();
        if let Some(episode) = episodes.get_mut(what) {
            episode.times += 1;
            return false;
        }
        if episodes.len() < EPISODES_MAX {
            episodes.insert(what.to_owned(), Episode { times: 1, since: Instant::now() });
        }
        true
    }

    /// Ends the problem. Returns `None` if there was none.
    pub fn end(&self, what: &str) -> Option<Episode> {
        self.0.lock().remove(what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_told_once_and_counted_until_it_ends() {
        let episodes = Episodes::default();
        assert_eq!([(); 3].map(|()| episodes.meet("a")), [true, false, false]);
        assert!(episodes.meet("b"));
        assert_eq!(episodes.end("a").map(|episode| episode.times), Some(3));
        assert_eq!(episodes.end("a"), None);
        assert!(episodes.meet("a"));
    }

    #[test]
    fn no_more_states_are_kept_than_may_be() {
        let episodes = Episodes::default();
        assert!((0..2 * EPISODES_MAX).all(|n| episodes.meet(&n.to_string())));
        assert_eq!(episodes.0.lock().len(), EPISODES_MAX);
    }
}
