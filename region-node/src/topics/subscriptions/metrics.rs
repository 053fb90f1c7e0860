//! The metrics of the readers that run on this node.

use super::{ActiveReaders, active::RegionReaders};
use afdg_region_machine::table::partitions;
use afdg_runtime::{World, blocking};
use afdg_types::{Rows, RowsError, topics::PartitionId};
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

#[derive(Default)]
struct Families {
    lag: Family<[(&'static str, String); 2], Gauge>,
    stopped: Family<[(&'static str, String); 2], Gauge>,
    records: Family<[(&'static str, String); 3], Counter>,
}

/// Adds the metrics of each subscription, summed over the partitions that this node reads.
pub async fn put_metrics(registry: &mut Registry, world: &World, active: &ActiveReaders) {
    let regions = active.all();
    let families = blocking(&world.threads, move || measure(&regions)).await.unwrap_or_default();
    let help = "Offsets of the topic that are not delivered to the type yet";
    registry.register("afdg_subscription_lag_records", help, families.lag);
    let help = "Partitions whose delivery does not advance: see 'afdg subscription list'";
    registry.register("afdg_subscription_stopped_partitions", help, families.stopped);
    let help =
        "Records that were delivered, skipped or undecodable, including repeats after a change of the leader";
    registry.register("afdg_subscription_records", help, families.records);
}

fn measure(regions: &[RegionReaders]) -> Families {
    let families = Families::default();
    for region in regions {
        for (id, state) in region.readers.iter() {
            let (subscribed, status) = (&state.subscribed, state.status());
            let labels = [("type", subscribed.agent_type.clone()), ("topic", subscribed.topic.clone())];
            // If rows can't be read, the region's owner stops the node.
            let lag = lag(region.rows.as_ref(), id.partition, status.offset).unwrap_or(0);
            families.lag.get_or_create(&labels).inc_by(i64::try_from(lag).unwrap_or(i64::MAX));
            families.stopped.get_or_create(&labels).inc_by(status.problem.is_some().into());
            for (result, counted) in [
                ("delivered", &subscribed.delivered),
                ("skipped", &subscribed.skipped),
                ("undecodable", &subscribed.undecodable),
            ] {
                let [agent_type, topic] = labels.clone();
                let shown =
                    families.records.get_or_create_owned(&[agent_type, topic, ("result", result.into())]);
                // All readers of the subscription share the counter.
                shown.inc_by(counted.get().saturating_sub(shown.get()));
            }
        }
    }
    families
}

fn lag(rows: &dyn Rows, partition: PartitionId, offset: u64) -> Result<u64, RowsError> {
    let end = partitions::head(rows, partition)?.unwrap_or_default().end_offset;
    let skipped = partitions::skipped(rows, partition)?.count(offset..end);
    Ok(end.saturating_sub(offset).saturating_sub(skipped))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topics::subscriptions::ReaderId;
    use afdg_replication::{
        RowStore,
        row_store::{CheckpointStore, MemoryStore},
    };
    use afdg_types::RegionId;
    use std::sync::Arc;

    async fn series(active: &ActiveReaders) -> Vec<String> {
        let (mut registry, mut text) = (Registry::default(), String::new());
        put_metrics(&mut registry, &World::real(), active).await;
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[tokio::test]
    async fn the_series_of_a_subscription_sum_its_partitions_and_end_with_the_leadership() {
        let active = Arc::new(ActiveReaders::default());
        let rows = Arc::new(RowStore::open(MemoryStore::default().tree(1).unwrap()).unwrap());
        let registration = active.register(RegionId(1), &rows).unwrap();
        assert!(active.register(RegionId(1), &rows).is_none());
        let reader = |index| {
            let state = active.new_state("t.Sum", "paid", 0);
            state.update(|status| status.problem = Some("why".to_owned()));
            state.subscribed.delivered.inc_by(3);
            (ReaderId::example(index), state)
        };
        registration.set_readers([0, 1].map(reader).into());

        let found = series(&active).await;
        for line in [
            r#"afdg_subscription_lag_records{type="t.Sum",topic="paid"} 0"#,
            r#"afdg_subscription_stopped_partitions{type="t.Sum",topic="paid"} 2"#,
            r#"afdg_subscription_records_total{type="t.Sum",topic="paid",result="delivered"} 6"#,
        ] {
            assert!(found.iter().any(|found| found == line), "{line}: {found:?}");
        }
        drop(registration);
        assert!(series(&active).await.is_empty());
    }
}
