//! The content of a region's log entries.

use crate::op::Op;
use afdg_types::{
    Origin,
    encoding::{self, DecodeError, EncodeError},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Format version. A new layout needs a new version. Servers must be able to read all old versions.
const VERSION: u8 = 1;
/// Version 1, followed by the origins of all operations that can have one. Used only if one of them is not empty, which
/// requires [`Origin::FORMAT_VERSION`].
const VERSION_WITH_ORIGINS: u8 = 2;
/// Version 2, followed by the agent type's version for all operations that can have one. Used only if one of them has.
const VERSION_WITH_TYPE_VERSIONS: u8 = 3;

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
        let ((mut command, origins), versions): ((Self, Vec<Origin>), Vec<Option<u32>>) = match bytes.first()
        {
            Some(&VERSION_WITH_ORIGINS) => (encoding::decode(VERSION_WITH_ORIGINS, what, bytes)?, Vec::new()),
            _ => encoding::decode(VERSION_WITH_TYPE_VERSIONS, what, bytes)?,
        };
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
