//! The schemas that a process has downloaded, and when it must ask for them again.
//!
//! A registry that is replaced or reset gives its ids to other schemas, so no answer is trusted for long.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

/// Maximum number of kept answers. The oldest is dropped first.
const ANSWERS_MAX: usize = 1_024;
/// Time after which the registry is asked again.
const TRUSTED_FOR: Duration = Duration::from_secs(10);

/// A schema, or why it can't be used.
pub(crate) type Answer<S> = Result<S, String>;

pub(crate) struct Kept<S> {
    by_id: HashMap<u32, (Instant, Answer<S>)>,
    /// The last time that the registry has failed to answer.
    failed_at: Option<Instant>,
}

impl<S> Default for Kept<S> {
    fn default() -> Self {
        Self { by_id: HashMap::new(), failed_at: None }
    }
}

impl<S> Kept<S> {
    /// Returns the last answer, however old it is.
    pub(crate) fn get(&self, id: u32) -> Option<&Answer<S>> {
        self.by_id.get(&id).map(|(_, answer)| answer)
    }

    /// Returns `true` if the registry should be asked. After a failure, it is not asked for any usable schema for a while.
    pub(crate) fn is_due(&self, id: u32, now: Instant) -> bool {
        let is_recent = |at: Instant| now.saturating_duration_since(at) < TRUSTED_FOR;
        let is_down = self.failed_at.is_some_and(is_recent);
        !self.by_id.get(&id).is_some_and(|(at, answer)| is_recent(*at) || (answer.is_ok() && is_down))
    }

    pub(crate) fn note_answer(&mut self, id: u32, answer: Answer<S>, now: Instant) {
        self.by_id.insert(id, (now, answer));
        if self.by_id.len() > ANSWERS_MAX {
            let oldest = self.by_id.iter().min_by_key(|(_, (at, _))| *at).map(|(id, _)| *id);
            oldest.and_then(|id| self.by_id.remove(&id));
        }
    }

    pub(crate) fn confirm(&mut self, id: u32, now: Instant) {
        self.by_id.entry(id).and_modify(|(at, _)| *at = now);
    }

    pub(crate) fn note_failure(&mut self, now: Instant) {
        self.failed_at = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_expire_but_an_outage_leaves_schemas_in_use() {
        let (mut kept, start) = (Kept::default(), Instant::now());
        let due =
            |kept: &Kept<_>, periods| [1, 2, 3].map(|id| kept.is_due(id, start + TRUSTED_FOR * periods));
        kept.note_answer(1, Ok("first"), start);
        kept.note_answer(2, Err("missing".to_owned()), start);
        assert_eq!((due(&kept, 0), due(&kept, 1)), ([false, false, true], [true; 3]));
        kept.note_failure(start + TRUSTED_FOR);
        assert_eq!((due(&kept, 1), due(&kept, 2)), ([false, true, true], [true; 3]));
        assert_eq!(kept.get(1), Some(&Ok("first")));
        kept.note_answer(1, Ok("second"), start + TRUSTED_FOR * 2);
        assert_eq!((kept.get(1), due(&kept, 2)[0]), (Some(&Ok("second")), false));
    }

    #[test]
    fn a_schema_in_use_outlasts_any_number_of_others() {
        let (mut kept, start) = (Kept::default(), Instant::now());
        for id in 1..3_000 {
            let now = start + Duration::from_millis(100) * id;
            kept.note_answer(id, Ok(()), now);
            assert!(id == 1 || kept.get(0).is_some());
            if kept.is_due(0, now) {
                kept.note_answer(0, Ok(()), now);
            }
        }
        assert_eq!((kept.by_id.len(), kept.get(1)), (ANSWERS_MAX, None));
    }
}
