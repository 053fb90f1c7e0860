//! Reports clients that disconnect before they are answered. The message's region then drops the message, unless
//! its turn has begun or another client waits for it.

use crate::{OutgoingMessage, Router};
use afdg_types::{AgentRef, Cancel, Control, MessageId, Purpose};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Maximum number of disconnects that are reported at the same time. Others are not reported, so their messages
/// are dropped only when the client's deadline passes.
pub(crate) const LEAVING_MAX: usize = 256;
/// Time limit for reaching the region.
const TELL_TIME_MAX: Duration = Duration::from_secs(2);

/// When dropped, tells the message's region that the caller has disconnected.
pub(crate) struct Leaving<'a> {
    router: &'a Router,
    /// `None` if there is nothing to report: for messages other than calls, and for calls from turns, which
    /// are made again when the turn runs again.
    message: Option<(AgentRef, MessageId, u64)>,
}

impl<'a> Leaving<'a> {
    /// `id` is the message's id in its region.
    pub(crate) fn of(router: &'a Router, message: &OutgoingMessage, id: MessageId) -> Self {
        let is_clients = message.purpose == Purpose::Call && message.deadline.is_some();
        // 0 means that there is no caller.
        let caller = || router.random_u64().max(1);
        Self { router, message: is_clients.then(|| (message.agent.clone(), id, caller())) }
    }

    /// Returns the number that identifies the caller in the region, or 0.
    pub(crate) fn caller(&self) -> u64 {
        self.message.as_ref().map_or(0, |(.., caller)| *caller)
    }

    /// Prevents the report, because the caller has been answered.
    pub(crate) fn stays(mut self) {
        self.message = None;
    }
}

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        let Some((agent, id, caller)) = self.message.take() else { return };
        let permit = Arc::clone(self.router.leaving()).try_acquire_owned();
        let (Ok(permit), Ok(runtime)) = (permit, tokio::runtime::Handle::try_current()) else { return };
        // The report makes room, so a used-up share must not stop it.
        let router = self.router.for_holder(None);
        runtime.spawn(async move {
            let message = OutgoingMessage::control(
                agent,
                id,
                Instant::now() + TELL_TIME_MAX,
                Control::Cancel(Cancel::Caller(caller)),
            );
            // If the report fails, the client's deadline has the same effect later.
            let _ = Box::pin(router.call(message)).await;
            drop(permit);
        });
    }
}
