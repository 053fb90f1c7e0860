//! Calls, sends and attach: requests for one message, which an idempotency key identifies.

use crate::{
    Call, Client, Error,
    internal::{Failure, Identified},
};
use afdg_proto::pb::v1::{AttachRequest, CallRequest, SendRequest, attach_request, grid_client::GridClient};
use afdg_types::{
    CallError, GridError, Reason,
    limits::{FRAME_BYTES_MAX, IDEMPOTENCY_KEY_BYTES_MAX},
};
use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use std::time::Duration;

/// A call, which is made when it is awaited. Created by [`Client::call`].
#[derive(Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct CallBuilder<R> {
    client: Client,
    call: Call<R>,
    key: Option<String>,
}

/// A send, which is made when it is awaited. Created by [`Client::send`].
#[derive(Debug)]
#[must_use = "a send does nothing until it is awaited"]
pub struct SendBuilder<R> {
    message: CallBuilder<R>,
    delay: Duration,
}

/// A send that the grid has accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Accepted {
    /// The key for [`Client::attach`].
    pub idempotency_key: String,
    /// The id that commands and logs show.
    pub message_id: String,
}

impl<R> CallBuilder<R> {
    pub(crate) fn new(client: Client, call: Call<R>) -> Self {
        Self { client, call, key: None }
    }

    /// Sets the idempotency key, of 1 to 256 bytes. The default is a random key.
    ///
    /// Messages to one agent with the same key take effect once. Set a key if your program may repeat the message,
    /// for example after a restart.
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        Self { key: Some(key.into()), ..self }
    }
}

impl<R: Message + Default + 'static> IntoFuture for CallBuilder<R> {
    type Output = Result<R, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { client, call, key } = self;
        Box::pin(async move {
            let key = key.unwrap_or_else(random_key);
            let response = async { decode(make_call(&client, request_of(call, &key)?).await?) };
            response.await.map_err(|failure| Error::of_change(failure, Some(&key)))
        })
    }
}

impl<R> SendBuilder<R> {
    pub(crate) fn new(client: Client, call: Call<R>) -> Self {
        Self { message: CallBuilder::new(client, call), delay: Duration::ZERO }
    }

    /// Sets the idempotency key: see [`CallBuilder::idempotency_key`].
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        Self { message: self.message.idempotency_key(key), ..self }
    }

    /// Delays the message's turn by up to 366 days, counted from the first attempt that the grid accepts.
    pub fn delay(self, delay: Duration) -> Self {
        Self { delay, ..self }
    }
}

impl<R: Message + Default + 'static> IntoFuture for SendBuilder<R> {
    type Output = Result<Accepted, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { message: CallBuilder { client, call, key }, delay } = self;
        Box::pin(async move {
            let key = key.unwrap_or_else(random_key);
            let accepted = async { make_send(&client, request_of(call, &key)?, delay).await };
            match accepted.await {
                Ok(message_id) => Ok(Accepted { idempotency_key: key, message_id }),
                Err(failure) => Err(Error::of_change(failure, Some(&key))),
            }
        })
    }
}

pub(crate) async fn attach<R: Message + Default>(
    client: &Client,
    call: Call<R>,
    key: &str,
) -> Result<R, Error> {
    let response = async { decode(make_attach(client, request_of(call, key)?).await?) };
    // That a wait has failed does not mean that the message has.
    response.await.map_err(|failure| Error::of_change(Failure { is_unknown: true, ..failure }, Some(key)))
}

// These three return boxed futures, so that they are compiled once and not for each type of response.

fn make_call(client: &Client, request: CallRequest) -> BoxFuture<'_, Result<Bytes, Failure>> {
    let send = |channel, request| async { grid(channel).call(request).await };
    Box::pin(async move { Ok(client.request(request, send).await?.response) })
}

fn make_send(client: &Client, call: CallRequest, delay: Duration) -> BoxFuture<'_, Result<String, Failure>> {
    let CallRequest { agent, method, request, idempotency_key, .. } = call;
    let delay_ms = delay.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX);
    let request = SendRequest { agent, method, request, idempotency_key, delay_ms, timeout_ms: 0 };
    let send = |channel, request| async { grid(channel).send(request).await };
    Box::pin(async move { Ok(client.request(request, send).await?.message_id) })
}

fn make_attach(client: &Client, call: CallRequest) -> BoxFuture<'_, Result<Bytes, Failure>> {
    let message = Some(attach_request::Message::IdempotencyKey(call.idempotency_key));
    let request =
        AttachRequest { agent: call.agent, method: call.method, message, ..AttachRequest::default() };
    let send = |channel, request| async { grid(channel).attach(request).await };
    Box::pin(async move { Ok(client.request(request, send).await?.response) })
}

fn grid(channel: Identified) -> GridClient<Identified> {
    GridClient::new(channel).max_decoding_message_size(FRAME_BYTES_MAX)
}

fn random_key() -> String {
    format!("{:032x}", rand::random::<u128>())
}

fn request_of<R>(call: Call<R>, key: &str) -> Result<CallRequest, Failure> {
    // On the wire, an empty key means no key. Each retry would then take effect.
    if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) {
        let text = format!(
            "an idempotency key has 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes; this one has {}",
            key.len()
        );
        return Err(GridError::malformed("idempotency_key", text).into());
    }
    let (agent, method, request) = call.into_parts().map_err(CallError::from)?;
    let (agent, idempotency_key) = (agent.to_string(), key.to_owned());
    Ok(CallRequest { agent, method, request, idempotency_key, ..CallRequest::default() })
}

pub(crate) fn decode<R: Message + Default>(response: Bytes) -> Result<R, Failure> {
    R::decode(response).map_err(|error| {
        let text = format!("the agent's response is not a {}: {error}", std::any::type_name::<R>());
        GridError::new(Reason::Internal, text).into()
    })
}
