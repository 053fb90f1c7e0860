//! Combines the definitions, the declarations and the progress of subscriptions into their states.

use super::progress::Progress;
use afdg_catalog_client::Routes;
use afdg_declarations::{Declarations, Subscriber};
use afdg_proto::pb::admin::{self, SubscribedPartition};
use afdg_types::{
    SubscriptionId,
    subscriptions::{Subscription, SubscriptionMode},
    topics::{PartitionId, Topic},
};
use std::collections::BTreeMap;

/// A subscription that the catalog stores.
#[derive(Clone)]
pub(super) struct Existing {
    pub(super) id: SubscriptionId,
    pub(super) subscription: Subscription,
    pub(super) topic: Topic,
}

/// Returns the subscriptions of a type to a topic, ordered by type and topic. An empty name selects all.
pub(super) fn existing(routes: &Routes, agent_type: &str, topic_name: &str) -> Vec<Existing> {
    let mut found = Vec::new();
    for (&id, subscription) in &routes.definitions.subscriptions {
        if selects(agent_type, &subscription.agent_type)
            && let Ok(topic) = routes.topics.with_id(subscription.topic)
            && selects(topic_name, &topic.name)
        {
            found.push(Existing { id, subscription: subscription.clone(), topic: topic.clone() });
        }
    }
    found.sort_by_cached_key(|found| (found.subscription.agent_type.clone(), found.topic.name.clone()));
    found
}

/// Returns the methods of the subscriptions that types declare, by type and topic. An empty name selects all.
pub(super) fn declared(
    routes: &Routes,
    agent_type: &str,
    topic_name: &str,
) -> BTreeMap<(String, String), Vec<String>> {
    let mut found = BTreeMap::new();
    for (name, info) in routes.types.iter().filter(|(name, _)| selects(agent_type, name)) {
        // A node refuses to start with invalid declarations.
        let subscribers: Vec<Subscriber> =
            Declarations::of(name, &info.descriptors).unwrap_or_default().subscribers;
        for subscriber in subscribers.iter().filter(|subscriber| selects(topic_name, subscriber.topic())) {
            found.insert((name.clone(), subscriber.topic().to_owned()), subscriber.methods());
        }
    }
    found
}

fn selects(wanted: &str, name: &str) -> bool {
    wanted.is_empty() || wanted == name
}

/// Describes a subscription that is declared but does not exist.
pub(super) fn of_waiting(
    routes: &Routes,
    (agent_type, topic): (String, String),
    methods: Vec<String>,
) -> admin::Subscription {
    let problem = match routes.topics.get(&topic) {
        Ok(_) => "no running region node has created the subscription yet".to_owned(),
        Err(error) => error.message,
    };
    let state = "waiting".to_owned();
    admin::Subscription { r#type: agent_type, topic, state, methods, problem, ..Default::default() }
}

/// Describes a subscription with its partitions. `methods` is `None` if its type does not declare it.
pub(super) fn of_existing(
    existing: &Existing,
    methods: Option<Vec<String>>,
    progress: &Progress,
) -> admin::Subscription {
    let Existing { id, subscription, topic } = existing;
    let partitions: Vec<_> =
        topic.all_partitions().map(|partition| of_partition(existing, partition, progress)).collect();
    let stopped = partitions.iter().find(|partition| is_stopped(partition));
    let state = match subscription.mode {
        _ if methods.is_none() => "undeclared",
        SubscriptionMode::Rebuilding => "rebuilding",
        SubscriptionMode::Paused => "paused",
        SubscriptionMode::Running if stopped.is_some() => "stopped",
        SubscriptionMode::Running => "running",
    };
    let troubled = stopped.or_else(|| partitions.iter().find(|partition| !partition.problem.is_empty()));
    let problem = match troubled {
        Some(SubscribedPartition { partition, problem, .. }) => format!("partition {partition}: {problem}"),
        None => progress.first_silence().unwrap_or_default().to_owned(),
    };
    admin::Subscription {
        r#type: subscription.agent_type.clone(),
        topic: topic.name.clone(),
        state: state.to_owned(),
        methods: methods.unwrap_or_default(),
        generation: subscription.generation,
        lag: partitions.iter().map(lag_of).sum(),
        pending: progress.pending(*id),
        is_settled: progress.is_settled(subscription.generation),
        problem,
        partitions,
    }
}

fn of_partition(existing: &Existing, partition: PartitionId, progress: &Progress) -> SubscribedPartition {
    let Existing { id, subscription, .. } = existing;
    let Some(reader) = progress.reader(*id, partition.index) else {
        let problem = progress.explain_missing(partition.slot).to_owned();
        return SubscribedPartition { partition: partition.index, problem, ..Default::default() };
    };
    // The position of an earlier generation is obsolete.
    let (offset, problem) = match subscription.start.get(&partition.index) {
        _ if reader.generation >= subscription.generation => (reader.offset, reader.problem.clone()),
        start => (start.copied().unwrap_or(reader.first_offset), String::new()),
    };
    let (first_offset, end_offset) = (reader.first_offset, reader.end_offset);
    // The reader of a paused subscription does not notice deleted records.
    let problem = match problem {
        unknown if unknown.is_empty() && offset < first_offset => {
            format!("the records from offset {offset} to {} were deleted unread", first_offset - 1)
        }
        problem => problem,
    };
    SubscribedPartition {
        partition: partition.index,
        offset: Some(offset),
        first_offset,
        end_offset,
        problem,
    }
}

/// Returns `true` if the partition's region has answered, and has reported a problem.
fn is_stopped(partition: &SubscribedPartition) -> bool {
    partition.offset.is_some() && !partition.problem.is_empty()
}

fn lag_of(partition: &SubscribedPartition) -> Option<u64> {
    Some(partition.end_offset.saturating_sub(partition.offset?.max(partition.first_offset)))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use afdg_proto::pb::internal::{GetProgressResponse, ReaderProgress};
    use afdg_types::{RegionId, SlotSet, TopicId, topics::TopicLimits};

    /// Returns the subscription 7, in generation 9, to a topic with two partitions.
    pub(in super::super) fn subscribed(mode: SubscriptionMode) -> Existing {
        let topic = Topic::new(TopicId(3), "orders".to_owned(), 2, TopicLimits::default());
        let (agent_type, start) = ("a.B".to_owned(), BTreeMap::from([(0, 4)]));
        let subscription = Subscription { agent_type, topic: topic.id, generation: 9, start, mode };
        Existing { id: SubscriptionId(7), subscription, topic }
    }

    /// Returns a halted reader of a partition with the offsets 2 to 9.
    pub(in super::super) fn reader(partition: u32, offset: u64) -> ReaderProgress {
        ReaderProgress {
            subscription: 7,
            generation: 9,
            partition,
            offset,
            first_offset: 2,
            end_offset: 10,
            problem: String::new(),
            is_halted: true,
        }
    }

    /// Returns the answers of one region for each reader. Each region has 5 pending records.
    pub(in super::super) fn progress_of(readers: impl IntoIterator<Item = ReaderProgress>) -> Progress {
        let mut progress = Progress::default();
        for reader in readers {
            let (region, revision) = (RegionId(reader.partition.into()), reader.generation);
            let (pending, readers) = ([(7, 5), (8, 100)].into(), vec![reader]);
            progress
                .add_answer(region, GetProgressResponse { revision, pending, readers, ..Default::default() });
        }
        progress
    }

    fn running(progress: &Progress) -> admin::Subscription {
        of_existing(&subscribed(SubscriptionMode::Running), Some(vec!["OnPaid".to_owned()]), progress)
    }

    #[test]
    fn figures_are_sums_in_which_each_region_counts_once() {
        let found = running(&progress_of([reader(0, 5), reader(1, 3), reader(1, 8)]));
        assert_eq!((&*found.state, &*found.problem), ("running", ""));
        assert_eq!((found.lag, found.pending, found.is_settled), (Some(7), Some(10), true));
    }

    #[test]
    fn the_problem_of_a_reader_or_deleted_records_stop_a_subscription() {
        let delayed = ReaderProgress { problem: "the inbox is full".to_owned(), ..reader(0, 5) };
        let found = running(&progress_of([delayed, reader(1, 10)]));
        assert_eq!((&*found.state, &*found.problem), ("stopped", "partition 0: the inbox is full"));
        let progress = progress_of([reader(0, 5), reader(1, 0)]);
        let found = running(&progress);
        assert_eq!((&*found.state, found.lag), ("stopped", Some(13)));
        assert_eq!(found.problem, "partition 1: the records from offset 0 to 1 were deleted unread");
        let paused = subscribed(SubscriptionMode::Paused);
        assert_eq!(of_existing(&paused, Some(Vec::new()), &progress).state, "paused");
        assert_eq!(of_existing(&paused, None, &progress).state, "undeclared");
    }

    #[test]
    fn a_silent_region_leaves_no_partial_sums() {
        let mut progress = progress_of([reader(0, 5)]);
        progress.add_silent(SlotSet::all(), "no leader".to_owned());
        let found = running(&progress);
        assert_eq!((found.lag, found.pending, found.is_settled), (None, None, false));
        assert_eq!((&*found.state, &*found.problem), ("running", "partition 1: no leader"));
    }

    #[test]
    fn a_region_in_an_earlier_generation_is_shown_at_the_start() {
        let found =
            running(&progress_of([0, 1].map(|index| ReaderProgress { generation: 8, ..reader(index, 10) })));
        let offsets: Vec<_> = found.partitions.iter().map(|partition| partition.offset).collect();
        assert_eq!((offsets, found.is_settled), (vec![Some(4), Some(2)], false));
    }

    #[test]
    fn a_waiting_subscription_names_what_it_lacks() {
        let waiting = of_waiting(&Routes::default(), ("a.B".into(), "orders".into()), Vec::new());
        assert!(waiting.problem.contains("there is no topic 'orders'"));
    }
}
