//! The calls, actions and waits of a run whose results come as they end.

use super::{Answered, Deferred, Rounds, answered, pause_at, payload_of, questions::write_first, written};
use crate::{
    actions::{Wanted, WorkerLoss},
    errors::Stop,
    handler::Runs,
    items::first_value,
};
use afdg_agent::{
    CallError, Context,
    encoded::{Ended, Source},
};
use afdg_types::steps::timed_out;
use afdg_worker_api::{BoundMethod, wire::Reader};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The operations of a run that have no result yet.
#[derive(Default)]
pub(super) struct Operations<'a> {
    /// Number of the run's calls, actions and waits so far.
    count: u64,
    /// By the context's handle, each with its number.
    open: BTreeMap<u32, (u64, Kind<'a>)>,
    loss: Arc<WorkerLoss>,
}

enum Kind<'a> {
    Call(Option<&'a BoundMethod>),
    Action,
    /// `wait_first` for these sources.
    First(Vec<Source>),
    /// `wait` for this promise, which is closed at the timeout.
    Closing(u16, Source),
}

impl Operations<'_> {
    /// Implements the effect `abandon`.
    pub fn abandon(&mut self, context: &mut Context, number: u64) {
        let handle = self.open.iter().find(|(_, (own, _))| *own == number).map(|(handle, _)| *handle);
        if let Some(handle) = handle {
            self.open.remove(&handle);
            context.abandon(handle);
        }
    }
}

impl<'a> Rounds<'a> {
    /// Begins a round's calls, actions and waits. If `is_blocked`, waits until any of the run's have ended. Returns the
    /// numbers and results of those that have.
    pub(super) async fn overlap(
        &mut self,
        context: &mut Context,
        runs: &mut Runs,
        deferred: Vec<Deferred<'_>>,
        is_blocked: bool,
    ) -> Result<Vec<(u64, Answered)>, Stop> {
        let first = self.operations().count;
        self.operations().count += deferred.len() as u64;
        // An operation that is alone has no order to record, and needs none of that state.
        if is_blocked && deferred.len() == 1 && self.operations().open.is_empty() {
            let mut results = [Ok(Default::default())];
            self.finish_all(context, runs, deferred, &mut results).await?;
            return Ok((first..).zip(results).collect());
        }
        let mut ended = Vec::new();
        for (number, Deferred { name, input, .. }) in (first..).zip(deferred) {
            pause_at((number - first) as usize).await;
            match self.begin(context, runs, name, input) {
                Ok((handle, kind)) => _ = self.operations().open.insert(handle, (number, kind)),
                Err(stop) => ended.push((number, answered(Err(stop))?)),
            }
        }
        if !is_blocked || !ended.is_empty() {
            return Ok(ended);
        }
        self.await_any(context, runs).await
    }

    fn begin(
        &mut self,
        context: &mut Context,
        runs: &Runs,
        name: &str,
        mut input: Reader<'_>,
    ) -> Result<(u32, Kind<'a>), Stop> {
        Ok(match name {
            "call" => {
                let (method, call) = self.read_call(&mut input)?;
                (context.begin_call(&call, input.optional(Reader::number)?)?, Kind::Call(method))
            }
            "run" => {
                let wanted = Wanted::read(self.actions, &mut input)?;
                self.actions += 1;
                let (action, is_recorded) = wanted.into_action(&runs.run, &self.operations().loss);
                (context.begin_action(action, is_recorded)?, Kind::Action)
            }
            "wait" => {
                let ((number, source), timeout) =
                    (self.promise(&mut input)?, Duration::from_millis(input.number()?));
                (context.begin_wait(vec![source.clone()], timeout)?, Kind::Closing(number, source.clone()))
            }
            _ => {
                let (sources, timeout) = (self.sources(&mut input)?, Duration::from_millis(input.number()?));
                (context.begin_wait(sources.clone(), timeout)?, Kind::First(sources))
            }
        })
    }

    async fn await_any(
        &mut self,
        context: &mut Context,
        runs: &mut Runs,
    ) -> Result<Vec<(u64, Answered)>, Stop> {
        let (run, operations) = (&mut runs.run, self.operations());
        if operations.open.is_empty() {
            return Err(Stop::unexpected("a round without a question"));
        }
        let has_actions = operations.open.values().any(|(_, kind)| matches!(kind, Kind::Action));
        match has_actions {
            true => run.begin_actions(&*context.live_view()).await?,
            false => run.begin_wait(),
        }
        let batch = tokio::select! {
            biased;
            never = run.log_lines(), if has_actions => match never {},
            batch = context.next_ended() => batch,
        };
        operations.loss.check(run)?;
        let mut results = Vec::new();
        // After an error, the turn fails with its cause.
        for (handle, ended) in batch? {
            let (number, kind) =
                operations.open.remove(&handle).ok_or_else(|| Stop::unexpected("an unknown result"))?;
            results.push((number, result_of(context, kind, ended).await?));
        }
        Ok(results)
    }

    fn operations(&mut self) -> &mut Operations<'a> {
        self.overlap.get_or_insert_default()
    }
}

async fn result_of(context: &mut Context, kind: Kind<'_>, ended: Ended) -> Result<Answered, Stop> {
    match (kind, ended) {
        (Kind::Call(method), Ended::Call(response)) => {
            Ok(response.and_then(|response| payload_of(context, method, &response)))
        }
        (Kind::Action, Ended::Action(result)) => {
            Ok(result.map(|value| written(|out| out.bytes(first_value(&value)))).map_err(CallError::Agent))
        }
        (Kind::First(sources), Ended::Wait(first)) => {
            answered(first.and_then(|first| write_first(&sources, first)).map_err(Stop::from))
        }
        (Kind::Closing(number, source), Ended::Wait(first)) => {
            let value = match first {
                Ok(None) => context.close_encoded(number, &source).await,
                first => first.map(|first| first.map(|(_, value)| value)),
            };
            let value = value.and_then(|value| value.ok_or_else(timed_out));
            Ok(value.map(|value| written(|out| out.bytes(&value))).map_err(CallError::Agent))
        }
        _ => Err(Stop::unexpected("a result that does not fit its operation")),
    }
}
