//! Index of the log's content: the groups, the indexes of their entries, and the segments that contain them.
//!
//! The writer enters each record here before it writes the record. Recovery enters each record that it reads.
//! So the same rules decide which writes are refused and which records count as damage. The ledger does not
//! keep the bytes of entries.

use super::record::{Body, State};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
};

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub groups: BTreeMap<u64, Group>,
    /// Oldest first. The writer appends to the last one.
    pub segments: VecDeque<Segment>,
}

#[derive(Clone, Debug)]
pub(super) struct Segment {
    pub first_sequence: u64,
    /// Number of records, including state and begin records.
    pub records: u64,
    pub bytes: u64,
    /// Size of the header and the state records, which precede the first append.
    pub start_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Group {
    pub vote: Option<Bytes>,
    pub committed: Option<Bytes>,
    pub purged: Option<(u64, Bytes)>,
    /// Locations of the entries, in ascending order of indexes.
    spans: VecDeque<Span>,
    /// Index of the next entry. `None` if the first entry may have any index.
    next: Option<u64>,
}

/// Entries `first..end`, all in one segment.
#[derive(Clone, Copy, Debug)]
struct Span {
    /// First sequence number of the segment. `None` if the segment was deleted before recovery. A later
    /// record must then remove or carry these entries.
    segment: Option<u64>,
    first: u64,
    end: u64,
}

impl Ledger {
    /// Returns the sequence number that the next record will get.
    pub fn next_sequence(&self) -> u64 {
        self.segments.back().map_or(0, |segment| segment.first_sequence + segment.records)
    }

    /// Returns the oldest segment, unless it is the last one.
    pub fn oldest(&self) -> Option<&Segment> {
        self.segments.front().filter(|_| self.segments.len() > 1)
    }

    /// Returns the groups with entries in the [oldest](Self::oldest) segment.
    pub fn oldest_groups(&self) -> Vec<u64> {
        let Some(oldest) = self.oldest() else { return Vec::new() };
        let is_there = |group: &Group| group.entries_in(oldest.first_sequence).next().is_some();
        self.groups.iter().filter(|(_, group)| is_there(group)).map(|(&id, _)| id).collect()
    }

    /// Returns the oldest segment if no group has entries in it and it is not the last one.
    pub fn deletable(&self) -> Option<u64> {
        self.oldest().map(|oldest| oldest.first_sequence).filter(|_| self.oldest_groups().is_empty())
    }

    /// Returns `true` if the group has this entry, and its newest record is in `segment`.
    pub fn is_in(&self, segment: u64, group: u64, index: u64) -> bool {
        self.groups
            .get(&group)
            .is_some_and(|group| group.entries_in(segment).any(|span| span.contains(&index)))
    }

    /// Enters a record that is stored in `segment`.
    ///
    /// Returns an error that describes the contradiction if the record does not fit. A refused truncation
    /// changes nothing. The writer checks entries with [`Group::accepts`] before it enters them, because a
    /// refused entry may leave an empty group.
    pub fn enter(&mut self, segment: u64, group: u64, body: &Body) -> Result<(), String> {
        match body {
            Body::Entry { index, .. } => {
                return self.groups.entry(group).or_default().append(segment, *index);
            }
            Body::Vote(vote) => self.groups.entry(group).or_default().vote = Some(vote.clone()),
            Body::Committed(bytes) => {
                self.groups.entry(group).or_default().committed = Some(bytes.clone());
            }
            Body::Truncate { from } => {
                if let Some(known) = self.groups.get_mut(&group) {
                    return known.truncate(*from);
                }
            }
            Body::Purge { upto, mark } => self.groups.entry(group).or_default().purge(*upto, mark),
            Body::Remove => {
                self.groups.remove(&group);
            }
            Body::State(state) => {
                let oldest = self.segments.front().is_none_or(|oldest| oldest.first_sequence == segment);
                return self.enter_state(group, state, oldest);
            }
            Body::Carried { index, .. } => {
                let is_known =
                    self.groups.get_mut(&group).is_some_and(|known| known.relocate(segment, *index));
                if !is_known {
                    return Err(format!("entry {index} of group {group} is carried, but does not exist"));
                }
            }
            Body::Begin { .. } => {}
        }
        Ok(())
    }

    /// Enters a state record. It repeats the content of older segments and is compared with it. In the oldest
    /// segment, it defines the group's state.
    fn enter_state(&mut self, group: u64, state: &State, oldest: bool) -> Result<(), String> {
        let Some(known) = self.groups.get_mut(&group) else {
            if !oldest {
                return Err(format!("a state of group {group}, of which older segments say nothing"));
            }
            let spans = state.range.filter(|(first, next)| first < next);
            let spans = spans.map(|(first, end)| Span { segment: None, first, end });
            let group_now = Group {
                vote: state.vote.clone(),
                committed: state.committed.clone(),
                purged: state.purged.clone(),
                spans: spans.into_iter().collect(),
                next: state.range.map(|(_, next)| next),
            };
            self.groups.insert(group, group_now);
            return Ok(());
        };
        // The committed position may be written here for the first time, so only this part may differ.
        known.committed.clone_from(&state.committed);
        let replayed = known.state();
        if replayed != *state {
            return Err(format!("group {group} is {state:?} here and {replayed:?} by the older segments"));
        }
        Ok(())
    }
}

impl Group {
    pub fn state(&self) -> State {
        State {
            vote: self.vote.clone(),
            committed: self.committed.clone(),
            purged: self.purged.clone(),
            range: self.range(),
        }
    }

    /// Returns the index of the first entry, and the index that the next entry will get.
    pub fn range(&self) -> Option<(u64, u64)> {
        let next = self.next?;
        Some((self.spans.front().map_or(next, |span| span.first), next))
    }

    /// Returns a range of entries that no record has removed although their segment was deleted.
    pub fn missing(&self) -> Option<(u64, u64)> {
        self.spans.iter().find(|span| span.segment.is_none()).map(|span| (span.first, span.end))
    }

    /// Returns an error unless entries with these indexes can be appended in this order.
    pub fn accepts(&self, indexes: impl Iterator<Item = u64>) -> Result<(), String> {
        let mut next = self.next;
        for index in indexes {
            next = Some(follows(next, index)?);
        }
        Ok(())
    }

    /// Returns `true` if truncating from index `from` on would remove entries.
    pub fn reaches(&self, from: u64) -> bool {
        self.next.is_some_and(|next| from < next)
    }

    fn entries_in(&self, segment: u64) -> impl Iterator<Item = Range<u64>> {
        self.spans.iter().filter(move |span| span.segment == Some(segment)).map(|span| span.first..span.end)
    }

    /// Records that an entry is in `segment` from now on. Returns `false` if there is no such entry.
    fn relocate(&mut self, segment: u64, index: u64) -> bool {
        let at = self.spans.partition_point(|span| span.end <= index);
        let Some(old) = self.spans.get(at).copied().filter(|span| span.first <= index) else { return false };
        self.spans.remove(at);
        let moved = Span { segment: Some(segment), first: index, end: index + 1 };
        let parts = [Span { end: index, ..old }, moved, Span { first: moved.end, ..old }];
        let mut at = at;
        for part in parts.into_iter().filter(|part| part.first < part.end) {
            match at.checked_sub(1).map(|before| &mut self.spans[before]) {
                Some(before) if before.segment == part.segment => before.end = part.end,
                _ => {
                    self.spans.insert(at, part);
                    at += 1;
                }
            }
        }
        true
    }

    fn append(&mut self, segment: u64, index: u64) -> Result<(), String> {
        let end = follows(self.next, index)?;
        self.next = Some(end);
        match self.spans.back_mut() {
            Some(span) if span.segment == Some(segment) => span.end = end,
            _ => self.spans.push_back(Span { segment: Some(segment), first: index, end }),
        }
        Ok(())
    }

    fn truncate(&mut self, from: u64) -> Result<(), String> {
        if let Some((purged, _)) = &self.purged
            && from <= *purged
        {
            return Err(format!("entries from {from} can't be removed, they are purged up to {purged}"));
        }
        while self.spans.back().is_some_and(|span| span.first >= from) {
            self.spans.pop_back();
        }
        if let Some(span) = self.spans.back_mut() {
            span.end = span.end.min(from);
        }
        self.next = self.next.map(|next| next.min(from));
        Ok(())
    }

    fn purge(&mut self, upto: u64, mark: &Bytes) {
        if self.purged.as_ref().is_some_and(|(purged, _)| upto <= *purged) {
            return;
        }
        self.purged = Some((upto, mark.clone()));
        let first = upto.saturating_add(1);
        while self.spans.front().is_some_and(|span| span.end <= first) {
            self.spans.pop_front();
        }
        if let Some(span) = self.spans.front_mut() {
            span.first = span.first.max(first);
        }
        self.next = Some(self.next.map_or(first, |next| next.max(first)));
    }
}

/// Returns the index after `index`. Returns an error if `next` requires another index than `index`.
fn follows(next: Option<u64>, index: u64) -> Result<u64, String> {
    if let Some(next) = next
        && index != next
    {
        return Err(format!("entry {index} comes where {next} should"));
    }
    index.checked_add(1).ok_or_else(|| format!("no entry comes after {index}"))
}
