//! The order in which a turn's overlapping operations have ended.
//!
//! A turn that runs again must get its results in the same order, or it would make other calls. The order needs no record
//! until the handler's next effect outside of its agent: if the turn is lost before that, nobody has seen which order it had.
//! So a handler that gathers results and then responds pays nothing.
//!
//! The next attempt of a refused send follows the same order for as long as it can. It keeps the promises and waits of the
//! earlier attempts, which are known by their numbers, and so each branch has to get the same numbers again.

use crate::host::{TurnFailure, WorkflowView};
use afdg_types::encoding;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

const VERSION: u8 = 1;

/// The operations that the handler got together, at a point where several were open.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Choice {
    /// Digest of the operations that the handler had begun by then.
    pub begun: u64,
    pub handles: Vec<u32>,
}

/// The choices of one turn. They are stored in numbered notes, each with its course and the position of its first choice.
pub(crate) struct Order {
    /// Differs between attempts that need not take the same course.
    course: u64,
    /// The number of the message's earlier turns. Set when the notes are read.
    turn: u32,
    /// The number of the next note. `None` until the notes of earlier runs are read.
    next_note: Option<u32>,
    /// The choices of earlier runs that this run has not reached, each with its course.
    earlier: VecDeque<(u64, Choice)>,
    /// Number of choices in the notes.
    recorded: usize,
    unrecorded: Vec<Choice>,
}

impl Order {
    pub fn new(course: u64) -> Self {
        Self {
            course,
            turn: 0,
            next_note: None,
            earlier: VecDeque::new(),
            recorded: 0,
            unrecorded: Vec::new(),
        }
    }

    /// Returns the choice that an earlier run has made at this point, and whether that run was of the same attempt.
    pub fn next_earlier(
        &mut self,
        view: &dyn WorkflowView,
        turn: u32,
    ) -> Result<Option<(Choice, bool)>, TurnFailure> {
        if self.next_note.is_none() {
            let mut number = 0;
            while let Some(note) = view.note(&name_of(turn, number))? {
                let (course, first, choices): (u64, usize, Vec<Choice>) =
                    encoding::decode(VERSION, "the order of a turn's results", &note).map_err(failure)?;
                // See `record` and `depart`.
                self.earlier.truncate(first);
                self.earlier.extend(choices.into_iter().map(|choice| (course, choice)));
                number += 1;
            }
            (self.turn, self.next_note, self.recorded) = (turn, Some(number), self.earlier.len());
        }
        Ok(self.earlier.pop_front().map(|(course, choice)| (choice, course == self.course)))
    }

    /// Gives up the last choice of [`Order::next_earlier`] and all later ones. The next note replaces them.
    pub fn depart(&mut self) {
        self.recorded -= 1 + std::mem::take(&mut self.earlier).len();
    }

    pub fn push(&mut self, choice: Choice) {
        self.unrecorded.push(choice);
    }

    /// Returns the work that stores the new choices, or `None` if there are none. The turn must fail if that is dropped.
    pub fn record<'a>(
        &mut self,
        view: &'a dyn WorkflowView,
    ) -> Option<impl Future<Output = Result<u32, TurnFailure>> + use<'a>> {
        let choices = Some(std::mem::take(&mut self.unrecorded)).filter(|choices| !choices.is_empty())?;
        let (first, course, turn, mut number) =
            (self.recorded, self.course, self.turn, self.next_note.unwrap_or(0));
        self.recorded += choices.len();
        Some(async move {
            let value = encoding::encode(VERSION, &(course, first, choices)).map_err(failure)?;
            // A run that was dropped may have had a note in flight. It has not acted on it, so the next note overrules it.
            while view.record_note(&name_of(turn, number), value.clone()).await? != value {
                number += 1;
            }
            Ok(number + 1)
        })
    }

    /// Takes the result of [`Order::record`].
    pub fn set_next_note(&mut self, number: u32) {
        self.next_note = Some(number);
    }
}

fn name_of(turn: u32, number: u32) -> String {
    format!("order {turn} {number}")
}

fn failure(error: impl ToString) -> TurnFailure {
    TurnFailure::Step(error.to_string())
}
