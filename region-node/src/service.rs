//! The gRPC service for extensions and other nodes. Decodes requests, passes them to their regions, and
//! encodes the results.

use crate::{
    dead_letters, history, inspect, messages,
    owned::Owned,
    partitions,
    questions::{self, Paged},
    region::{NodeContext, Outgoing, RegionHandle, ReplyTo, not_leader},
    regions::Regions,
    restore,
    scatter::{self, Scatters},
    schedules, search,
    snapshots::Snapshots,
    type_check,
};
use afdg_proto::{
    origin,
    pb::admin::{ListHistoryResponse, ReadSnapshotRequest, ReadSnapshotResponse},
    pb::internal::{
        AwaitRoutesRequest, AwaitRoutesResponse, CancelMessagesRequest, CancelMessagesResponse,
        CancelSchedulesRequest, CancelSchedulesResponse, ChangeSnapshotRequest, ChangeSnapshotResponse,
        FindMessageRequest, FindMessageResponse, ForwardFrame, Forwarded, GetActivityRequest,
        InspectAgentRequest, InspectAgentResponse, ListAgentsRequest, ListAgentsResponse,
        ListBlockedAgentsRequest, ListBlockedAgentsResponse, ListDeadLettersRequest, ListDeadLettersResponse,
        ListHistoryRequest, ListSchedulesRequest, ListSchedulesResponse, OfferLeadershipRequest,
        OfferLeadershipResponse, OutcomeFrame, ReadEntityRequest, ReadEntityResponse, ReadPartitionsRequest,
        ReadPartitionsResponse, ReceiveShiftRequest, ReceiveShiftResponse, RegionActivityResponse,
        RestoreRegionRequest, RestoreRegionResponse, SampleItemsRequest, SampleItemsResponse, ScatterRequest,
        ScatterResponse, ScatterStart, SearchAgentsRequest, SearchAgentsResponse, SettleDeadLettersRequest,
        SettleDeadLettersResponse, TransferLeaderRequest, TransferLeaderResponse,
        region_node_server::RegionNode,
    },
    purpose,
    status::of_grid_error,
    versions::versions_to_wire,
};
use afdg_region_leader::{Arrival, Attach, Caller, Input, Signal};
use afdg_region_machine::table::replies;
use afdg_runtime::Hop;
use afdg_types::{
    AgentRef, Control, GridError, MessageId, Purpose, Reason, RegionId, RequestDigest, Rows, limits,
};
use futures::{Stream, StreamExt};
use std::{pin::Pin, sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, mpsc},
    time::Instant,
};
use tonic::{Request, Response, Status, Streaming};

/// Maximum number of messages of one connection whose outcomes have not been written yet. At this limit, the
/// node stops reading from the connection.
///
/// Higher than the limit of one region, so that a blocked region does not block messages to other regions.
const CONNECTION_MESSAGES_MAX: usize = 4 * limits::REGION_IN_FLIGHT_MESSAGES_MAX;
/// Maximum number of outcomes in one frame.
const FRAME_OUTCOMES_MAX: usize = 1_024;

pub struct RegionService {
    regions: Regions,
    here: NodeContext,
    scatters: Scatters,
    /// One permit for each page of a search that is being read.
    searches: Arc<Semaphore>,
    snapshots: Snapshots,
}

impl RegionService {
    pub fn new(regions: Regions, here: NodeContext, snapshots: Snapshots) -> Self {
        let searches = Arc::new(Semaphore::new(search::PAGES_AT_ONCE));
        Self { regions, here, scatters: Scatters::default(), searches, snapshots }
    }

    /// Like [`Self::serving`], and confirms the leadership, so that the region's rows are up to date.
    async fn confirmed(&self, region: u64) -> Result<RegionHandle, GridError> {
        let handle = self.serving(region)?;
        handle.confirm_leadership().await?;
        Ok(handle)
    }

    /// Like [`Self::leading`], for requests that need the region's complete data.
    fn serving(&self, region: u64) -> Result<RegionHandle, GridError> {
        let handle = self.leading(region)?;
        if handle.is_restoring.get() { Err(restore::in_progress()) } else { Ok(handle) }
    }

    /// Returns the region's handle if this replica leads, as far as it knows. Otherwise, the error names the
    /// leader if it is known.
    fn leading(&self, region: u64) -> Result<RegionHandle, GridError> {
        let handle = self.regions.get(RegionId(region)).ok_or_else(|| not_here(region))?;
        if handle.status().lead.is_mine {
            return Ok(handle);
        }
        let leader = handle.status().lead.leader.unwrap_or(0);
        Err(GridError::new(Reason::NotLeader, "another replica of the region leads")
            .with("leader_id", leader))
    }

    /// Reads a page of a listing. See [`questions::read_page`].
    async fn page<T: Paged + Send + 'static>(
        &self,
        handle: &RegionHandle,
        first_slot: Option<u32>,
        read: impl FnOnce(&dyn Rows) -> Result<T, GridError> + Send + 'static,
    ) -> Result<T, GridError> {
        let owned = Owned::read(&self.here, &handle.replica)?;
        self.read(move || questions::read_page(owned, first_slot, read)).await
    }

    /// Runs `read` on a thread for blocking work, because it reads many stored rows.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, GridError> + Send + 'static,
    ) -> Result<T, GridError> {
        let found = afdg_runtime::blocking(&self.here.world.threads, read).await;
        found.map_err(|error| GridError::new(Reason::Internal, error.to_string()))?
    }
}

/// Handles a request with `handler`, and converts the result for gRPC.
async fn respond<R, T, F>(request: Request<R>, handler: impl FnOnce(R) -> F) -> Result<Response<T>, Status>
where
    F: Future<Output = Result<T, GridError>>,
{
    handler(request.into_inner()).await.map(Response::new).map_err(to_status)
}

fn to_status(error: GridError) -> Status {
    of_grid_error(&error)
}

fn not_here(region: u64) -> GridError {
    GridError::new(Reason::StaleRoute, format!("this node has no replica of region {region}"))
}

#[tonic::async_trait]
impl RegionNode for RegionService {
    type ForwardStream = Pin<Box<dyn Stream<Item = Result<OutcomeFrame, Status>> + Send>>;

    async fn forward(
        &self,
        request: Request<Streaming<ForwardFrame>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let (outcomes, waiting) = mpsc::unbounded_channel();
        tokio::spawn(receive(self.regions.clone(), self.here.clone(), request.into_inner(), outcomes));
        Ok(Response::new(Box::pin(frames(waiting))))
    }

    async fn list_agents(
        &self,
        request: Request<ListAgentsRequest>,
    ) -> Result<Response<ListAgentsResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            self.page(&handle, request.first_slot, move |rows| inspect::list_agents(rows, &request)).await
        })
        .await
    }

    async fn search_agents(
        &self,
        request: Request<SearchAgentsRequest>,
    ) -> Result<Response<SearchAgentsResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            // The semaphore is never closed. The thread holds the permit, because it continues if the request is cancelled.
            let permit = Arc::clone(&self.searches).acquire_owned().await;
            self.page(&handle, request.first_slot, move |rows| {
                let _permit = permit;
                search::page(rows, request)
            })
            .await
        })
        .await
    }

    async fn list_history(
        &self,
        request: Request<ListHistoryRequest>,
    ) -> Result<Response<ListHistoryResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            let owned = questions::of_agent(&self.here, &handle, &request.agent)?;
            let agent: AgentRef =
                request.agent.parse().map_err(|error| GridError::malformed("agent", error))?;
            let found = handle.history(agent.clone()).await.ok_or_else(not_leader)?;
            self.read(move || {
                questions::confirmed(&owned, history::with_responses(owned.rows(), &agent, found))
            })
            .await
        })
        .await
    }

    async fn get_activity(
        &self,
        request: Request<GetActivityRequest>,
    ) -> Result<Response<RegionActivityResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            let owned = questions::of_slots(&self.here, &handle, &request.slots)?;
            let traffic =
                handle.traffic(request.r#type, request.limit as usize).await.ok_or_else(not_leader)?;
            questions::confirmed(&owned, Ok(history::activity(request.region, traffic, &owned)))
        })
        .await
    }

    async fn await_routes(
        &self,
        request: Request<AwaitRoutesRequest>,
    ) -> Result<Response<AwaitRoutesResponse>, Status> {
        respond(request, |request| async move {
            let mut routes = self.here.router.watch_routes();
            let known = routes.wait_for(|routes| routes.epoch.0 >= request.epoch).await;
            known.map_err(|_| GridError::new(Reason::Draining, "the node is stopping"))?;
            Ok(AwaitRoutesResponse {})
        })
        .await
    }

    async fn read_entity(
        &self,
        request: Request<ReadEntityRequest>,
    ) -> Result<Response<ReadEntityResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            let owned = questions::of_agent(&self.here, &handle, &request.agent)?;
            questions::confirmed(&owned, inspect::read_entity(&handle, &self.here, &request).await)
        })
        .await
    }

    async fn inspect_agent(
        &self,
        request: Request<InspectAgentRequest>,
    ) -> Result<Response<InspectAgentResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            let owned = questions::of_agent(&self.here, &handle, &request.agent)?;
            questions::confirmed(
                &owned,
                inspect::inspect_agent(RegionId(request.region), &handle, &self.here, &request).await,
            )
        })
        .await
    }

    async fn list_blocked_agents(
        &self,
        request: Request<ListBlockedAgentsRequest>,
    ) -> Result<Response<ListBlockedAgentsResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            let owned = questions::of_slots(&self.here, &handle, &request.slots)?;
            questions::confirmed(&owned, inspect::blocked_agents(&handle, &owned, request).await)
        })
        .await
    }

    async fn find_message(
        &self,
        request: Request<FindMessageRequest>,
    ) -> Result<Response<FindMessageResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            let owned = questions::of_slots(&self.here, &handle, &request.slots)?;
            questions::confirmed(&owned, messages::find(&handle, &owned, request).await)
        })
        .await
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.leading(request.region)?;
            if !handle.replica.members().contains(&request.to_node) {
                let text = format!("node id:{} has no replica of region {}", request.to_node, request.region);
                return Err(GridError::new(Reason::InvalidRequest, text).with("field", "to_node"));
            }
            let asked = handle.replica.transfer_leader(request.to_node).await;
            asked.map_err(|error| GridError::new(Reason::NoLeader, error.to_string()))?;
            Ok(TransferLeaderResponse {})
        })
        .await
    }

    async fn list_dead_letters(
        &self,
        request: Request<ListDeadLettersRequest>,
    ) -> Result<Response<ListDeadLettersResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            self.page(&handle, request.first_slot, move |rows| dead_letters::list(rows, &request)).await
        })
        .await
    }

    async fn settle_dead_letters(
        &self,
        request: Request<SettleDeadLettersRequest>,
    ) -> Result<Response<SettleDeadLettersResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            let owned = questions::of_slots(&self.here, &handle, &request.slots)?;
            dead_letters::settle(&handle, &owned, &self.here.world, request).await
        })
        .await
    }

    type ScatterStream = Pin<Box<dyn Stream<Item = Result<ScatterResponse, Status>> + Send>>;

    async fn scatter(
        &self,
        request: Request<Streaming<ScatterRequest>>,
    ) -> Result<Response<Self::ScatterStream>, Status> {
        let permit = self.scatters.enter().map_err(to_status)?;
        let (start, requests) = begun(request.into_inner()).await?;
        let handle = self.serving(start.region).map_err(to_status)?;
        let pages = scatter::pages(handle, self.here.clone(), start, requests, permit);
        let pages = pages.map_err(to_status)?;
        Ok(Response::new(Box::pin(pages.map(|page| page.map_err(to_status)))))
    }

    async fn list_schedules(
        &self,
        request: Request<ListSchedulesRequest>,
    ) -> Result<Response<ListSchedulesResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            self.page(&handle, request.first_slot, move |rows| schedules::list(rows, &request)).await
        })
        .await
    }

    async fn cancel_messages(
        &self,
        request: Request<CancelMessagesRequest>,
    ) -> Result<Response<CancelMessagesResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            let owned = questions::of_agent(&self.here, &handle, &request.agent)?;
            messages::cancel(&handle, &owned, request).await
        })
        .await
    }

    async fn offer_leadership(
        &self,
        request: Request<OfferLeadershipRequest>,
    ) -> Result<Response<OfferLeadershipResponse>, Status> {
        respond(request, |request| async move {
            let has_replica = self.regions.get(RegionId(request.region)).is_some();
            let has_routes = self.here.routes.borrow().cluster_id.is_some();
            if !has_replica
                || !has_routes
                || self.regions.is_stopping()
                || self.here.storage.disk_space.is_short()
            {
                return Err(GridError::new(Reason::NotReady, "this node can't lead the region now"));
            }
            Ok(OfferLeadershipResponse { versions: versions_to_wire(&self.here.hosted.versions) })
        })
        .await
    }

    async fn sample_items(
        &self,
        request: Request<SampleItemsRequest>,
    ) -> Result<Response<SampleItemsResponse>, Status> {
        respond(request, |request| async move {
            let handle =
                self.regions.get(RegionId(request.region)).filter(|handle| handle.replica.is_of_use());
            let handle = handle.ok_or_else(|| not_here(request.region))?;
            let owned = questions::of_slots(&self.here, &handle, &request.slots)?;
            self.read(move || {
                let sample = questions::confirmed(&owned, type_check::sample(owned.rows(), &request))?;
                Ok(SampleItemsResponse { covered: questions::coverage(&owned), ..sample })
            })
            .await
        })
        .await
    }

    async fn change_snapshot(
        &self,
        request: Request<ChangeSnapshotRequest>,
    ) -> Result<Response<ChangeSnapshotResponse>, Status> {
        respond(request, |request| async move {
            self.snapshots.change(&self.here, self.regions.get(RegionId(request.region)), request).await
        })
        .await
    }

    async fn read_snapshot(
        &self,
        request: Request<ReadSnapshotRequest>,
    ) -> Result<Response<ReadSnapshotResponse>, Status> {
        respond(request, |request| self.snapshots.read(&self.here.world.threads, request)).await
    }

    async fn read_partitions(
        &self,
        request: Request<ReadPartitionsRequest>,
    ) -> Result<Response<ReadPartitionsResponse>, Status> {
        respond(request, |request| async move {
            // A deposed leader would take an offset of its successor for one that is out of range.
            let handle = self.confirmed(request.region).await?;
            partitions::read(&self.here, &handle, request).await
        })
        .await
    }

    async fn restore_region(
        &self,
        request: Request<RestoreRegionRequest>,
    ) -> Result<Response<RestoreRegionResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.leading(request.region)?;
            handle.confirm_leadership().await?;
            restore::carry_out(&handle, &self.here, request).await
        })
        .await
    }

    async fn receive_shift(
        &self,
        request: Request<ReceiveShiftRequest>,
    ) -> Result<Response<ReceiveShiftResponse>, Status> {
        respond(request, |request| async move {
            crate::shift::receive(&self.leading(request.region)?, &self.here, &request).await
        })
        .await
    }

    async fn cancel_schedules(
        &self,
        request: Request<CancelSchedulesRequest>,
    ) -> Result<Response<CancelSchedulesResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            let owned = questions::of_slots(&self.here, &handle, &request.slots)?;
            schedules::cancel(&handle, &owned, request).await
        })
        .await
    }
}

/// Timeout for the first message of a scatter's request stream.
const STREAM_BEGINS_WITHIN: Duration = Duration::from_secs(5);

/// Reads the first message of a scatter's request stream. Returns the scatter's parameters, and a stream with
/// one item for each page that the client requests.
async fn begun(mut requests: Streaming<ScatterRequest>) -> Result<(ScatterStart, Asked), Status> {
    let first = tokio::time::timeout(STREAM_BEGINS_WITHIN, requests.message()).await;
    let first = first.map_err(|_| to_status(GridError::malformed("start", "it has not come")))??;
    let start = first.and_then(|first| first.start);
    let start = start.ok_or_else(|| to_status(GridError::malformed("start", "it is missing")))?;
    let further = requests.take_while(|request| std::future::ready(request.is_ok())).map(|_| ());
    Ok((start, futures::stream::iter([()]).chain(further).boxed()))
}

type Asked = futures::stream::BoxStream<'static, ()>;

/// Reads messages until the connection ends, and passes each to its region.
async fn receive(
    regions: Regions,
    here: NodeContext,
    mut frames: Streaming<ForwardFrame>,
    outcomes: mpsc::UnboundedSender<Outgoing>,
) {
    let permits = Arc::new(Semaphore::new(CONNECTION_MESSAGES_MAX));
    while let Ok(Some(frame)) = frames.message().await {
        let mut handle: Option<(u64, RegionHandle)> = None;
        for message in frame.messages {
            let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
            let reply_to = ReplyTo::new(message.request_id, outcomes.clone(), permit);
            // Consecutive messages of a frame are often for the same region.
            if handle.as_ref().is_none_or(|(region, _)| *region != message.region) {
                handle = regions.get(RegionId(message.region)).map(|found| (message.region, found));
            }
            match &handle {
                Some((_, handle)) => admit(&here, handle, message, reply_to),
                None => reply_to.refuse(not_here(message.region)),
            }
        }
    }
}

/// Validates a message and passes it to the region's owner. Refuses an invalid message.
fn admit(here: &NodeContext, handle: &RegionHandle, message: Forwarded, reply_to: ReplyTo) {
    let agent = match AgentRef::new(&message.r#type, &message.key) {
        Ok(agent) => agent,
        Err(error) => {
            return reply_to
                .refuse(GridError::new(Reason::KeyMalformed, error.to_string()).with("field", "key"));
        }
    };
    let message_id = match MessageId::from_bytes(&message.message_id) {
        Ok(id) => id,
        Err(error) => return reply_to.refuse(GridError::malformed("message_id", error)),
    };
    let (chain, reentries) = match parse_chain(&message) {
        Ok(chain) => chain,
        Err(error) => return reply_to.refuse(error),
    };
    let origin = match origin::from_wire(message.origin.map(|origin| *origin)) {
        Ok(origin) => origin,
        Err(error) => return reply_to.refuse(error),
    };
    if message.request.len() > limits::MESSAGE_BYTES_MAX {
        let text = format!(
            "the request has {} bytes; at most {} fit",
            message.request.len(),
            limits::MESSAGE_BYTES_MAX
        );
        return reply_to.refuse(GridError::new(Reason::MessageTooLarge, text));
    }
    let purpose = match purpose::from_wire(message.purpose) {
        Ok(purpose) => purpose,
        Err(error) => return reply_to.refuse(error),
    };
    let now = Instant::now();
    let timeout = Duration::from_millis(message.timeout_ms.min(limits::CALL_TIMEOUT_MS_MAX));
    let deadline = (message.timeout_ms > 0).then(|| handle.elapsed_at(now + timeout));
    let caller = |reply_to| Caller { reply_to, deadline, number: message.caller };
    let (send, max_staleness) = match purpose {
        Purpose::Call => (None, None),
        Purpose::Read { max_staleness } => (None, Some(max_staleness)),
        Purpose::Send(sending) => (Some(sending), None),
        Purpose::Control(Control::Attach) => {
            let attach = Attach { agent, method: message.method, message_id, caller: caller(reply_to) };
            return handle.send(Input::Attach(attach));
        }
        Purpose::Control(Control::Probe(probe)) => {
            let signal = Signal::Probe(probe);
            return handle.send(Input::Signal { agent, message_id, signal, reply_to });
        }
        Purpose::Control(Control::Cancel(cancel)) => {
            let signal = Signal::Cancel(cancel);
            return handle.send(Input::Signal { agent, message_id, signal, reply_to });
        }
    };
    // Computed here, on the connection's task, because hashing a large request takes long.
    let request = message.request_digest.map_or_else(|| RequestDigest::of(&message.request), RequestDigest);
    let digest = replies::digest_of(&agent, &message.method, request);
    let span = here.world.tracer.start(Hop::Region, &origin, &agent, &message.method);
    let span = span.with_message_id(message_id).with("afdg.region", || message.region as i64);
    handle.send(Input::Message(Arrival {
        agent,
        method: message.method,
        message_id,
        request: message.request,
        digest,
        chain,
        reentries,
        send,
        max_staleness,
        origin: origin.with_trace(span.context()),
        caller: caller(reply_to.observed(&here.hops, now, span)),
        arrived: handle.elapsed_at(now),
    }));
}

/// Returns a message's call chain, and those of its calls that allow re-entrant messages.
fn parse_chain(message: &Forwarded) -> Result<(Vec<AgentRef>, Vec<MessageId>), GridError> {
    let (agents, calls) = (message.chain.len(), message.reentries.len());
    if agents > limits::CALL_CHAIN_AGENTS_MAX {
        return Err(GridError::malformed("chain", format!("{agents} agents wait for one another")));
    }
    if calls > agents {
        return Err(GridError::malformed("reentries", format!("{calls} calls of {agents} agents that wait")));
    }
    let chain: Result<Vec<AgentRef>, _> = message.chain.iter().map(|agent| agent.parse()).collect();
    let chain = chain.map_err(|error| GridError::malformed("chain", error))?;
    let reentries: Result<_, _> = message.reentries.iter().map(|id| MessageId::from_bytes(id)).collect();
    Ok((chain, reentries.map_err(|error| GridError::malformed("reentries", error))?))
}

/// Groups waiting outcomes into frames. A message's permit is released when its outcome is added to a frame.
fn frames(
    waiting: mpsc::UnboundedReceiver<Outgoing>,
) -> impl Stream<Item = Result<OutcomeFrame, Status>> + Send {
    futures::stream::unfold(waiting, |mut waiting| async move {
        let first = waiting.recv().await?;
        afdg_runtime::gather().await;
        let mut outcomes = Vec::with_capacity(16);
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(Outgoing { outcome, permit }) = next {
            bytes += prost::Message::encoded_len(&outcome);
            outcomes.push(outcome);
            drop(permit);
            let full = bytes >= limits::FRAME_BYTES_TARGET || outcomes.len() >= FRAME_OUTCOMES_MAX;
            next = if full { None } else { waiting.try_recv().ok() };
        }
        Some((Ok(OutcomeFrame { outcomes }), waiting))
    })
}
