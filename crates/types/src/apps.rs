//! Apps: sets of agent types whose code is stored in the grid. See `docs/internals/adr/0072-apps.md`.
//!
//! The catalog stores these values, and the routes carry them. So change them only with a new encoding version.

mod change;
mod layer;

pub use change::{AppChange, Candidate};
pub use layer::{
    DELETE_LAYER_METHOD, Digest, LAYER_TYPE, Layer, PIECE_BYTES, PUT_PIECE_METHOD, Piece, READ_PIECE_METHOD,
    id_of_layer,
};

use crate::{
    GridError, Reason,
    encoding::{self, DecodeError, EncodeError},
    limits::APP_NAME_BYTES_MAX,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

const VERSION: u8 = 1;

/// All apps of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Apps {
    /// Increases with every change, and provides the ids of deployments, releases and layers. At least the time of that
    /// change in milliseconds, so that a rebuilt catalog reuses no id.
    pub revision: u64,
    /// Each app has a current release, an open deployment, or both.
    pub by_name: BTreeMap<String, App>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct App {
    /// The highest number of a release that has been current. A message can name no higher one.
    pub last_number: u32,
    /// The number of the release that handles new messages.
    pub current: Option<u32>,
    /// The id of the deployment that has activated the current release.
    pub activation: u64,
    /// The types of the current release.
    pub types: BTreeMap<String, Outline>,
    /// The *kept* releases by number: those that have been current, and are not retired.
    pub releases: BTreeMap<u32, Release>,
    pub deployment: Option<Deployment>,
}

/// One immutable version of an app's code. Its number is the version of all its types.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// Unlike the number, never used again after a failed deployment or the removal of the app.
    pub id: u64,
    pub app: String,
    pub number: u32,
    /// Only nodes and the command line decode it.
    pub manifest: Bytes,
    pub signature: Bytes,
    /// As in the manifest.
    pub types: BTreeSet<String>,
    /// As in the manifest.
    pub layers: Vec<Layer>,
    /// The kept release to which a rollback from this one returns.
    pub follows: Option<u32>,
    pub actor: String,
    pub reason: String,
    pub at_ms: u64,
}

/// An attempt to make a release current: a new one, or a kept one in a rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    pub id: u64,
    /// Identifies the repeats of the request that has opened it.
    pub request_id: u64,
    pub release: Release,
    /// The layers are complete, so the nodes start the release's workers.
    pub is_staged: bool,
    pub expires_ms: u64,
    pub actor: String,
    pub reason: String,
}

/// The description of a type that lets a leader admit its messages before the node has loaded the code.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outline {
    /// Whether each method is read-only.
    pub methods: BTreeMap<String, bool>,
    pub http_methods: BTreeSet<String>,
    pub is_reentrant: bool,
    pub send_attempts_max: u32,
    pub send_pause_ms_min: u64,
    pub send_pause_ms_max: u64,
}

impl Apps {
    /// Returns no bytes for a cluster that never had apps.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        if self.revision == 0 { Ok(Bytes::new()) } else { encoding::encode(VERSION, self) }
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.is_empty() { Ok(Self::default()) } else { encoding::decode(VERSION, "the apps", bytes) }
    }

    /// Returns the app with this name, or the error for a request that names it.
    pub fn get(&self, name: &str) -> Result<&App, GridError> {
        self.by_name.get(name).ok_or_else(|| {
            let text = format!("there is no app '{}'; see 'afdg app list'", name.escape_debug());
            GridError::new(Reason::NotFound, text).with("resource_type", "app").with("resource_name", name)
        })
    }

    /// Returns the current release that has this type.
    pub fn current_with(&self, agent_type: &str) -> Option<&Release> {
        self.by_name.values().find(|app| app.types.contains_key(agent_type))?.current_release()
    }

    /// Returns the name of the app of which a kept release has this type.
    pub fn owner_of(&self, agent_type: &str) -> Option<&str> {
        let mut releases = self.by_name.values().flat_map(|app| app.releases.values());
        releases.find(|release| release.types.contains(agent_type)).map(|release| release.app.as_str())
    }

    /// Returns `true` if no release needs the layer with this id, and none ever will. A new release may name only its own
    /// layers and those of kept releases, so this also holds if these apps are outdated.
    pub fn is_garbage(&self, layer: u64) -> bool {
        let mut layers =
            self.by_name.values().flat_map(App::all_releases).flat_map(|release| &release.layers);
        layer <= self.revision && layers.all(|known| known.id != layer)
    }
}

impl App {
    pub fn current_release(&self) -> Option<&Release> {
        self.releases.get(&self.current?)
    }

    /// Returns the kept releases, and that of the open deployment unless it is one of them.
    pub fn all_releases(&self) -> impl Iterator<Item = &Release> {
        let new = self.deployment.iter().filter(|deployment| !self.is_rollback(deployment));
        self.releases.values().chain(new.map(|deployment| &deployment.release))
    }

    pub fn is_rollback(&self, deployment: &Deployment) -> bool {
        self.releases.contains_key(&deployment.release.number)
    }

    /// Returns the current release, and then those to which repeated rollbacks would return.
    pub fn lineage(&self) -> impl Iterator<Item = &Release> {
        std::iter::successors(self.current_release(), |release| self.releases.get(&release.follows?))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "release {} of {}", self.number, self.app)
    }
}

/// Checks the name of an app. It is part of the names of files, and ends before the first dot of a secret's.
pub fn check_app_name(name: &str) -> Result<(), GridError> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    if name.len() <= APP_NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(is_allowed)
    {
        return Ok(());
    }
    let shown: String = name.chars().take(80).collect();
    let text = format!(
        "the name of an app begins with a letter, and has up to {APP_NAME_BYTES_MAX} lower-case letters, digits, '-' \
         and '_'; got {shown:?}"
    );
    Err(GridError::malformed("app", text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn release(number: u32, follows: Option<u32>, layer: u64) -> Release {
        Release {
            number,
            follows,
            layers: vec![Layer { id: layer, ..Layer::default() }],
            ..Release::default()
        }
    }

    #[test]
    fn only_a_known_layer_without_a_release_is_garbage() {
        let deployment = Deployment { release: release(3, None, 8), ..Deployment::default() };
        let releases = [(2, release(2, None, 5))].into();
        let app = App { releases, deployment: Some(deployment), ..App::default() };
        let apps = Apps { revision: 9, by_name: [("shop".to_owned(), app)].into() };
        let garbage: Vec<u64> = (4..12).filter(|layer| apps.is_garbage(*layer)).collect();
        assert_eq!(garbage, [4, 6, 7, 9]);
    }

    #[test]
    fn rollbacks_skip_a_release_that_was_rolled_back() {
        let releases = [release(1, None, 0), release(2, Some(1), 0), release(3, Some(1), 0)];
        let releases = releases.map(|release| (release.number, release)).into();
        let app = App { current: Some(3), releases, ..App::default() };
        assert_eq!(app.lineage().map(|release| release.number).collect::<Vec<_>>(), [3, 1]);
    }

    #[test]
    fn a_name_is_safe_in_paths() {
        assert!(["shop", "my-shop_2"].into_iter().all(|name| check_app_name(name).is_ok()));
        for name in ["", "Shop", "2shop", "a.b", "a/b", "..", "a b", "é", &"a".repeat(65)] {
            assert!(check_app_name(name).is_err(), "{name}");
        }
    }
}
