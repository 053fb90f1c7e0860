//! The changes of one app.

use super::{Layer, Outline};
use crate::encoding::{self, DecodeError, EncodeError};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const VERSION: u8 = 1;

/// Repeating a change has no further effect. Variants are stored by position: add new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppChange {
    /// Opens the deployment of a new release. Replaces the app's open deployment.
    Open { request_id: u64, candidate: Candidate },
    /// Opens the deployment of a kept release. Replaces the app's open deployment.
    OpenRollback { request_id: u64, number: u32 },
    /// Postpones the expiry of a deployment. With `is_staged`, also lets the nodes start its release.
    Renew { deployment: u64, is_staged: bool },
    /// Makes the release of a staged deployment current.
    Activate { deployment: u64, types: BTreeMap<String, Outline> },
    /// Ends a deployment, if it is still open.
    Cancel { deployment: u64 },
    /// Retires kept releases, unless another deployment has been activated since `activation`.
    Retire { activation: u64, numbers: BTreeSet<u32> },
    /// Retires all releases.
    Remove,
}

/// A release that has no number yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    pub manifest: Bytes,
    pub signature: Bytes,
    pub types: BTreeSet<String>,
    /// A layer with the id 0 is new. Any other must be one of a kept release.
    pub layers: Vec<Layer>,
    /// The highest version that waiting messages name, of the types that are new to the app.
    pub version_max: u32,
    /// The app may take over types that the nodes' programs host.
    pub adopts: bool,
}

impl AppChange {
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encoding::encode(VERSION, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        encoding::decode(VERSION, "a change of an app", bytes)
    }
}
