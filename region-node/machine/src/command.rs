//! The content of a region's log entries.
//!
//! An entry is a version byte, then the [`Command`] in postcard, then the fields that were added later. An entry has the
//! lowest version that can hold it, which is the shortest.
//!
//! To add a field to an operation:
//!
//! 1. Mark the field `#[serde(skip)]`, and add an [`Extension`] with the next tag to [`EXTENSIONS`].
//! 2. Return a new format version from [`Op::format_version`] if the field is set.
//! 3. Add a frozen-bytes test.

use crate::{
    extensions::{self, Extension, Tagged},
    op::{Op, Publication},
};
use afdg_types::{
    MessageId, Origin,
    encoding::{self, DecodeError, EncodeError},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The command alone. Servers must be able to read all old versions.
const VERSION: u8 = 1;
/// Version 1, followed by the origins of all operations that can have one. Used only if one of them is not empty.
const VERSION_WITH_ORIGINS: u8 = 2;
/// Version 2, followed by the agent type's version for all operations that can have one. Used only if one of them has.
const VERSION_WITH_TYPE_VERSIONS: u8 = 3;
/// Version 3, followed by the publications of all turns. Used only if there are any.
const VERSION_WITH_PUBLICATIONS: u8 = 4;
/// Version 4, followed by a list of [`extensions`]. Used only if the list is not empty. New fields need no further version.
const VERSION_WITH_EXTENSIONS: u8 = 5;

/// The fields that follow those of version 4, in ascending order of their tags. A tag is never reused.
const EXTENSIONS: &[Extension<Command>] = &[OVERLAPS, PARENTS];

/// The positions of the operations whose turns [overlap](Op::overlaps).
const OVERLAPS: Extension<Command> = Extension {
    tag: 1,
    write: |command| {
        let positions: Vec<u32> =
            (0..).zip(&command.ops).filter(|(_, op)| op.overlaps()).map(|(position, _)| position).collect();
        (!positions.is_empty()).then(|| encoding::encode(1, &positions)).transpose()
    },
    read: |command, bytes| {
        let what = "the list of overlapping turns";
        for position in encoding::decode::<Vec<u32>>(1, what, bytes)? {
            let field = command.ops.get_mut(position as usize).and_then(Op::overlaps_mut);
            *field.ok_or_else(|| DecodeError::malformed(what, "it names an operation without a turn"))? =
                true;
        }
        Ok(())
    },
};

/// The [parents](crate::table::recorded_turns::RecordedTurn::parent) of recorded turns, with their operations' positions.
const PARENTS: Extension<Command> = Extension {
    tag: 2,
    write: |command| {
        let parents: Vec<(u32, MessageId)> =
            (0..).zip(&command.ops).filter_map(|(position, op)| Some((position, op.parent()?))).collect();
        (!parents.is_empty()).then(|| encoding::encode(1, &parents)).transpose()
    },
    read: |command, bytes| {
        let what = "the list of turns' parents";
        for (position, parent) in encoding::decode::<Vec<(u32, MessageId)>>(1, what, bytes)? {
            let Some(Op::RecordTurn(op)) = command.ops.get_mut(position as usize) else {
                return Err(DecodeError::malformed(what, "it names an operation that records no turn"));
            };
            op.turn.parent = Some(parent);
        }
        Ok(())
    },
};

/// A command with the fields that its own encoding lacks. Each version has one more of them.
#[derive(Deserialize)]
struct Parts {
    command: Command,
    origins: Vec<Origin>,
    versions: Vec<Option<u32>>,
    publications: Vec<Vec<Publication>>,
}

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
        self.encode_with(EXTENSIONS)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::decode_with(EXTENSIONS, bytes)
    }

    fn encode_with(&self, known: &[Extension<Self>]) -> Result<Bytes, EncodeError> {
        let extensions = extensions::write(known, self)?;
        let origins = self.ops.iter().filter_map(Op::origin);
        let versions = self.ops.iter().filter_map(Op::version);
        let publications = self.ops.iter().filter_map(Op::turn).map(|turn| &turn.publications);
        if !extensions.is_empty() || publications.clone().any(|publications| !publications.is_empty()) {
            let parts: (Vec<_>, Vec<_>, Vec<_>) =
                (origins.collect(), versions.collect(), publications.collect());
            if extensions.is_empty() {
                return encoding::encode(VERSION_WITH_PUBLICATIONS, &(self, parts));
            }
            return encoding::encode(VERSION_WITH_EXTENSIONS, &(self, parts, extensions));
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

    fn decode_with(known: &[Extension<Self>], bytes: &[u8]) -> Result<Self, DecodeError> {
        let what = "an entry of the region's log";
        if bytes.first() == Some(&VERSION) {
            return encoding::decode(VERSION, what, bytes);
        }
        let mut extensions = None;
        let Parts { mut command, origins, versions, publications } = match bytes.first() {
            Some(&VERSION_WITH_ORIGINS) => {
                let (command, origins) = encoding::decode(VERSION_WITH_ORIGINS, what, bytes)?;
                Parts { command, origins, versions: Vec::new(), publications: Vec::new() }
            }
            Some(&VERSION_WITH_TYPE_VERSIONS) => {
                let (command, origins, versions) = encoding::decode(VERSION_WITH_TYPE_VERSIONS, what, bytes)?;
                Parts { command, origins, versions, publications: Vec::new() }
            }
            Some(&VERSION_WITH_PUBLICATIONS) => encoding::decode(VERSION_WITH_PUBLICATIONS, what, bytes)?,
            _ => {
                let (parts, list): (Parts, Vec<Tagged>) =
                    encoding::decode(VERSION_WITH_EXTENSIONS, what, bytes)?;
                extensions = Some(list);
                parts
            }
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
        if let Some(list) = extensions {
            extensions::read(known, &list, &mut command).map_err(|why| DecodeError::malformed(what, why))?;
        }
        Ok(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RegionMachine, op::CollectGarbage};
    use std::collections::BTreeMap;

    /// Stores a term above 100 a second time.
    const TERM: Extension<Command> = Extension {
        tag: 7,
        write: |command| (command.term > 100).then(|| encoding::encode(1, &command.term)).transpose(),
        read: |command, bytes| {
            command.term = encoding::decode(1, "the term", bytes)?;
            Ok(())
        },
    };
    /// The version, the command, three empty lists, and a list with two bytes under the tag 7.
    const EXTENDED: [u8; 13] = [5, 101, 2, 1, 11, 0, 0, 0, 1, 7, 2, 1, 101];

    fn command(term: u64) -> Command {
        Command { term, sequence: 2, ops: vec![Op::CollectGarbage(CollectGarbage {})] }
    }

    #[test]
    fn an_entry_that_needs_no_extension_keeps_its_version() {
        assert_eq!(command(3).encode_with(&[TERM]).unwrap(), [1, 3, 2, 1, 11][..]);
    }

    #[test]
    fn extensions_follow_the_parts_of_version_4() {
        assert_eq!(command(101).encode_with(&[TERM]).unwrap(), EXTENDED[..]);
        assert_eq!(Command::decode_with(&[TERM], &EXTENDED), Ok(command(101)));
        let other_content = [&EXTENDED[..12], &[102]].concat();
        assert_eq!(Command::decode_with(&[TERM], &other_content), Ok(command(102)));
    }

    #[test]
    fn an_entry_with_an_unknown_extension_is_refused_and_changes_nothing() {
        let unknown = [&EXTENDED[..9], &[127, 0]].concat();
        let mut rows = BTreeMap::new();
        let error = RegionMachine::default().apply(101, &unknown, &mut rows).unwrap_err().to_string();
        assert!(
            error.ends_with("this server does not know its extension 127: start a newer server"),
            "{error}"
        );
        assert!(rows.is_empty());
    }

    #[test]
    fn a_truncated_entry_is_refused() {
        for length in 0..EXTENDED.len() {
            assert!(Command::decode_with(&[TERM], &EXTENDED[..length]).is_err(), "{length}");
        }
    }

    #[test]
    fn the_tags_ascend() {
        assert!(EXTENSIONS.is_sorted_by(|earlier, later| earlier.tag < later.tag));
    }
}
