//! Shortens a history that isn't linearizable, so that people can read it.
//!
//! Operations can't simply be removed: without a write, a read of the written value would be wrong as well.
//! None of the following steps can make a linearizable history non-linearizable, so the violation that
//! remains is an original one.
//!
//! 1. Remove the end. Operations that are unanswered at that time get an unknown outcome.
//! 2. Remove the beginning, up to a time without open operations at which only one state is possible.
//! 3. Remove reads.
//! 4. Remove answers. The operations stay, with an unknown outcome.

use super::{History, Model, Operation, Search, Verdict, check_from};
use std::time::{Duration, Instant};

/// A shortened history that isn't linearizable. It starts in `state`.
pub struct Shrunk<M: Model> {
    pub state: M::State,
    /// Only operations with contradictory answers have one. The outcome of all others is unknown.
    pub history: History<M>,
    /// Number of earlier operations that were removed. `state` contains their effects.
    pub left_out: usize,
}

/// Time limit for checking one shorter history. If a check takes longer, the longer history is kept.
const CHECK_LIMIT: Duration = Duration::from_secs(1);
const SHRINK_LIMIT: Duration = Duration::from_secs(60);

/// Shortens a history in which [`super::check`] has found a violation.
pub fn shrink<M: Model>(history: &[Operation<M::Op, M::Answer>]) -> Shrunk<M> {
    let give_up = Instant::now() + SHRINK_LIMIT;
    let mut history = without_end::<M>(history);
    history.sort_by_key(|operation| operation.called);
    let (state, mut rest, left_out) = without_beginning::<M>(history, give_up);
    let is_wrong = |history: &[Operation<M::Op, M::Answer>]| {
        Instant::now() < give_up && check_from::<M>(&state, history, CHECK_LIMIT) == Verdict::Violation
    };
    for index in (0..rest.len()).rev() {
        if M::is_read(&rest[index].op) {
            let mut shorter = rest.clone();
            shorter.remove(index);
            if is_wrong(&shorter) {
                rest = shorter;
            }
        }
    }
    for index in 0..rest.len() {
        let answered = rest[index].answered.take();
        if !is_wrong(&rest) {
            rest[index].answered = answered;
        }
    }
    Shrunk { state, history: rest, left_out }
}

/// Returns the history up to the first answer that makes it non-linearizable.
fn without_end<M: Model>(history: &[Operation<M::Op, M::Answer>]) -> History<M> {
    let mut answers: Vec<u64> =
        history.iter().filter_map(|operation| operation.answered.as_ref().map(|(at, _)| *at)).collect();
    answers.sort_unstable();
    let is_right = |at: &u64| {
        let start = M::State::default();
        check_from::<M>(&start, &until::<M>(history, *at), CHECK_LIMIT) != Verdict::Violation
    };
    let first_wrong = answers.partition_point(is_right);
    match answers.get(first_wrong) {
        Some(at) => until::<M>(history, *at),
        None => history.to_vec(),
    }
}

fn until<M: Model>(history: &[Operation<M::Op, M::Answer>], end: u64) -> History<M> {
    let begun = history.iter().filter(|operation| operation.called <= end);
    let as_of_then = |operation: &Operation<M::Op, M::Answer>| {
        let mut operation = operation.clone();
        operation.answered = operation.answered.filter(|(at, _)| *at <= end);
        operation
    };
    // An unanswered read provides no information.
    let told =
        |operation: &Operation<M::Op, M::Answer>| operation.answered.is_some() || !M::is_read(&operation.op);
    begun.map(as_of_then).filter(told).collect()
}

/// Removes the beginning, up to the last time at which no operation was open and only one state was possible.
/// Returns that state, the remaining history, and the number of removed operations. The history must be in
/// the order of calls.
fn without_beginning<M: Model>(history: History<M>, give_up: Instant) -> (M::State, History<M>, usize) {
    let first_state = M::State::default();
    for cut in (1..history.len()).rev() {
        let (before, after) = history.split_at(cut);
        let is_quiet = |operation: &Operation<M::Op, M::Answer>| {
            operation.answered.as_ref().is_none_or(|(at, _)| *at < after[0].called)
        };
        if !before.iter().all(is_quiet) || Instant::now() > give_up {
            continue;
        }
        let Some((state, open)) = only_end::<M>(before) else { continue };
        let rest: History<M> = open.into_iter().chain(after.iter().cloned()).collect();
        if check_from::<M>(&state, &rest, CHECK_LIMIT) == Verdict::Violation {
            let left_out = history.len() - rest.len();
            return (state, rest, left_out);
        }
    }
    (first_state, history, 0)
}

/// Returns the final state of a linearizable history, and the operations with an unknown outcome that have
/// not taken effect. Returns `None` if there are several possibilities.
fn only_end<M: Model>(history: &[Operation<M::Op, M::Answer>]) -> Option<(M::State, History<M>)> {
    let mut search = Search::<M>::new(&M::State::default(), history, CHECK_LIMIT);
    let end = search.next_end().ok()??;
    let is_only = matches!(search.next_end(), Ok(None));
    is_only.then(|| (end.state.clone(), search.unused(&end).cloned().collect()))
}
