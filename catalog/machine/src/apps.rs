//! The limits and invariants of apps, which several commands share.

use crate::{AgentType, CatalogState, Refusal};
use afdg_types::{
    apps::{App, Apps, check_app_name},
    limits::{APPS_BYTES_MAX, APPS_MAX},
};
use std::{collections::BTreeMap, sync::Arc};

/// Far above any time in milliseconds, and far below an overflow.
const REVISION_MAX: u64 = u64::MAX / 4;
/// A rebuilt catalog assumes that its copy lacks at most this many releases of an app.
const NUMBERS_SKIPPED: u32 = 100;

pub(crate) fn next_revision(revision: u64, at_ms: u64) -> u64 {
    revision.saturating_add(1).max(at_ms.min(REVISION_MAX))
}

pub(crate) fn check_size(apps: &Apps) -> Result<(), Refusal> {
    if apps.by_name.len() > APPS_MAX {
        return Err(Refusal::Full { what: "apps", max: APPS_MAX });
    }
    if !apps.encode().is_ok_and(|bytes| bytes.len() <= APPS_BYTES_MAX) || apps.revision > 2 * REVISION_MAX {
        return Err(Refusal::Full { what: "bytes of apps and their releases", max: APPS_BYTES_MAX });
    }
    Ok(())
}

/// Describes the first violated invariant.
pub(crate) fn find_broken(apps: &Apps, types: &BTreeMap<String, Arc<AgentType>>) -> Option<String> {
    let is_valid = |name: &String, app: &App| {
        let has_ids = app.all_releases().all(|release| {
            let ids = release.layers.iter().map(|layer| layer.id).chain([release.id]);
            release.app == *name && ids.max() <= Some(apps.revision)
        });
        let are_kept = app.releases.iter().all(|(number, release)| {
            let is_owned =
                |name: &String| types.contains_key(name) && apps.owner_of(name) == Some(&release.app);
            // A smaller number also rules out a cycle.
            let is_earlier = |earlier| earlier < *number && app.releases.contains_key(&earlier);
            *number == release.number
                && *number <= app.last_number
                && release.types.iter().all(is_owned)
                && release.follows.is_none_or(is_earlier)
        });
        let has_current = match app.current_release() {
            Some(current) => app.types.keys().eq(&current.types),
            None => app.current.is_none() && app.releases.is_empty() && app.deployment.is_some(),
        };
        check_app_name(name).is_ok() && has_ids && are_kept && has_current
    };
    let (name, app) = apps.by_name.iter().find(|(name, app)| !is_valid(name, app))?;
    Some(format!(
        "the app {name:?} has the releases {:?}, of which {:?} is current",
        app.releases.keys(),
        app.current
    ))
}

impl CatalogState {
    /// Raises the ids and numbers of apps above those that a lost catalog may have assigned. Waiting messages of a release that
    /// the copy lacks then continue as if it was retired.
    pub(crate) fn skip_releases(&mut self, at_ms: u64) {
        if self.apps.revision > 0 {
            let apps = Arc::make_mut(&mut self.apps);
            apps.revision = next_revision(apps.revision, at_ms);
            apps.by_name.retain(|_, app| {
                (app.last_number, app.deployment) = (app.last_number.saturating_add(NUMBERS_SKIPPED), None);
                app.current.is_some()
            });
        }
    }
}
