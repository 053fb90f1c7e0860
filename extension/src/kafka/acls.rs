//! `DescribeAcls`: the access rules about topics, groups and the cluster, in Kafka's terms.

use super::KafkaPort;
use crate::access::Who;
use afdg_kafka_wire::{ErrorCode, messages::*};
use afdg_types::access::Permission;
use std::collections::BTreeMap;

/// Matches every value in a filter.
const ANY: i8 = 1;
/// Values of Kafka's `ResourceType`.
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
/// Values of Kafka's `PatternType`. A filter with `MATCH` selects the patterns that apply to its name.
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
/// Values of Kafka's `AclOperation`.
const ALL: i8 = 2;
const READ: i8 = 3;
const WRITE: i8 = 4;
const DESCRIBE: i8 = 8;
/// A value of Kafka's `AclPermissionType`.
const ALLOW: i8 = 3;
const CLUSTER_NAME: &str = "kafka-cluster";
const WILDCARD: &str = "*";

pub(super) fn describe(port: &KafkaPort, who: &Who, filter: &DescribeAclsRequest) -> DescribeAclsResponse {
    let refuse =
        |error, text| DescribeAclsResponse { error, error_message: Some(text), ..Default::default() };
    if let Err(error) = port.access.check_observe(who) {
        return refuse(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, error.message);
    }
    let routes = port.router.routes();
    if routes.rules.is_empty() {
        // An empty list would mean that nobody may do anything.
        return refuse(ErrorCode::SECURITY_DISABLED, "the cluster has no access rules".to_owned());
    }
    let mut resources = BTreeMap::<_, Vec<Acl>>::new();
    for (_, rule) in routes.rules.iter() {
        for (resource_type, names, operation) in grants(&rule.allows) {
            let prefix = names.strip_suffix('*').filter(|prefix| !prefix.is_empty());
            let resource =
                prefix.map_or((resource_type, names, LITERAL), |prefix| (resource_type, prefix, PREFIXED));
            let (principal, host) = (format!("User:{}", rule.who), WILDCARD.to_owned());
            let acl = Acl { principal, host, operation, permission: ALLOW };
            if selects(filter, resource, &acl) {
                resources.entry(resource).or_default().push(acl);
            }
        }
    }
    let resources = resources.into_iter().map(|((resource_type, name, pattern_type), acls)| AclResource {
        resource_type,
        name: name.to_owned(),
        pattern_type,
        acls,
    });
    DescribeAclsResponse { resources: resources.collect(), ..Default::default() }
}

/// Returns the type of resource, the pattern of its names, and the operation, for each part of a permission.
fn grants(permission: &Permission) -> Vec<(i8, &str, i8)> {
    match permission {
        Permission::Administer => {
            vec![(CLUSTER, CLUSTER_NAME, ALL), (TOPIC, WILDCARD, ALL), (GROUP, WILDCARD, ALL)]
        }
        Permission::Observe => {
            vec![(CLUSTER, CLUSTER_NAME, DESCRIBE), (TOPIC, WILDCARD, READ), (GROUP, WILDCARD, DESCRIBE)]
        }
        Permission::Publish(topics) => vec![(TOPIC, topics, WRITE)],
        Permission::Read(topics) => vec![(TOPIC, topics, READ)],
        Permission::Join(groups) => vec![(GROUP, groups, READ)],
        Permission::Call { .. } | Permission::CallOwn { .. } | Permission::Deploy(_) => Vec::new(),
    }
}

fn selects(
    filter: &DescribeAclsRequest,
    (resource_type, name, pattern_type): (i8, &str, i8),
    acl: &Acl,
) -> bool {
    let has_name = filter.name.as_deref().is_none_or(|wanted| match (filter.pattern_type, pattern_type) {
        (MATCH, PREFIXED) => wanted.starts_with(name),
        (MATCH, _) => name == wanted || name == WILDCARD,
        _ => name == wanted,
    });
    has_name
        && [ANY, resource_type].contains(&filter.resource_type)
        && [ANY, MATCH, pattern_type].contains(&filter.pattern_type)
        && [ANY, acl.operation].contains(&filter.operation)
        && [ANY, acl.permission].contains(&filter.permission)
        && filter.principal.as_ref().is_none_or(|principal| *principal == acl.principal)
        && filter.host.as_ref().is_none_or(|host| *host == acl.host)
}
