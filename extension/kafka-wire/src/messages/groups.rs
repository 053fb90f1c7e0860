//! Messages of consumer groups.

use super::ByTopic;
use crate::{ErrorCode, field::structures};
use bytes::Bytes;

structures! {
    JoinGroupRequest {
        group: String,
        session_timeout_ms: i32,
        rebalance_timeout_ms: i32 [1..] = -1,
        member_id: String,
        instance_id: Option<String> [5..],
        protocol_type: String,
        protocols: Vec<GroupProtocol>,
        reason: Option<String> [8..],
    }

    GroupProtocol {
        name: String,
        metadata: Bytes,
    }

    JoinGroupResponse {
        throttle_time_ms: i32 [2..],
        error: ErrorCode,
        generation: i32 = -1,
        protocol_type: Option<String> [7..],
        protocol: String,
        leader: String,
        skips_assignment: bool [9..],
        member_id: String,
        members: Vec<JoinedMember>,
    }

    JoinedMember {
        member_id: String,
        instance_id: Option<String> [5..],
        metadata: Bytes,
    }

    SyncGroupRequest {
        group: String,
        generation: i32,
        member_id: String,
        instance_id: Option<String> [3..],
        protocol_type: Option<String> [5..],
        protocol: Option<String> [5..],
        assignments: Vec<MemberAssignment>,
    }

    MemberAssignment {
        member_id: String,
        assignment: Bytes,
    }

    SyncGroupResponse {
        throttle_time_ms: i32 [1..],
        error: ErrorCode,
        protocol_type: Option<String> [5..],
        protocol: Option<String> [5..],
        assignment: Bytes,
    }

    HeartbeatRequest {
        group: String,
        generation: i32,
        member_id: String,
        instance_id: Option<String> [3..],
    }

    HeartbeatResponse {
        throttle_time_ms: i32 [1..],
        error: ErrorCode,
    }

    LeaveGroupRequest {
        group: String,
        member_id: String [0..=2],
        members: Vec<LeavingMember> [3..],
    }

    LeavingMember {
        member_id: String,
        instance_id: Option<String>,
        reason: Option<String> [5..],
    }

    LeaveGroupResponse {
        throttle_time_ms: i32 [1..],
        error: ErrorCode,
        members: Vec<LeftMember> [3..],
    }

    LeftMember {
        member_id: String,
        instance_id: Option<String>,
        error: ErrorCode,
    }

    OffsetCommitRequest {
        group: String,
        /// -1 for a consumer that is not a member.
        generation: i32 = -1,
        member_id: String,
        instance_id: Option<String> [7..],
        retention_time_ms: i64 [0..=4] = -1,
        topics: Vec<ByTopic<NewOffset>>,
    }

    NewOffset {
        index: i32,
        offset: i64,
        leader_epoch: i32 [6..] = -1,
        metadata: Option<String>,
    }

    OffsetCommitResponse {
        throttle_time_ms: i32 [3..],
        topics: Vec<ByTopic<CommitResult>>,
    }

    CommitResult {
        index: i32,
        error: ErrorCode,
    }

    OffsetFetchRequest {
        group: String [0..=7],
        /// `None` stands for all topics.
        topics: Option<Vec<ByTopic<i32>>> [0..=7],
        groups: Vec<WantedOffsets> [8..],
        require_stable: bool [7..],
    }

    WantedOffsets {
        group: String,
        /// Only members of the new group protocol identify themselves.
        member_id: Option<String> [9..],
        member_epoch: i32 [9..] = -1,
        /// `None` stands for all topics.
        topics: Option<Vec<ByTopic<i32>>>,
    }

    OffsetFetchResponse {
        throttle_time_ms: i32 [3..],
        topics: Vec<ByTopic<FetchedOffset>> [0..=7],
        error: ErrorCode [2..=7],
        groups: Vec<GroupOffsets> [8..],
    }

    GroupOffsets {
        group: String,
        topics: Vec<ByTopic<FetchedOffset>>,
        error: ErrorCode,
    }

    FetchedOffset {
        index: i32,
        offset: i64 = -1,
        leader_epoch: i32 [5..] = -1,
        metadata: String,
        error: ErrorCode,
    }

    OffsetDeleteRequest {
        group: String,
        topics: Vec<ByTopic<i32>>,
    }

    OffsetDeleteResponse {
        error: ErrorCode,
        throttle_time_ms: i32,
        topics: Vec<ByTopic<CommitResult>>,
    }

    ListGroupsRequest {
        states: Vec<String> [4..],
        types: Vec<String> [5..],
    }

    ListGroupsResponse {
        throttle_time_ms: i32 [1..],
        error: ErrorCode,
        groups: Vec<ListedGroup>,
    }

    ListedGroup {
        name: String,
        protocol_type: String,
        state: String [4..],
        group_type: String [5..],
    }

    DescribeGroupsRequest {
        names: Vec<String>,
        include_operations: bool [3..],
    }

    DescribeGroupsResponse {
        throttle_time_ms: i32 [1..],
        groups: Vec<DescribedGroup>,
    }

    DescribedGroup {
        error: ErrorCode,
        error_message: Option<String> [6..],
        name: String,
        state: String,
        protocol_type: String,
        protocol: String,
        members: Vec<DescribedMember>,
        authorized_operations: i32 [3..] = i32::MIN,
    }

    DescribedMember {
        member_id: String,
        instance_id: Option<String> [4..],
        client_id: String,
        client_host: String,
        metadata: Bytes,
        assignment: Bytes,
    }

    DeleteGroupsRequest {
        names: Vec<String>,
    }

    DeleteGroupsResponse {
        throttle_time_ms: i32,
        groups: Vec<DeletedGroup>,
    }

    DeletedGroup {
        name: String,
        error: ErrorCode,
    }

    ConsumerGroupHeartbeatRequest {
        group: String,
        member_id: String,
        member_epoch: i32,
        instance_id: Option<String>,
        rack: Option<String>,
        rebalance_timeout_ms: i32,
        topics: Option<Vec<String>>,
        topic_pattern: Option<String> [1..],
        assignor: Option<String>,
        partitions: Option<Vec<OwnedPartitions>>,
    }

    OwnedPartitions {
        topic: crate::Uuid,
        indexes: Vec<i32>,
    }

    ConsumerGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error: ErrorCode,
        error_message: Option<String>,
        member_id: Option<String>,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        /// A nullable structure, which is always null.
        assignment: i8 = -1,
    }
}
