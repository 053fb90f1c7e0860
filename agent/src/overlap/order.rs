//! The order in which a turn's overlapping operations have ended.
//!
//! A turn that runs again must get its results in the same order, or it would make other calls. The order needs no record
//! until the handler's next effect outside of its agent: if the turn is lost before that, nobody has seen which order it had.
//! So a handler that gathers results and then responds pays nothing.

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

/// The choices of one turn. They are stored in numbered notes, each with the position of its first choice.
pub(crate) struct Order {
    /// Differs between turns, and between attempts that need not take the same course.
    course: u64,
    /// The number of the next note. `None` until the notes of earlier runs are read.
    next_note: Option<u32>,
    /// The choices of earlier runs that this run has not reached.
    earlier: VecDeque<Choice>,
    /// Number of choices in the notes.
    recorded: usize,
    unrecorded: Vec<Choice>,
}

impl Order {
    pub fn new(course: u64) -> Self {
        Self { course, next_note: None, earlier: VecDeque::new(), recorded: 0, unrecorded: Vec::new() }
    }

    /// Returns the choice that an earlier run has made at this point.
    pub fn next_earlier(&mut self, view: &dyn WorkflowView) -> Result<Option<Choice>, TurnFailure> {
        if self.next_note.is_none() {
            let mut number = 0;
            while let Some(note) = view.note(&self.name_of(number))? {
                let (first, choices): (usize, Vec<Choice>) =
                    encoding::decode(VERSION, "the order of a turn's results", &note).map_err(failure)?;
                // See `record`.
                self.earlier.truncate(first);
                self.earlier.extend(choices);
                number += 1;
            }
            (self.next_note, self.recorded) = (Some(number), self.earlier.len());
        }
        Ok(self.earlier.pop_front())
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
        let (first, course, mut number) = (self.recorded, self.course, self.next_note.unwrap_or(0));
        self.recorded += choices.len();
        Some(async move {
            let value = encoding::encode(VERSION, &(first, choices)).map_err(failure)?;
            // A run that was dropped may have had a note in flight. It has not acted on it, so the next note overrules it.
            while view.record_note(&name_of(course, number), value.clone()).await? != value {
                number += 1;
            }
            Ok(number + 1)
        })
    }

    /// Takes the result of [`Order::record`].
    pub fn set_next_note(&mut self, number: u32) {
        self.next_note = Some(number);
    }

    fn name_of(&self, number: u32) -> String {
        name_of(self.course, number)
    }
}

fn name_of(course: u64, number: u32) -> String {
    format!("order {course:016x} {number}")
}

fn failure(error: impl ToString) -> TurnFailure {
    TurnFailure::Step(error.to_string())
}
