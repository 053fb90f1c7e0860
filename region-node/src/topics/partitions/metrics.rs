//! The metrics of the partitions whose regions this node leads.

use afdg_region_machine::table::partitions::{self, Head};
use afdg_replication::RowStore;
use afdg_runtime::{World, blocking};
use afdg_types::topics::{Topic, Topics};
use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use std::sync::Arc;

type Value = fn(&Topic, &Head) -> Option<u64>;

/// Name, help text and value.
const GAUGES: [(&str, &str, Value); 4] = [
    ("afdg_partition_first_offset", "Offset of the partition's oldest record", |_, head| {
        Some(head.first_offset)
    }),
    ("afdg_partition_end_offset", "Offset of the partition's next record", |_, head| Some(head.end_offset)),
    ("afdg_partition_bytes", "Size of the partition's records on each replica", |_, head| Some(head.bytes)),
    ("afdg_partition_limit_bytes", "Size at which the partition refuses records", |topic, _| {
        topic.limits.bytes_max
    }),
];

/// Adds the metrics of the partitions in these regions' rows. A partition has none before its first record.
pub async fn put_metrics(
    registry: &mut Registry,
    world: &World,
    topics: &Topics,
    regions: Vec<Arc<RowStore>>,
) {
    // If rows can't be read, the region's owner stops the node.
    let read = move || {
        regions.iter().flat_map(|rows| partitions::heads(rows.as_ref(), None, usize::MAX)).flatten().collect()
    };
    let heads: Vec<_> = blocking(&world.threads, read).await.unwrap_or_default();
    let named: Vec<_> = heads
        .iter()
        .filter_map(|(id, head)| Some((topics.with_id(id.topic).ok()?, id.index, head)))
        .collect();
    for (name, help, value) in GAUGES {
        let family = Family::<[(&str, String); 2], Gauge>::default();
        for (topic, index, head) in &named {
            if let Some(value) = value(topic, head) {
                let labels = [("topic", topic.name.clone()), ("partition", index.to_string())];
                family.get_or_create(&labels).set(i64::try_from(value).unwrap_or(i64::MAX));
            }
        }
        registry.register(name, help, family);
    }
}
