//! The agent types that this node serves at one moment, and the code that runs them.

use super::hosted_release::{HostedRelease, Loaded, Role};
use crate::server::declared::Declared;
use afdg_region_leader::Program;
use afdg_types::{
    GridError, Reason,
    apps::Apps,
    planted::{Bug, planted},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};

/// Longest wait of a turn for its release, before the leader or the caller tries again.
const PATIENCE: Duration = Duration::from_secs(1);

/// Immutable: each change of the apps creates a new one.
pub struct Code {
    pub apps: Arc<Apps>,
    /// The node's own types and the deployed ones.
    pub program: Arc<Program>,
    pub declared: Arc<Declared>,
    /// The kept and the staged releases, by id.
    releases: BTreeMap<u64, Arc<HostedRelease>>,
    /// The kept releases, by type and number.
    kept: BTreeMap<String, BTreeMap<u32, Arc<HostedRelease>>>,
}

/// Where a version of a type runs.
pub enum Runner {
    /// In the node's own program.
    Own,
    Release(Arc<Loaded>),
    /// Its release does not run, or is not known.
    Missing,
}

impl Code {
    pub fn new(
        own: &Program,
        apps: Arc<Apps>,
        declared: Arc<Declared>,
        releases: BTreeMap<u64, Arc<HostedRelease>>,
    ) -> Self {
        let mut kept: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        let is_kept = |hosted: &&Arc<HostedRelease>| {
            let of_app = apps.by_name.get(&hosted.release.app);
            of_app.is_some_and(|app| app.releases.contains_key(&hosted.release.number))
                || planted(Bug::StagedReleaseRuns)
        };
        for hosted in releases.values().filter(is_kept) {
            for name in &hosted.release.types {
                kept.entry(name.clone()).or_default().insert(hosted.release.number, Arc::clone(hosted));
            }
        }
        Self { program: Arc::new(own.with_apps(&apps)), apps, declared, releases, kept }
    }

    pub fn releases(&self) -> &BTreeMap<u64, Arc<HostedRelease>> {
        &self.releases
    }

    pub fn runner(&self, agent_type: &str, version: Option<u32>) -> Runner {
        let Some(version) = version.filter(|version| self.program.needs_release(agent_type, *version)) else {
            return Runner::Own;
        };
        let other = || self.kept.get(agent_type)?.values().find_map(|hosted| hosted.lease());
        let lease = self.release_of(agent_type, version).and_then(|hosted| hosted.lease());
        let lease = lease.or_else(|| planted(Bug::OtherReleaseRuns).then(other).flatten());
        lease.map_or(Runner::Missing, Runner::Release)
    }

    /// Returns the apps whose current release does not run.
    pub fn lacking_apps(&self) -> Vec<String> {
        self.current()
            .filter(|hosted| !hosted.is_running())
            .map(|hosted| hosted.release.app.clone())
            .collect()
    }

    /// Returns `true` while the first attempt to start a current release is in progress.
    pub fn is_starting(&self) -> bool {
        self.current().any(|hosted| hosted.is_starting())
    }

    /// Describes the releases that messages need, and that can't run.
    pub fn problems(&self) -> Vec<String> {
        self.releases.values().filter_map(|hosted| hosted.problem()).collect()
    }

    fn current(&self) -> impl Iterator<Item = &Arc<HostedRelease>> {
        self.releases.values().filter(|hosted| hosted.role() == Role::Current)
    }

    fn release_of(&self, agent_type: &str, version: u32) -> Option<&Arc<HostedRelease>> {
        self.kept.get(agent_type)?.get(&version)
    }
}

/// Waits briefly for the release of a [`Runner::Missing`]. If it has failed, only a caller that `outwaits_failure` waits.
pub async fn await_release(
    mut codes: watch::Receiver<Arc<Code>>,
    (agent_type, version): (&str, Option<u32>),
    outwaits_failure: bool,
) -> Result<Arc<Loaded>, GridError> {
    let (version, mut hosted) = (version.unwrap_or(0), None);
    let waiting = async {
        let code =
            Arc::clone(&*codes.wait_for(|code| code.release_of(agent_type, version).is_some()).await.ok()?);
        hosted.insert(Arc::clone(code.release_of(agent_type, version)?)).await_lease(outwaits_failure).await
    };
    let lease = timeout(PATIENCE, waiting).await.ok().flatten();
    lease.ok_or_else(|| match hosted {
        Some(hosted) => hosted.unavailable(),
        None => {
            GridError::new(Reason::NotReady, format!("this node knows no release {version} of {agent_type}"))
        }
    })
}
