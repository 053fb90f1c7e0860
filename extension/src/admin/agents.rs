//! `afdg.admin.v1.Agents`: reads agents' data through the leaders of their regions.

use crate::{
    access::signed,
    admin::{
        activity, blocked_agents,
        bulk_calls::call_each,
        cluster::{time_for, with_versions},
        inspection, redact,
        region_questions::{Position, bounded, listing},
        search, senders,
    },
    caller::Caller,
    grpc::key_field,
};
use afdg_catalog_client::CatalogClient;
use afdg_proto::{
    pb::{
        admin::{
            CancelMessagesRequest, CancelMessagesResponse, DeleteAgentsRequest, DeleteAgentsResponse,
            GetActivityRequest, GetActivityResponse, InspectAgentRequest, InspectAgentResponse,
            InspectTypeRequest, InspectTypeResponse, ListAgentsRequest, ListAgentsResponse,
            ListBlockedAgentsRequest, ListBlockedAgentsResponse, ListHistoryRequest, ListHistoryResponse,
            NotDeleted, PurgeDeletedRequest, PurgeDeletedResponse, SearchAgentsRequest, SearchAgentsResponse,
            agents_server::Agents,
        },
        internal::{self, RecordActionRequest, record_action_request::Action},
    },
    status::{of_call_error, of_grid_error},
};
use afdg_region_client::RegionClient;
use afdg_router::{Router, change_at_slot_leader, unknown_type};
use afdg_types::{
    AgentRef, CallError, DELETE_METHOD, GridError, MessageId, MessageIdError, Reason, RegionId, Slot,
    limits::{CANCEL_MESSAGES_MAX, LIST_AGENTS_MAX},
    topics::is_system_type,
};
use bytes::Bytes;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

const PAGE_SIZE_DEFAULT: u32 = 100;

const SAMPLED_AGENTS_DEFAULT: u32 = 1_000;
const SAMPLED_AGENTS_MAX: u32 = 10_000;

pub(crate) struct AgentsAdmin {
    pub(crate) catalog: CatalogClient,
    pub(crate) router: Router,
    pub(crate) caller: Caller,
}

#[tonic::async_trait]
impl Agents for AgentsAdmin {
    async fn list_agents(
        &self,
        request: Request<ListAgentsRequest>,
    ) -> Result<Response<ListAgentsResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let caller = self.caller.of(request.extensions());
        let response = self.list(&caller, request.into_inner(), until).await;
        response.map(Response::new).map_err(|error| of_call_error(&error, ""))
    }

    async fn inspect_agent(
        &self,
        request: Request<InspectAgentRequest>,
    ) -> Result<Response<InspectAgentResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let caller = self.caller.of(request.extensions());
        let request = request.into_inner();
        let agent = readable(&caller, &request.agent).map_err(|error| of_grid_error(&error))?;
        let may_complete = caller.access.may_complete(&caller.who, agent.as_str());
        let response =
            inspection::inspect(&self.router, &caller.access.page_tokens, agent, request, until).await;
        let mut response = response.map_err(|error| of_call_error(&error, ""))?;
        self.name_partitions(senders::of_inspection(&mut response));
        if !caller.access.may_observe(&caller.who) {
            redact::inspection(&mut response, |name| may_see(&caller, name), may_complete);
        }
        Ok(Response::new(response))
    }

    async fn list_history(
        &self,
        request: Request<ListHistoryRequest>,
    ) -> Result<Response<ListHistoryResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let caller = self.caller.of(request.extensions());
        let agent = readable(&caller, &request.get_ref().agent).map_err(|error| of_grid_error(&error))?;
        let mut response = activity::history(&self.router, &agent, until)
            .await
            .map_err(|error| of_call_error(&error, ""))?;
        self.name_partitions(response.messages.iter_mut().map(|message| &mut message.sender));
        if !caller.access.may_observe(&caller.who) {
            redact::history(&mut response.messages, |name| may_see(&caller, name));
        }
        Ok(Response::new(response))
    }

    async fn get_activity(
        &self,
        request: Request<GetActivityRequest>,
    ) -> Result<Response<GetActivityResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let response = activity::get(&self.router, request.into_inner(), until).await;
        let mut response = response.map_err(|error| of_call_error(&error, ""))?;
        self.name_partitions(response.errors.iter_mut().map(|error| &mut error.sender));
        Ok(Response::new(response))
    }

    async fn search_agents(
        &self,
        request: Request<SearchAgentsRequest>,
    ) -> Result<Response<SearchAgentsResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let response = search::page(&self.router, request.into_inner(), until).await;
        response.map(Response::new).map_err(|error| of_call_error(&error, ""))
    }

    async fn inspect_type(
        &self,
        request: Request<InspectTypeRequest>,
    ) -> Result<Response<InspectTypeResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let response = self.sample(request.into_inner(), until).await;
        response.map(Response::new).map_err(|error| of_call_error(&error, ""))
    }

    async fn list_blocked_agents(
        &self,
        request: Request<ListBlockedAgentsRequest>,
    ) -> Result<Response<ListBlockedAgentsResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let response = blocked_agents::list(&self.router, request.into_inner(), until).await;
        let mut response = response.map_err(|error| of_call_error(&error, ""))?;
        let turns = response.agents.iter_mut().filter_map(|agent| agent.turn.as_mut());
        self.name_partitions(turns.map(|turn| &mut turn.sender));
        Ok(Response::new(response))
    }

    async fn cancel_messages(
        &self,
        request: Request<CancelMessagesRequest>,
    ) -> Result<Response<CancelMessagesResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let request = signed(request, |request| &mut request.actor);
        let response = self.cancel(request, until).await;
        response.map(Response::new).map_err(|error| of_call_error(&error, ""))
    }

    async fn delete_agents(
        &self,
        request: Request<DeleteAgentsRequest>,
    ) -> Result<Response<DeleteAgentsResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let request = signed(request, |request| &mut request.actor);
        let response = self.delete(request, until).await;
        response.map(Response::new).map_err(|error| of_call_error(&error, ""))
    }

    async fn purge_deleted(
        &self,
        request: Request<PurgeDeletedRequest>,
    ) -> Result<Response<PurgeDeletedResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let request = signed(request, |request| &mut request.actor);
        let response = super::purge::advance(&self.router, &self.catalog, request, until).await;
        response.map(Response::new).map_err(|error| of_call_error(&error, ""))
    }
}

impl AgentsAdmin {
    /// Returns a page of the agents that the caller may list. Others count towards the size of the page, so it may be
    /// empty although more pages follow.
    async fn list(
        &self,
        caller: &Caller,
        request: ListAgentsRequest,
        until: Instant,
    ) -> Result<ListAgentsResponse, CallError> {
        caller.access.check_any(&caller.who, &request.r#type)?;
        if is_system_type(&request.r#type) {
            return Err(unknown_type(&request.r#type).into());
        }
        let page_token = caller.access.page_tokens.open(&request.page_token)?;
        let wanted = bounded("page_size", request.page_size, PAGE_SIZE_DEFAULT, LIST_AGENTS_MAX)?;
        let r#type = request.r#type;
        let ask = |node: RegionClient, time, region: RegionId, Position { slot, after }, limit| {
            let (r#type, first_slot) = (r#type.clone(), Some(slot.0.into()));
            let ask = internal::ListAgentsRequest { region: region.0, r#type, after, limit, first_slot };
            async move {
                let mut page = node.list_agents(ask, time).await?;
                // Enforces the limit even if the node returns more.
                page.agents.truncate(limit as usize);
                Ok((page.agents, page.last, page.next_slot))
            }
        };
        let (agents, next_page_token) = listing(&self.router, &page_token, wanted, until, ask).await?;
        let agents = agents.into_iter().filter(|agent| caller.access.may_see(&caller.who, agent)).collect();
        let next_page_token = caller.access.page_tokens.seal(next_page_token)?;
        Ok(ListAgentsResponse { agents, next_page_token })
    }

    async fn sample(
        &self,
        request: InspectTypeRequest,
        until: Instant,
    ) -> Result<InspectTypeResponse, CallError> {
        let agents = bounded("agents", request.agents, SAMPLED_AGENTS_DEFAULT, SAMPLED_AGENTS_MAX)?;
        let known = self.router.agent_type(&request.r#type, until).await?;
        let items = self.router.sample_items(&known.name, agents, until).await?;
        let (workflows, workflows_too_large) = self.router.sample_workflows(&known.name, None, until).await?;
        Ok(InspectTypeResponse {
            workflows,
            workflows_too_large,
            r#type: Some(with_versions(known.as_ref().into(), &self.router.routes())),
            items,
        })
    }

    async fn cancel(
        &self,
        request: CancelMessagesRequest,
        until: Instant,
    ) -> Result<CancelMessagesResponse, CallError> {
        let CancelMessagesRequest { agent, waiting, message_ids, dry_run, actor, reason } = request;
        let agent = key_field::parse_agent(&agent)?;
        let ids: Result<Vec<MessageId>, _> = message_ids.iter().map(|id| id.parse()).collect();
        let ids = ids.map_err(|error: MessageIdError| GridError::malformed("message_ids", error))?;
        if ids.len() > CANCEL_MESSAGES_MAX {
            let text = format!("{} messages are more than {CANCEL_MESSAGES_MAX} at once", ids.len());
            return Err(GridError::malformed("message_ids", text).into());
        }
        let ask = async |message_ids: Vec<Bytes>, dry_run| {
            let ask = |node: RegionClient, time, region: RegionId| {
                let (agent, message_ids) = (agent.to_string(), message_ids.clone());
                let ask = internal::CancelMessagesRequest {
                    region: region.0,
                    agent,
                    message_ids,
                    waiting,
                    dry_run,
                };
                async move { node.cancel_messages(ask, time).await }
            };
            Ok::<_, CallError>(
                change_at_slot_leader(&self.router, Slot::of(&agent), until, ask).await?.answer,
            )
        };
        let wanted = ids.iter().map(|id| Bytes::copy_from_slice(id.as_bytes())).collect();
        let mut found = ask(wanted, true).await?;
        if !dry_run {
            // The audit log comes first, so that nothing is cancelled without a record.
            let what = match (ids.is_empty(), waiting) {
                (false, _) => "selected messages",
                (true, true) => "waiting messages",
                (true, false) => "the current turn",
            };
            let record = RecordActionRequest {
                actor,
                reason,
                action: Action::CancelMessages.into(),
                count: found.messages.len() as u32,
                first: agent.to_string(),
                filter: what.to_owned(),
                command: None,
            };
            self.catalog.record_action(record, until.saturating_duration_since(Instant::now())).await?;
            let ids: Vec<_> = found.messages.iter().map(|message| message.message_id.clone()).collect();
            let cancelled = if ids.is_empty() { Vec::new() } else { ask(ids, false).await?.messages };
            let is_cancelled = |id: &Bytes| cancelled.iter().any(|message| message.message_id == *id);
            found.messages.retain(|message| is_cancelled(&message.message_id));
        }
        let mut messages: Vec<_> = found.messages.into_iter().map(blocked_agents::queued).collect();
        self.name_partitions(messages.iter_mut().map(|message| &mut message.sender));
        Ok(CancelMessagesResponse { messages, more: found.more })
    }

    async fn delete(
        &self,
        request: DeleteAgentsRequest,
        until: Instant,
    ) -> Result<DeleteAgentsResponse, CallError> {
        let DeleteAgentsRequest { agents, actor, reason, filter, command } = request;
        if agents.len() > LIST_AGENTS_MAX as usize {
            let text = format!("{} agents are more than {LIST_AGENTS_MAX} at once", agents.len());
            return Err(GridError::new(Reason::InvalidRequest, text).with("field", "agents").into());
        }
        let agents: Result<Vec<AgentRef>, _> =
            agents.iter().map(|agent| key_field::parse_agent(agent)).collect();
        let agents = agents?;
        let Some(first) = agents.first() else { return Ok(DeleteAgentsResponse::default()) };
        let record = RecordActionRequest {
            actor,
            reason,
            action: Action::DeleteAgents.into(),
            count: agents.len() as u32,
            first: first.to_string(),
            filter,
            command,
        };
        self.catalog.record_action(record, until.saturating_duration_since(Instant::now())).await?;
        let count = agents.len();
        let requests = agents.into_iter().map(|agent| (agent, Bytes::new())).collect();
        let failures = call_each(&self.router, DELETE_METHOD, requests, until).await;
        let failures: Vec<_> =
            failures.into_iter().map(|(agent, error)| NotDeleted { agent, error }).collect();
        Ok(DeleteAgentsResponse { deleted: (count - failures.len()) as u32, failures })
    }

    fn name_partitions<'a>(&self, names: impl IntoIterator<Item = &'a mut String>) {
        senders::name_partitions(&self.router.routes().topics, names);
    }
}

/// Returns `true` if the caller may know an agent, or the topic of a partition that has sent a message.
pub(super) fn may_see(caller: &Caller, name: &str) -> bool {
    match senders::topic_of(name) {
        Some(topic) => caller.access.may_know_topic(&caller.who, topic),
        None => caller.access.may_see(&caller.who, name),
    }
}

/// Parses the name of an agent, and checks that the caller may read its data.
pub(super) fn readable(caller: &Caller, agent: &str) -> Result<AgentRef, GridError> {
    let agent = key_field::parse_agent(agent)?;
    caller.access.check_read(&caller.who, agent.as_str())?;
    caller.access.count_read(&caller.who, agent.as_str(), "")?;
    Ok(agent)
}
