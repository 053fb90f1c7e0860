//! Checks the topics, subscriptions and indexes that a program declares.

use super::Report;
use crate::{executor::hosted, server::declared::DeclaredType};
use afdg_agent::host::TypeDescription;
use afdg_catalog_client::Routes;
use afdg_conditions::Path;
use afdg_declarations::{Declarations, DeclaredTopic};
use afdg_proto::{
    pb::admin::{self, AgentType},
    topics::{topic_from_wire, topics_to_wire},
};
use afdg_types::{
    format_duration_ms,
    indexes::{INDEXES_MAX, Index, TYPE_INDEXES_MAX},
    topics::Topic,
};
use std::collections::BTreeSet;

/// The topics and indexes that a grid has.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Existing {
    #[prost(message, repeated, tag = "1")]
    pub topics: Vec<admin::Topic>,
    #[prost(message, repeated, tag = "2")]
    pub indexes: Vec<admin::Index>,
}

impl Existing {
    pub(super) fn of(routes: &Routes) -> Self {
        let index = |index: &Index| admin::Index {
            r#type: index.agent_type.clone(),
            path: Path::of(index).to_string(),
            ..Default::default()
        };
        let indexes = routes.definitions.indexes.values().map(index).collect();
        Self { topics: topics_to_wire(&routes.topics).topics, indexes }
    }
}

/// Reports invalid declarations, an earlier expiry, methods that are no longer transactions, and the subscriptions that only the deployed type declares.
pub(super) fn compare(deployed: &AgentType, new: &TypeDescription, report: &mut Report) {
    let declared = match DeclaredType::of(new) {
        Ok(declared) => declared,
        Err(error) => return report.errors.push(error.to_string()),
    };
    let before = Declarations::of(&deployed.name, &deployed.descriptors).unwrap_or_default();
    if let Some(time_ms) =
        declared.expire_after_ms.filter(|new| before.expire_after_ms.is_none_or(|old| *new < old))
    {
        report.warnings.push(format!(
            "agents whose data has not changed for {} will be deleted; until now, they were kept for {}",
            format_duration_ms(time_ms),
            before.expire_after_ms.map_or("ever".to_owned(), format_duration_ms)
        ));
    }
    let transactions = Declarations::transactions(&new.name, &new.descriptors);
    for name in Declarations::transactions(&deployed.name, &deployed.descriptors).difference(&transactions) {
        if new.methods.iter().any(|method| method.name == *name) {
            report.errors.push(format!(
                "method {name} is no longer a transaction, so a refusal would not undo its calls; keep the option, or add \
                 a method with another name"
            ));
        }
    }
    for old in before.subscribers {
        if declared.subscribers.iter().all(|new| new.topic() != old.topic()) {
            report.warnings.push(format!(
                "the subscription to '{}' is removed, so its delivery stops; delete it afterwards with \
                 `afdg subscription delete`",
                old.topic()
            ));
        }
    }
}

/// Returns warnings about the declarations of one of a program's `types` that the grid will not fulfil.
pub(super) fn unfulfilled(types: &[TypeDescription], agent_type: &str, existing: &Existing) -> Vec<String> {
    let newest = hosted::newest(types);
    // Invalid declarations are errors of `compare`.
    let Some(Ok(declared)) = newest.get(agent_type).copied().map(DeclaredType::of) else { return Vec::new() };
    let find = |name: &str| existing.topics.iter().find(|topic| topic.name == name);
    let mut warnings = Vec::new();
    for topic in &declared.topics {
        if let Some(found) = find(&topic.name) {
            compare_topic(topic, &topic_from_wire(found.clone()), &mut warnings);
        }
    }
    warnings.extend(check_index_limits(agent_type, &declared.indexes, &existing.indexes));
    warnings
}

/// Returns warnings about the topics to which one of a program's `types` subscribes, and which nobody creates.
pub(super) fn missing_topics(
    types: &[TypeDescription],
    agent_type: &str,
    existing: &Existing,
) -> Vec<String> {
    let newest = hosted::newest(types);
    let Some(Ok(declared)) = newest.get(agent_type).copied().map(DeclaredType::of) else { return Vec::new() };
    let is_declared = |name: &str| {
        let mut all = newest.values().copied().flat_map(DeclaredType::of).flat_map(|other| other.topics);
        all.any(|topic| topic.name == name)
    };
    let topics = declared.subscribers.iter().map(|subscriber| subscriber.topic());
    topics
        .filter(|name| existing.topics.iter().all(|topic| topic.name != *name) && !is_declared(name))
        .map(|name| {
            format!("the subscribed topic '{name}' neither exists nor is declared; delivery waits until it is created")
        })
        .collect()
}

fn compare_topic(declared: &DeclaredTopic, found: &Topic, warnings: &mut Vec<String>) {
    let mut warn = |difference: String| {
        let name = &declared.name;
        warnings.push(format!("the topic '{name}' {difference}; only `afdg topic update` changes a topic"));
    };
    let cleanup = found.options.cleanup;
    match declared.compact {
        true if !cleanup.compacts() => warn("is declared as compacted, but is not compacted".to_owned()),
        true if cleanup.deletes() => {
            warn("is declared as compacted, but also deletes old records".to_owned())
        }
        false if cleanup.compacts() => warn("is compacted, but is not declared so".to_owned()),
        true | false => {}
    }
    if found.partitions < declared.partitions {
        warn(format!("is declared with {} partitions, but has {}", declared.partitions, found.partitions));
    }
}

fn check_index_limits(agent_type: &str, declared: &[Index], existing: &[admin::Index]) -> Option<String> {
    let own = existing.iter().filter(|index| index.r#type == agent_type);
    let mut paths: BTreeSet<_> = own.map(|index| index.path.clone()).collect();
    let of_others = existing.len() - paths.len();
    paths.extend(declared.iter().map(|index| Path::of(index).to_string()));
    let (owner, count, max) = match paths.len() {
        count if count > TYPE_INDEXES_MAX => ("type", count, TYPE_INDEXES_MAX),
        count => ("grid", count + of_others, INDEXES_MAX),
    };
    (count > max).then(|| {
        format!(
            "the {owner} would have {count} indexes, but may have {max}; remove some with `afdg index drop`"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::declared::testing::description;

    #[test]
    fn declarations_that_the_grid_will_not_fulfil_are_warnings() {
        let index = |number| admin::Index {
            r#type: "t.Sum".into(),
            path: format!("e{number}"),
            ..Default::default()
        };
        let paid = admin::Topic { name: "paid".into(), partitions: 4, ..Default::default() };
        let full = Existing { topics: vec![paid], indexes: (0..8).map(index).collect() };
        for (options, existing, expected) in [
            ("", &Existing::default(), Some("neither exists nor is declared")),
            ("topics: { name: 'paid' }", &Existing::default(), None),
            ("topics: { name: 'paid' partitions: 3 } indexes: 'e7'", &full, None),
            ("topics: { name: 'paid' partitions: 5 }", &full, Some("with 5 partitions, but has 4")),
            ("topics: { name: 'paid' compact: true }", &full, Some("but is not compacted")),
            ("indexes: 'e8'", &full, Some("the type would have 9 indexes")),
        ] {
            let types = [description(options)];
            let warnings = [unfulfilled, missing_topics].map(|find| find(&types, "t.Sum", existing)).concat();
            assert_eq!(warnings.len(), expected.iter().count(), "{options}: {warnings:?}");
            assert!(expected.is_none_or(|text| warnings[0].contains(text)), "{options}: {warnings:?}");
        }
    }

    #[test]
    fn an_invalid_declaration_is_an_error_and_a_removed_subscription_a_warning() {
        let deployed = AgentType::from(&hosted::type_info(&description("")));
        let findings = |new: TypeDescription| {
            let mut report = Report::default();
            compare(&deployed, &new, &mut report);
            (report.errors.len(), report.warnings.len())
        };
        assert_eq!(findings(description("indexes: 'sum'")), (0, 0));
        assert_eq!(findings(description("indexes: 'sum.'")), (1, 0));
        assert_eq!(findings(description("expire_after: '30d'")), (0, 1));
        for wrong in ["30", "999ms", "1 month"] {
            assert_eq!(findings(description(&format!("expire_after: '{wrong}'"))), (1, 0), "{wrong}");
        }
        assert_eq!(findings(TypeDescription { descriptors: Default::default(), ..description("") }), (0, 1));
    }
}
