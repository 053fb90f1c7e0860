//! Stores the properties that Kafka clients have set on topics. A change without effect leaves no audit record.

use super::record_action::check_who_and_why;
use crate::{AuditRecord, CatalogState, Refusal, Reply};
use afdg_types::TopicId;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// Bounds the size of routing tables. Kafka's 40 properties, with short values, fit.
const TOPIC_PROPERTY_BYTES_MAX: usize = 4 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeProperties {
    pub actor: String,
    pub reason: String,
    /// `None` removes a property. Deleted topics are skipped.
    pub topics: BTreeMap<TopicId, BTreeMap<String, Option<String>>>,
    pub at_ms: u64,
}

impl ChangeProperties {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        let Self { actor, reason, mut topics, at_ms } = self;
        check_who_and_why(&actor, &reason)?;
        let mut changed = Vec::new();
        for topic in Arc::make_mut(&mut state.topics).by_name.values_mut() {
            let Some(changes) = topics.remove(&topic.id) else { continue };
            let old = topic.properties.clone();
            topic.properties.retain(|name, _| !changes.contains_key(name));
            topic.properties.extend(changes.into_iter().filter_map(|(name, value)| Some((name, value?))));
            let bytes: usize = topic.properties.iter().map(|(name, value)| name.len() + value.len()).sum();
            if bytes > TOPIC_PROPERTY_BYTES_MAX {
                let problem = format!("have {bytes} bytes; at most {TOPIC_PROPERTY_BYTES_MAX} fit");
                return Err(Refusal::Invalid { field: "properties", problem });
            }
            if topic.properties != old {
                changed.push(format!("the topic {}: {:?}", topic.name, topic.properties));
            }
        }
        let subject = match changed.as_slice() {
            [] => return Ok(Reply::Recorded { index }),
            [one] => one.clone(),
            several => format!("{} topics", several.len()),
        };
        let action = format!("store the Kafka properties of {subject}");
        state.audit(AuditRecord { index, at_ms, actor, reason, action });
        Ok(Reply::Recorded { index })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};

    #[test]
    fn stored_bytes_never_change() {
        let topics = [(TopicId(2), [("a".into(), Some("1".into())), ("b".into(), None)].into())].into();
        let command = ChangeProperties { actor: "ann".into(), reason: "why".into(), topics, at_ms: 8 };
        assert_frozen(Command::ChangeProperties(command), "012b03616e6e03776879010202016101013101620008");
    }
}
