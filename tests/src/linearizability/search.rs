//! The search for an order of operations.
//!
//! Unknown outcomes make the search large: from a few dozen additions, some subset explains almost any number. A
//! depth-first search tries all these subsets in its first dead end, and never returns. This one always continues the
//! configuration that explains the most answers with the fewest and most recent unknown outcomes. The scores
//! decide only how soon an order is found: a violation is reported when no configuration is left.

use super::{Model, Operation};
use std::{
    collections::{BinaryHeap, HashSet},
    rc::Rc,
    time::{Duration, Instant},
};

/// Maximum number of cached configurations. Each takes a few hundred bytes.
const TRIED_MAX: usize = 4_000_000;
/// Added to the score for each answered operation.
const ANSWER_GAIN: i64 = 6;
/// Subtracted for each unknown outcome that takes effect. Older ones cost more: the binary logarithm of their rank
/// among the unused ones, counted from the newest, is subtracted too.
const UNKNOWN_COST: i64 = 4;

type OperationOf<M> = Operation<<M as Model>::Op, <M as Model>::Answer>;

/// The search has exceeded its limit of time or memory.
pub(super) struct GivenUp;

/// The operations that have been ordered, and the state after them.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Configuration<S> {
    answered: Indices,
    unknown: Indices,
    pub state: S,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Indices(Box<[u64]>);

impl Indices {
    fn none_of(count: usize) -> Self {
        Self(vec![0; count.div_ceil(64)].into())
    }

    fn with(&self, index: usize) -> Self {
        let mut more = self.clone();
        more.0[index / 64] |= 1 << (index % 64);
        more
    }

    fn missing(&self, count: usize) -> impl Iterator<Item = usize> {
        let first = self.0.iter().take_while(|word| **word == u64::MAX).count() * 64;
        (first..count).filter(|index| self.0[index / 64] >> (index % 64) & 1 == 0)
    }
}

pub(super) struct Search<'a, M: Model> {
    /// Both lists are in the order of calls.
    answered: Vec<&'a OperationOf<M>>,
    unknown: Vec<&'a OperationOf<M>>,
    tried: HashSet<Rc<Configuration<M::State>>>,
    /// The configurations of `tried`, in the order of discovery.
    found: Vec<Rc<Configuration<M::State>>>,
    /// Score and index in `found` of the configurations that have not been continued.
    open: BinaryHeap<(i64, usize)>,
    give_up: Instant,
}

impl<'a, M: Model> Search<'a, M> {
    pub fn new(state: &M::State, history: &'a [OperationOf<M>], limit: Duration) -> Self {
        let mut sorted: Vec<_> = history.iter().collect();
        sorted.sort_by_key(|operation| operation.called);
        let (answered, unknown): (Vec<_>, Vec<_>) =
            sorted.into_iter().partition(|operation| operation.answered.is_some());
        let start = Configuration {
            answered: Indices::none_of(answered.len()),
            unknown: Indices::none_of(unknown.len()),
            state: state.clone(),
        };
        let mut search = Self {
            answered,
            unknown,
            tried: HashSet::new(),
            found: Vec::new(),
            open: BinaryHeap::new(),
            give_up: Instant::now() + limit,
        };
        search.add(start, 0);
        search
    }

    /// Returns another configuration that contains all answered operations, or `None` if there is none.
    pub fn next_end(&mut self) -> Result<Option<Rc<Configuration<M::State>>>, GivenUp> {
        while let Some((score, index)) = self.open.pop() {
            let from = Rc::clone(&self.found[index]);
            let Some(until) = self.first_answer(&from) else { return Ok(Some(from)) };
            let fitting = self.fitting(&from, until);
            // A read that fits can't obstruct another operation, so nothing else need be tried before it.
            if let Some(read) = fitting.iter().find(|(index, _)| M::is_read(&self.answered[*index].op)) {
                self.add_answered(&from, score, read.clone());
            } else {
                fitting.into_iter().for_each(|next| self.add_answered(&from, score, next));
                self.add_unknown(&from, score, until);
            }
            if self.found.len() > TRIED_MAX || Instant::now() > self.give_up {
                return Err(GivenUp);
            }
        }
        Ok(None)
    }

    /// Returns the operations with an unknown outcome that have not taken effect.
    pub fn unused(&self, at: &Configuration<M::State>) -> impl Iterator<Item = &'a OperationOf<M>> {
        at.unknown.missing(self.unknown.len()).map(|index| self.unknown[index])
    }

    /// Returns the time of the first remaining answer. Only operations that were called by then can be next.
    fn first_answer(&self, from: &Configuration<M::State>) -> Option<u64> {
        let mut first: Option<u64> = None;
        for operation in from.answered.missing(self.answered.len()).map(|index| self.answered[index]) {
            if first.is_some_and(|first| first < operation.called) {
                break;
            }
            first = first.into_iter().chain(operation.answered.as_ref().map(|(at, _)| *at)).min();
        }
        first
    }

    /// Returns the answered operations that were called by `until` and would give their answer now, with the state
    /// after each.
    fn fitting(&self, from: &Configuration<M::State>, until: u64) -> Vec<(usize, M::State)> {
        let called = self.answered.partition_point(|operation| operation.called <= until);
        let fits = |index: usize| {
            let Operation { op, answered, .. } = self.answered[index];
            let (state, answer) = M::step(&from.state, op);
            answered.as_ref().is_some_and(|(_, given)| *given == answer).then_some((index, state))
        };
        from.answered.missing(called).filter_map(fits).collect()
    }

    fn add_answered(
        &mut self,
        from: &Configuration<M::State>,
        score: i64,
        (index, state): (usize, M::State),
    ) {
        let (answered, unknown) = (from.answered.with(index), from.unknown.clone());
        self.add(Configuration { answered, unknown, state }, score + ANSWER_GAIN);
    }

    /// Continues with each operation of unknown outcome that was called by `until`.
    fn add_unknown(&mut self, from: &Configuration<M::State>, score: i64, until: u64) {
        let called = self.unknown.partition_point(|operation| operation.called <= until);
        let unused: Vec<usize> = from.unknown.missing(called).collect();
        for (nth, &index) in unused.iter().enumerate() {
            let op = &self.unknown[index].op;
            // Skip this operation if an equal one was called earlier and is unused: that one has the same effect.
            if unused[..nth].iter().any(|&other| self.unknown[other].op == *op) {
                continue;
            }
            let (state, _) = M::step(&from.state, op);
            // Without an effect, the operation need not be in the order.
            if state != from.state {
                let (answered, unknown) = (from.answered.clone(), from.unknown.with(index));
                let cost = UNKNOWN_COST + i64::from((unused.len() - nth).ilog2());
                self.add(Configuration { answered, unknown, state }, score - cost);
            }
        }
    }

    fn add(&mut self, configuration: Configuration<M::State>, score: i64) {
        let configuration = Rc::new(configuration);
        if self.tried.insert(Rc::clone(&configuration)) {
            self.open.push((score, self.found.len()));
            self.found.push(configuration);
        }
    }
}
