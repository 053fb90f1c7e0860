//! Calls any gRPC method with the retries of `afdg-client`, and counts them.

use afdg_client::internal::{Endpoints, Failure, Retries, ShowToken, transport};
use afdg_types::{AgentError, CallError};
use anyhow::{Context, bail};
use prost::Message;
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use tonic::{Request, Status, client::Grpc, codegen::http::uri::PathAndQuery, metadata::AsciiMetadataValue};

/// Until an attempt's timeout, the grid retries by itself.
const RETRIES: Retries =
    Retries { attempt_timeout: Duration::from_secs(10), ..Retries::within(Duration::from_secs(60)) };

/// Uses one extension until a call fails, and then the next one.
pub struct Persistent {
    endpoints: Endpoints,
    retries: Retries,
    repeats: AtomicU64,
}

impl Persistent {
    /// Creates a client that begins with the extension at index `first`, modulo their number.
    pub fn new(endpoints: &[String], first: usize) -> anyhow::Result<Self> {
        let in_order = endpoints.iter().cycle().skip(first).take(endpoints.len());
        let transports =
            in_order.map(|endpoint| transport(endpoint, None, false)).collect::<Result<_, _>>()?;
        let endpoints = Endpoints::new(transports, ShowToken::default())?;
        Ok(Self { endpoints, retries: RETRIES, repeats: AtomicU64::new(0) })
    }

    /// Sets the deadline of one attempt. The shorter it is, the more calls are repeated.
    pub fn with_attempt_limit(self, attempt_timeout: Duration) -> Self {
        Self { retries: Retries { attempt_timeout, ..self.retries }, ..self }
    }

    /// Returns the number of attempts beyond the first of each call.
    pub fn repeats(&self) -> u64 {
        self.repeats.load(Ordering::Relaxed)
    }

    /// Makes a call and returns its response. Fails if the agent refuses the call, if the grid reports that a
    /// retry is useless, or if the outcome is still unknown after a minute.
    pub async fn call<Q, A>(&self, path: &str, request: Q, key: &str) -> anyhow::Result<A>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let answer = self.call_or_refusal(path, request, key).await?;
        answer.or_else(|refusal| refused(path, &CallError::Agent(refusal))).with_context(|| the_key(key))
    }

    /// Makes a call and returns its response, or the agent's refusal.
    pub async fn call_or_refusal<Q, A>(
        &self,
        path: &str,
        request: Q,
        key: &str,
    ) -> anyhow::Result<Result<A, AgentError>>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        self.request(path, request, Some(key.parse()?)).await.with_context(|| the_key(key))
    }

    /// Calls a method that only reads, without an idempotency key. Otherwise like [`call`](Self::call).
    pub async fn read<Q, A>(&self, path: &str, request: Q) -> anyhow::Result<A>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let answer = self.request(path, request, None).await?;
        answer.or_else(|refusal| refused(path, &CallError::Agent(refusal)))
    }

    async fn request<Q, A>(
        &self,
        path: &str,
        message: Q,
        key: Option<AsciiMetadataValue>,
    ) -> anyhow::Result<Result<A, AgentError>>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let method: PathAndQuery = path.parse()?;
        let send = |channel, mut request: Request<Q>| {
            if let Some(key) = &key {
                request.metadata_mut().insert("afdg-idempotency-key", key.clone());
            }
            let (mut grpc, method) = (Grpc::new(channel), method.clone());
            Box::pin(async move {
                grpc.ready().await.map_err(|error| Status::from_error(Box::new(error)))?;
                grpc.unary(request, method, tonic_prost::ProstCodec::<Q, A>::default()).await
            })
        };
        let count = |_: &CallError, is_retried: bool| {
            self.repeats.fetch_add(is_retried.into(), Ordering::Relaxed);
        };
        match self.endpoints.request(self.retries, message, send, count).await {
            Ok(response) => Ok(Ok(response)),
            Err(Failure { error: CallError::Agent(refusal), .. }) => Ok(Err(refusal)),
            Err(failure) => bail!("{path} has failed: {failure:?}"),
        }
    }
}

fn refused<T>(path: &str, error: &CallError) -> anyhow::Result<T> {
    bail!("{path} was refused: {error:?}")
}

fn the_key(key: &str) -> String {
    format!("the key {key}")
}
