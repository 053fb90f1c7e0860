//! The pool of clients, one per address.

use crate::{
    ForwardError, ForwardResult, InFlight, ScatterPages,
    link::{CONNECT_MS_MAX, Link, NodeClient},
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
        FindMessageRequest, FindMessageResponse, Forwarded, GetActivityRequest, GetAppsRequest,
        GetAppsResponse, GetProgressRequest, GetProgressResponse, GetReleasesRequest, GetReleasesResponse,
        GetSeriesRequest, GetSeriesResponse, InspectAgentRequest, InspectAgentResponse, ListAgentsRequest,
        ListAgentsResponse, ListBlockedAgentsRequest, ListBlockedAgentsResponse, ListDeadLettersRequest,
        ListDeadLettersResponse, ListFinishedMessagesRequest, ListFinishedMessagesResponse,
        ListHistoryRequest, ListMessagesRequest, ListMessagesResponse, ListSchedulesRequest,
        ListSchedulesResponse, OfferLeadershipRequest, OfferLeadershipResponse, PurgeFilesRequest,
        PurgeFilesResponse, PurgeRowsRequest, PurgeRowsResponse, ReadAgentDataRequest, ReadAgentDataResponse,
        ReadEntityRequest, ReadEntityResponse, ReadPartitionsRequest, ReadPartitionsResponse,
        ReceiveShiftRequest, ReceiveShiftResponse, RegionActivityResponse, RestoreRegionRequest,
        RestoreRegionResponse, RetryMessageRequest, SampleItemsRequest, SampleItemsResponse,
        SaveMessagesRequest, SaveMessagesResponse, ScatterStart, SearchAgentsRequest, SearchAgentsResponse,
        SettleDeadLettersRequest, SettleDeadLettersResponse, TransferLeaderRequest, TransferLeaderResponse,
    },
    peer_auth::PeerToken,
    status::to_call_error,
};
use afdg_runtime::{Net, Tasks, channel_to};
use afdg_types::{CallError, GridError, Reason, Role, shares::Holder};
use futures::{FutureExt, future::BoxFuture};
use parking_lot::RwLock;
use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use tonic::{Response, Status};

/// The clients of all region nodes. Cheap to clone. Connections end when the last clone is dropped.
#[derive(Clone)]
pub struct RegionClients {
    pool: Arc<Pool>,
}

struct Pool {
    net: Arc<dyn Net>,
    token: PeerToken,
    tasks: Tasks,
    /// By address. Bounded by the nodes of the routing table, see [`RegionClients::retain`].
    clients: RwLock<BTreeMap<String, RegionClient>>,
}

impl RegionClients {
    pub fn new(net: Arc<dyn Net>, token: PeerToken, tasks: Tasks) -> Self {
        Self { pool: Arc::new(Pool { net, token, tasks, clients: RwLock::default() }) }
    }

    /// Returns the client of the node at `address`, written `host:port`. It connects on first use.
    pub fn node(&self, address: &str) -> Result<RegionClient, ForwardError> {
        let clients = self.pool.clients.read();
        if let Some(client) = clients.get(address) {
            return Ok(client.clone());
        }
        drop(clients);
        let channel =
            channel_to(&self.pool.net, Role::RegionNode, address, Duration::from_millis(CONNECT_MS_MAX))
                .map_err(|error| ForwardError::NotSent(error.to_string()))?;
        let mut clients = self.pool.clients.write();
        let client = clients.entry(address.to_owned()).or_insert_with(|| {
            let link = Link::new(address, channel, self.pool.token.clone(), self.pool.tasks.clone());
            RegionClient { handle: Arc::new(Handle { link: Arc::new(link) }) }
        });
        Ok(client.clone())
    }

    /// Forwards a message to the node at `address` and waits for the outcome until `until`.
    pub async fn forward(&self, address: &str, message: Forwarded, until: Instant) -> ForwardResult {
        self.node(address)?.forward(message, until).await
    }

    /// Closes the clients of all nodes except those at `addresses`. Messages in flight are still completed.
    pub fn retain(&self, addresses: &BTreeSet<&str>) {
        let mut clients = self.pool.clients.write();
        clients.retain(|address, client| {
            let keep = addresses.contains(address.as_str());
            if !keep {
                client.handle.link.close();
            }
            keep
        });
    }
}

/// The client of one region node. Cheap to clone. After the last clone is dropped, the connection ends once
/// all messages in flight are completed.
#[derive(Clone)]
pub struct RegionClient {
    handle: Arc<Handle>,
}

/// Closes the link when the last client is dropped. The link can't do this itself, since the connection's
/// task holds a reference to it.
struct Handle {
    link: Arc<Link>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.link.close();
    }
}

/// Defines a method of [`RegionClient`] for each unary request.
macro_rules! requests {
    ($($(#[$doc:meta])* $name:ident($request:ident) -> $response:ident;)*) => {
        impl RegionClient {
            $($(#[$doc])*
            pub fn $name(&self, request: $request, timeout: Duration) -> BoxFuture<'_, Result<$response, CallError>> {
                async move { self.ask(timeout, async |mut node| node.$name(request).await).await }.boxed()
            })*
        }
    };
}

requests! {
    /// Returns the data and the activity of one agent. The node must lead the agent's region.
    inspect_agent(InspectAgentRequest) -> InspectAgentResponse;
    /// Lists the agents with data in one region. The node must lead the region.
    list_agents(ListAgentsRequest) -> ListAgentsResponse;
    /// Finds agents of one region by their values or their size. The node must lead the region.
    search_agents(SearchAgentsRequest) -> SearchAgentsResponse;
    /// Returns the last messages of one agent. The node must lead the agent's region.
    list_history(ListHistoryRequest) -> ListHistoryResponse;
    /// Returns the rates and recent errors of one region. The node must lead the region.
    get_activity(GetActivityRequest) -> RegionActivityResponse;
    /// Lists the agents of one region whose turns wait for calls to other agents. The node must lead the
    /// region.
    list_blocked_agents(ListBlockedAgentsRequest) -> ListBlockedAgentsResponse;
    /// Lists the dead letters or stuck turns of one region. The node must lead the region.
    list_dead_letters(ListDeadLettersRequest) -> ListDeadLettersResponse;
    /// Retries or drops dead letters or stuck turns of one region. The node must lead the region.
    settle_dead_letters(SettleDeadLettersRequest) -> SettleDeadLettersResponse;
    /// Returns whether a region knows a message id, and the message's outcome. The node must lead the region.
    find_message(FindMessageRequest) -> FindMessageResponse;
    /// Lists the schedules of one region's agents. The node must lead the region.
    list_schedules(ListSchedulesRequest) -> ListSchedulesResponse;
    /// Cancels schedules of one region's agents. The node must lead the region.
    cancel_schedules(CancelSchedulesRequest) -> CancelSchedulesResponse;
    /// Cancels messages to an agent. The node must lead the agent's region.
    cancel_messages(CancelMessagesRequest) -> CancelMessagesResponse;
    /// Transfers the leadership of a region from this node to another one.
    transfer_leader(TransferLeaderRequest) -> TransferLeaderResponse;
    /// Asks the node whether it can become a region's leader.
    offer_leadership(OfferLeadershipRequest) -> OfferLeadershipResponse;
    /// Returns stored items of some agents of a type.
    sample_items(SampleItemsRequest) -> SampleItemsResponse;
    list_finished_messages(ListFinishedMessagesRequest) -> ListFinishedMessagesResponse;
    save_messages(SaveMessagesRequest) -> SaveMessagesResponse;
    /// Carries out one step in the life of a region's snapshot.
    change_snapshot(ChangeSnapshotRequest) -> ChangeSnapshotResponse;
    /// Reads rows of a snapshot that the node keeps.
    read_snapshot(ReadSnapshotRequest) -> ReadSnapshotResponse;
    /// Carries out one step of a restore. The node must lead the region.
    restore_region(RestoreRegionRequest) -> RestoreRegionResponse;
    /// Reads items of an entity. The node must lead the region.
    read_entity(ReadEntityRequest) -> ReadEntityResponse;
    /// Waits until the node has the routes of an epoch.
    await_routes(AwaitRoutesRequest) -> AwaitRoutesResponse;
    /// Reads partitions of one region. The node must lead the region.
    read_partitions(ReadPartitionsRequest) -> ReadPartitionsResponse;
    /// Carries out one step of a shift in its target. The node must lead the region.
    receive_shift(ReceiveShiftRequest) -> ReceiveShiftResponse;
    /// Adds records of a subscription to the inbox of one region. The node must lead the region.
    accept_records(AcceptRecordsRequest) -> AcceptRecordsResponse;
    /// Returns the state of one region's subscriptions and indexes. The node must lead the region.
    get_progress(GetProgressRequest) -> GetProgressResponse;
    /// Reads the stored items of one region's agents of a type. The node must lead the region.
    read_agent_data(ReadAgentDataRequest) -> ReadAgentDataResponse;
    /// Looks for values that the tombstones of another partition hide. The node must lead the region.
    find_hidden_values(FindHiddenValuesRequest) -> FindHiddenValuesResponse;
    /// Lists the unfinished messages of one region. The node must lead the region.
    list_messages(ListMessagesRequest) -> ListMessagesResponse;
    /// Returns one message with its timeline, if the region knows it. The node must lead the region.
    describe_message(DescribeMessageRequest) -> DescribeMessageResponse;
    /// Ends the backoff of a failed send. The node must lead the agent's region.
    retry_message(RetryMessageRequest) -> RetryMessageResponse;
    /// Returns the last lines that handlers have logged on the node.
    list_log_lines(ListLogLinesRequest) -> ListLogLinesResponse;
    /// Removes some of the deleted data from one region's rows. The node must lead the region.
    purge_rows(PurgeRowsRequest) -> PurgeRowsResponse;
    /// Has the node rewrite its files, and returns how far that is.
    purge_files(PurgeFilesRequest) -> PurgeFilesResponse;
    /// Returns one region's turns of the last minutes. The node must lead the region.
    get_series(GetSeriesRequest) -> GetSeriesResponse;
    /// Returns the node's platform, or asks whether it would run a new release.
    admit_release(AdmitReleaseRequest) -> AdmitReleaseResponse;
    /// Returns the states of an app's releases on the node.
    get_releases(GetReleasesRequest) -> GetReleasesResponse;
    /// Checks a release against the grid. The release must run on the node.
    check_release(CheckReleaseRequest) -> CheckReleaseResponse;
    /// Counts the messages that each version of some types has begun. The node must lead the region.
    count_waiting(CountWaitingRequest) -> CountWaitingResponse;
    /// Returns the apps that the node follows, if they are newer than a revision.
    get_apps(GetAppsRequest) -> GetAppsResponse;
}

impl RegionClient {
    pub fn address(&self) -> &str {
        self.handle.link.address()
    }

    /// Enqueues the message and returns a future for its outcome. Sets the message's `request_id`.
    pub fn start(&self, message: Forwarded) -> Result<InFlight, ForwardError> {
        self.start_for(None, message)
    }

    /// Like [`RegionClient::start`], but `holder` gets only a [share](afdg_types::shares) of the node's queue.
    pub fn start_for(&self, holder: Option<&Holder>, message: Forwarded) -> Result<InFlight, ForwardError> {
        self.handle.link.start(holder, message)
    }

    /// Forwards the message and waits for the outcome until `until`.
    pub async fn forward(&self, message: Forwarded, until: Instant) -> ForwardResult {
        let mut in_flight = self.start(message)?;
        match tokio::time::timeout_at(until, &mut in_flight).await {
            Ok(result) => result,
            Err(_) => in_flight.give_up("the node has not answered in time"),
        }
    }

    /// Starts the part of a scatter in one region. The node must lead the region.
    pub fn scatter(
        &self,
        start: ScatterStart,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<ScatterPages, CallError>> {
        async move {
            let open = async |node| ScatterPages::open(node, start).await.map(Response::new);
            self.ask(timeout, open).await
        }
        .boxed()
    }

    async fn ask<T, F>(&self, timeout: Duration, ask: impl FnOnce(NodeClient) -> F) -> Result<T, CallError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        match tokio::time::timeout(timeout, ask(self.handle.link.node_client())).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(to_call_error(&status)),
            Err(_) => Err(GridError::new(
                Reason::DeadlineOutcomeUnknown,
                format!("{} has not answered within {} ms", self.address(), timeout.as_millis()),
            )
            .into()),
        }
    }
}
