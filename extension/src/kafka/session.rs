//! The state of one client's connection, and the choice of a handler for each request.

use super::{
    KafkaPort, acls, configs,
    delete_records::delete_records,
    errors::Closed,
    fetch::{self, Fetcher},
    groups,
    limits::STRANGER_ELEMENTS_MAX,
    log_dirs,
    memory::Reservation,
    metadata, offsets,
    produce::{self, Appender, Responses},
    sasl::Sasl,
    topics,
};
use crate::access::Who;
use afdg_kafka_wire::{
    Api, DecodeError, Decoded, ErrorCode, Header, Request, Response,
    messages::{ApiRange, ApiVersionsResponse, ProduceRequest},
};
use afdg_types::Remote;
use bytes::Bytes;

pub(super) struct Session<'a> {
    port: &'a KafkaPort,
    who: Who,
    /// The client's IP address, for descriptions of groups.
    host: String,
    sasl: Sasl,
    appender: Appender,
    fetcher: Fetcher,
}

impl<'a> Session<'a> {
    pub(super) fn new(port: &'a KafkaPort, remote: &Remote) -> Self {
        let host = remote.address.map(|address| address.ip().to_string()).unwrap_or_default();
        let (sasl, appender, fetcher) = Default::default();
        Self { port, who: Who::of_connection(remote), host, sasl, appender, fetcher }
    }

    /// Returns `true` if the access rules allow the client nothing, as is usual before it authenticates.
    pub(super) fn is_stranger(&self) -> bool {
        !self.port.access.may_anything(&self.who)
    }

    /// Checks whether the client may send this request at all.
    pub(super) fn admit(&self, decoded: &Decoded) -> Result<(), Closed> {
        self.port.access.establish(&self.who);
        match decoded.header.api {
            _ if decoded.elements > STRANGER_ELEMENTS_MAX && self.is_stranger() => {
                Err(Closed::Unauthenticated)
            }
            Api::SaslHandshake | Api::SaslAuthenticate => Ok(()),
            _ => self.check_token(),
        }
    }

    /// Checks that the token has not expired or been revoked. The client then connects again with its current token.
    pub(super) fn check_token(&self) -> Result<(), Closed> {
        self.port.access.check_token(&self.who).map_err(|_| Closed::Unauthenticated)
    }

    /// Checks that no authentication has failed. A connection has one attempt.
    pub(super) fn check_open(&self) -> Result<(), Closed> {
        if self.sasl.has_failed() { Err(Closed::Unauthenticated) } else { Ok(()) }
    }

    /// Returns `true` if the next frame is a SASL message without a header.
    pub(super) fn expects_bare_token(&self) -> bool {
        self.sasl.expects_bare_token()
    }

    pub(super) async fn authenticate_bare(&mut self, message: Bytes) -> Result<(), Closed> {
        self.sasl.fetch_key(&self.port.access, &message).await?;
        self.sasl.authenticate(&self.port.access, &mut self.who, &message);
        self.check_open()
    }

    pub(super) async fn produce(&mut self, requests: Vec<ProduceRequest>) -> Responses {
        self.appender.produce(self.port, &self.who, requests).await
    }

    /// Handles any request but `Produce`. Returns the response, and the memory of the records in it.
    pub(super) async fn handle(
        &mut self,
        header: &Header,
        request: Request,
    ) -> Result<(Response, Reservation), Closed> {
        let (port, who, version) = (self.port, &self.who, header.version);
        let response = match request {
            Request::Produce(_) => return Err(DecodeError::Malformed("it is not expected here").into()),
            Request::Fetch(request) => {
                let (response, reservation) = self.fetcher.fetch(port, who, request).await;
                return Ok((response.into(), reservation));
            }
            Request::ListOffsets(request) => fetch::list_offsets(port, who, request).await.into(),
            Request::InitProducerId(request) => produce::init_producer_id(port, &request).into(),
            Request::ApiVersions(request) => {
                self.appender.set_software(&request.software_name);
                api_versions(ErrorCode::NONE).into()
            }
            Request::SaslHandshake(request) => self.sasl.begin(who, &request.mechanism, version).await.into(),
            Request::SaslAuthenticate(request) => {
                self.sasl.fetch_key(&port.access, &request.message).await?;
                self.sasl.authenticate(&port.access, &mut self.who, &request.message).into()
            }
            Request::Metadata(request) => metadata::metadata(port, who, header, request).await.into(),
            Request::DescribeCluster(request) => metadata::describe_cluster(port, &request).into(),
            Request::DescribeTopicPartitions(request) => {
                metadata::describe_partitions(port, who, request).await.into()
            }
            Request::DescribeLogDirs(request) => log_dirs::describe(port, who, request).await.into(),
            Request::DescribeAcls(request) => acls::describe(port, who, &request).into(),
            Request::ConsumerGroupHeartbeat(_) => groups::refuse_consumer_protocol().into(),
            Request::FindCoordinator(request) => metadata::find_coordinator(port, who, &request).into(),
            Request::CreateTopics(request) => topics::create(port, who, header, request).await.into(),
            Request::DeleteTopics(request) => topics::delete(port, who, header, request).await.into(),
            Request::CreatePartitions(request) => {
                topics::add_partitions(port, who, header, request).await.into()
            }
            Request::DeleteRecords(request) => delete_records(port, who, header, request).await.into(),
            Request::DescribeConfigs(request) => configs::describe(port, who, request).await.into(),
            Request::AlterConfigs(request) => configs::alter(port, who, header, request).await.into(),
            Request::IncrementalAlterConfigs(request) => {
                configs::alter_incrementally(port, who, header, request).await.into()
            }
            Request::JoinGroup(request) => groups::join(port, who, header, &self.host, request).await.into(),
            Request::SyncGroup(request) => groups::sync(port, who, request).await.into(),
            Request::Heartbeat(request) => groups::heartbeat(port, who, request).await.into(),
            Request::LeaveGroup(request) => groups::leave(port, who, request).await.into(),
            Request::ListGroups(request) => groups::list(port, who, request).await?.into(),
            Request::DescribeGroups(request) => groups::describe(port, who, header, request).await?.into(),
            Request::DeleteGroups(request) => groups::delete(port, who, header, request).await.into(),
            Request::OffsetCommit(request) => offsets::commit(port, who, request).await.into(),
            Request::OffsetFetch(request) => offsets::fetch(port, who, request).await.into(),
            Request::OffsetDelete(request) => offsets::delete(port, who, header, request).await.into(),
        };
        Ok((response, Reservation::default()))
    }
}

pub(super) fn api_versions(error: ErrorCode) -> ApiVersionsResponse {
    let ranges = Api::ALL.iter().map(|api| {
        let (min_version, max_version) = api.versions().into_inner();
        ApiRange { key: api.key(), min_version, max_version }
    });
    ApiVersionsResponse { error, apis: ranges.collect(), ..Default::default() }
}
