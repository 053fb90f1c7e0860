//! `afdg.admin.v1.Messages`: lists, describes and retries messages through the leaders of their regions.

use crate::{
    access::signed,
    admin::{
        agents::{may_see, readable},
        cluster::time_for,
        finished, log_lines, redact,
        region_questions::{Position, bounded, listing, region_deadline},
        senders::name_partitions,
        series,
    },
    caller::{Caller, caller_without_key},
    grpc::{complete, headers::check_idempotency_key},
    who::Who,
};
use afdg_catalog_client::CatalogClient;
use afdg_proto::{
    pb::{
        admin::{
            CompletePromiseRequest, CompletePromiseResponse, DescribeMessageRequest, DescribeMessageResponse,
            GetSeriesRequest, GetSeriesResponse, ListFinishedMessagesRequest, ListFinishedMessagesResponse,
            ListLogLinesRequest, ListLogLinesResponse, ListMessagesRequest, ListMessagesResponse,
            MessageState, MessageSummary, RetryMessageRequest, RetryMessageResponse, SaveMessageRequest,
            SaveMessageResponse, complete_promise_request, describe_message_request::Message as Named,
            messages_server::Messages,
        },
        internal::{self, RecordActionRequest, record_action_request::Action},
        v1::{CompleteRequest, complete_request},
    },
    shifts::slots_to_wire,
    status::of_call_error,
};
use afdg_region_client::RegionClient;
use afdg_router::{Router, ask_slots, change_at_slot_leader, own_id};
use afdg_types::{
    AgentRef, CallError, Feature, GridError, MessageId, MessageIdKind, Reason, RegionId, SLOTS, Slot,
    SlotSet, apps::Apps, limits::LIST_MESSAGES_MAX, steps::PromiseId, topics::is_system_type,
};
use bytes::Bytes;
use futures::StreamExt;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

const PAGE_SIZE_DEFAULT: u32 = 100;

pub(crate) struct MessagesAdmin {
    pub(crate) catalog: CatalogClient,
    pub(crate) router: Router,
    pub(crate) caller: Caller,
}

#[tonic::async_trait]
impl Messages for MessagesAdmin {
    async fn list_messages(
        &self,
        request: Request<ListMessagesRequest>,
    ) -> Result<Response<ListMessagesResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let caller = self.caller.of(request.extensions());
        let page = self.list(&caller, request.into_inner(), until).await.map_err(to_status)?;
        Ok(Response::new(self.as_seen_by(&caller, page)))
    }

    async fn list_finished_messages(
        &self,
        request: Request<ListFinishedMessagesRequest>,
    ) -> Result<Response<ListFinishedMessagesResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let caller = self.caller.of(request.extensions());
        let page = self.list_finished(&caller, request.into_inner(), until).await.map_err(to_status)?;
        let ListMessagesResponse { messages, next_page_token, silent_regions } =
            self.as_seen_by(&caller, page);
        Ok(Response::new(ListFinishedMessagesResponse { messages, next_page_token, silent_regions }))
    }

    async fn save_message(
        &self,
        request: Request<SaveMessageRequest>,
    ) -> Result<Response<SaveMessageResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let caller = self.caller.of(request.extensions());
        let SaveMessageRequest { agent, message_id } = request.into_inner();
        let request = DescribeMessageRequest {
            agent,
            message: Some(Named::MessageId(message_id)),
            ..Default::default()
        };
        let saved = async {
            let found = self.describe(&caller, request, until).await?.message.unwrap_or_default();
            let id = parse_id(&found.message_id)?;
            let agent = parse_agent(&found.agent)
                .map_err(|_| not_found(format!("the message {id} has ended"), &found.message_id))?;
            finished::save(&self.router, &agent, id, until).await
        };
        Ok(Response::new(SaveMessageResponse { text: saved.await.map_err(to_status)? }))
    }

    async fn complete_promise(
        &self,
        request: Request<CompletePromiseRequest>,
    ) -> Result<Response<CompletePromiseResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let caller = self.caller.of(request.extensions());
        let request = signed(request, |request| &mut request.actor);
        self.complete(&caller, request, until).await.map_err(|error| of_call_error(&error, ""))?;
        Ok(Response::new(CompletePromiseResponse {}))
    }

    async fn describe_message(
        &self,
        request: Request<DescribeMessageRequest>,
    ) -> Result<Response<DescribeMessageResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let caller = self.caller.of(request.extensions());
        let mut response = self.describe(&caller, request.into_inner(), until).await.map_err(to_status)?;
        let senders = response.message.iter_mut().map(|message| &mut message.sender);
        name_partitions(&self.router.routes().topics, senders);
        name_release(&self.router.routes().apps, &mut response);
        if !caller.access.may_observe(&caller.who) {
            let agent = response.message.as_ref().map_or("", |message| &message.agent);
            let may_complete = caller.access.may_complete(&caller.who, agent);
            redact::description(&mut response, |name| may_see(&caller, name), may_complete);
        }
        Ok(Response::new(response))
    }

    async fn retry_message(
        &self,
        request: Request<RetryMessageRequest>,
    ) -> Result<Response<RetryMessageResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let request = signed(request, |request| &mut request.actor);
        self.retry(request, until).await.map(Response::new).map_err(to_status)
    }

    async fn list_log_lines(
        &self,
        request: Request<ListLogLinesRequest>,
    ) -> Result<Response<ListLogLinesResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let (who, access) = (Who::of_request(request.extensions()), &self.caller.access);
        let allowed = match request.get_ref() {
            // Otherwise, the error for an unknown type would tell which ones exist.
            ListLogLinesRequest { app, r#type, .. } if !app.is_empty() && r#type.is_empty() => {
                access.check_know_app(&who, app)
            }
            _ => access.check_observe(&who),
        };
        allowed.map_err(|error| to_status(error.into()))?;
        self.check_type(&request.get_ref().r#type, until).await.map_err(to_status)?;
        log_lines::list(&self.router, request.into_inner(), until).await.map(Response::new).map_err(to_status)
    }

    async fn get_series(
        &self,
        request: Request<GetSeriesRequest>,
    ) -> Result<Response<GetSeriesResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let agent_type = request.into_inner().r#type;
        self.check_type(&agent_type, until).await.map_err(to_status)?;
        Ok(Response::new(series::get(&self.router, &agent_type, until).await))
    }
}

impl MessagesAdmin {
    fn as_seen_by(&self, caller: &Caller, mut page: ListMessagesResponse) -> ListMessagesResponse {
        let senders = page.messages.iter_mut().map(|message| &mut message.sender);
        name_partitions(&self.router.routes().topics, senders);
        if !caller.access.may_observe(&caller.who) {
            for message in &mut page.messages {
                redact::summary(message, |name| may_see(caller, name));
            }
        }
        page
    }

    async fn list_finished(
        &self,
        caller: &Caller,
        request: ListFinishedMessagesRequest,
        until: Instant,
    ) -> Result<ListMessagesResponse, CallError> {
        let agent = permitted_agent(caller, &request.agent)?;
        let page_size = bounded("page_size", request.page_size, PAGE_SIZE_DEFAULT, LIST_MESSAGES_MAX)?;
        if ![MessageState::Unspecified, MessageState::Succeeded, MessageState::Failed]
            .map(i32::from)
            .contains(&request.state)
        {
            let text = "a finished message has either succeeded or failed";
            return Err(GridError::new(Reason::InvalidRequest, text).with("field", "state").into());
        }
        if caller.access.may_observe(&caller.who) {
            self.check_type(&request.r#type, until).await?;
        }
        self.check_type(agent.as_ref().map_or("", AgentRef::agent_type), until).await?;
        // A position contains a message's id.
        let tokens = &caller.access.page_tokens;
        let filter = ListFinishedMessagesRequest {
            page_size,
            page_token: tokens.open(&request.page_token)?,
            ..request
        };
        let page = finished::list(&self.router, agent.as_ref(), filter, until).await?;
        Ok(ListMessagesResponse { next_page_token: tokens.seal(page.next_page_token)?, ..page })
    }

    async fn complete(
        &self,
        caller: &Caller,
        request: CompletePromiseRequest,
        until: Instant,
    ) -> Result<(), CallError> {
        let CompletePromiseRequest { promise, result, actor, reason } = request;
        let (action, result) = match result {
            Some(complete_promise_request::Result::Rejection(text)) => {
                (Action::RejectPromises, Some(complete_request::Result::Rejection(text)))
            }
            Some(complete_promise_request::Result::ValueJson(json)) => {
                (Action::CompletePromises, Some(complete_request::Result::ValueJson(json)))
            }
            None => (Action::CompletePromises, None),
        };
        let PromiseId { agent, message_id, number } = promise.parse()?;
        let message = complete::message_of(
            caller,
            CompleteRequest { promise, result },
            Some(actor.as_str().into()),
            until,
        )?;
        // The audit log comes first, so that nothing is completed without a record.
        let record = RecordActionRequest {
            actor,
            reason: if reason.trim().is_empty() { "none given".to_owned() } else { reason },
            action: action.into(),
            count: 1,
            first: format!("number {number} of the message {message_id} to {agent}"),
            filter: String::new(),
            command: None,
        };
        self.catalog.record_action(record, until.saturating_duration_since(Instant::now())).await?;
        complete::send(caller, message).await
    }

    async fn list(
        &self,
        caller: &Caller,
        request: ListMessagesRequest,
        until: Instant,
    ) -> Result<ListMessagesResponse, CallError> {
        let agent = permitted_agent(caller, &request.agent)?;
        let wanted = bounded("page_size", request.page_size, PAGE_SIZE_DEFAULT, LIST_MESSAGES_MAX)?;
        let filter = ListMessagesRequest {
            states: listed_states(&request.states)?,
            page_token: String::new(),
            ..request.clone()
        };
        if caller.access.may_observe(&caller.who) {
            self.check_type(&request.r#type, until).await?;
        }
        // A position can contain a message's id.
        let tokens = &caller.access.page_tokens;
        let mut token = tokens.open(&request.page_token)?;
        if let Some(agent) = &agent {
            self.check_type(agent.agent_type(), until).await?;
            if token.is_empty() {
                let start = Position { slot: Slot::of(agent), after: Bytes::new() };
                token = Position::token(Some(start));
            }
        }
        let is_of_agent = agent.is_some();
        let ask = |node: RegionClient, time, region: RegionId, Position { slot, after: from }, page_size| {
            let list = Some(ListMessagesRequest { page_size, ..filter.clone() });
            let ask =
                internal::ListMessagesRequest { region: region.0, list, from, first_slot: slot.0.into() };
            async move {
                let page = node.list_messages(ask, time).await?;
                let is_last = is_of_agent && page.next.is_empty();
                Ok((page.messages, page.next, Some(if is_last { SLOTS.into() } else { page.next_slot })))
            }
        };
        let (messages, next, silent_regions) = match listing(&self.router, &token, wanted, until, ask).await {
            Ok((messages, next)) => (messages, next, Vec::new()),
            Err(error) => match after_silent_region(&error).filter(|_| !is_of_agent) {
                Some((region, next)) => (Vec::new(), next, vec![region]),
                None => return Err(error),
            },
        };
        Ok(ListMessagesResponse { messages, next_page_token: tokens.seal(next)?, silent_regions })
    }

    async fn describe(
        &self,
        caller: &Caller,
        request: DescribeMessageRequest,
        until: Instant,
    ) -> Result<DescribeMessageResponse, CallError> {
        let agent = permitted_agent(caller, &request.agent)?;
        let is_by_key = matches!(request.message, Some(Named::IdempotencyKey(_)));
        if !is_by_key && !request.caller.is_empty() {
            return Err(caller_without_key().into());
        }
        let named = message_id(agent.as_ref(), request.message)?;
        let id = match &agent {
            Some(agent) if is_by_key && self.router.routes().has(Feature::KeysPerCaller) => {
                own_id(named, agent, Some(&caller.user_of_key(&request.caller)?))
            }
            _ => named,
        };
        // A key that was first used before the cluster's upgrade has its shared id.
        for id in std::iter::once(id).chain((named != id).then_some(named)) {
            if let Some(found) = find(&self.router, agent.as_ref(), (id, request.ended_ms), until).await? {
                return Ok(found);
            }
        }
        // A send of an agent may still be in its sender's region.
        if let Some(agent) = &agent
            && id.kind() == MessageIdKind::Derived
            && caller.access.may_observe(&caller.who)
            && let Some(found) = find(&self.router, None, (id, 0), until).await?
            && found
                .message
                .as_ref()
                .is_some_and(|found| [&*found.agent, &*found.receiver].contains(&agent.as_str()))
        {
            return Ok(found);
        }
        Err(not_known(agent.as_ref(), id).into())
    }

    async fn retry(
        &self,
        request: RetryMessageRequest,
        until: Instant,
    ) -> Result<RetryMessageResponse, CallError> {
        let RetryMessageRequest { agent, message_id, actor, reason } = request;
        let (agent, id) = (parse_agent(&agent)?, parse_id(&message_id)?);
        let found = find(&self.router, Some(&agent), (id, 0), until).await?;
        let found = found.ok_or_else(|| not_known(Some(&agent), id))?;
        check_retrying(&found.message.unwrap_or_default(), &found.letter)?;
        // The audit log comes first, so that nothing is retried without a record.
        let record = RecordActionRequest {
            actor,
            reason,
            action: Action::RetryMessages.into(),
            count: 1,
            first: format!("{id} to {agent}"),
            filter: String::new(),
            command: None,
        };
        self.catalog.record_action(record, until.saturating_duration_since(Instant::now())).await?;
        let ask = |node: RegionClient, time, region: RegionId| {
            let message_id = Bytes::copy_from_slice(id.as_bytes());
            let ask =
                internal::RetryMessageRequest { region: region.0, agent: agent.to_string(), message_id };
            async move { node.retry_message(ask, time).await }
        };
        Ok(change_at_slot_leader(&self.router, Slot::of(&agent), until, ask).await?.answer)
    }

    /// Fails for a type that does not exist, which would otherwise look like one without messages.
    async fn check_type(&self, agent_type: &str, until: Instant) -> Result<(), CallError> {
        if !agent_type.is_empty() && !is_system_type(agent_type) {
            self.router.agent_type(agent_type, until).await?;
        }
        Ok(())
    }
}

/// Adds the app if the version that a node has reported is a kept release, and otherwise removes that number.
fn name_release(apps: &Apps, found: &mut DescribeMessageResponse) {
    let agent_type =
        found.message.as_ref().and_then(|message| message.agent.split('/').next()).unwrap_or_default();
    let release =
        apps.owner_of(agent_type).and_then(|app| apps.by_name.get(app)?.releases.get(&found.release));
    (found.app, found.release) =
        release.map(|release| (release.app.clone(), release.number)).unwrap_or_default();
}

/// Asks the agent's region for a message, or all regions. Fails if none has found it and one has not answered.
async fn find(
    router: &Router,
    agent: Option<&AgentRef>,
    (id, ended_ms): (MessageId, u64),
    until: Instant,
) -> Result<Option<DescribeMessageResponse>, CallError> {
    let ask = |node: RegionClient, time, region: RegionId, slots: SlotSet| {
        let ask = internal::DescribeMessageRequest {
            region: region.0,
            agent: agent.map(AgentRef::to_string).unwrap_or_default(),
            message_id: Bytes::copy_from_slice(id.as_bytes()),
            slots: slots_to_wire(&slots),
            ended_ms,
        };
        async move { node.describe_message(ask, time).await }
    };
    let slots = agent.map_or_else(SlotSet::all, |agent| Slot::of(agent).into());
    let mut parts = ask_slots(router, &slots, move || region_deadline(until), &ask);
    let (mut at_sender, mut failure) = (None, None);
    while let Some(part) = parts.next().await {
        match part.answer.map(|(_, answer)| (answer.found, answer.is_at_sender)) {
            Ok((Some(found), false)) => return Ok(Some(found)),
            Ok((found, _)) => at_sender = at_sender.or(found),
            Err(error) => failure = Some(error),
        }
    }
    match (at_sender, failure) {
        (None, Some(error)) => Err(error),
        (found, _) => Ok(found),
    }
}

/// Returns the agent that a request names. Only observers may ask about all agents, or about internal ones.
fn permitted_agent(caller: &Caller, agent: &str) -> Result<Option<AgentRef>, GridError> {
    if agent.is_empty() {
        return caller.access.check_observe(&caller.who).map(|()| None);
    }
    match caller.access.may_observe(&caller.who) {
        true => parse_agent(agent).map(Some),
        false => readable(caller, agent).map(Some),
    }
}

fn message_id(agent: Option<&AgentRef>, named: Option<Named>) -> Result<MessageId, GridError> {
    match (named, agent) {
        (Some(Named::MessageId(id)), _) => parse_id(&id),
        (Some(Named::IdempotencyKey(key)), Some(agent)) => {
            Ok(MessageId::from_idempotency_key(agent, check_idempotency_key(&key)?))
        }
        (Some(Named::IdempotencyKey(_)), None) => {
            Err(GridError::malformed("agent", "an idempotency key belongs to one agent; name the agent too"))
        }
        (None, _) => {
            Err(GridError::malformed("message_id", "the message's id or its idempotency key is missing"))
        }
    }
}

/// Checks the states of a filter, and removes repetitions.
fn listed_states(states: &[i32]) -> Result<Vec<i32>, GridError> {
    use MessageState::{Delayed, Queued, Retrying, Running, Stuck, Waiting};
    let listed = [Queued, Running, Waiting, Delayed, Retrying, Stuck].map(i32::from);
    if !states.iter().all(|state| listed.contains(state)) {
        let text = "only unfinished messages are listed: queued, running, waiting, delayed, retrying and stuck ones; \
                    for dead letters, run 'afdg dead-letter list'";
        return Err(GridError::new(Reason::InvalidRequest, text).with("field", "states"));
    }
    Ok(listed.into_iter().filter(|state| states.contains(state)).collect())
}

/// Fails unless the message is in backoff. `letter` is its name as a dead letter or stuck turn.
fn check_retrying(message: &MessageSummary, letter: &str) -> Result<(), GridError> {
    let instead = match message.state() {
        MessageState::Retrying if message.action.is_empty() => return Ok(()),
        MessageState::Retrying => format!("its action '{}' follows its own retry policy", message.action),
        MessageState::Dead => format!("it is a dead letter; run 'afdg dead-letter retry {letter}'"),
        MessageState::Stuck => format!("its turn is stuck; run 'afdg stuck-turn retry {letter}'"),
        MessageState::Waiting => "its handler waits for a promise, or sleeps".to_owned(),
        MessageState::Delayed => "it is a delayed send that is not due yet".to_owned(),
        MessageState::Succeeded | MessageState::Failed => "it has ended".to_owned(),
        MessageState::Running => "it is running".to_owned(),
        MessageState::Queued | MessageState::Unspecified => "it is queued already".to_owned(),
    };
    let text = format!("the message {} does not wait for another attempt: {instead}", message.message_id);
    Err(not_found(text, &message.message_id))
}

/// Returns the region that has not answered a [`listing`], and the token of the page after it.
fn after_silent_region(error: &CallError) -> Option<(u64, String)> {
    let CallError::Grid(error) = error else { return None };
    Some((error.metadata.get("silent_region")?.parse().ok()?, error.metadata.get("next_page_token")?.clone()))
}

fn not_known(agent: Option<&AgentRef>, id: MessageId) -> GridError {
    let to = agent.map(|agent| format!(" to {agent}")).unwrap_or_default();
    let text =
        format!("no message {id}{to} is known: it was not sent, or it has ended and its id has expired");
    not_found(text, &id.to_string())
}

fn not_found(text: String, id: &str) -> GridError {
    GridError::new(Reason::NotFound, text).with("resource_type", "message").with("resource_name", id)
}

fn parse_agent(text: &str) -> Result<AgentRef, GridError> {
    text.parse().map_err(|error| GridError::malformed("agent", error))
}

fn parse_id(text: &str) -> Result<MessageId, GridError> {
    text.parse().map_err(|error| GridError::malformed("message_id", error))
}

fn to_status(error: CallError) -> Status {
    of_call_error(&error, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idempotency_key_needs_its_agent() {
        let agent: AgentRef = "a.B/c".parse().unwrap();
        let id = MessageId::from_idempotency_key(&agent, "booking-17");
        let key = |key: &str| Some(Named::IdempotencyKey(key.to_owned()));
        assert_eq!(message_id(Some(&agent), key("booking-17")), Ok(id));
        assert_eq!(message_id(None, Some(Named::MessageId(id.to_string()))), Ok(id));
        for (agent, named, field) in [
            (None, key("booking-17"), "agent"),
            (Some(&agent), key(""), "idempotency_key"),
            (Some(&agent), None, "message_id"),
            (None, Some(Named::MessageId("17".to_owned())), "message_id"),
        ] {
            assert_eq!(message_id(agent, named).unwrap_err().metadata["field"], field);
        }
    }

    #[test]
    fn only_unfinished_states_are_listed() {
        let (waiting, dead) = (i32::from(MessageState::Waiting), i32::from(MessageState::Dead));
        assert_eq!(listed_states(&[waiting, waiting]), Ok(vec![waiting]));
        assert_eq!(listed_states(&[]), Ok(Vec::new()));
        assert!([dead, 0, 99].iter().all(|state| listed_states(&[waiting, *state]).is_err()));
    }

    #[test]
    fn a_refused_retry_names_the_command_for_a_dead_letter() {
        let check = |state: MessageState| {
            check_retrying(&MessageSummary { state: state.into(), ..Default::default() }, "17@a.B/c")
        };
        assert_eq!(check(MessageState::Retrying), Ok(()));
        assert_eq!(check(MessageState::Waiting).unwrap_err().reason, Reason::NotFound);
        assert!(
            check(MessageState::Dead).unwrap_err().message.ends_with("'afdg dead-letter retry 17@a.B/c'")
        );
    }
}
