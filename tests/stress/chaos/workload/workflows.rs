//! Starts workflows with releasing waits, and completes their promises before, at or long after their start.
//!
//! Each workflow must begin and end once, and have its value if, and only if, the completion was acknowledged.

use super::{Client, Workloads};
use crate::chaos::{
    caller::{CALL_LIMIT, Caller, Outcome},
    history::{Book, Limits},
};
use afdg_proto::pb::v1::{CompleteResponse, SendRequest, SendResponse};
use afdg_tests::{
    errand::{
        COMPLETE, READ, RUN, TYPE, completion,
        v1::{Agent, Note, Notes, RunRequest},
    },
    linearizability::Counter,
};
use afdg_types::Reason;
use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use prost::Message;
use rand::RngExt;
use std::{collections::BTreeMap, ops::Range, time::Duration};
use tokio::time::{Instant, sleep};

pub const COMPLETED: &str = "completed workflows";
pub const TIMED_OUT: &str = "workflows that timed out";
const LIMITS: Limits = Limits { name: "errand", agents: 8, operations_max: 20, unknown_max: usize::MAX };
/// Number of workflows that stay suspended. A random one ends for each new one, so most outlast several faults.
const SUSPENDED_MAX: usize = 50;
const LONG_TIMEOUT_MS: u64 = 30 * 24 * 3_600_000;
/// The range of short timeouts, and of the delays of their completions.
const RACE_MS: Range<u64> = 1..300;
const PAUSE: Duration = Duration::from_millis(50);
const SEND: &str = "/afdg.v1.Grid/Send";

pub struct Workflows {
    /// Used only to choose an agent.
    errands: Book<Counter>,
    known: Mutex<Known>,
}

/// The workflows whose start was acknowledged.
#[derive(Clone, Default)]
pub struct Known {
    suspended: Vec<RunRequest>,
    /// By agent and workflow: whether the completion was acknowledged.
    ended: BTreeMap<String, BTreeMap<String, bool>>,
}

impl Workflows {
    pub fn new() -> Self {
        Self { errands: Book::new(LIMITS), known: Mutex::default() }
    }

    pub fn known(&self) -> Known {
        self.known.lock().clone()
    }
}

pub async fn call(all: &Workloads, client: &mut Client) {
    if let Err(error) = begin_and_end(all, client).await {
        all.caller.tell_wrong(format!("{error:#}"));
    }
}

async fn begin_and_end(all: &Workloads, client: &mut Client) -> Result<()> {
    let (Workflows { errands, known }, extension) = (&all.workflows, client.extension());
    let is_long = client.chance(40);
    let timeout_ms = if is_long { LONG_TIMEOUT_MS } else { client.random.random_range(RACE_MS) };
    let mut request =
        RunRequest { errand: errands.agent(&mut client.random), workflow: client.key(), timeout_ms };
    begin(&all.caller, extension, &request).await.with_context(|| format!("{request:?}"))?;
    if is_long {
        let suspended = &mut known.lock().suspended;
        suspended.push(request);
        if suspended.len() <= SUSPENDED_MAX {
            return Ok(());
        }
        request = suspended.swap_remove(client.random.random_range(0..suspended.len()));
    } else {
        sleep(Duration::from_millis(client.random.random_range(RACE_MS))).await;
    }
    let is_completed = end(&all.caller, extension, &request).await.with_context(|| format!("{request:?}"))?;
    all.succeed(if is_completed { COMPLETED } else { TIMED_OUT });
    known.lock().ended.entry(request.errand).or_default().insert(request.workflow, is_completed);
    Ok(())
}

async fn begin(caller: &Caller, extension: usize, request: &RunRequest) -> Result<()> {
    let send = SendRequest {
        agent: format!("{TYPE}/{}", request.errand),
        method: "Run".to_owned(),
        request: request.encode_to_vec().into(),
        idempotency_key: request.workflow.clone(),
        ..SendRequest::default()
    };
    caller.surely::<_, SendResponse>(extension, SEND, send).await.map(drop)
}

/// Tries to complete a workflow, and checks its result. Returns `true` if the completion was acknowledged.
async fn end(caller: &Caller, extension: usize, request: &RunRequest) -> Result<bool> {
    let completion = completion(&first_note(caller, extension, request).await?);
    let completed: Option<CompleteResponse> =
        caller.surely_unless(&[Reason::NotFound], extension, COMPLETE, completion).await?;
    // With the key of the send, this call only waits for the result.
    match caller.with_key(extension, RUN, request.clone(), &request.workflow).await.outcome {
        Outcome::Answered(result) => check_result(request, completed.is_some(), &result)?,
        outcome => bail!("it does not end: {outcome:?}; its completion was answered {completed:?}"),
    }
    Ok(completed.is_some())
}

/// Waits until a workflow has begun.
async fn first_note(caller: &Caller, extension: usize, request: &RunRequest) -> Result<Note> {
    let give_up = Instant::now() + CALL_LIMIT;
    loop {
        let notes = read(caller, extension, &request.errand).await?;
        if let Some(note) = notes.into_iter().find(|note| note.workflow == request.workflow) {
            return Ok(note);
        }
        ensure!(Instant::now() < give_up, "it was accepted, and has not begun within {CALL_LIMIT:?}");
        sleep(PAUSE).await;
    }
}

async fn read(caller: &Caller, extension: usize, errand: &str) -> Result<Vec<Note>> {
    Ok(caller.surely::<_, Notes>(extension, READ, Agent { errand: errand.to_owned() }).await?.notes)
}

impl Known {
    /// Ends the suspended workflows, and checks the notes of all.
    pub async fn audit(mut self, caller: &Caller) -> Result<()> {
        for request in self.suspended {
            let is_completed = end(caller, 0, &request).await.with_context(|| format!("{request:?}"))?;
            self.ended.entry(request.errand).or_default().insert(request.workflow, is_completed);
        }
        for (errand, workflows) in &self.ended {
            let notes = read(caller, 0, errand).await?;
            for (workflow, is_completed) in workflows {
                check_notes(workflow, *is_completed, &notes).with_context(|| errand.clone())?;
            }
        }
        Ok(())
    }
}

fn check_result(request: &RunRequest, is_completed: bool, result: &Note) -> Result<()> {
    ensure!(is_completed || request.timeout_ms < LONG_TIMEOUT_MS, "its promise is gone before the timeout");
    let is_right = result.value.as_ref() == is_completed.then_some(&request.workflow);
    ensure!(is_right, "it has ended with {result:?}; completion acknowledged: {is_completed}");
    Ok(())
}

fn check_notes(workflow: &str, is_completed: bool, notes: &[Note]) -> Result<()> {
    let own = notes.iter().filter(|note| note.workflow == workflow);
    let own: Vec<_> = own.map(|note| (note.has_ended, note.value.as_deref())).collect();
    let is_right = own == [(false, None), (true, is_completed.then_some(workflow))];
    ensure!(is_right, "{workflow} has the notes {own:?}; completion acknowledged: {is_completed}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The note of a beginning, of an end with the value, of one without it, or of another workflow.
    fn note(letter: char) -> Note {
        let workflow = if letter == 'o' { "other" } else { "w" }.to_owned();
        let value = (letter == 'v').then(|| workflow.clone());
        Note { workflow, promise: String::new(), has_ended: letter != 'b', value }
    }

    #[test]
    fn a_workflow_that_is_lost_runs_twice_or_contradicts_its_completion_is_found() {
        let is_right = |notes: &str, is_completed| {
            check_notes("w", is_completed, &notes.chars().map(note).collect::<Vec<_>>()).is_ok()
        };
        assert!(is_right("bov", true) && is_right("obt", false) && !is_right("bv", false));
        for notes in ["o", "b", "v", "bt", "vb", "bbv", "bvv", "bvbv"] {
            assert!(!is_right(notes, true), "{notes}");
        }
    }

    #[test]
    fn a_result_must_match_the_completion_and_a_long_wait_must_not_time_out() {
        let is_right = |timeout_ms, is_completed, result| {
            let request = RunRequest { errand: String::new(), workflow: "w".to_owned(), timeout_ms };
            check_result(&request, is_completed, &note(result)).is_ok()
        };
        assert!(is_right(1, true, 'v') && is_right(1, false, 't') && is_right(LONG_TIMEOUT_MS, true, 'v'));
        assert!(
            !is_right(1, true, 't') && !is_right(1, false, 'v') && !is_right(LONG_TIMEOUT_MS, false, 't')
        );
    }
}
