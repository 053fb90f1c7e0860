//! The [trial](afdg_types::http) of an HTTP method: a read-only turn that ends at the handler's first change.

use crate::{
    context::Context,
    host::{TurnFailure, TurnOutput},
    native::Handlers,
};
use afdg_types::http::WOULD_CHANGE;
use bytes::Bytes;
use futures::FutureExt;
use std::panic::{AssertUnwindSafe, resume_unwind};

/// Runs the handler in a read-only `context`. The reply is [`WOULD_CHANGE`] if the handler has tried to change something.
pub(crate) async fn run(
    handlers: &dyn Handlers,
    mut context: Context,
    method: &str,
    request: Bytes,
) -> Result<TurnOutput, TurnFailure> {
    // The handler may unwrap the error that it gets for its change.
    let ended = AssertUnwindSafe(handlers.handle(&mut context, method, request)).catch_unwind().await;
    if context.has_tried_change() {
        let (writes, sends, schedules, records) = Default::default();
        let reply = Ok(Bytes::from_static(WOULD_CHANGE));
        return Ok(TurnOutput { reply, writes, sends, schedules, records, suspension: None });
    }
    context.finish(ended.unwrap_or_else(|panic| resume_unwind(panic))?)
}
