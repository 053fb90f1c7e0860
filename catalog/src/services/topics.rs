//! Changes and reads the definitions of topics, for extensions.

use super::Core;
use afdg_catalog_machine::{ChangeTopics, Command, Reply, TopicChange};
use afdg_proto::{
    pb::internal::{
        ChangeTopicsRequest, ChangeTopicsResponse, ReadTopicsRequest, ReadTopicsResponse,
        change_topics_request::Change,
    },
    topics::{topic_from_wire, topic_to_wire, topics_from_wire, topics_to_wire},
};
use afdg_runtime::Clock;
use afdg_types::{GridError, topics::Topic};

impl Core {
    pub(super) async fn change_topics(
        &self,
        request: ChangeTopicsRequest,
    ) -> Result<ChangeTopicsResponse, GridError> {
        let ChangeTopicsRequest { actor, reason, request_id, change } = request;
        let change =
            match change.ok_or_else(|| GridError::malformed("change", "the request changes no topic"))? {
                Change::Create(topic) => {
                    let Topic { name, partitions, limits, .. } = topic_from_wire(topic);
                    TopicChange::Create { name, partitions, limits }
                }
                Change::Update(topic) => {
                    let Topic { name, limits, .. } = topic_from_wire(topic);
                    TopicChange::Update { name, limits }
                }
                Change::Delete(name) => TopicChange::Delete { name },
                Change::Restore(topics) => TopicChange::Restore(topics_from_wire(topics)?),
            };
        self.confirm_lead().await?;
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
        Ok(ReadTopicsResponse { topics, epoch: state.epoch.0 })
    }
}
