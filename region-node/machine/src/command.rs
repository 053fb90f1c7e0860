//! The content of a region's log entries.

use crate::op::{Op, Publication};
use afdg_types::{
    Origin,
    encoding::{self, DecodeError, EncodeError},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Format version. A new layout needs a new version. Servers must be able to read all old versions.
const VERSION: u8 = 1;
/// Version 1, followed by the origins of all operations that can have one. Used only if one of them is not empty, which
/// requires [`Feature::Origins`](afdg_types::Feature::Origins).
const VERSION_WITH_ORIGINS: u8 = 2;
/// Version 2, followed by the agent type's version for all operations that can have one. Used only if one of them has.
const VERSION_WITH_TYPE_VERSIONS: u8 = 3;
/// Version 3, followed by the publications of all turns. Used only if there are any.
const VERSION_WITH_PUBLICATIONS: u8 = 4;

/// The parts of the newest version.
type Parts = (((Command, Vec<Origin>), Vec<Option<u32>>), Vec<Vec<Publication>>);

/// The content of one entry of a region's log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// The term in which the proposer led.
    pub term: u64,
    /// Sequence number of the entry: see [`crate::table::fence`].
    pub sequence: u64,
    pub ops: Vec<Op>,
}

impl Command {
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        let origins = self.ops.iter().filter_map(Op::origin);
        let versions = self.ops.iter().filter_map(Op::version);
        let publications = self.ops.iter().filter_map(Op::turn).map(|turn| &turn.publications);
        if publications.clone().any(|publications| !publications.is_empty()) {
            let parts: (Vec<_>, Vec<_>, Vec<_>) =
                (origins.collect(), versions.collect(), publications.collect());
            return encoding::encode(VERSION_WITH_PUBLICATIONS, &(self, parts));
        }
        if versions.clone().any(|version| version.is_some()) {
            let (origins, versions): (Vec<_>, Vec<_>) = (origins.collect(), versions.collect());
            return encoding::encode(VERSION_WITH_TYPE_VERSIONS, &(self, origins, versions));
        }
        if origins.clone().all(Origin::is_empty) {
            return encoding::encode(VERSION, self);
        }
        encoding::encode(VERSION_WITH_ORIGINS, &(self, origins.collect::<Vec<_>>()))
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let what = "an entry of the region's log";
        if bytes.first() == Some(&VERSION) {
            return encoding::decode(VERSION, what, bytes);
        }
        let (((mut command, origins), versions), publications): Parts = match bytes.first() {
            Some(&VERSION_WITH_ORIGINS) => {
                ((encoding::decode(VERSION_WITH_ORIGINS, what, bytes)?, Vec::new()), Vec::new())
            }
            Some(&VERSION_WITH_TYPE_VERSIONS) => {
                (encoding::decode(VERSION_WITH_TYPE_VERSIONS, what, bytes)?, Vec::new())
            }
            _ => encoding::decode(VERSION_WITH_PUBLICATIONS, what, bytes)?,
        };
        for (turn, publications) in command.ops.iter_mut().filter_map(Op::turn_mut).zip(publications) {
            turn.publications = publications;
        }
        for (field, version) in command.ops.iter_mut().filter_map(Op::version_mut).zip(versions) {
            *field = version;
        }
        if origins.len() != command.ops.iter().filter_map(Op::origin).count() {
            return Err(DecodeError::malformed(what, "its origins don't match its operations"));
        }
        for (field, origin) in command.ops.iter_mut().filter_map(Op::origin_mut).zip(origins) {
            *field = origin;
        }
        Ok(command)
    }
}
