//! Decides which results of overlapping operations a handler gets next.
//!
//! They come from the journal during a replay, from the recorded order while the turn runs again, and otherwise as they end.
//! Actions and calls need their turn, so a handler releases its agent only when nothing but waits is open.

use super::{
    Context,
    overlapping::dropped_next,
    signals::values_waiting,
    waits::{blocked_failure, blocked_name},
};
use crate::{
    host::{
        AwaitedPromise, Beside, OpenWaits, PromiseWait, TurnFailure, TurnView, WorkflowView, workflows_of,
    },
    journal::{Batch, Journal, OVERLAPPING_WAITS},
    overlap::{Choice, Outcome},
};
use afdg_types::{AgentError, waits::WAIT_BIT};
use futures::future::try_join_all;
use std::sync::Arc;

/// Decides whether a turn goes on or ends when its handler awaits the next results.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Patience {
    /// The turn holds the agent until an operation ends.
    Holding,
    /// The message has just been resumed, and is suspended again if no wait has ended.
    Resumed,
    /// The turn ends even if a wait has ended, so that the handler's commits don't depend on timing. Only waits that were
    /// refused form a batch.
    Ending,
}

impl Context {
    /// Waits for the next batch, and adds it to the results that the handler may take.
    pub(super) async fn deliver_batch(&mut self) -> Result<(), AgentError> {
        let journal = self.steps.journal();
        let releases = journal.is_some() && self.overlap().has_only_waits();
        let mut patience = if releases { Patience::Ending } else { Patience::Holding };
        loop {
            self.check_failure()?;
            self.failure = Some(dropped_next());
            let batch = self.find_batch(journal.as_deref(), patience).await;
            let batch = self.end_step(batch)?;
            let Some(journal) = journal.as_ref().filter(|_| batch.is_empty()) else {
                self.overlap().deliver(batch);
                return Ok(());
            };
            let was_suspended = patience == Patience::Ending && self.end_turn(journal, OVERLAPPING_WAITS)?;
            if !was_suspended {
                self.release_for_waits(journal).await?;
            }
            patience = Patience::Resumed;
        }
    }

    /// Returns the next batch, which is empty if the turn has to end.
    async fn find_batch(
        &mut self,
        journal: Option<&Journal>,
        patience: Patience,
    ) -> Result<Vec<(u32, Outcome)>, TurnFailure> {
        if self.overlap().open_count() == 0 {
            return Err(TurnFailure::Step("the handler awaits tasks that it has not begun".to_owned()));
        }
        let (view, begun) = (self.live_view(), self.overlap().begun());
        if let Some(batch) = journal.map(|journal| journal.replay_batch(begun)).transpose()?.flatten() {
            return self.repeat_batch(&view, batch.ended, patience).await;
        }
        let handles = self.choose(&view, workflows_of(&*view)?, patience).await?;
        let ended = self.overlap().outcomes(&handles);
        // A turn that finds all waits open leaves no trace.
        if let Some(journal) = journal.filter(|_| patience == Patience::Ending || !ended.is_empty()) {
            journal.record_batch(Batch { begun, ended: ended.clone() });
        }
        Ok(ended)
    }

    /// Completes a batch of the journal, by running the actions that are not recorded.
    async fn repeat_batch(
        &mut self,
        view: &Arc<dyn TurnView>,
        mut batch: Vec<(u32, Outcome)>,
        patience: Patience,
    ) -> Result<Vec<(u32, Outcome)>, TurnFailure> {
        let handles: Vec<u32> = batch.iter().map(|(handle, _)| *handle).collect();
        let overlap = self.overlap();
        if !overlap.are_open(&handles) || (batch.is_empty() && patience != Patience::Ending) {
            return Err(other_operations());
        }
        for (handle, outcome) in
            batch.iter_mut().filter(|(_, outcome)| matches!(outcome, Outcome::Computed(_)))
        {
            overlap.jobs().start(*handle, view);
            while !overlap.unended(&[*handle]).is_empty() {
                overlap.await_job(&**view, std::future::pending()).await;
                overlap.check_jobs(&**view).await?;
            }
            *outcome = overlap.outcomes(&[*handle]).pop().ok_or_else(other_operations)?.1;
        }
        Ok(batch)
    }

    /// Returns the handles of the next batch of the current turn.
    async fn choose(
        &mut self,
        view: &Arc<dyn TurnView>,
        workflows: &dyn WorkflowView,
        patience: Patience,
    ) -> Result<Vec<u32>, TurnFailure> {
        let turn = self.steps.journal().map_or(0, |journal| journal.length().0);
        let overlap = self.overlap();
        let (begun, is_choice) = (overlap.begun(), patience != Patience::Ending && overlap.open_count() > 1);
        if is_choice && let Some((earlier, is_own)) = overlap.order().next_earlier(workflows, turn)? {
            match (overlap.are_open(&earlier.handles), is_own) {
                (true, _) if !is_own || earlier.begun == begun => {
                    return self.follow(view, workflows, earlier.handles, is_own).await;
                }
                (_, true) => return Err(other_operations()),
                (_, false) => overlap.order().depart(),
            }
        }
        loop {
            self.advance(view, workflows, None).await?;
            let overlap = self.overlap();
            let handles = if patience == Patience::Ending { overlap.refused() } else { overlap.next_batch() };
            if is_choice && !handles.is_empty() {
                overlap.order().push(Choice { begun, handles: handles.clone() });
            }
            if !handles.is_empty() || patience != Patience::Holding {
                return Ok(handles);
            }
            self.hold(view, workflows, None).await?;
        }
    }

    /// Waits until the operations of an earlier choice have ended. `is_own` says that this attempt has made it.
    async fn follow(
        &mut self,
        view: &Arc<dyn TurnView>,
        workflows: &dyn WorkflowView,
        handles: Vec<u32>,
        is_own: bool,
    ) -> Result<Vec<u32>, TurnFailure> {
        // The others start once the turn has caught up. It would otherwise seem to have omitted its later steps.
        let is_behind = is_own || workflows.is_repeating();
        loop {
            let missing = self.overlap().unended(&handles);
            self.advance(view, workflows, is_behind.then_some(&missing)).await?;
            if !is_behind {
                // These must not wait behind jobs that don't end.
                missing.iter().for_each(|handle| self.overlap().jobs().start(*handle, view));
            }
            let missing = self.overlap().unended(&missing);
            if missing.is_empty() {
                return Ok(handles);
            }
            self.hold(view, workflows, Some(&missing)).await?;
        }
    }

    /// Starts the jobs that may start, and checks the waits that may have ended. `among` limits both to these handles.
    async fn advance(
        &mut self,
        view: &Arc<dyn TurnView>,
        workflows: &dyn WorkflowView,
        among: Option<&[u32]>,
    ) -> Result<(), TurnFailure> {
        let (overlap, clock_ms) = (self.overlap(), workflows.clock_ms());
        overlap.check_jobs(&**view).await?;
        let jobs = among.map_or_else(|| overlap.jobs().startable(), <[u32]>::to_vec);
        let waits = overlap.unended_waits().filter(|(handle, wait)| {
            let may_have_ended =
                !wait.sources.is_empty() || wait.until_ms.is_none_or(|until_ms| until_ms <= clock_ms);
            may_have_ended && among.is_none_or(|among| among.contains(handle))
        });
        let (waits, are_new): (Vec<u32>, Vec<bool>) =
            waits.map(|(handle, wait)| (handle, wait.until_ms.is_none() && !wait.is_resumed)).unzip();
        if are_new.contains(&true) || jobs.iter().any(|handle| overlap.jobs().has_effect(*handle)) {
            overlap.record_order(&**view, workflows).await?;
        }
        jobs.into_iter().for_each(|handle| overlap.jobs().start(handle, view));
        self.check_waits(&**view, workflows, waits, clock_ms).await
    }

    async fn check_waits(
        &mut self,
        view: &dyn TurnView,
        workflows: &dyn WorkflowView,
        handles: Vec<u32>,
        clock_ms: u64,
    ) -> Result<(), TurnFailure> {
        let (journal, mut checks) = (self.steps.journal(), Vec::with_capacity(handles.len()));
        let places = self.overlap().places_in_queues();
        for handle in handles {
            let Some(wait) = self.overlap().wait(handle) else { continue };
            let (sources, is_resumed, resets) = (wait.sources.clone(), wait.is_resumed, wait.resets.clone());
            let is_due = wait.until_ms.map_or(wait.first.timeout_ms == 0, |until_ms| until_ms <= clock_ms);
            // A replay gets the wait's end instead of these reads.
            journal.iter().for_each(|journal| journal.set_muted(true));
            let promises = async {
                let mut promises = self.read_promises(&sources, is_resumed, &resets).await?;
                // A wait that ends for a value which an older one takes would cost a step and a turn.
                for (index, promise) in promises.iter_mut().enumerate().filter(|_| !is_due) {
                    if let (Some(&place @ 1..), AwaitedPromise::Named { name, result: result @ Some(_) }) =
                        (places.get(&(handle, index)), promise)
                        && values_waiting(&self.store, name).await? <= place
                    {
                        *result = None;
                    }
                }
                Ok(promises)
            };
            let promises: Result<_, TurnFailure> = promises.await;
            journal.iter().for_each(|journal| journal.set_muted(false));
            let Some(wait) = self.overlap().wait(handle) else { continue };
            wait.first.promises = promises?;
            let first = wait.first.clone();
            checks.push(async move {
                workflows.check_wait(&first, clock_ms).await.map(|checked| (handle, checked))
            });
        }
        let overlap = self.overlap();
        let checked = overlap.alongside(view, false, try_join_all(checks)).await?;
        overlap.set_checked(checked);
        overlap.check_jobs(view).await
    }

    /// Holds the agent until a job ends, or a wait may have ended.
    async fn hold(
        &mut self,
        view: &Arc<dyn TurnView>,
        workflows: &dyn WorkflowView,
        among: Option<&[u32]>,
    ) -> Result<(), TurnFailure> {
        let overlap = self.overlap();
        let beside = overlap.beside();
        let Some(OpenWaits { waits, first, until_ms }) = overlap.open_waits(among) else {
            overlap.await_job(&**view, std::future::pending()).await;
            return Ok(());
        };
        if beside == Beside::Nothing
            && let Some([name, ..]) =
                waits.iter().map(|wait| blocked_name(wait)).collect::<Option<Vec<_>>>().as_deref()
        {
            view.report_hopeless();
            return Err(blocked_failure(name, &**view));
        }
        // Sleeps count only with their deadline, and there may be thousands.
        let waits: Vec<_> = waits.into_iter().filter(|wait| !wait.promises.is_empty()).cloned().collect();
        let open = OpenWaits { waits: waits.iter().collect(), first, until_ms };
        overlap.await_job(&**view, workflows.await_waits(&open, beside)).await;
        Ok(())
    }

    /// Suspends the message until one of the open waits may have ended.
    async fn release_for_waits(&mut self, journal: &Journal) -> Result<(), AgentError> {
        let (view, overlap) = (self.live_view(), self.overlap());
        let announced = view.workflows().zip(overlap.open_waits(None)).map(|(workflows, waits)| {
            workflows.suspend_for(&waits);
            PromiseWait { promise: WAIT_BIT | waits.first, timeout_ms: 0 }
        });
        drop(view);
        let wait = announced.ok_or_else(|| self.fail(other_operations()))?;
        self.release(journal, wait, dropped_next()).await
    }
}

fn other_operations() -> TurnFailure {
    TurnFailure::Step(
        "run again, the handler has begun other actions, calls or waits in parallel than before. If its code has changed, \
         put the change under `patched`, or deploy the version that has begun it. Otherwise, take time, random numbers and \
         data from the Context only"
            .to_owned(),
    )
}
