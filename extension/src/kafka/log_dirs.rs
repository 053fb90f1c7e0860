//! `DescribeLogDirs`, from which admin tools take the sizes of topics.

use super::{KafkaPort, limits::ANSWER_TIMEOUT};
use crate::access::Who;
use afdg_kafka_wire::messages::*;
use afdg_router::{PartitionRead, ReadLimits, Start};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// Region nodes store the partitions, so no path on this machine would be true.
const DIRECTORY: &str = "/afdg";

/// Lists the partitions that this broker leads, because tools add up the answers of all brokers.
///
/// Leaves out the partitions of silent regions, and the topics that the client may not know.
pub(super) async fn describe(
    port: &KafkaPort,
    who: &Who,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let wanted = request.topics.map(|topics| {
        let mut wanted = BTreeMap::<_, BTreeSet<_>>::new();
        for LogDirTopic { name, partitions } in topics {
            wanted.entry(name).or_default().extend(partitions);
        }
        wanted
    });
    let (routes, live, mut led) = (port.router.routes(), port.brokers.live(), Vec::new());
    for topic in routes.topics.by_name.values().filter(|topic| port.access.may_know_topic(who, &topic.name)) {
        let is_wanted = |index: u32| {
            wanted.as_ref().is_none_or(|wanted| {
                wanted.get(&topic.name).is_some_and(|some| some.contains(&index.cast_signed()))
            })
        };
        let partitions = topic
            .all_partitions()
            .filter(|one| is_wanted(one.index) && live.is_led_here(topic.id, one.index));
        led.extend(partitions.map(|partition| (&topic.name, partition)));
    }
    let reads = led.iter().map(|(_, partition)| PartitionRead {
        partition: *partition,
        start: Start::End,
        bytes_max: 0,
    });
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    let results = port.router.read_partitions(reads.collect(), ReadLimits::default(), deadline).await;
    let mut sizes = BTreeMap::<_, Vec<_>>::new();
    for ((name, partition), result) in led.into_iter().zip(results) {
        let Ok(data) = result else { continue };
        let (index, bytes) = (partition.index.cast_signed(), data.stored_bytes.cast_signed());
        sizes.entry(name).or_default().push(PartitionSize { index, bytes, ..Default::default() });
    }
    let topics =
        sizes.into_iter().map(|(name, partitions)| LogDirTopic { name: name.clone(), partitions }).collect();
    let directories = vec![LogDir { path: DIRECTORY.to_owned(), topics, ..Default::default() }];
    DescribeLogDirsResponse { directories, ..Default::default() }
}
