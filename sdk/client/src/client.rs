//! The entry point of all requests.

use crate::{
    Call, CallBuilder, ClientBuilder, Condition, ConfigError, Error, Finder, Follower, Producer, Reader,
    SendBuilder, Start, StreamCall,
    internal::{Endpoints, Failure, Identified, RawStream, Retries},
    message, reader,
};
use afdg_types::CallError;
use prost::Message;
use std::{sync::Arc, time::Duration};
use tonic::{Request, Response, Status};

/// A client of one grid. Cheap to clone: all clones share their connections.
#[derive(Clone, Debug)]
pub struct Client {
    endpoints: Arc<Endpoints>,
    timeout: Duration,
}

impl Client {
    /// Creates a client of one endpoint, with default settings. See [`Client::builder`].
    pub fn new(endpoint: impl Into<String>) -> Result<Self, ConfigError> {
        Self::builder([endpoint]).build()
    }

    /// Returns the settings for a client of these extensions, which must belong to the same grid.
    ///
    /// An endpoint is `host:port`, `http://host:port` or `https://host:port`. The client uses the first endpoint
    /// until an attempt fails there, and then the next one.
    pub fn builder(endpoints: impl IntoIterator<Item = impl Into<String>>) -> ClientBuilder {
        ClientBuilder::new(endpoints.into_iter().map(Into::into).collect())
    }

    /// Returns a clone whose requests have this timeout, for all of their attempts together. The default is 30 s.
    ///
    /// Timeouts above 12 hours are reduced to 12 hours, because a grid forgets idempotency keys after 24.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Calls an agent. Awaiting the builder returns the agent's response.
    pub fn call<R: Message + Default + 'static>(&self, call: Call<R>) -> CallBuilder<R> {
        CallBuilder::new(self.clone(), call)
    }

    /// Sends a message without waiting for its turn. Awaiting the builder returns once the grid has accepted the
    /// message, which then takes effect exactly once or becomes a dead letter.
    pub fn send<R: Message + Default + 'static>(&self, call: Call<R>) -> SendBuilder<R> {
        SendBuilder::new(self.clone(), call)
    }

    /// Waits for the result of an earlier call or send with this idempotency key. Never starts a turn.
    ///
    /// `call` names the agent and the method. Its request is ignored.
    ///
    /// # Errors
    ///
    /// The reason is `NOT_FOUND` if the grid knows no such message. The outcome of an error refers to the earlier
    /// message, and is never [`NoEffect`](crate::Outcome::NoEffect).
    pub async fn attach<R: Message + Default>(
        &self,
        call: Call<R>,
        idempotency_key: &str,
    ) -> Result<R, Error> {
        message::attach(self, call, idempotency_key).await
    }

    /// Follows a server-streaming method of an agent. The first [`Follower::next`] opens the stream.
    pub fn follow<R: Message + Default>(&self, call: StreamCall<R>) -> Follower<R> {
        let stream = call.parts().map_err(CallError::from).map(|(agent, method, request)| {
            RawStream::new(self.endpoints.clone(), Retries::within(self.timeout), agent, method, request)
        });
        Follower::new(call, stream)
    }

    /// Creates a search for the agents of a type whose data meets 1 to 8 conditions, such as
    /// `Condition::equal("order.customer", name)`.
    ///
    /// The grid reads all agents of the type, unless an index fits one of the conditions. The search needs the permission to
    /// observe, or to call all methods of the agents.
    pub fn find(
        &self,
        agent_type: impl Into<String>,
        conditions: impl IntoIterator<Item = Condition>,
    ) -> Finder {
        Finder::new(self.clone(), agent_type.into(), conditions.into_iter().map(|one| one.0).collect())
    }

    /// Creates a producer of records for a topic.
    pub fn producer(&self, topic: impl Into<String>) -> Producer {
        Producer::new(self.clone(), topic.into())
    }

    /// Creates a reader of one partition of a topic. Its first read resolves `start`.
    pub fn reader(&self, topic: impl Into<String>, partition: u32, start: Start) -> Reader {
        Reader::new(self.clone(), topic.into(), partition, start)
    }

    /// Returns the number of a topic's partitions. Needs the permission to read the topic.
    pub async fn partitions(&self, topic: &str) -> Result<u32, Error> {
        reader::partitions(self, topic).await
    }

    pub(crate) fn of(endpoints: Endpoints, timeout: Duration) -> Self {
        Self { endpoints: Arc::new(endpoints), timeout }
    }

    /// Returns a clone for a request that the grid holds for `wait` on purpose.
    pub(crate) fn waiting(&self, wait: Duration) -> Self {
        self.with_timeout(self.timeout.saturating_add(wait))
    }

    /// Sends an idempotent request until its result is final or the timeout has passed.
    ///
    /// Each attempt gets all of the remaining time. When an attempt times out, the grid cancels the calls that its
    /// turn waits for, so a shorter limit would make slow turns fail.
    pub(crate) async fn request<Q: Clone, T, F>(
        &self,
        message: Q,
        send: impl Fn(Identified, Request<Q>) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.endpoints.request(Retries::within(self.timeout), message, send, |_, _| {}).await
    }
}
