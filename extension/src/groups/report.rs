//! Describes a group for operators: its members, and its lag in each partition.

use super::Groups;
use crate::admin::region_questions::region_deadline;
use afdg_groups::{Committed, Description, GroupError, Offsets, Pause, Phase, consumer};
use afdg_proto::pb::admin::{DescribeGroupResponse, Group, GroupMember, GroupPosition};
use afdg_router::{PartitionData, PartitionRead, ReadLimits, Start};
use afdg_types::{GridError, topics::Topic};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum size of the positions in one response. The rest of the response is for the members and the topics' names.
const POSITIONS_BYTES_MAX: usize = 3_328 * 1024;

/// Describes a group with those of its topics for which `shows` returns `true`.
pub(super) async fn report(
    groups: &Groups,
    name: &str,
    shows: impl Fn(&str) -> bool,
) -> Result<DescribeGroupResponse, GroupError> {
    let (description, offsets) = futures::try_join!(groups.describe(name), groups.offsets(name, None))?;
    let (mut subscribed, mut owners) = (BTreeSet::new(), BTreeMap::new());
    if description.protocol_type == consumer::PROTOCOL_TYPE {
        for member in &description.members {
            subscribed.extend(consumer::subscribed_topics(&member.metadata).unwrap_or_default());
            let assigned = consumer::assigned_partitions(&member.assignment).unwrap_or_default();
            owners.extend(assigned.into_iter().map(|partition| (partition, &member.member.id)));
        }
    }
    let committed: BTreeSet<_> = offsets.keys().map(|(topic, _)| *topic).collect();
    let routes = groups.router().routes();
    let mut topics: Vec<_> = routes.topics.by_name.values().collect();
    topics.retain(|topic| {
        (committed.contains(&topic.id) || subscribed.contains(&*topic.name)) && shows(&topic.name)
    });
    let mut positions = positions(groups, &topics, &offsets).await;
    for position in &mut positions {
        if let Some(owner) = owners.get(&(&*position.topic, position.partition)) {
            position.member_id.clone_from(owner);
        }
    }
    let lags = positions.iter().map(|position| position.lag);
    let without_offset = positions.iter().filter(|position| position.offset.is_none());
    let group = Group {
        name: name.to_owned(),
        state: state_of(&description).to_owned(),
        members: description.members.len() as u32,
        topics: topics.iter().map(|topic| topic.name.clone()).collect(),
        more_topics: 0,
        lag: lags.reduce(|sum, lag| Some(sum?.saturating_add(lag?))).flatten(),
        lag_without_offset: without_offset.filter_map(|position| position.lag).fold(0, u64::saturating_add),
    };
    let members = description.members.into_iter().map(|member| GroupMember {
        id: member.member.id,
        instance_id: member.member.instance.unwrap_or_default(),
        client_id: member.client_id,
        client_host: member.client_host,
    });
    Ok(DescribeGroupResponse {
        group: Some(group),
        generation: description.generation,
        protocol: description.protocol,
        members: members.collect(),
        positions,
        more_positions: 0,
    })
}

/// Removes the positions of the last topics until the report fits into a response.
pub(super) fn shorten(report: &mut DescribeGroupResponse) {
    let (mut bytes, mut kept) = (0, 0);
    for topic in report.positions.chunk_by(|a, b| a.topic == b.topic) {
        // Each position is preceded by its field number and its length.
        bytes += topic.iter().map(|position| position.encoded_len() + 3).sum::<usize>();
        if bytes > POSITIONS_BYTES_MAX && kept > 0 {
            break;
        }
        kept += topic.len();
    }
    report.more_positions = (report.positions.len() - kept) as u32;
    report.positions.truncate(kept);
}

pub(super) fn state_of(description: &Description) -> &'static str {
    match (description.pause, description.phase) {
        (Pause::Paused, _) => "paused",
        (Pause::Pausing, _) => "pausing",
        (Pause::None, Phase::Empty) => "empty",
        (Pause::None, Phase::Joining | Phase::Syncing) => "rebalancing",
        (Pause::None, Phase::Stable) => "stable",
    }
}

/// Returns the positions in all partitions of the topics.
async fn positions(groups: &Groups, topics: &[&Topic], offsets: &Offsets) -> Vec<GroupPosition> {
    let partitions: Vec<_> = topics
        .iter()
        .flat_map(|topic| topic.all_partitions().map(move |partition| (&topic.name, partition)))
        .collect();
    let reads = partitions
        .iter()
        .map(|&(_, partition)| PartitionRead { partition, start: Start::End, bytes_max: 0 })
        .collect();
    let deadline = region_deadline(groups.deadline());
    let results = groups.router().read_partitions(reads, ReadLimits::default(), deadline).await;
    let positions = partitions.into_iter().zip(results).map(|((topic, partition), result)| GroupPosition {
        topic: topic.clone(),
        partition: partition.index,
        ..position(offsets.get(&(partition.topic, partition.index)), result)
    });
    positions.collect()
}

fn position(committed: Option<&Committed>, result: Result<PartitionData, GridError>) -> GroupPosition {
    let data = match result {
        Ok(data) => data,
        Err(error) => {
            let offset = committed.and_then(|committed| committed.offset.try_into().ok());
            return GroupPosition { offset, problem: error.message, ..Default::default() };
        }
    };
    let offset = committed.and_then(|committed| committed.resolve(data.first_offset));
    // A group that has read lost records is at the end, not beyond it.
    let lost = offset.filter(|offset| data.skipped.resolve(*offset) != *offset);
    GroupPosition {
        offset,
        first_offset: data.first_offset,
        end_offset: data.end_offset.max(lost.unwrap_or(0)),
        lag: Some(data.records_from(offset.unwrap_or(0))),
        skipped_offsets: offset.map_or(0, |offset| data.skipped.count(offset..data.first_offset)),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_retained_records_are_lag_unless_there_is_an_offset() {
        let at = |offset: Option<i64>| {
            let data = PartitionData { first_offset: 10, end_offset: 50, ..Default::default() };
            let found =
                position(offset.map(|offset| Committed { offset, ..Default::default() }).as_ref(), Ok(data));
            (found.offset, found.lag.unwrap())
        };
        assert_eq!(
            [None, Some(-1), Some(-2), Some(30)].map(at),
            [(None, 40), (None, 40), (Some(10), 40), (Some(30), 20)]
        );
    }

    #[test]
    fn a_long_report_ends_with_a_whole_topic() {
        let position =
            |number: u32| GroupPosition { topic: format!("{:249}", number / 100), ..Default::default() };
        let mut report =
            DescribeGroupResponse { positions: (0..20_000).map(position).collect(), ..Default::default() };
        shorten(&mut report);
        assert_eq!((report.positions.len(), report.more_positions), (13_300, 6_700));
        assert!(report.encoded_len() <= POSITIONS_BYTES_MAX + 3);
    }
}
