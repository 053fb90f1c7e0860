//! Repeats requests that have no second effect, and tells the user about it.

use crate::{
    client::{CallFailure, Purpose},
    failure::tell,
};
use afdg_client::internal::{Retries, error_with_causes};
use afdg_types::CallError;
use std::{io::IsTerminal, time::Duration};
use tonic::{Request, Response, Status};

/// Outlasts the restart of an extension.
const RETRIES: Retries =
    Retries { counts_from_first_failure: true, ..Retries::within(Duration::from_secs(30)) };

/// Sends a request until its result is final or the time is over.
pub async fn retry<Q: Clone, T>(
    purpose: Purpose,
    message: &Q,
    send: impl AsyncFn(Request<Q>) -> Result<Response<T>, Status>,
) -> Result<T, CallFailure> {
    let attempt = |timeout| {
        let mut request = Request::new(message.clone());
        request.set_timeout(timeout);
        async { send(request).await.map_err(|status| error_with_causes(&status).into()) }
    };
    let mut has_told = false;
    let tell_once = |error: &CallError, is_retried| {
        if is_retried && !std::mem::replace(&mut has_told, true) && std::io::stderr().is_terminal() {
            tell(format_args!("retrying for up to {} s: {error}", RETRIES.timeout.as_secs()));
        }
    };
    let response = RETRIES.run(attempt, tell_once).await;
    response.map(Response::into_inner).map_err(|failure| CallFailure::of_attempts(failure, purpose))
}
