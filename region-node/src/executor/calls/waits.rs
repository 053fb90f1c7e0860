//! The waits of a turn for the first of several promises, or for a time.
//!
//! A wait's row gets its end once, and every run returns what the row says. The promises stay as they are.

use super::{
    Calls,
    promises::unlabelled,
    steps::{RunningStep, result_of, storage},
};
use afdg_agent::{
    host::{AwaitedPromise, FirstWait, TurnFailure, WaitState},
    inspect::item_to_json,
};
use afdg_region_machine::table::steps::{self, StepState};
use afdg_types::{
    RequestDigest, Rows,
    steps::{StepResult, promise_step, timed_out},
    timeline::{EVENT_RESULT_BYTES_MAX, Event, EventEnd, EventKind},
    waits::{Awaiting, PassedDeadline, WaitEnd, wait_step},
};
use bytes::Bytes;

/// The name of a wait's event lists no further promises once it has this length.
const NAME_BYTES_TARGET: usize = 256;

impl Calls {
    /// Implements [`afdg_agent::host::TurnView::wait_for_first`]. `rows` are the region's committed rows.
    pub async fn wait_for_first(
        &self,
        rows: &(dyn Rows + Sync),
        wait: &FirstWait,
    ) -> Result<WaitState, TurnFailure> {
        let step = RunningStep::new(self, self.turn_for_steps()?, rows, wait_step(wait.number));
        let _in_progress = self.inner.start_waiting();
        match wait.holds_agent {
            true => step.hold(wait).await,
            false => step.release(wait).await,
        }
    }
}

impl RunningStep<'_> {
    /// Returns once the wait has ended.
    async fn hold(&self, wait: &FirstWait) -> Result<WaitState, TurnFailure> {
        let inner = &self.calls.inner;
        let event = inner.event(EventKind::Wait, name_of_waits(&[wait]));
        let mut state = self.begin_wait(wait, self.calls.clock_ms()).await?;
        // An earlier run may have begun the wait.
        let until_ms = state.until_ms();
        let started_ms =
            until_ms.map_or(event.started_ms, |until_ms| until_ms.saturating_sub(wait.timeout_ms));
        inner.note(|notes| notes.events.push(Event { started_ms, until_ms, ..event }));
        let _shown =
            self.turn.start_call(inner.step_ordinal(), self.id, self.key.agent.clone(), &self.key.name);
        while let Some(until_ms) = state.until_ms() {
            match self.find_end(wait, until_ms, self.calls.clock_ms())? {
                Some(ended) => state = self.record(ended).await?,
                None => inner.await_completion(until_ms).await,
            }
        }
        let (state, _) = wait_state(wait, self.end(state))?;
        if let Some(end) = self.end_of_wait(wait, &state) {
            inner.end_event(|event| event.kind == EventKind::Wait, end);
        }
        Ok(state)
    }

    /// Begins the wait, or checks it, at the time `clock_ms`. Returns its state, its deadline if that is stored, and whether
    /// an earlier turn or attempt has begun it.
    pub(super) async fn check_once(
        &self,
        wait: &FirstWait,
        clock_ms: u64,
    ) -> Result<(WaitState, Option<u64>, bool), TurnFailure> {
        let inner = &self.calls.inner;
        // Each turn of a message has its own course.
        let earlier = steps::get(self.rows, &self.key).map_err(storage)?.filter(|step| {
            step.course != inner.course()
                && step.digest == inner.digest
                && !matches!(step.state, StepState::Failed(_))
        });
        let is_resumed = earlier.is_some();
        // A resumed turn is not recorded for this. If it is lost, the next one finds the same end.
        let mut state = match earlier {
            Some(step) => step.state,
            None => self.begin_wait(wait, clock_ms).await?,
        };
        let until_ms = state.until_ms();
        // Also if the turn is retried, because nothing wakes a message whose name is completed during its backoff.
        if let Some(until_ms) = until_ms
            && let Some(ended) = self.find_end(wait, until_ms, clock_ms)?
        {
            state = self.record(ended).await?;
        }
        let (state, passed_ms) = wait_state(wait, self.end(state))?;
        Ok((state, until_ms.or(passed_ms), is_resumed))
    }

    /// Begins the wait, or checks it in a later turn. Notes what a suspension would be for.
    async fn release(&self, wait: &FirstWait) -> Result<WaitState, TurnFailure> {
        let inner = &self.calls.inner;
        let (state, until_ms, is_resumed) = self.check_once(wait, self.calls.clock_ms()).await?;
        let (event, end) =
            (inner.event(EventKind::Wait, name_of_waits(&[wait])), self.end_of_wait(wait, &state));
        inner.note(|notes| {
            if matches!(state, WaitState::Refused(_)) {
                return notes.events.push(Event { end, ..event });
            }
            if is_resumed {
                notes.wait_end = end;
            }
            notes.awaiting = Some(awaiting(wait.number, &[wait], until_ms.unwrap_or(event.started_ms)));
            notes.wait_name = event.name;
        });
        Ok(state)
    }

    /// Records the wait with its deadline or its end, unless an earlier run has. Returns its state.
    async fn begin_wait(&self, wait: &FirstWait, clock_ms: u64) -> Result<StepState, TurnFailure> {
        if let Some(state) = self.begin().await? {
            return Ok(state);
        }
        let until_ms = clock_ms.saturating_add(wait.timeout_ms);
        let state =
            self.find_end(wait, until_ms, clock_ms)?.unwrap_or(StepState::Open { until_ms: Some(until_ms) });
        // The room for a suspension was checked when the promise was created. Its id may be with a third party by now.
        let has_promise = wait.promises.iter().any(|promise| matches!(promise, AwaitedPromise::Own { .. }));
        self.propose(state, !wait.holds_agent && !has_promise).await
    }

    /// Returns the wait's final state if a promise has a result, or else if the deadline has passed.
    ///
    /// `clock_ms` is read before the promises, so no result from before the deadline is missed.
    fn find_end(
        &self,
        wait: &FirstWait,
        until_ms: u64,
        clock_ms: u64,
    ) -> Result<Option<StepState>, TurnFailure> {
        let mut end = (until_ms <= clock_ms).then_some(WaitEnd::TimedOut);
        for (index, promise) in (0..).zip(&wait.promises) {
            let result = match promise {
                AwaitedPromise::Named { result, .. } => result.clone(),
                AwaitedPromise::Own { number, .. } => result_of(
                    RunningStep::new(self.calls, self.turn, self.rows, promise_step(number)).state()?,
                ),
            };
            if let Some(result) = result {
                end = Some(WaitEnd::First { index, result });
                break;
            }
        }
        end.map(|end| Ok(StepState::Done(Ok(stored_end(wait, &end, until_ms)?)))).transpose()
    }

    /// Returns the end of the wait's event, or `None` while the wait is open.
    pub(super) fn end_of_wait(&self, wait: &FirstWait, state: &WaitState) -> Option<EventEnd> {
        let inner = &self.calls.inner;
        Some(match state {
            WaitState::Open => return None,
            WaitState::Refused(error) => inner.event_end(Err(error), false),
            WaitState::Ended(WaitEnd::TimedOut) if wait.promises.is_empty() => {
                inner.event_end(Ok(None), false)
            }
            WaitState::Ended(WaitEnd::TimedOut) => inner.event_end(Err(&timed_out()), false),
            WaitState::Ended(WaitEnd::First { index, result }) => {
                let promise = wait.promises.get(usize::from(*index))?;
                match (promise, result) {
                    (AwaitedPromise::Named { name, .. }, Ok(item)) => {
                        let json = json_of_named(item);
                        EventEnd { text: name.clone(), ..inner.event_end(Ok(json.as_deref()), false) }
                    }
                    _ => inner.end_by_promise(name_of(promise), result),
                }
            }
        })
    }
}

/// Returns the result of the wait's step: the end, followed by the digest of the promises to which its index refers.
/// `until_ms` is the deadline, if the cluster can store it with a timeout.
fn stored_end(wait: &FirstWait, end: &WaitEnd, until_ms: u64) -> Result<Bytes, TurnFailure> {
    let end = match end {
        WaitEnd::TimedOut => PassedDeadline { until_ms }.encode(),
        _ => end.encode(),
    };
    let end = end.map_err(|error| TurnFailure::Step(error.to_string()))?;
    Ok([&end[..], &digest_of(wait)].concat().into())
}

fn digest_of(wait: &FirstWait) -> [u8; 8] {
    // Names have no control characters.
    let promises = wait.promises.iter().map(|promise| match promise {
        AwaitedPromise::Own { number, .. } => format!("\t{number}\n"),
        AwaitedPromise::Named { name, .. } => format!("{name}\n"),
    });
    RequestDigest::of(promises.collect::<String>().as_bytes()).0.to_le_bytes()
}

/// Returns the wait's state, and the deadline that is stored with a timeout.
fn wait_state(wait: &FirstWait, result: Option<StepResult>) -> Result<(WaitState, Option<u64>), TurnFailure> {
    match result {
        None => Ok((WaitState::Open, None)),
        Some(Err(error)) => Ok((WaitState::Refused(error), None)),
        Some(Ok(stored)) => {
            let Some(end) = stored.strip_suffix(&digest_of(wait)) else {
                return Err(TurnFailure::Step(format!(
                    "run again, the handler waits for other promises than before in its wait {}; if its code has \
                     changed, deploy the version that has begun it",
                    wait.number
                )));
            };
            let decoded = match PassedDeadline::is_in(end) {
                true => PassedDeadline::decode(end).map(|passed| (WaitEnd::TimedOut, Some(passed.until_ms))),
                false => WaitEnd::decode(end).map(|end| (end, None)),
            };
            let (end, until_ms) = decoded.map_err(|error| TurnFailure::Step(error.to_string()))?;
            Ok((WaitState::Ended(end), until_ms))
        }
    }
}

/// `number` and `until_ms` are those of the wait that ends first.
pub(super) fn awaiting(number: u16, waits: &[&FirstWait], until_ms: u64) -> Awaiting {
    let mut awaiting = Awaiting { number, promises: Vec::new(), names: Vec::new(), until_ms };
    for promise in waits.iter().flat_map(|wait| &wait.promises) {
        match promise {
            AwaitedPromise::Own { number, .. } => awaiting.promises.push(*number),
            AwaitedPromise::Named { name, .. } => awaiting.names.push(name.clone()),
        }
    }
    awaiting
}

pub(super) fn name_of_waits(waits: &[&FirstWait]) -> String {
    let (mut names, mut bytes) = (Vec::new(), 0);
    for promise in waits.iter().flat_map(|wait| &wait.promises) {
        if bytes >= NAME_BYTES_TARGET {
            names.push("…".to_owned());
            break;
        }
        let name = name_of(promise);
        bytes += name.len();
        names.push(name);
    }
    names.join(", ")
}

fn name_of(promise: &AwaitedPromise) -> String {
    match promise {
        AwaitedPromise::Own { number, label: None } => unlabelled(*number),
        AwaitedPromise::Own { label: Some(name), .. } | AwaitedPromise::Named { name, .. } => name.clone(),
    }
}

/// Returns the value in the item of a named promise, unless it is too large for an event.
fn json_of_named(item: &Bytes) -> Option<Vec<u8>> {
    let json = (item.len() <= 2 * EVENT_RESULT_BYTES_MAX).then(|| item_to_json(item))?;
    serde_json::to_vec(json.get("value")?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recorded_end_applies_only_to_the_same_promises_in_the_same_order() {
        let own = AwaitedPromise::Own { number: 0, label: None };
        let named = AwaitedPromise::Named { name: "0".to_owned(), result: None };
        let wait = |promises: &[&AwaitedPromise]| FirstWait {
            number: 0,
            promises: promises.iter().copied().cloned().collect(),
            timeout_ms: 1,
            holds_agent: true,
        };
        let end = WaitEnd::First { index: 0, result: Ok("1".into()) };
        let stored = stored_end(&wait(&[&own, &named]), &end, 1).unwrap();
        let state = |wait| wait_state(&wait, Some(Ok(stored.clone())));
        assert_eq!(state(wait(&[&own, &named])), Ok((WaitState::Ended(end), None)));
        for other in [wait(&[&named, &own]), wait(&[&own]), wait(&[])] {
            assert!(state(other).unwrap_err().to_string().contains("waits for other promises"));
        }
    }
}
