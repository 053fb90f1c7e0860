//! Sends clients' messages to agents, for all services of the extension.

use crate::{
    access::{Access, Who},
    grpc::{find::Finds, headers, key_field},
    streams::{Client, StreamRequest, Streams, Subscription, cursor_fields},
};
use afdg_catalog_client::TypeInfo;
use afdg_proto::{
    pb::v1::{AttachRequest, AttachResponse, CallRequest, CallResponse, SendRequest, attach_request},
    status::{of_call_error, of_grid_error},
};
use afdg_router::{Found, OutgoingMessage, Router, unknown_method};
use afdg_runtime::{Span, Tracer};
use afdg_types::{
    AgentRef, CallError, ClientTrace, Control, Feature, GridError, MessageId, MessageIdKind, Origin, Purpose,
    Reason, RegionId, access::Target, access::is_identity,
};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use tonic::Status;

/// Domain of an agent's error if the agent's type is unknown, because the request contained
/// only a message id.
const UNKNOWN_AGENT_DOMAIN: &str = "agent";

/// Passes messages to the router and converts the results to gRPC.
#[derive(Clone)]
pub(crate) struct Caller {
    /// Counts its messages against the shares of the client.
    pub(crate) router: Router,
    pub(crate) access: Arc<Access>,
    pub(crate) who: Who,
    pub(crate) finds: Arc<Finds>,
    tracer: Tracer,
    streams: Streams,
    /// The client's identity and metadata, without a trace.
    origin: Origin,
    trace: ClientTrace,
}

/// A message whose parts have been validated.
pub(crate) struct Call<'a> {
    pub(crate) agent: AgentRef,
    pub(crate) method: &'a str,
    pub(crate) request: Bytes,
    pub(crate) idempotency_key: Option<&'a str>,
    pub(crate) deadline: Instant,
    pub(crate) purpose: Purpose,
}

impl Caller {
    /// Returns a caller for an anonymous client.
    pub(crate) fn new(router: Router, access: Arc<Access>, tracer: Tracer, streams: Streams) -> Self {
        Self {
            router,
            access,
            tracer,
            streams,
            who: Who::nobody(),
            finds: Arc::new(Finds::new()),
            origin: Origin::EMPTY,
            trace: ClientTrace::NotSampled,
        }
    }

    /// Returns a caller for the client that the gateway has identified.
    pub(crate) fn of(&self, extensions: &http::Extensions) -> Self {
        self.for_client(Who::of_request(extensions))
    }

    /// Returns a caller for `who`.
    pub(crate) fn for_client(&self, who: Who) -> Self {
        Self {
            router: self.router.for_holder(who.holder()),
            access: Arc::clone(&self.access),
            who,
            finds: Arc::clone(&self.finds),
            tracer: self.tracer.clone(),
            streams: self.streams.clone(),
            origin: self.origin.clone(),
            trace: self.trace,
        }
    }

    /// Returns a caller whose messages carry the client's identity, and the metadata and trace in `headers`.
    pub(crate) fn with_origin(self, headers: &http::HeaderMap) -> Result<Self, GridError> {
        let mut origin = Origin::new(self.who.identity(), headers::for_handlers(headers)?)?;
        if !self.who.claims().is_empty() {
            origin = origin.with_claims(self.who.claims())?;
            if origin.has_large_claims() && !self.router.routes().has(Feature::LargeClaims) {
                let text = "the token's claims are too large until an operator runs 'afdg cluster upgrade'";
                return Err(GridError::malformed("authorization", text));
            }
        }
        Ok(Self { origin, trace: headers::client_trace(headers), ..self })
    }

    /// Gives each message a trace of its own, with a link to the client's span. For streams, which can last for days.
    pub(crate) fn with_separate_traces(mut self) -> Self {
        if let ClientTrace::Sampled(context) = &mut self.trace {
            context.is_link = true;
        }
        self
    }

    /// Starts the span of a message. Returns it with the message's origin.
    pub(crate) fn start_span(&self, agent_type: &str, method: &str) -> (Span, Origin) {
        let span = self.tracer.start_request(self.trace, agent_type, method);
        let origin = self.origin.with_trace(span.context());
        (span.with("afdg.caller", || self.who.to_string()), origin)
    }

    /// Returns the response and the id under which the call took effect.
    pub(crate) async fn call(&self, call: Call<'_>) -> Result<(Bytes, MessageId), Status> {
        let denied = |error: GridError| of_grid_error(&error);
        self.access.check_call(&self.who, Target::Agent(call.agent.as_str()), call.method).map_err(denied)?;
        let id = match call.idempotency_key {
            Some(key) => MessageId::from_idempotency_key(&call.agent, key),
            None => self.router.new_message_id(),
        };
        let message = OutgoingMessage::call(call.agent, call.method, call.request, id, call.deadline);
        self.deliver(OutgoingMessage { purpose: call.purpose, ..message }).await
    }

    /// Passes on a message that the client may send, with the client's origin. Returns the response and the message's id.
    pub(crate) async fn deliver(&self, mut message: OutgoingMessage) -> Result<(Bytes, MessageId), Status> {
        let agent = message.agent.clone();
        let (span, origin) = self.start_span(agent.agent_type(), &message.method);
        message.origin = origin;
        let mut id = self.router.expected_id(&message);
        let span = span.with_agent(&agent).with_message_id(id);
        let began = Instant::now();
        let result = self.router.call_and_identify(message, Some(&mut id)).await;
        span.end(&result);
        self.access.metrics.called(agent.agent_type(), began.elapsed(), result.as_ref().err());
        result.map(|response| (response, id)).map_err(|error| failure_of(&error, agent.agent_type(), id))
    }

    /// Returns the identity whose idempotency key a request names. `named` is empty for the client's own.
    pub(crate) fn user_of_key(&self, named: &str) -> Result<Arc<str>, GridError> {
        let own = self.who.name();
        if named.is_empty() || *named == *own {
            return Ok(own);
        }
        self.access.check_observe(&self.who)?;
        if !is_identity(named) {
            let what = "an identity is 'anonymous', or begins with 'cert:', 'token:' or 'jwt:'";
            return Err(GridError::malformed("caller", what));
        }
        Ok(named.into())
    }

    /// Returns `true` for a server-streaming method.
    pub(crate) fn is_streaming(&self, info: &TypeInfo, method: &str) -> bool {
        cursor_fields(info, method).is_some()
    }

    /// Fails for a server-streaming method, which has no single response.
    pub(crate) fn check_unary(&self, info: &TypeInfo, method: &str) -> Result<(), GridError> {
        if !self.is_streaming(info, method) {
            return Ok(());
        }
        let text = format!("{method} returns a stream; open it as /{}/{method}", info.name);
        Err(GridError::malformed("method", text))
    }

    /// Opens a stream of a server-streaming method, and waits for its first run. Counts as one call.
    pub(crate) async fn open_stream(&self, request: StreamRequest) -> Result<Subscription, Status> {
        let refused = |error: GridError| of_grid_error(&error);
        let (agent, method) = (request.agent.clone(), request.method.clone());
        self.access.check_call(&self.who, Target::Agent(agent.as_str()), &method).map_err(refused)?;
        let info = self.router.agent_type(agent.agent_type(), headers::deadline_after(None)).await;
        let info = info.map_err(refused)?;
        let Some(fields) = cursor_fields(&info, &method) else {
            return Err(refused(match info.methods.contains_key(&method) {
                true => GridError::malformed("method", format!("{method} does not return a stream; call it")),
                false => unknown_method(&info, &method),
            }));
        };
        // The type, and so the method's restriction, may have arrived after the first check.
        self.access.check_stream(&self.who, agent.as_str(), &method).map_err(refused)?;
        let (span, origin) = self.start_span(&info.name, &method);
        let span = span.with_agent(&agent);
        let (access, who) = (Arc::clone(&self.access), self.who.clone());
        let client = Client {
            origin: &origin,
            holder: self.who.holder(),
            per_second_max: access.per_second_max(&who, agent.as_str(), &method),
            check_access: Box::new(move || access.check_stream(&who, agent.as_str(), &method)),
        };
        let began = Instant::now();
        let opened = Box::pin(self.streams.open(request, fields, client)).await;
        span.end(&opened);
        self.access.metrics.called(&info.name, began.elapsed(), opened.as_ref().err());
        opened.map_err(|error| of_call_error(&error, &info.name))
    }

    /// Handles a call through `afdg.v1.Grid`. `transport_deadline` is the deadline of the
    /// surrounding gRPC request.
    pub(crate) async fn grid_call(
        &self,
        call: CallRequest,
        transport_deadline: Option<Instant>,
    ) -> Result<CallResponse, Status> {
        let deadline = deadline_of(call.timeout_ms, transport_deadline);
        let purpose = headers::reading(call.max_staleness_ms, "max_staleness_ms");
        let purpose = purpose.map_err(|error| of_call_error(&error.into(), &call.agent))?;
        let prepared = self.prepare(&call, deadline, purpose).await;
        let prepared = prepared.map_err(|error| of_call_error(&error, &call.agent))?;
        let (response, id) = self.call(prepared).await?;
        Ok(CallResponse { response, message_id: id.to_string() })
    }

    /// Handles a send through `afdg.v1.Grid`. Returns the id under which the message takes effect.
    pub(crate) async fn grid_send(
        &self,
        send: SendRequest,
        transport_deadline: Option<Instant>,
    ) -> Result<MessageId, Status> {
        let SendRequest { agent, method, request, idempotency_key, timeout_ms, delay_ms } = send;
        let deadline = deadline_of(timeout_ms, transport_deadline);
        let purpose = headers::sending(delay_ms, self.router.now_ms())
            .map_err(|error| of_call_error(&error.with("field", "delay_ms").into(), &agent))?;
        let call =
            CallRequest { agent, method, request, idempotency_key, timeout_ms, ..CallRequest::default() };
        let prepared = self.prepare(&call, deadline, purpose).await;
        let prepared = prepared.map_err(|error| of_call_error(&error, &call.agent))?;
        Ok(self.call(prepared).await?.1)
    }

    /// Waits for the result of an earlier message.
    pub(crate) async fn grid_attach(
        &self,
        attach: AttachRequest,
        transport_deadline: Option<Instant>,
    ) -> Result<AttachResponse, Status> {
        let deadline = deadline_of(attach.timeout_ms, transport_deadline);
        let is_by_id = matches!(attach.message, Some(attach_request::Message::MessageId(_)));
        if is_by_id && !attach.caller.is_empty() {
            return Err(of_grid_error(&caller_without_key()));
        }
        if let (true, Some(attach_request::Message::MessageId(id))) =
            (attach.agent.is_empty(), &attach.message)
        {
            return self.attach_by_id(id, &attach.method, deadline).await;
        }
        let message = attached(&attach, deadline);
        let mut message = message.map_err(|error| of_call_error(&error.into(), &attach.agent))?;
        let agent = message.agent.clone();
        let check = || self.access.check_attach(&self.who, agent.as_str(), &attach.method, !is_by_id);
        let counted =
            check().and_then(|()| self.access.count_read(&self.who, agent.as_str(), &attach.method));
        counted.map_err(|error| of_grid_error(&error))?;
        // Only for a router's id does the region know the identity of the message's client.
        if is_by_id && message.id.kind() != MessageIdKind::Router {
            self.access.check_observe(&self.who).map_err(|error| of_grid_error(&error))?;
        }
        if !is_by_id || message.id.is_shared() || !self.access.may_observe(&self.who) {
            let origin = self.user_of_key(&attach.caller).and_then(|name| Origin::new(Some(name), [].into()));
            message.origin = origin.map_err(|error| of_grid_error(&error))?;
        }
        let (agent_type, mut id) = (agent.agent_type(), self.router.expected_id(&message));
        let result = self.router.call_and_identify(message, Some(&mut id)).await;
        let result = result.map_err(|error| not_ended(error, &format!(" to {agent}"), id));
        self.check_after_wait(check())?;
        match result {
            Ok(response) => Ok(AttachResponse { response, message_id: id.to_string() }),
            Err(error) => Err(failure_of(&error, agent_type, id)),
        }
    }

    /// Waits for the result of a message of which only the id is known. All regions are asked for it.
    async fn attach_by_id(
        &self,
        id: &str,
        method: &str,
        deadline: Instant,
    ) -> Result<AttachResponse, Status> {
        let id = parse_id(id).map_err(|error| of_grid_error(&error))?;
        // The agent is unknown, and could be anyone's.
        self.access.check_observe(&self.who).map_err(|error| of_grid_error(&error))?;
        let result = self.find_and_await(id, method, deadline).await;
        self.check_after_wait(self.access.check_observe(&self.who))?;
        match result {
            Ok(response) => Ok(AttachResponse { response, message_id: id.to_string() }),
            Err(error) => Err(failure_of(&not_ended(error, "", id), UNKNOWN_AGENT_DOMAIN, id)),
        }
    }

    /// Fails if the client has lost its token while it waited, or the permission that `allowed` has checked again.
    fn check_after_wait(&self, allowed: Result<(), GridError>) -> Result<(), Status> {
        self.access.check_token(&self.who).and(allowed).map_err(|error| of_grid_error(&error))
    }

    async fn find_and_await(
        &self,
        id: MessageId,
        method: &str,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        self.router.ready(deadline).await;
        match self.router.find_message(id, searched_until(deadline)).await? {
            Found::At(whereabouts) => {
                let answer = self.router.await_message(whereabouts.slot, id, method, deadline).await?;
                answer.ok_or_else(|| not_known(id).into())
            }
            Found::Nowhere => Err(not_known(id).into()),
            Found::NotBy(silent) => {
                let regions = silent.iter().map(RegionId::to_string).collect::<Vec<_>>().join(", ");
                let text = format!(
                    "the regions {regions} could not be asked for the message {id}, and no other knows it: ask again"
                );
                Err(GridError::new(Reason::NoLeader, text).with("regions", regions).into())
            }
        }
    }

    /// Validates a call or a send. Fills in an empty key field of the request, since the handler may read it.
    async fn prepare<'a>(
        &self,
        call: &'a CallRequest,
        deadline: Instant,
        purpose: Purpose,
    ) -> Result<Call<'a>, CallError> {
        let agent = key_field::parse_agent(&call.agent)?;
        self.access.check_type(&self.who, agent.agent_type())?;
        let idempotency_key = match call.idempotency_key.as_str() {
            "" => None,
            key => Some(headers::check_idempotency_key(key)?),
        };
        let info = self.router.agent_type(agent.agent_type(), deadline).await?;
        let Some(method) = info.methods.get(&call.method) else {
            return Err(unknown_method(&info, &call.method).into());
        };
        if method.read_only {
            self.check_unary(&info, &call.method)?;
        }
        let mut request = call.request.clone();
        if let Some(number) = method.key_field {
            let field = key_field::find(&request, number)?;
            key_field::agree(field, Some(agent.key()))?;
            if field.is_none() {
                request = afdg_proto::key_field::put(&request, number, agent.key());
            }
        }
        Ok(Call { agent, method: &call.method, request, idempotency_key, deadline, purpose })
    }
}

/// Returns the deadline of a request inside a gRPC request. If `timeout_ms` is 0, the deadline of the gRPC
/// request or the default applies.
pub(crate) fn deadline_of(timeout_ms: u64, transport_deadline: Option<Instant>) -> Instant {
    match (timeout_ms, transport_deadline) {
        (0, Some(transport)) => transport,
        (0, None) => headers::deadline_after(None),
        (ms, transport) => {
            let own = headers::deadline_after(Some(Duration::from_millis(ms)));
            transport.map_or(own, |transport| own.min(transport))
        }
    }
}

/// Converts the error of an attach whose time is over. Waiting for a message has no effect, so the outcome
/// is never unknown.
fn not_ended(error: CallError, to: &str, id: MessageId) -> CallError {
    match error {
        CallError::Grid(error)
            if matches!(error.reason, Reason::DeadlineExceeded | Reason::DeadlineOutcomeUnknown) =>
        {
            let text = format!(
                "the message {id}{to} has not ended in this time: it waits for its turn, is held back or is \
                 tried again. Ask again to wait longer"
            );
            GridError::new(Reason::DeadlineExceeded, text).into()
        }
        error => error,
    }
}

/// Returns the deadline of a search. It leaves time to report a region without a leader before the
/// caller stops waiting.
fn searched_until(deadline: Instant) -> Instant {
    let now = Instant::now();
    now + deadline.saturating_duration_since(now) * 3 / 4
}

fn not_known(id: MessageId) -> GridError {
    let text = format!(
        "no message of the id {id} is known to any region: it was not sent, has not reached its receiver's region \
         yet, or its time is over"
    );
    GridError::new(Reason::NotFound, text).with("resource_type", "message").with("resource_name", id)
}

pub(crate) fn caller_without_key() -> GridError {
    GridError::malformed("caller", "it selects the user of an idempotency key; a message id needs none")
}

fn parse_id(id: &str) -> Result<MessageId, GridError> {
    id.parse().map_err(|error: afdg_types::MessageIdError| GridError::malformed("message_id", error))
}

fn attached(attach: &AttachRequest, deadline: Instant) -> Result<OutgoingMessage, GridError> {
    if attach.agent.is_empty() && attach.message.is_some() {
        let what = "an idempotency key is one for an agent: name the agent, or attach by the message's id";
        return Err(GridError::malformed("agent", what));
    }
    let agent = key_field::parse_agent(&attach.agent)?;
    let id = match &attach.message {
        Some(attach_request::Message::MessageId(id)) => parse_id(id)?,
        Some(attach_request::Message::IdempotencyKey(key)) => {
            MessageId::from_idempotency_key(&agent, headers::check_idempotency_key(key)?)
        }
        None => {
            return Err(GridError::malformed(
                "message_id",
                "the message's id or its idempotency key is missing",
            ));
        }
    };
    Ok(OutgoingMessage {
        method: attach.method.clone(),
        ..OutgoingMessage::control(agent, id, deadline, Control::Attach)
    })
}

/// Returns the status of a message's error, with its id. The message may have taken effect under this id, and can be
/// repeated with it.
pub(crate) fn failure_of(error: &CallError, agent_type: &str, id: MessageId) -> Status {
    let mut status = of_call_error(error, agent_type);
    headers::put_message_id(status.metadata_mut().as_mut(), id);
    status
}
