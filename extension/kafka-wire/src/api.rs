//! The supported request types and their versions.

use crate::{
    field::Field,
    messages::*,
    reader::{DecodeError, Format, Reader},
    writer::Writer,
};
use std::ops::RangeInclusive;

/// Links the message of a request to its type and its response.
pub trait Message: Into<Request> {
    const API: Api;
    type Response: Field;
}

macro_rules! apis {
    ($($name:ident = $key:literal, $versions:expr, flexible from $flexible:literal: $request:ty => $response:ty;)*) => {
        /// A request type.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Api { $($name,)* }

        #[derive(Clone, Debug, PartialEq)]
        pub enum Request { $($name($request),)* }

        #[derive(Debug)]
        pub enum Response { $($name($response),)* }

        impl Api {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the number on the wire.
            pub fn key(self) -> i16 {
                match self { $(Self::$name => $key,)* }
            }

            pub fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }

            /// Returns the supported versions.
            pub fn versions(self) -> RangeInclusive<i16> {
                match self { $(Self::$name => $versions,)* }
            }

            /// Returns a request whose fields have their defaults.
            pub fn default_request(self) -> Request {
                match self { $(Self::$name => Request::$name(Default::default()),)* }
            }

            pub(crate) fn format(self, version: i16) -> Format {
                Format { version, is_flexible: version >= match self { $(Self::$name => $flexible,)* } }
            }
        }

        impl Request {
            pub(crate) fn read(api: Api, reader: &mut Reader) -> Result<Self, DecodeError> {
                Ok(match api { $(Api::$name => Self::$name(Field::read(reader)?),)* })
            }

            pub(crate) fn write(&self, writer: &mut Writer) {
                match self { $(Self::$name(message) => message.write(writer),)* }
            }
        }

        impl Response {
            pub(crate) fn write(&self, writer: &mut Writer) {
                match self { $(Self::$name(message) => message.write(writer),)* }
            }
        }

        $(
            impl Message for $request {
                const API: Api = Api::$name;
                type Response = $response;
            }

            impl From<$request> for Request {
                fn from(message: $request) -> Self { Self::$name(message) }
            }

            impl From<$response> for Response {
                fn from(message: $response) -> Self { Self::$name(message) }
            }
        )*
    };
}

// `Produce` begins at 0, although records of that time are refused, because librdkafka does not compress otherwise
// (KAFKA-18659).
//
// The range of `Metadata` must not end at 9. librdkafka decodes it into a buffer of four times the response's size, and
// from 2.3 on, that is too small unless the response has topic ids (ADR 0032).
//
// `ConsumerGroupHeartbeat` is only refused. If it is not offered, librdkafka waits for ever without an error.
apis! {
    Produce = 0, 0..=13, flexible from 9: ProduceRequest => ProduceResponse;
    Fetch = 1, 4..=17, flexible from 12: FetchRequest => FetchResponse;
    ListOffsets = 2, 1..=10, flexible from 6: ListOffsetsRequest => ListOffsetsResponse;
    Metadata = 3, 0..=13, flexible from 9: MetadataRequest => MetadataResponse;
    OffsetCommit = 8, 2..=9, flexible from 8: OffsetCommitRequest => OffsetCommitResponse;
    OffsetFetch = 9, 1..=9, flexible from 6: OffsetFetchRequest => OffsetFetchResponse;
    FindCoordinator = 10, 0..=6, flexible from 3: FindCoordinatorRequest => FindCoordinatorResponse;
    JoinGroup = 11, 0..=9, flexible from 6: JoinGroupRequest => JoinGroupResponse;
    Heartbeat = 12, 0..=4, flexible from 4: HeartbeatRequest => HeartbeatResponse;
    LeaveGroup = 13, 0..=5, flexible from 4: LeaveGroupRequest => LeaveGroupResponse;
    SyncGroup = 14, 0..=5, flexible from 4: SyncGroupRequest => SyncGroupResponse;
    DescribeGroups = 15, 0..=6, flexible from 5: DescribeGroupsRequest => DescribeGroupsResponse;
    ListGroups = 16, 0..=5, flexible from 3: ListGroupsRequest => ListGroupsResponse;
    SaslHandshake = 17, 0..=1, flexible from 2: SaslHandshakeRequest => SaslHandshakeResponse;
    ApiVersions = 18, 0..=4, flexible from 3: ApiVersionsRequest => ApiVersionsResponse;
    CreateTopics = 19, 2..=7, flexible from 5: CreateTopicsRequest => CreateTopicsResponse;
    DeleteTopics = 20, 1..=6, flexible from 4: DeleteTopicsRequest => DeleteTopicsResponse;
    DeleteRecords = 21, 0..=2, flexible from 2: DeleteRecordsRequest => DeleteRecordsResponse;
    InitProducerId = 22, 0..=5, flexible from 2: InitProducerIdRequest => InitProducerIdResponse;
    DescribeAcls = 29, 1..=3, flexible from 2: DescribeAclsRequest => DescribeAclsResponse;
    DescribeConfigs = 32, 1..=4, flexible from 4: DescribeConfigsRequest => DescribeConfigsResponse;
    AlterConfigs = 33, 0..=2, flexible from 2: AlterConfigsRequest => AlterConfigsResponse;
    DescribeLogDirs = 35, 1..=4, flexible from 2: DescribeLogDirsRequest => DescribeLogDirsResponse;
    SaslAuthenticate = 36, 0..=2, flexible from 2: SaslAuthenticateRequest => SaslAuthenticateResponse;
    CreatePartitions = 37, 0..=3, flexible from 2: CreatePartitionsRequest => CreatePartitionsResponse;
    DeleteGroups = 42, 0..=2, flexible from 2: DeleteGroupsRequest => DeleteGroupsResponse;
    IncrementalAlterConfigs = 44, 0..=1, flexible from 1: IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse;
    OffsetDelete = 47, 0..=0, flexible from 1: OffsetDeleteRequest => OffsetDeleteResponse;
    DescribeCluster = 60, 0..=1, flexible from 0: DescribeClusterRequest => DescribeClusterResponse;
    ConsumerGroupHeartbeat = 68, 0..=1, flexible from 0: ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse;
    DescribeTopicPartitions = 75, 0..=0, flexible from 0: DescribeTopicPartitionsRequest => DescribeTopicPartitionsResponse;
}
