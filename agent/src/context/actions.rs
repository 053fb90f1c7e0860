//! Runs [`Action`]s.

use super::{Context, steps::dropped};
use crate::{
    Attempt,
    action::{Action, EncodedAction},
    host::TurnFailure,
};
use afdg_types::{AgentError, steps::StepResult};
use serde::de::DeserializeOwned;

impl Context {
    /// Runs an action with its retry policy and its time limit, and records its result.
    ///
    /// A turn that runs again gets the recorded result, and the action is not run. If the node fails before the result is
    /// recorded, the action does run again. So pass [`Attempt::idempotency_key`] to the service, which can then recognize
    /// the repeated request.
    ///
    /// ```
    /// # use afdg_agent::{Action, AgentError, Context};
    /// # async fn charge(_key: &str, _cents: u64) -> Result<String, AgentError> { Ok(String::new()) }
    /// async fn pay(ctx: &mut Context, cents: u64) -> Result<(), AgentError> {
    ///     let action = Action::new("charge", |attempt| async move { charge(attempt.idempotency_key(), cents).await });
    ///     let receipt = ctx.run_action(action).await?;
    ///     ctx.entity("receipts").push(&receipt).await
    /// }
    /// ```
    ///
    /// The action's time does not count towards the handler's time limit. The agent is held meanwhile, also during the
    /// pauses between attempts.
    ///
    /// # Errors
    ///
    /// Returns the error of the last attempt, which is `ACTION_TIMED_OUT` if that attempt has exceeded its time limit. The
    /// error is recorded too. If the handler then refuses a send, the send's next attempt runs the failed action again.
    ///
    /// The turn fails if `T` can't encode the result or read it back, if the method is read-only, if the handler uses
    /// the name twice, or if it exceeds [`ACTION_NAME_BYTES_MAX`] or [`STEP_RESULT_BYTES_MAX`]. Beyond
    /// [`MESSAGE_STEPS_MAX`], the message ends with `WORKFLOW_TOO_LONG`.
    ///
    /// [`ACTION_NAME_BYTES_MAX`]: afdg_types::limits::ACTION_NAME_BYTES_MAX
    /// [`STEP_RESULT_BYTES_MAX`]: afdg_types::limits::STEP_RESULT_BYTES_MAX
    /// [`MESSAGE_STEPS_MAX`]: afdg_types::limits::MESSAGE_STEPS_MAX
    pub async fn run_action<T: DeserializeOwned>(&mut self, action: Action<'_, T>) -> Result<T, AgentError> {
        match self.run_all(vec![action]).await.pop() {
            Some(result) => result,
            None => Err(self.fail(lacks_results())),
        }
    }

    /// Runs actions in parallel, as [`Context::run_action`] runs one, and waits for all of them.
    ///
    /// Returns one result for each action, in the order of `actions`. Each result is recorded as soon as it is known, so a
    /// turn that runs again repeats only the unfinished actions. For values of different types, use an enum.
    pub async fn run_all<T: DeserializeOwned>(
        &mut self,
        actions: Vec<Action<'_, T>>,
    ) -> Vec<Result<T, AgentError>> {
        let actions: Vec<_> = actions.into_iter().map(Action::into_encoded).collect();
        let names: Vec<String> = actions.iter().map(|action| action.name().to_owned()).collect();
        let results = match self.run_encoded(&names, actions).await {
            Ok(results) => results,
            Err(error) => vec![Err(error); names.len()],
        };
        let decode = |(name, result): (&String, StepResult)| -> Result<T, AgentError> {
            let value = self.count_result(result)?;
            self.decode_result(name, &value)
        };
        names.iter().zip(results).map(decode).collect()
    }

    /// Runs actions with these names. An error means that the turn has failed.
    pub(super) async fn run_encoded(
        &mut self,
        names: &[String],
        mut actions: Vec<EncodedAction<'_>>,
    ) -> Result<Vec<StepResult>, AgentError> {
        let Some(first) = names.first() else { return Ok(Vec::new()) };
        for name in names {
            self.add_action(name)?;
        }
        let view = self.begin_step(dropped(&format!("the action '{first}'"), "use Action::timeout"))?;
        let (live, mut timed) = (self.live_view(), Vec::with_capacity(names.len()));
        for (name, action) in names.iter().zip(&mut actions) {
            timed.push(action.timed(name, Attempt::first(self, name), &*live));
        }
        let results = self.outside(false, view.run_actions(timed)).await;
        let results = self.end_step(results)?;
        if results.len() == names.len() { Ok(results) } else { Err(self.fail(lacks_results())) }
    }

    /// Decodes an action's recorded value. The first run decodes it too, so that all runs get the same value.
    pub(crate) fn decode_result<T: DeserializeOwned>(
        &mut self,
        name: &str,
        value: &[u8],
    ) -> Result<T, AgentError> {
        crate::item::decode(value).map_err(|error| {
            let text =
                format!("the result of '{name}' can't be decoded as {}: {error}", std::any::type_name::<T>());
            self.fail(TurnFailure::ItemUnreadable(text))
        })
    }
}

fn lacks_results() -> TurnFailure {
    TurnFailure::Step("the view has not returned one result for each action".to_owned())
}
