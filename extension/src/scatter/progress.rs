//! The progress of a scatter, and the resume token that encodes it.
//!
//! Progress is recorded by slots, so it stays valid when slots are shifted. The slots that a region has at the start form
//! one part. A token contains the slots that have not been started, and a position for each part in progress.

use afdg_proto::{
    pb::internal::{ScatterPlace, ScatterToken, SlotList},
    shifts::{slots_from_wire, slots_to_wire},
};
use afdg_types::{
    GridError, Reason, RegionId, SlotSet,
    limits::{AGENT_KEY_BYTES_MAX, IDEMPOTENCY_KEY_BYTES_MAX},
};
use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, VecDeque};

/// The slots that can have agents of a scatter, by their current regions. No set is empty.
pub(super) type Layout = BTreeMap<RegionId, SlotSet>;

/// The remaining work of one part of a scatter.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Position {
    pub(super) slots: SlotSet,
    /// The key up to which all agents are done. Empty if there is none yet.
    pub(super) after: String,
}

#[derive(Debug, PartialEq)]
pub(super) struct Progress {
    digest: u64,
    idempotency_key: String,
    /// Parts in progress by their numbers.
    places: BTreeMap<usize, Position>,
    /// Parts in `places` that an earlier stream has started and this one has not.
    left_over: VecDeque<usize>,
    /// Parts that have not been started.
    waiting: Layout,
    next_number: usize,
}

impl Progress {
    pub(super) fn new(digest: u64, idempotency_key: String, waiting: Layout) -> Self {
        Self {
            digest,
            idempotency_key,
            places: BTreeMap::new(),
            left_over: VecDeque::new(),
            waiting,
            next_number: 0,
        }
    }

    /// Decodes a resume token.
    pub(super) fn resume(
        token: &[u8],
        digest: u64,
        idempotency_key: &str,
        layout: Layout,
    ) -> Result<Self, GridError> {
        let token =
            ScatterToken::decode(token).map_err(|_| wrong("is none that this service has given out"))?;
        let key = &token.idempotency_key;
        if token.digest != digest {
            return Err(wrong(
                "is of another request: type, prefix, conditions, method, request and 'send' have to be the same",
            ));
        }
        if !idempotency_key.is_empty() && idempotency_key != key {
            return Err(wrong("is of another idempotency key; leave that out, the token holds it"));
        }
        if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) {
            return Err(unfit());
        }
        Self::from_token(token, layout)
    }

    fn from_token(token: ScatterToken, mut layout: Layout) -> Result<Self, GridError> {
        let waiting = slots_from_wire(&token.waiting.ok_or_else(unfit)?.spans);
        let all: SlotSet = layout.values().flat_map(SlotSet::ranges).copied().collect();
        let (mut unclaimed, mut places) = (all.difference(&waiting), BTreeMap::new());
        for ScatterPlace { after, slots } in token.places {
            let slots = slots_from_wire(&slots);
            // Parts that overlap would report agents twice.
            if !slots.is_subset(&unclaimed) || after.len() > AGENT_KEY_BYTES_MAX {
                return Err(unfit());
            }
            if !slots.is_empty() {
                unclaimed = unclaimed.difference(&slots);
                places.insert(places.len(), Position { slots, after });
            }
        }
        layout.retain(|_, slots| {
            *slots = slots.intersection(&waiting);
            !slots.is_empty()
        });
        Ok(Self {
            digest: token.digest,
            idempotency_key: token.idempotency_key,
            left_over: places.keys().copied().collect(),
            next_number: places.len(),
            places,
            waiting: layout,
        })
    }

    pub(super) fn idempotency_key(&self) -> &str {
        &self.idempotency_key
    }

    /// Returns the number of parts that are not done.
    pub(super) fn parts_left(&self) -> usize {
        self.places.len() + self.waiting.len()
    }

    /// Starts the next part, and returns its number and position.
    pub(super) fn begin(&mut self) -> Option<(usize, Position)> {
        if let Some(number) = self.left_over.pop_front() {
            return self.places.get(&number).map(|position| (number, position.clone()));
        }
        let (_, slots) = self.waiting.pop_first()?;
        let position = Position { slots, after: String::new() };
        let number = self.next_number;
        self.next_number += 1;
        self.places.insert(number, position.clone());
        Some((number, position))
    }

    pub(super) fn advance(&mut self, number: usize, position: &Position) {
        if let Some(place) = self.places.get_mut(&number) {
            place.clone_from(position);
        }
    }

    pub(super) fn done(&mut self, number: usize) {
        self.places.remove(&number);
    }

    pub(super) fn token(&self) -> Bytes {
        let places = self.places.values().map(|Position { slots, after }| ScatterPlace {
            after: after.clone(),
            slots: slots_to_wire(slots),
        });
        let waiting = self.waiting.values().flat_map(SlotSet::ranges).copied().collect();
        let token = ScatterToken {
            digest: self.digest,
            idempotency_key: self.idempotency_key.clone(),
            places: places.collect(),
            waiting: Some(SlotList { spans: slots_to_wire(&waiting) }),
        };
        token.encode_to_vec().into()
    }
}

fn unfit() -> GridError {
    wrong("does not fit this cluster")
}

fn wrong(what: &str) -> GridError {
    GridError::new(Reason::InvalidRequest, format!("the resume token {what}")).with("field", "resume_token")
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{Slot, SlotRange};

    fn slots(first: u16, last: u16) -> SlotSet {
        SlotRange { first: Slot(first), last: Slot(last) }.into()
    }

    fn layout(regions: &[(u64, u16, u16)]) -> Layout {
        regions.iter().map(|&(id, first, last)| (RegionId(id), slots(first, last))).collect()
    }

    fn regions() -> Layout {
        layout(&[(1, 0, 9), (2, 10, 19), (3, 20, 29), (5, 30, 39)])
    }

    fn position(first: u16, last: u16, after: &str) -> Position {
        Position { slots: slots(first, last), after: after.to_owned() }
    }

    fn rest(mut progress: Progress) -> Vec<Position> {
        std::iter::from_fn(|| progress.begin()).map(|(_, position)| position).collect()
    }

    /// Returns a scatter whose first part is half done, and whose next two parts are done.
    fn half_done() -> Progress {
        let mut progress = Progress::new(7, "key".to_owned(), regions());
        for number in 0..3 {
            assert_eq!(
                progress.begin(),
                Some((number, position(10 * number as u16, 10 * number as u16 + 9, "")))
            );
        }
        progress.advance(0, &position(4, 9, "m"));
        progress.advance(2, &Position { slots: SlotSet::default(), after: "x".to_owned() });
        progress.done(1);
        progress
    }

    #[test]
    fn what_is_not_done_is_begun_again_where_it_was() {
        let resumed = |progress: &Progress| Progress::resume(&progress.token(), 7, "", regions()).unwrap();
        let again = resumed(&half_done());
        assert_eq!((again.idempotency_key(), again.parts_left()), ("key", 2));
        // The token of a stream that has not started any part yet is equal to the one that it got.
        assert_eq!(resumed(&again), again);
        assert_eq!(rest(again), [position(4, 9, "m"), position(30, 39, "")]);
    }

    #[test]
    fn a_token_outlives_its_regions() {
        let shifted = layout(&[(2, 0, 33), (8, 34, 39)]);
        let again = Progress::resume(&half_done().token(), 7, "", shifted).unwrap();
        assert_eq!(rest(again), [position(4, 9, "m"), position(30, 33, ""), position(34, 39, "")]);
    }

    #[test]
    fn a_token_that_does_not_fit_is_refused() {
        let token = half_done().token();
        assert!(Progress::resume(&token, 7, "key", regions()).is_ok());
        let mut doubled = ScatterToken::decode(&*token).unwrap();
        doubled.places.extend_from_within(..);
        let refused = [
            Progress::resume(b"\xff", 7, "", regions()),
            Progress::resume(&token, 8, "", regions()),
            Progress::resume(&token, 7, "other", regions()),
            Progress::resume(&token, 7, "", Layout::new()),
            Progress::resume(&doubled.encode_to_vec(), 7, "", regions()),
            // It lacks the slots that have not been started.
            Progress::resume(b"\x09\x07\0\0\0\0\0\0\0\x12\x01k", 7, "", regions()),
        ];
        for refused in refused {
            let error = refused.unwrap_err();
            assert_eq!(
                (error.reason, error.metadata["field"].as_str()),
                (Reason::InvalidRequest, "resume_token")
            );
        }
    }

    #[test]
    fn a_token_of_the_last_release_is_resumed() {
        let token = b"\x09\x07\0\0\0\0\0\0\0\x12\x01k\x18\x02\x22\x0b\x08\x01\x12\x01a\x1a\x04\x08\x04\x10\x09\x2a\x06\x0a\x04\x08\x0a\x10\x27";
        let resumed = Progress::resume(token, 7, "", regions()).unwrap();
        assert_eq!(resumed.token().as_ref(), b"\x09\x07\0\0\0\0\0\0\0\x12\x01k\x22\x09\x12\x01a\x1a\x04\x08\x04\x10\x09\x2a\x06\x0a\x04\x08\x0a\x10\x27");
        assert_eq!(
            rest(resumed),
            [position(4, 9, "a"), position(10, 19, ""), position(20, 29, ""), position(30, 39, "")]
        );
    }
}
