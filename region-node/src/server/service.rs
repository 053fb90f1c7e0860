//! The gRPC service for extensions and other nodes. Decodes requests, passes them to their regions, and
//! encodes the results.

mod forwarding;
mod leadership;
mod message_reads;
mod scattering;

use crate::{
    apps,
    executor::handler_log,
    purge::{Purges, purge_rows},
    queries::{
        agent_data, dead_letters, history, inspect, messages,
        questions::{self, Paged},
        schedules, search, unfinished,
    },
    region::{NodeContext, RegionHandle, not_leader, regions::Regions},
    scatter::Scatters,
    store::owned::Owned,
    topics::{
        partitions,
        subscriptions::{self, ActiveReaders},
    },
    transfer::{restore, snapshots::Snapshots},
    type_check,
};
use afdg_proto::{
    pb::admin::{
        ListHistoryResponse, ListLogLinesRequest, ListLogLinesResponse, ReadSnapshotRequest,
        ReadSnapshotResponse, RetryMessageResponse,
    },
    pb::internal::{
        AcceptRecordsRequest, AcceptRecordsResponse, AdmitReleaseRequest, AdmitReleaseResponse,
        AwaitRoutesRequest, AwaitRoutesResponse, CancelMessagesRequest, CancelMessagesResponse,
        CancelSchedulesRequest, CancelSchedulesResponse, ChangeSnapshotRequest, ChangeSnapshotResponse,
        CheckReleaseRequest, CheckReleaseResponse, CountWaitingRequest, CountWaitingResponse,
        DescribeMessageRequest, DescribeMessageResponse, FindHiddenValuesRequest, FindHiddenValuesResponse,
        FindMessageRequest, FindMessageResponse, ForwardFrame, GetActivityRequest, GetAppsRequest,
        GetAppsResponse, GetProgressRequest, GetProgressResponse, GetReleasesRequest, GetReleasesResponse,
        GetSeriesRequest, GetSeriesResponse, InspectAgentRequest, InspectAgentResponse, ListAgentsRequest,
        ListAgentsResponse, ListBlockedAgentsRequest, ListBlockedAgentsResponse, ListDeadLettersRequest,
        ListDeadLettersResponse, ListFinishedMessagesRequest, ListFinishedMessagesResponse,
        ListHistoryRequest, ListMessagesRequest, ListMessagesResponse, ListSchedulesRequest,
        ListSchedulesResponse, OfferLeadershipRequest, OfferLeadershipResponse, OutcomeFrame,
        PurgeFilesRequest, PurgeFilesResponse, PurgeRowsRequest, PurgeRowsResponse, ReadAgentDataRequest,
        ReadAgentDataResponse, ReadEntityRequest, ReadEntityResponse, ReadPartitionsRequest,
        ReadPartitionsResponse, ReceiveShiftRequest, ReceiveShiftResponse, RegionActivityResponse,
        RestoreRegionRequest, RestoreRegionResponse, RetryMessageRequest, SampleItemsRequest,
        SampleItemsResponse, SaveMessagesRequest, SaveMessagesResponse, ScatterRequest, SearchAgentsRequest,
        SearchAgentsResponse, SettleDeadLettersRequest, SettleDeadLettersResponse, TransferLeaderRequest,
        TransferLeaderResponse, region_node_server::RegionNode,
    },
    status::of_grid_error,
};
use afdg_types::{AgentRef, GridError, Reason, RegionId, Rows};
use futures::Stream;
use std::{pin::Pin, sync::Arc};
use tokio::sync::{Semaphore, mpsc};
use tonic::{Request, Response, Status, Streaming};

/// Maximum number of pages of agents' data that a node reads at the same time.
const DATA_PAGES_AT_ONCE: usize = 4;

pub struct RegionService {
    regions: Regions,
    here: NodeContext,
    scatters: Scatters,
    /// One permit for each page of a search that is being read.
    searches: Arc<Semaphore>,
    /// The same for searches that an index answers, so that they don't wait for scans.
    indexed_searches: Arc<Semaphore>,
    /// The same for pages of agents' data.
    data_pages: Arc<Semaphore>,
    /// The same for pages of messages, and for searches of one message.
    message_reads: Arc<Semaphore>,
    snapshots: Snapshots,
    readers: Arc<ActiveReaders>,
    purges: Purges,
}

impl RegionService {
    pub fn new(
        regions: Regions,
        here: NodeContext,
        snapshots: Snapshots,
        readers: Arc<ActiveReaders>,
        purges: Purges,
    ) -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        Self {
            regions,
            here,
            scatters: Scatters::default(),
            searches: permits(search::PAGES_AT_ONCE),
            indexed_searches: permits(search::INDEXED_PAGES_AT_ONCE),
            data_pages: permits(DATA_PAGES_AT_ONCE),
            message_reads: permits(unfinished::READS_AT_ONCE),
            snapshots,
            readers,
            purges,
        }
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

    /// Returns the region's handle if this replica leads, or follows its leader closely.
    fn in_step(&self, region: u64) -> Result<RegionHandle, GridError> {
        let handle = self.regions.get(RegionId(region)).filter(|handle| handle.replica.is_of_use());
        handle.ok_or_else(|| not_here(region))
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
        tokio::spawn(forwarding::receive(
            self.regions.clone(),
            self.here.clone(),
            request.into_inner(),
            outcomes,
        ));
        Ok(Response::new(Box::pin(forwarding::frames(waiting))))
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
            let has_index = search::has_index(handle.replica.rows().as_ref(), &request);
            let permits = if has_index { &self.indexed_searches } else { &self.searches };
            // The semaphore is never closed. The thread holds the permit, because it continues if the request is cancelled.
            let permit = Arc::clone(permits).acquire_owned().await;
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
            let known = known.map(|routes| routes.apps.revision);
            let revision = known.map_err(|_| GridError::new(Reason::Draining, "the node is stopping"))?;
            apps::requests::await_revision(&self.here, revision).await?;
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
        respond(request, |request| self.hand_over(request)).await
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

    type ScatterStream = scattering::Pages;

    async fn scatter(
        &self,
        request: Request<Streaming<ScatterRequest>>,
    ) -> Result<Response<Self::ScatterStream>, Status> {
        self.start_scatter(request.into_inner()).await.map(Response::new)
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
        respond(request, |request| std::future::ready(self.answer_offer(&request))).await
    }

    async fn sample_items(
        &self,
        request: Request<SampleItemsRequest>,
    ) -> Result<Response<SampleItemsResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.in_step(request.region)?;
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
            crate::transfer::shift::receive(&self.leading(request.region)?, &self.here, &request).await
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

    async fn accept_records(
        &self,
        request: Request<AcceptRecordsRequest>,
    ) -> Result<Response<AcceptRecordsResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.serving(request.region)?;
            Ok(AcceptRecordsResponse { accepted: handle.accept_records(request).await? })
        })
        .await
    }

    async fn get_progress(
        &self,
        request: Request<GetProgressRequest>,
    ) -> Result<Response<GetProgressResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            subscriptions::progress(&self.here, &handle, &self.readers, request).await
        })
        .await
    }

    async fn find_hidden_values(
        &self,
        request: Request<FindHiddenValuesRequest>,
    ) -> Result<Response<FindHiddenValuesResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            let (owned, routes) = (Owned::read(&self.here, &handle.replica)?, self.here.router.routes());
            self.read(move || partitions::find_hidden_values(&owned, &routes, &request)).await
        })
        .await
    }

    async fn read_agent_data(
        &self,
        request: Request<ReadAgentDataRequest>,
    ) -> Result<Response<ReadAgentDataResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            let permit = Arc::clone(&self.data_pages).acquire_owned().await;
            self.page(&handle, Some(request.first_slot), move |rows| {
                let _permit = permit;
                agent_data::page(rows, request)
            })
            .await
        })
        .await
    }

    async fn list_messages(
        &self,
        request: Request<ListMessagesRequest>,
    ) -> Result<Response<ListMessagesResponse>, Status> {
        respond(request, |request| self.read_unfinished(request)).await
    }

    async fn describe_message(
        &self,
        request: Request<DescribeMessageRequest>,
    ) -> Result<Response<DescribeMessageResponse>, Status> {
        respond(request, |request| self.read_description(request)).await
    }

    async fn list_finished_messages(
        &self,
        request: Request<ListFinishedMessagesRequest>,
    ) -> Result<Response<ListFinishedMessagesResponse>, Status> {
        respond(request, |request| self.read_finished(request)).await
    }

    async fn save_messages(
        &self,
        request: Request<SaveMessagesRequest>,
    ) -> Result<Response<SaveMessagesResponse>, Status> {
        respond(request, |request| self.read_saved(request)).await
    }

    async fn retry_message(
        &self,
        request: Request<RetryMessageRequest>,
    ) -> Result<Response<RetryMessageResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            let owned = questions::of_agent(&self.here, &handle, &request.agent)?;
            unfinished::retry(&handle, &owned, &request).await.map(|()| RetryMessageResponse {})
        })
        .await
    }

    async fn list_log_lines(
        &self,
        request: Request<ListLogLinesRequest>,
    ) -> Result<Response<ListLogLinesResponse>, Status> {
        let lines = handler_log::lines(&self.here.hosted.handler_log, request.get_ref());
        lines.map(Response::new).map_err(to_status)
    }

    async fn purge_rows(
        &self,
        request: Request<PurgeRowsRequest>,
    ) -> Result<Response<PurgeRowsResponse>, Status> {
        respond(request, |request| async move {
            purge_rows(&self.here, &self.confirmed(request.region).await?, request.from).await
        })
        .await
    }

    async fn purge_files(
        &self,
        request: Request<PurgeFilesRequest>,
    ) -> Result<Response<PurgeFilesResponse>, Status> {
        Ok(Response::new(self.purges.answer(&self.regions, request.into_inner()).await))
    }

    async fn get_series(
        &self,
        request: Request<GetSeriesRequest>,
    ) -> Result<Response<GetSeriesResponse>, Status> {
        respond(request, |request| async move {
            let handle = self.confirmed(request.region).await?;
            handle.series(request.r#type).await.map(history::series).ok_or_else(not_leader)
        })
        .await
    }

    async fn admit_release(
        &self,
        request: Request<AdmitReleaseRequest>,
    ) -> Result<Response<AdmitReleaseResponse>, Status> {
        respond(request, |request| apps::requests::admit(&self.here, request)).await
    }

    async fn get_releases(
        &self,
        request: Request<GetReleasesRequest>,
    ) -> Result<Response<GetReleasesResponse>, Status> {
        respond(request, |request| apps::requests::releases(&self.here, request)).await
    }

    async fn check_release(
        &self,
        request: Request<CheckReleaseRequest>,
    ) -> Result<Response<CheckReleaseResponse>, Status> {
        respond(request, |request| apps::requests::check(&self.here, request)).await
    }

    async fn get_apps(&self, request: Request<GetAppsRequest>) -> Result<Response<GetAppsResponse>, Status> {
        respond(request, |request| async move { apps::peers::answer(&self.here, &request) }).await
    }

    async fn count_waiting(
        &self,
        request: Request<CountWaitingRequest>,
    ) -> Result<Response<CountWaitingResponse>, Status> {
        respond(request, |request| self.read_waiting(request)).await
    }
}
