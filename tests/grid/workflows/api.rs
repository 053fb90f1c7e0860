//! The requests of applications and operators that these tests share.

use super::{
    HOUR_MS,
    flow::{Flow, Note},
    outside::Outside,
    script::Step,
    signature,
};
use afdg_client::{Call, Client, Error};
use afdg_proto::{
    pb::{
        admin::{
            ChangeRulesRequest, ChangeRulesResponse, DeadLetter, DescribeMessageRequest,
            DescribeMessageResponse as Description, InspectAgentRequest, InspectAgentResponse,
            ListDeadLettersRequest, ListDeadLettersResponse, ListMessagesRequest, ListMessagesResponse,
            MessageState, MessageSummary, RetryMessageRequest, RetryMessageResponse, Rule,
            change_rules_request::Change, describe_message_request::Message as Named,
        },
        v1::{CompleteRequest, CompleteResponse, complete_request},
    },
    status::to_call_error,
};
use afdg_tests::{PATIENCE, client::Client as Connection, eventually};
use afdg_types::{CallError, Retry};
use anyhow::{Context, Result, bail, ensure};
use futures::{FutureExt, future::BoxFuture};
use prost::Message;
use std::time::Duration;
use tonic::{Request, Status, Streaming, client::Grpc};

/// A payment of 7 cents.
pub const PAID: &str = r#"{"cents":7}"#;
/// Shorter than the 20 s after which an idle stream runs anyway, which would hide a lost watch.
const STREAM_PATIENCE: Duration = Duration::from_secs(18);

pub struct Api {
    pub client: Client,
    pub connection: Connection,
    pub outside: Outside,
    token: Option<&'static str>,
}

/// A send that the grid has accepted.
pub struct Sent {
    pub flow: Flow,
    pub id: String,
    pub idempotency_key: String,
}

/// A plain gRPC stream, which does not reconnect.
pub struct Notes {
    stream: Streaming<Note>,
    /// Those of the notes so far.
    pub cursors: Vec<String>,
}

impl Api {
    pub fn new(endpoint: &str, outside: Outside, token: Option<&'static str>) -> Result<Self> {
        let mut builder = Client::builder([endpoint]);
        if let Some(token) = token {
            builder = builder.token(token).allow_plaintext_token();
        }
        let client = builder.build()?.with_timeout(PATIENCE);
        Ok(Self { client, connection: Connection::lazy(endpoint)?, outside, token })
    }

    /// Calls the agent, and returns the results of the steps.
    pub async fn call(&self, flow: &Flow, steps: &[Step<'_>]) -> Result<String, Error> {
        self.client.call(flow.run(steps)).await
    }

    pub async fn send(&self, flow: &Flow, steps: &[Step<'_>]) -> Result<Sent> {
        let accepted = self.client.send(flow.run(steps)).await?;
        Ok(Sent { flow: flow.clone(), id: accepted.message_id, idempotency_key: accepted.idempotency_key })
    }

    /// Waits for the results of a send's steps.
    pub async fn attach(&self, sent: &Sent) -> Result<String, Error> {
        self.client.attach(sent.flow.run(&[]), &sent.idempotency_key).await
    }

    pub async fn notes(&self, flow: &Flow) -> Result<String, Error> {
        self.client.call(Call::new(&flow.agent_type, &flow.key, "Read", &())).await
    }

    /// Completes a promise, and returns `OK` or the reason of the error. Repeats the request after a transient error.
    pub async fn complete(&self, promise: &str, json: &str) -> Result<String> {
        let result = Some(complete_request::Result::ValueJson(json.to_owned()));
        let request = CompleteRequest { promise: promise.to_owned(), result };
        eventually(async || {
            let completed = self.ask::<_, CompleteResponse>("/afdg.v1.Grid/Complete", request.clone()).await;
            match completed.map_err(|status| to_call_error(&status)) {
                Ok(_) => Ok("OK".to_owned()),
                Err(CallError::Grid(error)) if error.retry() != Retry::Never => bail!("{error:?}"),
                Err(error) => Ok(error.reason().to_owned()),
            }
        })
        .await
    }

    pub async fn watch(&self, flow: &Flow, is_personal: bool) -> Result<Notes> {
        let mut request = self.identified(is_personal);
        request.metadata_mut().insert("afdg-key", flow.key.parse()?);
        let mut grpc = Grpc::new(self.connection.channel());
        grpc.ready().await?;
        let (path, codec) = (format!("/{}/Watch", flow.agent_type), tonic_prost::ProstCodec::default());
        let stream = grpc.server_streaming(request, path.parse()?, codec).boxed().await?.into_inner();
        Ok(Notes { stream, cursors: Vec::new() })
    }

    /// Describes a message by its id. `agent` may be empty.
    pub async fn describe(&self, agent: &str, id: &str) -> Result<Description, Status> {
        self.describe_named(agent, Named::MessageId(id.to_owned())).await
    }

    pub async fn describe_named(&self, agent: &str, named: Named) -> Result<Description, Status> {
        let request =
            DescribeMessageRequest { agent: agent.to_owned(), message: Some(named), ..Default::default() };
        self.ask("/afdg.admin.v1.Messages/DescribeMessage", request).await
    }

    /// Waits until `holds` accepts the message, and returns its description.
    pub async fn until(&self, sent: &Sent, holds: impl Fn(&MessageSummary) -> bool) -> Result<Description> {
        eventually(async || {
            let found = self.describe(&sent.flow.name(), &sent.id).await?;
            ensure!(holds(summary(&found)), "the message is {found:?}");
            Ok(found)
        })
        .await
    }

    /// Waits until the handler has begun a wait of about an hour.
    pub async fn until_waiting(&self, sent: &Sent, waits_for: &str) -> Result<Description> {
        let is_long = |message: &MessageSummary| message.due_ms > message.since_ms + HOUR_MS / 2;
        self.until(sent, |it| it.state() == MessageState::Waiting && it.waits_for == waits_for && is_long(it))
            .await
    }

    pub async fn page(&self, request: ListMessagesRequest) -> Result<ListMessagesResponse, Status> {
        self.ask("/afdg.admin.v1.Messages/ListMessages", request).await
    }

    /// Returns the messages of the requested page and of all later ones.
    pub async fn list(&self, mut request: ListMessagesRequest) -> Result<Vec<MessageSummary>> {
        let mut messages = Vec::new();
        loop {
            let page = self.page(request.clone()).await?;
            let fits = request.page_size == 0 || page.messages.len() <= request.page_size as usize;
            ensure!(fits && page.silent_regions.is_empty(), "{page:?}");
            messages.extend(page.messages);
            if page.next_page_token.is_empty() {
                return Ok(messages);
            }
            request.page_token = page.next_page_token;
        }
    }

    pub async fn messages_of(&self, flow: &Flow) -> Result<Vec<MessageSummary>> {
        self.list(ListMessagesRequest { agent: flow.name(), ..Default::default() }).await
    }

    /// Waits until the agent has no messages, schedules and promises.
    pub async fn until_nothing_remains(&self, flow: &Flow) -> Result<()> {
        eventually(async || {
            let (agent, messages) = (self.inspect(flow).await?, self.messages_of(flow).await?);
            let is_empty = agent.sends == 0 && agent.schedules == 0 && agent.promises.is_empty();
            ensure!(is_empty && messages.is_empty(), "{agent:?} has {messages:?}");
            Ok(())
        })
        .await
    }

    pub async fn retry(&self, sent: &Sent) -> Result<RetryMessageResponse, Status> {
        let (agent, message_id, (actor, reason)) = (sent.flow.name(), sent.id.clone(), signature());
        let request = RetryMessageRequest { agent, message_id, actor, reason };
        self.ask("/afdg.admin.v1.Messages/RetryMessage", request).await
    }

    pub async fn inspect(&self, flow: &Flow) -> Result<InspectAgentResponse, Status> {
        let request = InspectAgentRequest { agent: flow.name(), ..Default::default() };
        self.ask("/afdg.admin.v1.Agents/InspectAgent", request).await
    }

    pub async fn dead_letters(&self) -> Result<Vec<DeadLetter>> {
        let (path, request) =
            ("/afdg.admin.v1.DeadLetters/ListDeadLetters", ListDeadLettersRequest::default());
        Ok(self.ask::<_, ListDeadLettersResponse>(path, request).await?.letters)
    }

    pub async fn add_rule(&self, rule: Rule) -> Result<ChangeRulesResponse, Status> {
        let (change, (actor, reason)) = (Some(Change::Add(rule)), signature());
        let request = ChangeRulesRequest { change, actor, reason, ..Default::default() };
        self.ask("/afdg.admin.v1.Cluster/ChangeRules", request).await
    }

    /// Makes one unary request.
    pub fn ask<Q, A>(&self, path: &'static str, request: Q) -> BoxFuture<'_, Result<A, Status>>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        self.connection.request(path, self.identified(request)).boxed()
    }

    fn identified<Q>(&self, request: Q) -> Request<Q> {
        let mut request = Request::new(request);
        if let Some(token) = self.token {
            let value = format!("Bearer {token}").parse().expect("the token is ASCII");
            request.metadata_mut().insert("authorization", value);
        }
        request
    }
}

impl Notes {
    /// Returns the next note, and checks that its cursor follows the previous one.
    pub async fn next(&mut self) -> Result<String> {
        let note = tokio::time::timeout(STREAM_PATIENCE, self.stream.message()).await;
        let note = note.context("no note has arrived")??.context("the stream has ended")?;
        let received = self.cursors.len();
        ensure!(note.cursor.starts_with(&format!("{received}.")), "{note:?} follows {received} notes");
        self.cursors.push(note.cursor);
        Ok(note.text)
    }
}

pub fn summary(description: &Description) -> &MessageSummary {
    description.message.as_ref().expect("a description has a summary")
}

/// Returns the id of the only open promise of a message.
pub fn promise_of(description: &Description) -> Result<String> {
    let [promise] = &description.promises[..] else { bail!("not one promise: {description:?}") };
    Ok(promise.id.clone())
}

/// Returns the error of a request that must fail.
pub fn refusal<T: std::fmt::Debug, E>(result: Result<T, E>) -> Result<E> {
    match result {
        Ok(response) => bail!("the request has succeeded with {response:?}"),
        Err(error) => Ok(error),
    }
}
