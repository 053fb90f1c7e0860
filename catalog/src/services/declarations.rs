//! Creates what the program of a region node declares. Region nodes may change nothing that exists.

use super::{Core, cluster::ClusterView};
use afdg_proto::pb::internal::{
    ChangeDefinitionsRequest, ChangeTopicsRequest, DeclareRequest, change_topics_request::Change,
    declare_request::Declared,
};
use afdg_types::{GridError, Reason, definitions::DefinitionChange};

/// The reason in the audit log.
const REASON: &str = "the program declares it";

impl Core {
    pub(super) async fn declare(&self, request: DeclareRequest) -> Result<(), GridError> {
        if ClusterView::confirmed(self).await?.regions_restoring() > 0 {
            return Err(GridError::new(Reason::NotReady, "a backup is being restored"));
        }
        let DeclareRequest { node, request_id, declared } = request;
        let (actor, reason) = (format!("region node {node}"), REASON.to_owned());
        match declared {
            Some(Declared::Topic(topic)) => {
                let change = Some(Change::Create(topic));
                self.change_topics(ChangeTopicsRequest { actor, reason, request_id, change }).await.map(drop)
            }
            Some(Declared::Definition(change)) if is_creation(&change) => {
                self.change_definitions(ChangeDefinitionsRequest { actor, reason, change }).await.map(drop)
            }
            _ => Err(GridError::malformed("declared", "the request creates no topic, subscription or index")),
        }
    }
}

fn is_creation(change: &[u8]) -> bool {
    matches!(
        DefinitionChange::decode(change),
        Ok(DefinitionChange::Subscribe { .. } | DefinitionChange::CreateIndex(_))
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{SubscriptionId, TopicId};

    #[test]
    fn a_region_node_can_subscribe_but_not_unsubscribe() {
        let subscribe =
            DefinitionChange::Subscribe { agent_type: "t.T".into(), topic: TopicId(1), start: [].into() };
        let changes = [subscribe, DefinitionChange::Unsubscribe { id: SubscriptionId(1) }];
        assert_eq!(changes.map(|change| is_creation(&change.encode().unwrap())), [true, false]);
    }
}
