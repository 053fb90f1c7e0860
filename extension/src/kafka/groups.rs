//! The membership and the administration of consumer groups. The rules are in `afdg-groups`.

use super::{
    KafkaPort,
    errors::Closed,
    limits::{ANSWER_TIMEOUT, ELEMENT_BYTES, REQUEST_TIMEOUT_MAX},
    topics::{actor, reason},
};
use crate::{
    access::Who,
    groups::{Groups, GroupsAdmin},
};
use afdg_groups::{Description, GroupError, JoinRequest, MemberRef, Protocol, SyncRequest};
use afdg_kafka_wire::{ErrorCode, Header, messages::*};
use afdg_proto::pb::admin::DeleteGroupRequest;
use std::collections::BTreeSet;
use tokio::time::Instant;

/// Kafka's name for groups with the protocol of `JoinGroup`.
const GROUP_TYPE: &str = "classic";
/// The first version of `DescribeGroups` in which an unknown group is an error (KIP-1043).
const NOT_FOUND_VERSION: i16 = 6;

pub(super) async fn join(
    port: &KafkaPort,
    who: &Who,
    header: &Header,
    host: &str,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let JoinGroupRequest { group, member_id, .. } = request;
    let protocols =
        request.protocols.into_iter().map(|GroupProtocol { name, metadata }| Protocol { name, metadata });
    let join = JoinRequest {
        member: MemberRef { id: member_id.clone(), instance: request.instance_id },
        client_id: header.client_id.clone(),
        client_host: host.to_owned(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        protocol_type: request.protocol_type,
        protocols: protocols.collect(),
        version: header.version,
    };
    let member = |(MemberRef { id, instance }, metadata)| JoinedMember {
        member_id: id,
        instance_id: instance,
        metadata,
    };
    match async { permitted(port, who, &group)?.join(&group, join).await }.await {
        Ok(joined) => JoinGroupResponse {
            generation: joined.generation,
            protocol_type: Some(joined.protocol_type),
            protocol: joined.protocol,
            leader: joined.leader,
            skips_assignment: joined.skips_assignment,
            member_id: joined.member_id,
            members: joined.members.into_iter().map(member).collect(),
            ..Default::default()
        },
        Err(GroupError::MemberIdRequired(member_id)) => {
            JoinGroupResponse { error: ErrorCode::MEMBER_ID_REQUIRED, member_id, ..Default::default() }
        }
        failed => JoinGroupResponse { error: code_of(&failed), member_id, ..Default::default() },
    }
}

pub(super) async fn sync(port: &KafkaPort, who: &Who, request: SyncGroupRequest) -> SyncGroupResponse {
    let SyncGroupRequest { group, generation, member_id, instance_id, protocol_type, protocol, assignments } =
        request;
    let assignments =
        assignments.into_iter().map(|assigned| (assigned.member_id, assigned.assignment)).collect();
    let member = MemberRef { id: member_id, instance: instance_id };
    let sync = SyncRequest { member, generation, protocol_type, protocol, assignments };
    match async { permitted(port, who, &group)?.sync(&group, sync).await }.await {
        Ok(synced) => SyncGroupResponse {
            protocol_type: Some(synced.protocol_type),
            protocol: Some(synced.protocol),
            assignment: synced.assignment,
            ..Default::default()
        },
        failed => SyncGroupResponse { error: code_of(&failed), ..Default::default() },
    }
}

/// Answers a member with `group.protocol=consumer`. Clients treat this error as fatal.
pub(super) fn refuse_consumer_protocol() -> ConsumerGroupHeartbeatResponse {
    let error_message =
        Some("AFDG does not offer group.protocol=consumer; set group.protocol=classic".to_owned());
    ConsumerGroupHeartbeatResponse {
        error: ErrorCode::UNSUPPORTED_VERSION,
        error_message,
        ..Default::default()
    }
}

pub(super) async fn heartbeat(port: &KafkaPort, who: &Who, request: HeartbeatRequest) -> HeartbeatResponse {
    let HeartbeatRequest { group, generation, member_id, instance_id } = request;
    let member = MemberRef { id: member_id, instance: instance_id };
    let result = async { permitted(port, who, &group)?.heartbeat(&group, member, generation).await }.await;
    HeartbeatResponse { error: code_of(&result), ..Default::default() }
}

pub(super) async fn leave(port: &KafkaPort, who: &Who, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let LeaveGroupRequest { group, member_id, members } = request;
    let mut members: Vec<_> = members
        .into_iter()
        .map(|member| MemberRef { id: member.member_id, instance: member.instance_id })
        .collect();
    // Old versions have one member, and one error code.
    let is_single = members.is_empty();
    members.extend(is_single.then_some(MemberRef { id: member_id, instance: None }));
    match async { permitted(port, who, &group)?.leave(&group, members.clone()).await }.await {
        Ok(results) if is_single => LeaveGroupResponse {
            error: results.first().map(code_of).unwrap_or_default(),
            ..Default::default()
        },
        Ok(results) => {
            let left = members.into_iter().zip(results).map(|(member, result)| LeftMember {
                member_id: member.id,
                instance_id: member.instance,
                error: code_of(&result),
            });
            LeaveGroupResponse { members: left.collect(), ..Default::default() }
        }
        failed => LeaveGroupResponse { error: code_of(&failed), ..Default::default() },
    }
}

pub(super) async fn list(
    port: &KafkaPort,
    who: &Who,
    request: ListGroupsRequest,
) -> Result<ListGroupsResponse, Closed> {
    let has_type =
        request.types.is_empty() || request.types.iter().any(|name| name.eq_ignore_ascii_case(GROUP_TYPE));
    // A listing is expensive, and would show a stranger nothing.
    if !has_type || !port.access.may_anything(who) {
        return Ok(ListGroupsResponse::default());
    }
    let is_listed = |name: &str| port.brokers.lists(name) && port.access.may_use_group(who, name);
    let client = port.groups.until(Instant::now() + REQUEST_TIMEOUT_MAX);
    let states: BTreeSet<_> = request.states.iter().map(|state| state.to_lowercase()).collect();
    let (mut groups, mut token, mut bytes, mut share) = (Vec::new(), String::new(), 0, None);
    loop {
        let (page, next) = match client.list_page(&token, is_listed).await {
            Ok(listed) => listed,
            failed => return Ok(ListGroupsResponse { error: code_of(&failed), ..Default::default() }),
        };
        for (name, Description { phase, protocol_type, .. }) in page {
            let state = phase.kafka_name().to_owned();
            if states.is_empty() || states.contains(&state.to_lowercase()) {
                bytes += ELEMENT_BYTES + name.len() + protocol_type.len();
                groups.push(ListedGroup { name, protocol_type, state, group_type: GROUP_TYPE.to_owned() });
            }
        }
        // The protocol has no pages, and each region can have thousands of groups.
        drop(share.take());
        share = Some(port.charge(bytes)?);
        if next.is_empty() {
            break;
        }
        token = next;
    }
    groups.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    Ok(ListGroupsResponse { groups, ..Default::default() })
}

pub(super) async fn describe(
    port: &KafkaPort,
    who: &Who,
    header: &Header,
    request: DescribeGroupsRequest,
) -> Result<DescribeGroupsResponse, Closed> {
    let (mut groups, mut bytes, mut share) = (Vec::new(), 0, None);
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    for name in request.names {
        let group = match async { permitted(port, who, &name)?.until(deadline).describe(&name).await }.await {
            Ok(description) => described(name, description),
            Err(GroupError::NotFound) if header.version < NOT_FOUND_VERSION => {
                DescribedGroup { name, state: "Dead".to_owned(), ..Default::default() }
            }
            Err(error) => DescribedGroup {
                name,
                error: ErrorCode(error.kafka_code()),
                error_message: Some(error.to_string()),
                state: if error == GroupError::NotFound { "Dead" } else { "" }.to_owned(),
                ..Default::default()
            },
        };
        // A short name can stand for megabytes.
        let sizes = group
            .members
            .iter()
            .map(|member| ELEMENT_BYTES + member.metadata.len() + member.assignment.len());
        bytes += sizes.sum::<usize>();
        drop(share.take());
        share = Some(port.charge(bytes)?);
        groups.push(group);
    }
    Ok(DescribeGroupsResponse { groups, ..Default::default() })
}

pub(super) async fn delete(
    port: &KafkaPort,
    who: &Who,
    header: &Header,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let client = port.groups.until(Instant::now() + ANSWER_TIMEOUT);
    let admin = GroupsAdmin::new(client, port.directory.clone(), port.access.clone());
    let mut groups = Vec::new();
    for name in request.names {
        let deleted = async {
            port.access.check_administer(who)?;
            let mut request =
                DeleteGroupRequest { name: name.clone(), actor: actor(header), reason: reason(header) };
            who.sign(&mut request.actor);
            admin.delete(request).await
        };
        let error = code_of(&deleted.await);
        groups.push(DeletedGroup { name, error });
    }
    DeleteGroupsResponse { groups, ..Default::default() }
}

/// Returns the client of groups if the caller may use this group.
pub(super) fn permitted<'a>(port: &'a KafkaPort, who: &Who, group: &str) -> Result<&'a Groups, GroupError> {
    port.access.check_group(who, group)?;
    Ok(&port.groups)
}

pub(super) fn code_of<T>(result: &Result<T, GroupError>) -> ErrorCode {
    result.as_ref().err().map_or(ErrorCode::NONE, |error| ErrorCode(error.kafka_code()))
}

fn described(name: String, group: Description) -> DescribedGroup {
    let members = group.members.into_iter().map(|described| DescribedMember {
        member_id: described.member.id,
        instance_id: described.member.instance,
        client_id: described.client_id,
        client_host: described.client_host,
        metadata: described.metadata,
        assignment: described.assignment,
    });
    DescribedGroup {
        name,
        state: group.phase.kafka_name().to_owned(),
        protocol_type: group.protocol_type,
        protocol: group.protocol,
        members: members.collect(),
        ..Default::default()
    }
}
