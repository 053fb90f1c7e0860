//! Messages to other agents, created by generated functions such as `AccountCalls::deposit`.

use crate::error::CallError;
use afdg_types::{AgentRef, AgentRefError, Reason, limits::MESSAGE_BYTES_MAX};
use bytes::Bytes;
use prost::Message;
use std::{fmt, marker::PhantomData};

/// A message to one agent, with the type of its response.
///
/// Nothing is sent until the call is passed to [`Context::call`](crate::Context::call),
/// [`Context::call_all`](crate::Context::call_all), [`Context::send`](crate::Context::send) or, in tests,
/// [`TestGrid::call`](crate::testing::TestGrid::call). That method also reports an invalid key or a request
/// that is too large. Programs outside the grid pass calls to the crate `afdg-client`.
///
/// ```
/// # use afdg_agent::{AgentError, Context, Schedule};
/// # use afdg_example_bank::v1::*;
/// # use std::time::Duration;
/// # async fn handler(ctx: &mut Context) -> Result<(), AgentError> {
/// let gift = |to| AccountCalls::deposit(to, DepositRequest { cents: 100, ..Default::default() });
/// let balance = ctx.call(gift("ann")).await?;
/// let results = ctx.call_all(vec![gift("bob"), gift("eve")]).await;
/// ctx.send(gift("joe"))?;
/// ctx.send_after(Duration::from_secs(60), gift("kim"))?;
/// ctx.schedule("birthday", Schedule::cron("0 9 24 6 *", "UTC"), gift("liv"))?;
/// # Ok(())
/// # }
/// ```
#[must_use = "a call does nothing until it is given to Context::call"]
pub struct Call<R> {
    target: Result<Target, CallError>,
    response: PhantomData<fn() -> R>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Target {
    pub(crate) agent: AgentRef,
    pub(crate) method: String,
    pub(crate) request: Bytes,
}

impl<R: Message + Default> Call<R> {
    /// Creates a message to the agent `agent_type/key`.
    pub fn new(agent_type: &str, key: &str, method: &str, request: &impl Message) -> Self {
        let target = AgentRef::new(agent_type, key).map_err(key_error).and_then(|agent| {
            if method.starts_with('$') {
                return Err(CallError::grid(
                    Reason::UnknownMethod,
                    format!("only operators can call {method}"),
                ));
            }
            let bytes = request.encoded_len();
            if bytes > MESSAGE_BYTES_MAX {
                return Err(CallError::grid(
                    Reason::MessageTooLarge,
                    format!("the request to {agent}/{method} has {bytes} bytes; at most {MESSAGE_BYTES_MAX}"),
                ));
            }
            Ok(Target { agent, method: method.to_owned(), request: request.encode_to_vec().into() })
        });
        Self { target, response: PhantomData }
    }

    /// Like [`Call::new`], for a request that has a field for the agent's key, which `key_of` returns. An
    /// empty field is filled in. If the field contains another agent's key, sending the message fails.
    pub fn keyed<Q: Message>(
        agent_type: &str,
        key: &str,
        method: &str,
        mut request: Q,
        key_of: impl FnOnce(&mut Q) -> &mut String,
    ) -> Self {
        let field = key_of(&mut request);
        if field.is_empty() {
            key.clone_into(field);
        }
        if field == key {
            return Self::new(agent_type, key, method, &request);
        }
        let message = format!(
            "a call of {method} to {agent_type}/{} holds the key of another agent in its request; \
             leave that field empty",
            key.escape_debug()
        );
        Self { target: Err(CallError::grid(Reason::KeyMalformed, message)), response: PhantomData }
    }

    pub(crate) fn target(&self) -> Result<Target, CallError> {
        self.target.clone()
    }

    pub(crate) fn response(answer: Bytes) -> Result<R, CallError> {
        R::decode(answer).map_err(|error| {
            CallError::grid(Reason::Internal, format!("the called agent's response can't be read: {error}"))
        })
    }
}

impl<R> Call<R> {
    /// Creates a call that fails with this error when it is sent.
    #[doc(hidden)] // For workers.
    pub fn invalid(error: CallError) -> Self {
        Self { target: Err(error), response: PhantomData }
    }

    /// Returns the agent, the method and the encoded request.
    #[doc(hidden)] // For afdg-client.
    pub fn into_parts(self) -> Result<(AgentRef, String, Bytes), CallError> {
        self.target.map(|Target { agent, method, request }| (agent, method, request))
    }
}

impl<R> Clone for Call<R> {
    fn clone(&self) -> Self {
        Self { target: self.target.clone(), response: PhantomData }
    }
}

impl<R> fmt::Debug for Call<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.target {
            Ok(target) => write!(f, "Call({}/{})", target.agent, target.method),
            Err(error) => write!(f, "Call({error})"),
        }
    }
}

fn key_error(error: AgentRefError) -> CallError {
    let reason = match error {
        AgentRefError::KeyMissing => Reason::KeyMissing,
        _ => Reason::KeyMalformed,
    };
    CallError::grid(reason, error.to_string())
}
