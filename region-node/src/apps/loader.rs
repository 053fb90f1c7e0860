//! The interface to the code that verifies, unpacks and starts releases.

use super::LayerReader;
use afdg_agent::host::AgentHost;
use afdg_proto::pb::admin::Platform;
use afdg_runtime::handler_log::ReleaseLog;
use afdg_types::apps::{Apps, Candidate, Release};
use async_trait::async_trait;
use bytes::Bytes;
use std::sync::Arc;

/// Loads releases. An error is a text for the app's author, and never stops the node.
#[async_trait]
pub trait ReleaseLoader: Send + Sync + 'static {
    /// Returns `false` if the node runs no deployed code.
    fn is_on(&self) -> bool {
        true
    }

    async fn platform(&self) -> Result<Platform, String>;

    /// Checks that this node would run a release of `app` beside the other `apps`, and returns the content of its manifest.
    async fn admit(
        &self,
        app: &str,
        manifest: Bytes,
        signature: Bytes,
        apps: &Apps,
    ) -> Result<Candidate, String>;

    /// Verifies the release, and puts it into the node's cache unless it is there.
    async fn store(&self, release: &Release, layers: &LayerReader) -> Result<(), LoadError>;

    /// Starts the workers of a stored release. Dropping the future ends them.
    async fn start(
        &self,
        release: &Release,
        staffing: Staffing,
        log: ReleaseLog,
    ) -> Result<Arc<dyn RunningRelease>, String>;

    /// Returns `true` if the memory for apps has room for another worker of the release.
    fn has_room_for(&self, release: &Release) -> bool;

    /// Deletes the releases and layers with the selected ids from the cache.
    async fn delete(&self, is_garbage: &(dyn Fn(u64) -> bool + Sync));
}

/// The workers of one release. They host each type in one version, which is the release's number.
#[async_trait]
pub trait RunningRelease: AgentHost {
    fn set_staffing(&self, staffing: Staffing);

    /// Waits until the release can't or must not run any more, and returns the reason.
    async fn failed(&self) -> String;

    /// Ends the workers, and waits for their end.
    async fn stop(&self);
}

/// The number of a release's workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Staffing {
    /// As many as the app has declared.
    Full,
    /// As many as declared if the node's budget has room for them, otherwise one. Above the budget, they are killed before all others.
    Trial,
    /// One, for the remaining messages of an older release.
    One,
}

/// Why a release is not stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoadError {
    /// A region has not answered, so the next attempt may succeed.
    Unavailable(String),
    Failed(String),
}

impl From<String> for LoadError {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

/// The loader of a node that runs no deployed code.
pub struct NoLoader;

const OFF: &str = "deployments are off, because the node lacks the setting 'deploy_keys'";

#[async_trait]
impl ReleaseLoader for NoLoader {
    fn is_on(&self) -> bool {
        false
    }

    async fn platform(&self) -> Result<Platform, String> {
        Err(OFF.to_owned())
    }

    async fn admit(&self, _: &str, _: Bytes, _: Bytes, _: &Apps) -> Result<Candidate, String> {
        Err(OFF.to_owned())
    }

    async fn store(&self, _: &Release, _: &LayerReader) -> Result<(), LoadError> {
        Err(OFF.to_owned().into())
    }

    async fn start(
        &self,
        _: &Release,
        _: Staffing,
        _: ReleaseLog,
    ) -> Result<Arc<dyn RunningRelease>, String> {
        Err(OFF.to_owned())
    }

    fn has_room_for(&self, _: &Release) -> bool {
        true
    }

    async fn delete(&self, _: &(dyn Fn(u64) -> bool + Sync)) {}
}
