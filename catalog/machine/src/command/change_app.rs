//! Carries out one step in the life of an app: see [`AppChange`].

use super::{record_action::check_who_and_why, register_node::put_types};
use crate::{AgentType, AuditRecord, CatalogState, NodeState, Refusal, Reply, apps::check_size};
use afdg_types::{
    AgentRef,
    apps::{App, AppChange, Apps, Candidate, Deployment, Outline, Release, check_app_name},
    limits::{APP_RELEASES_MAX, DEPLOYMENT_IDLE_MS_MAX, LAYER_BYTES_MAX, MANIFEST_BYTES_MAX},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The source and the dependencies.
const LAYERS_MAX: usize = 2;
/// Leaves room for the numbers of all further releases.
const NUMBER_MAX: u32 = u32::MAX / 2;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeApp {
    pub actor: String,
    pub reason: String,
    pub app: String,
    pub change: AppChange,
    /// The descriptions of the types that [`AppChange::Activate`] names.
    pub types: Vec<AgentType>,
    pub at_ms: u64,
}

impl ChangeApp {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        state.formed()?;
        check_who_and_why(&self.actor, &self.reason)?;
        check_app_name(&self.app).map_err(|error| invalid(error.message))?;
        let mut apps = Apps::clone(&state.apps);
        let before = apps.by_name.remove(&self.app).unwrap_or_default();
        let mut app = before.clone();
        apps.revision = crate::apps::next_revision(apps.revision, self.at_ms);
        let action = match &self.change {
            AppChange::Open { request_id, .. } | AppChange::OpenRollback { request_id, .. }
                if app.deployment.as_ref().is_some_and(|open| open.request_id == *request_id) =>
            {
                None
            }
            AppChange::Open { request_id, candidate } => {
                let release = self.new_release(state, &app, candidate, &mut apps.revision)?;
                app.deployment = Some(self.deployment(apps.revision, *request_id, release));
                None
            }
            AppChange::OpenRollback { request_id, number } => {
                let release = self.kept(&app, *number)?.clone();
                app.deployment = Some(self.deployment(apps.revision, *request_id, release));
                None
            }
            AppChange::Renew { deployment, is_staged } => {
                let open = self.open(&mut app, *deployment)?;
                open.is_staged |= is_staged;
                open.expires_ms = self.at_ms.saturating_add(DEPLOYMENT_IDLE_MS_MAX);
                None
            }
            AppChange::Activate { deployment, .. }
                if app.current.is_some() && app.activation == *deployment =>
            {
                None
            }
            AppChange::Activate { deployment, types } => {
                Some(self.activate(state, &mut app, *deployment, types)?)
            }
            AppChange::Cancel { deployment } => {
                let ended = app.deployment.take_if(|open| open.id == *deployment);
                ended.map(|ended| format!("end the deployment of {} without activating it", ended.release))
            }
            AppChange::Retire { activation, numbers } => self.retire(&mut app, *activation, numbers)?,
            AppChange::Remove => {
                (std::mem::take(&mut app) != App::default()).then(|| format!("remove the app {}", self.app))
            }
        };
        if app != before {
            if app.current.is_some() || app.deployment.is_some() {
                apps.by_name.insert(self.app, app);
            }
            if matches!(self.change, AppChange::Open { .. }) {
                check_size(&apps)?;
            }
            state.apps = Arc::new(apps);
        }
        if let Some(action) = action {
            state.audit(AuditRecord {
                index,
                at_ms: self.at_ms,
                actor: self.actor,
                reason: self.reason,
                action,
            });
        }
        Ok(Reply::AppsChanged(Arc::clone(&state.apps)))
    }

    fn deployment(&self, id: u64, request_id: u64, release: Release) -> Deployment {
        let (actor, reason) = (self.actor.clone(), self.reason.clone());
        let expires_ms = self.at_ms.saturating_add(DEPLOYMENT_IDLE_MS_MAX);
        Deployment { id, request_id, release, is_staged: false, expires_ms, actor, reason }
    }

    /// Takes the ids of the new layers and of the release from `revision`.
    fn new_release(
        &self,
        state: &CatalogState,
        app: &App,
        candidate: &Candidate,
        revision: &mut u64,
    ) -> Result<Release, Refusal> {
        check_candidate(candidate)?;
        if app.releases.len() >= APP_RELEASES_MAX {
            return Err(invalid(format!(
                "{0} has {APP_RELEASES_MAX} kept releases, which is the maximum; see 'afdg app releases {0}', and \
                 retire some",
                self.app
            )));
        }
        self.check_owners(state, &candidate.types)?;
        let number = app.last_number.max(self.adopted_version_max(state, app, candidate)?);
        if number >= NUMBER_MAX {
            return Err(invalid(format!("a type has the version {number}, and no release can follow that")));
        }
        let mut layers = candidate.layers.clone();
        for layer in &mut layers {
            if layer.id == 0 {
                layer.id = *revision;
                *revision += 1;
            } else if !app.releases.values().any(|kept| kept.layers.contains(layer)) {
                // Its last release was retired meanwhile.
                return Err(Refusal::Outdated);
            }
        }
        Ok(Release {
            id: *revision,
            app: self.app.clone(),
            number: number + 1,
            manifest: candidate.manifest.clone(),
            signature: candidate.signature.clone(),
            types: candidate.types.clone(),
            layers,
            follows: None,
            actor: self.actor.clone(),
            reason: self.reason.clone(),
            at_ms: self.at_ms,
        })
    }

    fn check_owners(&self, state: &CatalogState, types: &BTreeSet<String>) -> Result<(), Refusal> {
        for name in types {
            if let Some(owner) = state.apps.owner_of(name).filter(|owner| *owner != self.app) {
                return Err(invalid(format!(
                    "{name} belongs to the app {owner}, and a type can have only one"
                )));
            }
        }
        Ok(())
    }

    /// Returns the highest version that the types may have had outside of the app.
    fn adopted_version_max(
        &self,
        state: &CatalogState,
        app: &App,
        candidate: &Candidate,
    ) -> Result<u32, Refusal> {
        let mut highest = candidate.version_max;
        for name in candidate.types.iter().filter(|name| !app.types.contains_key(*name)) {
            let mut running = state.nodes.values().filter(|node| node.state != NodeState::Dead);
            if let Some(node) = running.find(|node| node.types.contains(name) && !candidate.adopts) {
                return Err(invalid(format!(
                    "the program of {} hosts {name}; give --adopt to move the type into the app",
                    node.name
                )));
            }
            let hosted = state.versions.values().filter_map(|program| program.get(name)?.numbers.last());
            highest = hosted.copied().fold(highest, u32::max);
        }
        Ok(highest)
    }

    fn activate(
        &self,
        state: &mut CatalogState,
        app: &mut App,
        id: u64,
        outlines: &BTreeMap<String, Outline>,
    ) -> Result<String, Refusal> {
        let Deployment { release, is_staged, .. } = self.open(app, id)?.clone();
        let described: BTreeSet<_> = self.types.iter().map(|described| described.name.clone()).collect();
        if !is_staged || described != release.types || !outlines.keys().eq(&release.types) {
            return Err(invalid(format!("{release} is not staged, or has other types")));
        }
        self.check_owners(state, &release.types)?;
        put_types(self.types.clone(), state)?;
        let action = match app.current {
            Some(current) if app.releases.contains_key(&release.number) => {
                format!("roll {} back from release {current} to {}", self.app, release.number)
            }
            _ => format!("deploy {release}"),
        };
        let (number, follows) = (release.number, app.current);
        app.releases.entry(number).or_insert(Release { follows, ..release });
        app.last_number = app.last_number.max(number);
        (app.current, app.activation, app.deployment) = (Some(number), id, None);
        app.types = outlines.clone();
        Ok(action)
    }

    fn retire(
        &self,
        app: &mut App,
        activation: u64,
        numbers: &BTreeSet<u32>,
    ) -> Result<Option<String>, Refusal> {
        if app.activation != activation {
            return Err(invalid(format!("another release of {} has become current meanwhile", self.app)));
        }
        let mut retired = Vec::new();
        for &number in numbers {
            let is_deployed = app.deployment.as_ref().is_some_and(|open| open.release.number == number);
            if app.current == Some(number) || is_deployed {
                return Err(invalid(format!("release {number} of {} is current, or about to be", self.app)));
            }
            let Some(release) = app.releases.remove(&number) else { continue };
            for later in app.releases.values_mut().filter(|later| later.follows == Some(number)) {
                later.follows = release.follows;
            }
            retired.push(number.to_string());
        }
        Ok((!retired.is_empty()).then(|| format!("retire release {} of {}", retired.join(", "), self.app)))
    }

    fn kept<'a>(&self, app: &'a App, number: u32) -> Result<&'a Release, Refusal> {
        app.releases.get(&number).ok_or_else(|| {
            invalid(format!("{0} has no kept release {number}; see 'afdg app releases {0}'", self.app))
        })
    }

    fn open<'a>(&self, app: &'a mut App, id: u64) -> Result<&'a mut Deployment, Refusal> {
        app.deployment.as_mut().filter(|open| open.id == id).ok_or_else(|| {
            invalid(format!("this deployment of {} has expired, or another one has replaced it", self.app))
        })
    }
}

fn check_candidate(candidate: &Candidate) -> Result<(), Refusal> {
    let Candidate { manifest, signature, types, layers, .. } = candidate;
    if manifest.len() + signature.len() > MANIFEST_BYTES_MAX {
        return Err(invalid(format!("the manifest has more than {MANIFEST_BYTES_MAX} bytes")));
    }
    if let Some(layer) = layers.iter().find(|layer| !(1..=LAYER_BYTES_MAX).contains(&layer.bytes)) {
        return Err(invalid(format!(
            "a layer has {} bytes; 1 to {LAYER_BYTES_MAX} are allowed",
            layer.bytes
        )));
    }
    if types.is_empty() || !(1..=LAYERS_MAX).contains(&layers.len()) {
        return Err(invalid(format!("a release needs an agent type, and 1 to {LAYERS_MAX} layers")));
    }
    let is_usable = |name: &&String| AgentRef::new(name, "key").is_ok() && !name.starts_with("afdg.");
    match types.iter().find(|name| !is_usable(name)) {
        Some(name) => Err(invalid(format!("{:?} can't be the name of a deployed type", shortened(name)))),
        None => Ok(()),
    }
}

fn shortened(name: &str) -> String {
    name.chars().take(80).collect()
}

fn invalid(problem: String) -> Refusal {
    Refusal::InvalidDefinition { problem }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, RestoreApps, command::assert_frozen};
    use afdg_types::apps::Layer;

    fn layer() -> Layer {
        Layer { id: 3, digest: [4; 32], bytes: 5 }
    }

    fn outlines() -> BTreeMap<String, Outline> {
        let outline = Outline {
            methods: [("M".into(), true)].into(),
            http_methods: ["H".into()].into(),
            is_reentrant: true,
            send_attempts_max: 6,
            send_pause_ms_min: 7,
            send_pause_ms_max: 8,
        };
        [("t".into(), outline)].into()
    }

    #[test]
    fn the_bytes_of_changes_are_frozen() {
        let (manifest, signature, types) = ("m".into(), "s".into(), ["t".into()].into());
        let candidate =
            Candidate { manifest, signature, types, layers: vec![layer()], version_max: 6, adopts: true };
        for (change, hex) in [
            (
                AppChange::Open { request_id: 1, candidate },
                concat!(
                    "0001016d017301017401",
                    "03",
                    "0404040404040404040404040404040404040404040404040404040404040404",
                    "050601"
                ),
            ),
            (AppChange::OpenRollback { request_id: 1, number: 2 }, "010102"),
            (AppChange::Renew { deployment: 1, is_staged: true }, "020101"),
            (AppChange::Activate { deployment: 1, types: outlines() }, "030101017401014d0101014801060708"),
            (AppChange::Cancel { deployment: 1 }, "0401"),
            (AppChange::Retire { activation: 1, numbers: [2].into() }, "05010102"),
            (AppChange::Remove, "06"),
        ] {
            let (actor, reason, app) = ("a".into(), "r".into(), "x".into());
            let command =
                Command::ChangeApp(ChangeApp { actor, reason, app, change, types: Vec::new(), at_ms: 9 });
            assert_frozen(command, &format!("012c016101720178{hex}0009"));
        }
    }

    /// Rows, routes and backups have these bytes too.
    #[test]
    fn the_bytes_of_apps_are_frozen() {
        let release = Release {
            id: 1,
            app: "x".into(),
            number: 2,
            manifest: "m".into(),
            signature: "s".into(),
            types: ["t".into()].into(),
            layers: vec![layer()],
            follows: Some(1),
            actor: "a".into(),
            reason: "r".into(),
            at_ms: 9,
        };
        let (actor, reason) = ("a".to_owned(), "r".to_owned());
        let open = Deployment {
            id: 3,
            request_id: 4,
            release: release.clone(),
            is_staged: true,
            expires_ms: 5,
            actor,
            reason,
        };
        let (releases, deployment) = ([(2, release)].into(), Some(open));
        let app =
            App { last_number: 6, current: Some(2), activation: 7, types: outlines(), releases, deployment };
        let apps = Apps { revision: 8, by_name: [("x".into(), app)].into() };
        let release = concat!(
            "01017802016d017301017401",
            "03",
            "0404040404040404040404040404040404040404040404040404040404040404",
            "0501010161017209"
        );
        assert_frozen(
            Command::RestoreApps(RestoreApps {
                actor: "a".into(),
                reason: "r".into(),
                apps,
                types: Vec::new(),
                at_ms: 9,
            }),
            &format!(
                "012d01610172080101780601020701017401014d01010148010607080102{release}010304{release}0105016101720009"
            ),
        );
    }
}
