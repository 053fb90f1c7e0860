//! A fake region node, whose answers are set by a test.

use afdg_proto::pb::admin::{
    ListHistoryResponse, ListLogLinesRequest, ListLogLinesResponse, ReadSnapshotRequest,
    ReadSnapshotResponse, RetryMessageResponse,
};
use afdg_proto::pb::internal::{
    AcceptRecordsRequest, AcceptRecordsResponse, AdmitReleaseRequest, AdmitReleaseResponse,
    AwaitRoutesRequest, AwaitRoutesResponse, CancelMessagesRequest, CancelMessagesResponse,
    CancelSchedulesRequest, CancelSchedulesResponse, ChangeSnapshotRequest, ChangeSnapshotResponse,
    CheckReleaseRequest, CheckReleaseResponse, CountWaitingRequest, CountWaitingResponse,
    DescribeMessageRequest, DescribeMessageResponse, FindHiddenValuesRequest, FindHiddenValuesResponse,
    FindMessageRequest, FindMessageResponse, ForwardFrame, Forwarded, GetActivityRequest, GetAppsRequest,
    GetAppsResponse, GetProgressRequest, GetProgressResponse, GetReleasesRequest, GetReleasesResponse,
    GetSeriesRequest, GetSeriesResponse, InspectAgentRequest, InspectAgentResponse, ListAgentsRequest,
    ListAgentsResponse, ListBlockedAgentsRequest, ListBlockedAgentsResponse, ListDeadLettersRequest,
    ListDeadLettersResponse, ListFinishedMessagesRequest, ListFinishedMessagesResponse, ListHistoryRequest,
    ListMessagesRequest, ListMessagesResponse, ListSchedulesRequest, ListSchedulesResponse,
    OfferLeadershipRequest, OfferLeadershipResponse, Outcome, OutcomeFrame, PurgeFilesRequest,
    PurgeFilesResponse, PurgeRowsRequest, PurgeRowsResponse, ReadAgentDataRequest, ReadAgentDataResponse,
    ReadEntityRequest, ReadEntityResponse, ReadPartitionsRequest, ReadPartitionsResponse,
    ReceiveShiftRequest, ReceiveShiftResponse, RegionActivityResponse, RestoreRegionRequest,
    RestoreRegionResponse, RetryMessageRequest, SampleItemsRequest, SampleItemsResponse, SaveMessagesRequest,
    SaveMessagesResponse, ScatterRequest, ScatterResponse, ScatterStart, SearchAgentsRequest,
    SearchAgentsResponse, SettleDeadLettersRequest, SettleDeadLettersResponse, TransferLeaderRequest,
    TransferLeaderResponse, outcome,
    region_node_server::{RegionNode, RegionNodeServer},
};
use afdg_runtime::{Audience, Http2Limits, Incoming, Net, TcpNet};
use afdg_types::limits::FRAME_BYTES_MAX;
use parking_lot::Mutex;
use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio::sync::{broadcast, mpsc};
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming};

/// Returns a fake node's answer to a message, or `None` to leave the message unanswered.
pub type Answering = dyn Fn(&Forwarded) -> Option<outcome::Result> + Send + Sync;

/// Returns a fake node's pages for a scatter.
pub type Scattering = dyn Fn(&ScatterStart) -> Vec<Result<ScatterResponse, Status>> + Send + Sync;

/// A fake region node in this process. Stops when dropped.
pub struct FakeNode {
    pub address: String,
    state: Arc<State>,
    server: tokio::task::JoinHandle<()>,
}

struct State {
    answering: Mutex<Arc<Answering>>,
    received: Mutex<Vec<Forwarded>>,
    scattering: Mutex<Arc<Scattering>>,
    scatters: Mutex<Vec<ScatterStart>>,
    pages_asked: AtomicUsize,
    cut: broadcast::Sender<()>,
}

impl FakeNode {
    pub async fn start(
        answering: impl Fn(&Forwarded) -> Option<outcome::Result> + Send + Sync + 'static,
    ) -> std::io::Result<Self> {
        let listener = TcpNet.bind("127.0.0.1:0", Audience::Servers).await?;
        let address = listener.local_address()?.to_string();
        let state = Arc::new(State {
            answering: Mutex::new(Arc::new(answering)),
            received: Mutex::default(),
            scattering: Mutex::new(Arc::new(|_| Vec::new())),
            scatters: Mutex::default(),
            pages_asked: AtomicUsize::new(0),
            cut: broadcast::Sender::new(1),
        });
        let service = RegionNodeServer::new(Service(Arc::clone(&state)))
            .max_decoding_message_size(FRAME_BYTES_MAX)
            .max_encoding_message_size(FRAME_BYTES_MAX);
        let server = tokio::spawn(async move {
            let served = Http2Limits::PEERS.server().add_service(service);
            let _ = served.serve_with_incoming(Incoming::new(listener)).await;
        });
        Ok(Self { address, state, server })
    }

    /// Replaces the function that answers messages.
    pub fn answer(&self, answering: impl Fn(&Forwarded) -> Option<outcome::Result> + Send + Sync + 'static) {
        *self.state.answering.lock() = Arc::new(answering);
    }

    /// Returns all messages received so far, in order.
    pub fn received(&self) -> Vec<Forwarded> {
        self.state.received.lock().clone()
    }

    /// Replaces the function that answers scatters.
    pub fn scatter(
        &self,
        scattering: impl Fn(&ScatterStart) -> Vec<Result<ScatterResponse, Status>> + Send + Sync + 'static,
    ) {
        *self.state.scattering.lock() = Arc::new(scattering);
    }

    /// Returns all scatters received so far, in order, and the total number of pages that were requested.
    pub fn scatters(&self) -> (Vec<ScatterStart>, usize) {
        (self.state.scatters.lock().clone(), self.state.pages_asked.load(Ordering::SeqCst))
    }

    /// Ends all `Forward` streams with an error.
    pub fn cut(&self) {
        let _ = self.state.cut.send(());
    }
}

impl Drop for FakeNode {
    fn drop(&mut self) {
        self.cut();
        self.server.abort();
    }
}

struct Service(Arc<State>);

#[tonic::async_trait]
impl RegionNode for Service {
    type ForwardStream = Pin<Box<dyn Stream<Item = Result<OutcomeFrame, Status>> + Send>>;

    async fn forward(
        &self,
        request: Request<Streaming<ForwardFrame>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let mut frames = request.into_inner();
        let state = Arc::clone(&self.0);
        let mut cut = state.cut.subscribe();
        let (sender, receiver) = mpsc::channel(64);
        tokio::spawn(async move {
            loop {
                let frame = tokio::select! {
                    _ = cut.recv() => {
                        let _ = sender.send(Err(Status::unavailable("cut by the test"))).await;
                        return;
                    }
                    frame = frames.message() => frame,
                };
                let Ok(Some(frame)) = frame else { return };
                state.received.lock().extend(frame.messages.iter().cloned());
                let answering = Arc::clone(&state.answering.lock());
                let outcomes: Vec<Outcome> = frame
                    .messages
                    .iter()
                    .filter_map(|message| {
                        let result = answering(message)?;
                        Some(Outcome {
                            request_id: message.request_id,
                            result: Some(result),
                            ..Default::default()
                        })
                    })
                    .collect();
                if !outcomes.is_empty() && sender.send(Ok(OutcomeFrame { outcomes })).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver).map(|frame| frame))))
    }

    async fn list_agents(
        &self,
        request: Request<ListAgentsRequest>,
    ) -> Result<Response<ListAgentsResponse>, Status> {
        let request = request.into_inner();
        let agents = vec![format!("{}/of-region-{}", request.r#type, request.region)];
        Ok(Response::new(ListAgentsResponse { agents, ..Default::default() }))
    }

    async fn search_agents(
        &self,
        _: Request<SearchAgentsRequest>,
    ) -> Result<Response<SearchAgentsResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn list_history(
        &self,
        _: Request<ListHistoryRequest>,
    ) -> Result<Response<ListHistoryResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn get_activity(
        &self,
        _: Request<GetActivityRequest>,
    ) -> Result<Response<RegionActivityResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn await_routes(
        &self,
        _: Request<AwaitRoutesRequest>,
    ) -> Result<Response<AwaitRoutesResponse>, Status> {
        Ok(Response::new(AwaitRoutesResponse {}))
    }

    async fn read_entity(
        &self,
        _: Request<ReadEntityRequest>,
    ) -> Result<Response<ReadEntityResponse>, Status> {
        Ok(Response::new(ReadEntityResponse::default()))
    }

    async fn inspect_agent(
        &self,
        _: Request<InspectAgentRequest>,
    ) -> Result<Response<InspectAgentResponse>, Status> {
        Ok(Response::new(InspectAgentResponse { activity: "idle".to_owned(), ..Default::default() }))
    }

    async fn list_blocked_agents(
        &self,
        _: Request<ListBlockedAgentsRequest>,
    ) -> Result<Response<ListBlockedAgentsResponse>, Status> {
        Ok(Response::new(ListBlockedAgentsResponse::default()))
    }

    async fn find_message(
        &self,
        _: Request<FindMessageRequest>,
    ) -> Result<Response<FindMessageResponse>, Status> {
        Ok(Response::new(FindMessageResponse::default()))
    }

    async fn transfer_leader(
        &self,
        _: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        Ok(Response::new(TransferLeaderResponse {}))
    }

    async fn list_dead_letters(
        &self,
        _: Request<ListDeadLettersRequest>,
    ) -> Result<Response<ListDeadLettersResponse>, Status> {
        Ok(Response::new(ListDeadLettersResponse::default()))
    }

    async fn list_schedules(
        &self,
        _: Request<ListSchedulesRequest>,
    ) -> Result<Response<ListSchedulesResponse>, Status> {
        Ok(Response::new(ListSchedulesResponse::default()))
    }

    async fn cancel_messages(
        &self,
        _: Request<CancelMessagesRequest>,
    ) -> Result<Response<CancelMessagesResponse>, Status> {
        Ok(Response::new(CancelMessagesResponse::default()))
    }

    async fn cancel_schedules(
        &self,
        _: Request<CancelSchedulesRequest>,
    ) -> Result<Response<CancelSchedulesResponse>, Status> {
        Ok(Response::new(CancelSchedulesResponse::default()))
    }

    async fn settle_dead_letters(
        &self,
        _: Request<SettleDeadLettersRequest>,
    ) -> Result<Response<SettleDeadLettersResponse>, Status> {
        Ok(Response::new(SettleDeadLettersResponse::default()))
    }

    async fn offer_leadership(
        &self,
        _: Request<OfferLeadershipRequest>,
    ) -> Result<Response<OfferLeadershipResponse>, Status> {
        Ok(Response::new(OfferLeadershipResponse::default()))
    }

    async fn list_finished_messages(
        &self,
        _: Request<ListFinishedMessagesRequest>,
    ) -> Result<Response<ListFinishedMessagesResponse>, Status> {
        Ok(Response::new(ListFinishedMessagesResponse::default()))
    }

    async fn save_messages(
        &self,
        _: Request<SaveMessagesRequest>,
    ) -> Result<Response<SaveMessagesResponse>, Status> {
        Ok(Response::new(SaveMessagesResponse::default()))
    }

    async fn sample_items(
        &self,
        _: Request<SampleItemsRequest>,
    ) -> Result<Response<SampleItemsResponse>, Status> {
        Ok(Response::new(SampleItemsResponse::default()))
    }

    async fn change_snapshot(
        &self,
        _: Request<ChangeSnapshotRequest>,
    ) -> Result<Response<ChangeSnapshotResponse>, Status> {
        Ok(Response::new(ChangeSnapshotResponse::default()))
    }

    async fn read_snapshot(
        &self,
        _: Request<ReadSnapshotRequest>,
    ) -> Result<Response<ReadSnapshotResponse>, Status> {
        Ok(Response::new(ReadSnapshotResponse::default()))
    }

    async fn read_partitions(
        &self,
        _: Request<ReadPartitionsRequest>,
    ) -> Result<Response<ReadPartitionsResponse>, Status> {
        Ok(Response::new(ReadPartitionsResponse::default()))
    }

    async fn restore_region(
        &self,
        _: Request<RestoreRegionRequest>,
    ) -> Result<Response<RestoreRegionResponse>, Status> {
        Ok(Response::new(RestoreRegionResponse::default()))
    }

    async fn receive_shift(
        &self,
        _: Request<ReceiveShiftRequest>,
    ) -> Result<Response<ReceiveShiftResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn accept_records(
        &self,
        _: Request<AcceptRecordsRequest>,
    ) -> Result<Response<AcceptRecordsResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn get_progress(
        &self,
        _: Request<GetProgressRequest>,
    ) -> Result<Response<GetProgressResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn find_hidden_values(
        &self,
        _: Request<FindHiddenValuesRequest>,
    ) -> Result<Response<FindHiddenValuesResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn read_agent_data(
        &self,
        _: Request<ReadAgentDataRequest>,
    ) -> Result<Response<ReadAgentDataResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn list_messages(
        &self,
        _: Request<ListMessagesRequest>,
    ) -> Result<Response<ListMessagesResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn describe_message(
        &self,
        _: Request<DescribeMessageRequest>,
    ) -> Result<Response<DescribeMessageResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn retry_message(
        &self,
        _: Request<RetryMessageRequest>,
    ) -> Result<Response<RetryMessageResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn list_log_lines(
        &self,
        _: Request<ListLogLinesRequest>,
    ) -> Result<Response<ListLogLinesResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn purge_rows(&self, _: Request<PurgeRowsRequest>) -> Result<Response<PurgeRowsResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn purge_files(
        &self,
        _: Request<PurgeFilesRequest>,
    ) -> Result<Response<PurgeFilesResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn get_series(&self, _: Request<GetSeriesRequest>) -> Result<Response<GetSeriesResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn admit_release(
        &self,
        _: Request<AdmitReleaseRequest>,
    ) -> Result<Response<AdmitReleaseResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn get_releases(
        &self,
        _: Request<GetReleasesRequest>,
    ) -> Result<Response<GetReleasesResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn check_release(
        &self,
        _: Request<CheckReleaseRequest>,
    ) -> Result<Response<CheckReleaseResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn count_waiting(
        &self,
        _: Request<CountWaitingRequest>,
    ) -> Result<Response<CountWaitingResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    async fn get_apps(&self, _: Request<GetAppsRequest>) -> Result<Response<GetAppsResponse>, Status> {
        Err(Status::unimplemented("like a node of an older version"))
    }

    type ScatterStream = Pin<Box<dyn Stream<Item = Result<ScatterResponse, Status>> + Send>>;

    async fn scatter(
        &self,
        request: Request<Streaming<ScatterRequest>>,
    ) -> Result<Response<Self::ScatterStream>, Status> {
        let mut requests = request.into_inner();
        let start = requests.message().await?.and_then(|first| first.start);
        let start = start.ok_or_else(|| Status::invalid_argument("no start"))?;
        let scattering = Arc::clone(&self.0.scattering.lock());
        let pages = scattering(&start).into_iter();
        self.0.scatters.lock().push(start);
        let state = (Arc::clone(&self.0), requests, pages, true);
        let pages = futures::stream::unfold(state, |(state, mut requests, mut pages, asked)| async move {
            if !asked {
                requests.message().await.ok().flatten()?;
            }
            state.pages_asked.fetch_add(1, Ordering::SeqCst);
            let page = pages.next()?;
            // An empty page is a heartbeat, after which the requested page is still due.
            let owed = page.as_ref().is_ok_and(|page| page.outcomes.is_empty());
            Some((page, (state, requests, pages, owed)))
        });
        Ok(Response::new(Box::pin(pages)))
    }
}
