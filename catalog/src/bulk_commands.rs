//! The commands of several requests that have their record in the audit log already.
//!
//! Only the catalog's leader knows them, so a command gets another record if the leader changes.

use afdg_proto::pb::internal::RecordActionRequest;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Maximum number of remembered commands. The one that was continued longest ago is evicted.
const COMMANDS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct BulkCommands(Mutex<VecDeque<Recorded>>);

struct Recorded {
    /// The request without the fields that differ between the parts of a command.
    key: RecordActionRequest,
    index: u64,
    /// Number of further items that the audit record covers. `None` if there is no limit.
    left: Option<u64>,
}

/// Whether an audit record covers a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// Nothing.
    None,
    /// The record with this index includes the request.
    Recorded(u64),
    /// The command has a record, but affects more things than that says.
    Exceeded,
}

impl BulkCommands {
    /// Counts a request towards the record of its command.
    pub(crate) fn count(&self, request: &RecordActionRequest) -> Coverage {
        let (key, mut commands) = (key_of(request), self.0.lock());
        let found = commands.iter().position(|recorded| recorded.key == key);
        let Some(mut recorded) = found.and_then(|place| commands.remove(place)) else {
            return Coverage::None;
        };
        let coverage = match recorded.left.map(|left| left.checked_sub(request.count.into())) {
            Some(None) => Coverage::Exceeded,
            left => {
                recorded.left = left.flatten();
                Coverage::Recorded(recorded.index)
            }
        };
        commands.push_back(recorded);
        coverage
    }

    /// Remembers that the record `index` covers `left` more things of the request's command, or any number.
    pub(crate) fn remember(&self, request: &RecordActionRequest, index: u64, left: Option<u64>) {
        let (key, mut commands) = (key_of(request), self.0.lock());
        commands.retain(|recorded| recorded.key != key);
        if commands.len() == COMMANDS_MAX {
            commands.pop_front();
        }
        commands.push_back(Recorded { key, index, left });
    }
}

fn key_of(request: &RecordActionRequest) -> RecordActionRequest {
    RecordActionRequest { count: 0, first: String::new(), ..request.clone() }
}
