//! Changes and reads the definitions of topics, for extensions.

use super::Core;
use crate::table::definitions_to_wire;
use afdg_catalog_machine::{
    CatalogState, ChangeProperties, ChangeTopics, Command, OptionsChange, Reply, TopicChange,
};
use afdg_proto::{
    pb::{
        admin,
        internal::{
            ChangeTopicsRequest, ChangeTopicsResponse, PropertyChanges, ReadTopicsRequest,
            ReadTopicsResponse, change_topics_request::Change,
        },
    },
    topics::{cleanup_from_wire, topic_from_wire, topic_to_wire, topics_to_wire},
};
use afdg_runtime::Clock;
use afdg_types::{
    GridError, TopicId,
    topics::{TOPIC_PARTITIONS_MAX, Topic},
};
use bytes::Bytes;

impl Core {
    pub(super) async fn change_topics(
        &self,
        request: ChangeTopicsRequest,
    ) -> Result<ChangeTopicsResponse, GridError> {
        let ChangeTopicsRequest { actor, reason, request_id, change } = request;
        let mut change = match change
            .ok_or_else(|| GridError::malformed("change", "the request changes no topic"))?
        {
            Change::Create(topic) => {
                let options = options_change(topic.options.unwrap_or_default());
                let Topic { name, partitions, limits, .. } = topic_from_wire(topic);
                TopicChange::create(name, partitions, limits, options)
            }
            Change::Update(topic) => {
                let options = options_change(topic.options.unwrap_or_default());
                let Topic { name, partitions, limits, .. } = topic_from_wire(topic);
                TopicChange::update(name, partitions, limits, options)
            }
            Change::Delete(name) => TopicChange::Delete { name },
            Change::Properties(PropertyChanges { topic, set, removed }) => {
                let set = set.into_iter().map(|(name, value)| (name, Some(value)));
                let changes = removed.into_iter().map(|name| (name, None)).chain(set).collect();
                let (topics, at_ms) = ([(TopicId(topic), changes)].into(), self.clock.now_ms());
                self.confirm_lead().await?;
                self.propose(&Command::ChangeProperties(ChangeProperties { actor, reason, topics, at_ms }))
                    .await?;
                let state = self.state();
                let topic = Some(topic_to_wire(state.topics.with_id(TopicId(topic))?));
                return Ok(ChangeTopicsResponse { topic, epoch: state.epoch.0 });
            }
            Change::RestoreAll(backup) => return self.restore_definitions(backup, actor, reason).await,
        };
        self.confirm_lead().await?;
        if let TopicChange::Create { partitions: partitions @ 0, .. }
        | TopicChange::CreateWithOptions { partitions: partitions @ 0, .. } = &mut change
        {
            *partitions = default_partitions(&self.state());
        }
        let command = ChangeTopics { actor, reason, request_id, change, at_ms: self.clock.now_ms() };
        let topic = match self.propose(&Command::ChangeTopics(command)).await? {
            Reply::TopicChanged(topic) => Some(topic_to_wire(&topic)),
            _ => None,
        };
        Ok(ChangeTopicsResponse { topic, epoch: self.state().epoch.0 })
    }

    pub(super) async fn read_topics(
        &self,
        request: ReadTopicsRequest,
    ) -> Result<ReadTopicsResponse, GridError> {
        self.confirm_lead().await?;
        let state = self.state();
        let topics = (!request.epoch_only).then(|| topics_to_wire(&state.topics));
        let definitions =
            if request.epoch_only { Bytes::new() } else { definitions_to_wire(&state.definitions)? };
        Ok(ReadTopicsResponse { topics, epoch: state.epoch.0, definitions })
    }
}

fn options_change(wire: admin::TopicOptions) -> OptionsChange {
    OptionsChange {
        cleanup: cleanup_from_wire(wire.cleanup()),
        compact_after_ms: wire.compact_after_ms,
        compact_within_ms: wire.compact_within_ms,
        tombstone_retain_ms: wire.tombstone_retain_ms,
        append_times: wire.append_times,
        batch_bytes_max: wire.batch_bytes_max,
    }
}

/// Returns the number of partitions to propose if a request names none: one for each unit of the cluster.
fn default_partitions(state: &CatalogState) -> u32 {
    state.cluster.as_ref().map_or(0, |cluster| TOPIC_PARTITIONS_MAX.min(cluster.regions_wanted.into()))
}
