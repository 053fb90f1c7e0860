//! The permission that each method of the administration API needs.

use Permission::{Administer, Deploy, Filtered, Observe};

/// The permission that a method requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// Nothing in advance. The method changes nothing, and its handler returns only what the caller may know.
    Filtered,
    /// The permission to observe the cluster. The method changes nothing.
    Observe,
    /// The permission to deploy the app that the request names. The handler checks it.
    Deploy,
    /// The permission to administer the cluster.
    Administer,
}

/// All methods, by service.
#[rustfmt::skip]
const METHODS: &[(&str, &[(&str, Permission)])] = &[
    ("afdg.admin.v1.Cluster", &[
        ("GetStatus", Observe),
        ("ListNodes", Observe),
        ("ListRegions", Observe),
        ("ListTypes", Filtered),
        ("ListAudit", Observe),
        ("TransferLeader", Administer),
        ("DrainNodes", Administer),
        ("ForgetNode", Administer),
        ("MoveReplica", Administer),
        ("SplitRegion", Administer),
        ("MergeRegions", Administer),
        ("CancelRegionChanges", Administer),
        ("RecoverRegion", Administer),
        ("RemoveCatalogServer", Administer),
        ("SetTypeLimits", Administer),
        ("ChangePause", Administer),
        ("RemoveType", Administer),
        ("ListSettings", Observe),
        ("SetSettings", Administer),
        ("UpgradeCluster", Administer),
        ("ListRules", Filtered),
        ("ChangeRules", Administer),
    ]),
    ("afdg.admin.v1.Agents", &[
        ("ListAgents", Filtered),
        ("InspectAgent", Filtered),
        ("ListHistory", Filtered),
        ("GetActivity", Observe),
        ("SearchAgents", Observe),
        ("InspectType", Observe),
        ("ListBlockedAgents", Observe),
        ("CancelMessages", Administer),
        ("DeleteAgents", Administer),
        ("PurgeDeleted", Administer),
    ]),
    ("afdg.admin.v1.Messages", &[
        ("ListMessages", Filtered),
        ("DescribeMessage", Filtered),
        ("ListFinishedMessages", Filtered),
        ("SaveMessage", Observe),
        ("CompletePromise", Administer),
        ("RetryMessage", Administer),
        ("ListLogLines", Filtered),
        ("GetSeries", Observe),
    ]),
    ("afdg.admin.v1.DeadLetters", &[
        ("ListDeadLetters", Observe),
        ("SettleDeadLetters", Administer),
    ]),
    ("afdg.admin.v1.Schedules", &[
        ("ListSchedules", Observe),
        ("CancelSchedules", Administer),
    ]),
    ("afdg.admin.v1.Backups", &[
        ("CreateSnapshot", Administer),
        ("ReadSnapshot", Administer),
        ("UpdateSnapshot", Administer),
        ("BeginRestore", Administer),
        ("RestoreRows", Administer),
        ("FinishRestore", Administer),
        ("ImportAgents", Administer),
    ]),
    ("afdg.admin.v1.Groups", &[
        ("ListGroups", Filtered),
        ("DescribeGroup", Filtered),
        ("SeekGroup", Administer),
        ("PauseGroup", Administer),
        ("DeleteGroup", Administer),
    ]),
    ("afdg.admin.v1.Topics", &[
        ("CreateTopic", Administer),
        ("UpdateTopic", Administer),
        ("DeleteTopic", Administer),
        ("ListTopics", Filtered),
        ("DescribeTopic", Filtered),
    ]),
    ("afdg.admin.v1.Subscriptions", &[
        ("ListSubscriptions", Observe),
        ("PauseSubscriptions", Administer),
        ("SeekSubscription", Administer),
        ("RebuildSubscriptions", Administer),
        ("DeleteSubscription", Administer),
    ]),
    ("afdg.admin.v1.Indexes", &[
        ("CreateIndex", Administer),
        ("ListIndexes", Observe),
        ("DropIndex", Administer),
    ]),
    ("afdg.admin.v1.Limits", &[
        ("ListLimits", Observe),
        ("DescribeLimit", Observe),
        ("SetLimit", Administer),
        ("DeleteLimit", Administer),
    ]),
    ("afdg.admin.v1.Apps", &[
        ("ListApps", Filtered),
        ("DescribeApp", Filtered),
        ("GetPlatform", Deploy),
        ("OpenDeployment", Deploy),
        ("UploadPiece", Deploy),
        ("AdvanceDeployment", Deploy),
        ("RetireRelease", Deploy),
        ("RemoveApp", Deploy),
    ]),
    ("afdg.admin.v1.Data", &[
        ("ReadAgents", Filtered),
    ]),
];

impl Permission {
    /// Returns the permission that a method needs. A method that is not in the table needs the highest one.
    pub(crate) fn of(service: &str, method: &str) -> Self {
        let mut methods =
            METHODS.iter().filter(|(name, _)| *name == service).flat_map(|(_, methods)| *methods);
        methods.find(|(name, _)| *name == method).map_or(Administer, |(_, permission)| *permission)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;
    use prost_types::FileDescriptorSet;

    #[test]
    fn the_table_has_each_admin_method_once_and_nothing_else() {
        let files = FileDescriptorSet::decode(afdg_proto::ALL_DESCRIPTORS).unwrap().file;
        let mut declared = Vec::new();
        for file in files.iter().filter(|file| file.package().starts_with("afdg.admin.")) {
            for service in &file.service {
                let name = format!("{}.{}", file.package(), service.name());
                declared.extend(service.method.iter().map(|method| format!("{name}/{}", method.name())));
            }
        }
        let mut listed = Vec::new();
        for (service, methods) in METHODS {
            listed.extend(methods.iter().map(|(method, _)| format!("{service}/{method}")));
        }
        declared.sort();
        listed.sort();
        assert_eq!(listed, declared);
    }

    #[test]
    fn an_unknown_method_needs_the_permission_to_administer() {
        assert_eq!(Permission::of("afdg.admin.v1.Cluster", "GetStatus"), Observe);
        assert_eq!(Permission::of("afdg.admin.v1.Cluster", "ListTypes"), Filtered);
        for (service, method) in [
            ("afdg.admin.v1.Cluster", "GetSecrets"),
            ("afdg.admin.v1.Cluster", ""),
            ("afdg.admin.v1.Backups", "ListTypes"),
            ("afdg.admin.v2.Cluster", "GetStatus"),
        ] {
            assert_eq!(Permission::of(service, method), Administer, "{service}/{method}");
        }
    }
}
