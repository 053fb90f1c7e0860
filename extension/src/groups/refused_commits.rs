//! Shows operators the commits that fail. Consumers that commit in the background often ignore the error.

use afdg_groups::{GroupError, limits::NAME_BYTES_MAX};
use afdg_kafka_wire::ErrorCode;
use afdg_runtime::LogLimiter;
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use std::{fmt::Display, sync::Arc};

/// Errors that members get in every healthy group that rebalances.
const OF_REBALANCES: [ErrorCode; 2] = [ErrorCode::REBALANCE_IN_PROGRESS, ErrorCode::ILLEGAL_GENERATION];

/// Cheap to clone: all clones share the counts.
#[derive(Clone)]
pub(crate) struct RefusedCommits {
    counts: Family<[(&'static str, &'static str); 1], Counter>,
    log: Arc<LogLimiter>,
}

impl RefusedCommits {
    pub(crate) fn new() -> Self {
        let refused = Self { counts: Family::default(), log: Arc::default() };
        // Prometheus misses the first increase of a counter that it has not seen at 0.
        refused.count(ErrorCode::INVALID_COMMIT_OFFSET_SIZE, 0);
        refused
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Commits of consumer groups that were not stored, or only in part";
        registry.register("afdg_group_refused_commits", help, self.counts.clone());
    }

    pub(crate) fn report(&self, group: &str, error: &GroupError) {
        self.report_code(group, ErrorCode(error.kafka_code()), error);
    }

    pub(crate) fn report_code(&self, group: &str, code: ErrorCode, why: &dyn Display) {
        self.count(code, 1);
        if !self.log.may_log() {
            return;
        }
        // The name may be what is wrong with the commit.
        let (group, error): (String, _) = (group.chars().take(NAME_BYTES_MAX).collect(), code.name());
        if OF_REBALANCES.contains(&code) {
            tracing::info!(?group, error, %why, "refusing a commit of a consumer group");
        } else {
            tracing::warn!(?group, error, %why, "refusing a commit of a consumer group");
        }
    }

    fn count(&self, code: ErrorCode, commits: u64) {
        self.counts.get_or_create(&[("error", code.name())]).inc_by(commits);
    }
}
