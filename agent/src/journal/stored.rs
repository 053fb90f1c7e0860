//! The stored form of a journal.
//!
//! Its *head* is the request of the suspended message, which each suspension writes again. So a growing journal moves its
//! older turns into [notes](afdg_types::steps::note_step), which are written once. Each note is named after the digest of
//! its content, and names the one before it. A turn that is lost can thus leave an unused note, but never a wrong one.

use super::{
    record::{Batch, TurnRecord},
    step_failure,
};
use crate::host::TurnFailure;
use afdg_types::{RequestDigest, encoding};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The request and the turns, without batches. Only read.
const VERSION: u8 = 1;
/// A [`Part`], followed by the other fields of [`Stored`].
const VERSION_WITH_NOTES: u8 = 2;
const PIECE_VERSION: u8 = 1;
const WHAT: &str = "the journal of a handler";

/// A larger head moves its turns into notes, unless it has fewer than [`TURNS_MOVED_MIN`].
const HEAD_BYTES_TARGET: usize = 8 * 1024;
/// A handler with fewer turns saves the commit for a note, unless its head exceeds [`PIECE_BYTES_MAX`].
const TURNS_MOVED_MIN: u32 = 4;
/// A request of at most this size stays in the head.
const HEAD_REQUEST_BYTES_MAX: usize = HEAD_BYTES_TARGET / 2;
const PIECE_BYTES_MAX: usize = 1024 * 1024;

/// The head of a journal.
pub(crate) struct Stored {
    /// The request of the original message. `None` if it is in the notes.
    request: Option<Bytes>,
    turns: Vec<TurnRecord>,
    /// See [`WorkflowView::overlaps`](crate::host::WorkflowView::overlaps). The first turn decides it for the message.
    pub(super) overlaps: bool,
    earlier: Option<Earlier>,
}

/// The turns that are in notes.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Earlier {
    /// The digest of the newest [`Piece`].
    last: u64,
    bytes: u64,
    turns: u32,
    /// See [`TurnRecord::messages`].
    messages: u32,
}

/// The request, unless it is elsewhere, and consecutive turns.
type Part = (Option<Bytes>, Vec<(TurnRecord, VecDeque<Batch>)>);

/// The content of a note. One or more of them form an encoded [`Part`].
#[derive(Serialize, Deserialize)]
struct Piece {
    previous: Option<u64>,
    is_first_of_part: bool,
    bytes: Bytes,
}

/// Returns the value of the note with a name.
pub(super) type ReadNote<'a> = &'a dyn Fn(&str) -> Result<Option<Bytes>, TurnFailure>;

/// Returns the request that a journal's handler has got. Returns `None` if the journal can't be read, or if it is long and
/// stores a large request elsewhere.
pub fn original_request(journal: &[u8]) -> Option<Bytes> {
    Stored::decode(journal).ok()?.request
}

/// Returns a journal that needs no notes. `read_note` returns the value of the message's note with a name.
pub fn whole_journal(head: Bytes, read_note: ReadNote<'_>) -> Result<Bytes, TurnFailure> {
    let stored = Stored::decode(&head)?;
    if stored.earlier.is_none() {
        return Ok(head);
    }
    let (request, turns) = stored.load(read_note)?;
    Stored { request: Some(request), turns: turns.into(), earlier: None, ..stored }.encode()
}

impl Stored {
    pub(crate) fn new(request: Bytes, overlaps: bool) -> Self {
        Self { request: Some(request), turns: Vec::new(), overlaps, earlier: None }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, TurnFailure> {
        if bytes.first() == Some(&VERSION) {
            let (request, turns) = encoding::decode(VERSION, WHAT, bytes).map_err(step_failure)?;
            return Ok(Self { turns, ..Self::new(request, false) });
        }
        let ((request, turns), overlaps, earlier): (Part, _, _) =
            encoding::decode(VERSION_WITH_NOTES, WHAT, bytes).map_err(step_failure)?;
        Ok(Self { request, turns: joined(turns).collect(), overlaps, earlier })
    }

    /// Returns the head.
    pub(super) fn encode(&self) -> Result<Bytes, TurnFailure> {
        let part = (&self.request, self.split());
        encoding::encode(VERSION_WITH_NOTES, &(part, self.overlaps, self.earlier)).map_err(step_failure)
    }

    /// Returns the request and all turns.
    pub(super) fn load(&self, read_note: ReadNote<'_>) -> Result<(Bytes, VecDeque<TurnRecord>), TurnFailure> {
        let (mut request, mut turns) = (self.request.clone(), VecDeque::from(self.turns.clone()));
        let (mut next, mut pieces) = (self.earlier.map(|earlier| earlier.last), VecDeque::new());
        while let Some(digest) = next {
            let note = read_note(&note_name(digest))?.ok_or_else(|| lacks("some of its turns"))?;
            let piece: Piece = encoding::decode(PIECE_VERSION, WHAT, &note).map_err(step_failure)?;
            pieces.push_front(piece.bytes);
            if piece.is_first_of_part {
                let part = std::mem::take(&mut pieces).make_contiguous().concat();
                let (moved, earlier): Part =
                    encoding::decode(PIECE_VERSION, WHAT, &part).map_err(step_failure)?;
                request = request.or(moved);
                joined(earlier).rev().for_each(|turn| turns.push_front(turn));
            }
            next = piece.previous;
        }
        Ok((request.ok_or_else(|| lacks("its request"))?, turns))
    }

    pub(super) fn push(&mut self, turn: TurnRecord) {
        self.turns.push(turn);
    }

    pub(super) fn turn_count(&self) -> u32 {
        self.earlier.map_or(0, |earlier| earlier.turns) + self.turns.len() as u32
    }

    /// Returns the size of the notes.
    pub(super) fn moved_bytes(&self) -> usize {
        self.earlier.map_or(0, |earlier| earlier.bytes as usize)
    }

    /// Returns the ordinal of the handler's next call or send.
    pub(super) fn next_ordinal(&self) -> u32 {
        let earlier = self.earlier.map_or(0, |earlier| earlier.messages);
        self.turns.last().map_or(earlier, |last| last.messages)
    }

    /// Returns `true` if a head of this size should [move its turns](Stored::move_turns).
    pub(super) fn is_large(&self, head_bytes: usize) -> bool {
        let target = if self.turn_count() < TURNS_MOVED_MIN { PIECE_BYTES_MAX } else { HEAD_BYTES_TARGET };
        head_bytes > target && !self.turns.is_empty()
    }

    /// Takes the turns out of the head. Returns the names and values of the notes that have to be stored for them.
    pub(super) fn move_turns(&mut self) -> Result<Vec<(String, Bytes)>, TurnFailure> {
        let request = self.request.take_if(|request| request.len() > HEAD_REQUEST_BYTES_MAX);
        let part = encoding::encode(PIECE_VERSION, &(request, self.split())).map_err(step_failure)?;
        let (mut previous, mut notes) = (self.earlier.map(|earlier| earlier.last), Vec::new());
        for bytes in part.chunks(PIECE_BYTES_MAX) {
            let piece = Piece { previous, is_first_of_part: notes.is_empty(), bytes: part.slice_ref(bytes) };
            let value = encoding::encode(PIECE_VERSION, &piece).map_err(step_failure)?;
            let digest = RequestDigest::of(&value).0;
            notes.push((note_name(digest), value));
            previous = Some(digest);
        }
        let (bytes, turns, messages) =
            ((self.moved_bytes() + part.len()) as u64, self.turn_count(), self.next_ordinal());
        self.earlier = previous.map(|last| Earlier { last, bytes, turns, messages });
        self.turns.clear();
        Ok(notes)
    }

    fn split(&self) -> Vec<(&TurnRecord, &VecDeque<Batch>)> {
        self.turns.iter().map(|turn| (turn, &turn.batches)).collect()
    }
}

fn joined(turns: Vec<(TurnRecord, VecDeque<Batch>)>) -> impl DoubleEndedIterator<Item = TurnRecord> {
    turns.into_iter().map(|(turn, batches)| TurnRecord { batches, ..turn })
}

fn note_name(digest: u64) -> String {
    format!("journal {digest:016x}")
}

fn lacks(what: &str) -> TurnFailure {
    TurnFailure::Step(format!("{WHAT} lacks {what}"))
}
