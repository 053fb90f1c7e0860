//! Lets a handler choose between its old and its new code.

use super::{Context, steps::dropped};
use crate::host::TurnFailure;
use afdg_types::{AgentError, limits::ACTION_NAME_BYTES_MAX};
use bytes::Bytes;

const OLD: &[u8] = &[0];
const NEW: &[u8] = &[1];

impl Context {
    /// Returns `false` if the message may have passed this point with code that lacked the change `name`, and `true`
    /// otherwise. The answer stays the same for the rest of the message.
    ///
    /// With it, a handler can gain or lose reads, calls, actions and waits while workflows are waiting:
    ///
    /// ```
    /// # use afdg_agent::{AgentError, Context};
    /// # use std::time::Duration;
    /// async fn remind(ctx: &mut Context) -> Result<(), AgentError> {
    ///     let mut days = 7;
    ///     if ctx.patched("days-by-plan").await? {
    ///         days = ctx.entity("days").value().await?.unwrap_or(days);
    ///     }
    ///     ctx.sleep(Duration::from_secs(days * 86_400)).await
    /// }
    /// ```
    ///
    /// A turn that runs again after a failure can't always tell which code has begun it, and then gets `false` too. So
    /// both branches have to work until you remove the old one together with this call.
    ///
    /// # Errors
    ///
    /// The turn fails if `name` is not valid for an action. Each name counts towards
    /// [`MESSAGE_STEPS_MAX`](afdg_types::limits::MESSAGE_STEPS_MAX).
    pub async fn patched(&mut self, name: &str) -> Result<bool, AgentError> {
        self.check_name("the name of a patch", name, ACTION_NAME_BYTES_MAX)?;
        if self.read_only {
            return Ok(true);
        }
        if let Some(known) = self.steps.patches.get(name) {
            return Ok(*known);
        }
        let journal = self.steps.journal();
        let is_new = match journal.as_ref().and_then(|journal| journal.replay_patch(name)) {
            Some(is_new) => is_new,
            None => {
                self.begin_step(dropped("Context::patched", "await it to its end"))?;
                let decided = self.decide_patch(name).await;
                let is_new = self.end_step(decided)?;
                journal.iter().filter(|_| is_new).for_each(|journal| journal.record_patch(name));
                is_new
            }
        };
        self.steps.patches.insert(name.to_owned(), is_new);
        Ok(is_new)
    }

    async fn decide_patch(&mut self, name: &str) -> Result<bool, TurnFailure> {
        let view = self.live_view();
        // A program that can't read the note may still have to continue the message.
        let Some(workflows) = view.workflows() else { return Ok(false) };
        let note = format!("patch {name}");
        if let Some(decided) = workflows.note(&note)? {
            return Ok(decided == NEW);
        }
        let proposed = Bytes::from_static(if workflows.is_repeating() { OLD } else { NEW });
        Ok(self.outside(false, workflows.record_note(&note, proposed)).await? == NEW)
    }
}
