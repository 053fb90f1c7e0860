//! Results that are incomplete, because regions are silent.

use crate::{client::CallFailure, output::ids};
use afdg_proto::pb::admin::GetActivityResponse;
use afdg_runtime::process;
use afdg_types::Reason;
use anyhow::bail;
use tonic::Status;

/// A description names at most this many regions.
const REGIONS_NAMED_MAX: usize = 10;

/// The regions that are missing from a result.
#[derive(Default)]
pub struct Gaps {
    pub silent: Vec<u64>,
}

impl Gaps {
    pub fn of(activity: &GetActivityResponse) -> Self {
        Self { silent: activity.silent_regions.clone() }
    }

    /// Notes regions. A listing meets a region once for each of its ranges of slots.
    pub fn add(&mut self, silent: &[u64]) {
        self.silent.extend(silent);
        self.silent.sort_unstable();
        self.silent.dedup();
    }

    /// Names the missing regions, if there are any.
    pub fn describe(&self) -> Option<String> {
        let regions = match self.silent.len() {
            0 => return None,
            1 => format!("region {}", ids(&self.silent)),
            2..=REGIONS_NAMED_MAX => format!("regions {}", ids(&self.silent)),
            count => format!("{count} regions"),
        };
        Some(format!("{regions} did not respond; see 'afdg status'"))
    }

    /// Fails if regions are missing, so that a script does not take a part for the whole.
    pub fn check(&self) -> anyhow::Result<u8> {
        if let Some(gaps) = self.describe() {
            bail!("the result is incomplete: {gaps}");
        }
        Ok(process::EXIT_OK)
    }
}

/// Returns `true` if the grid has refused a read because it does not know an agent type.
pub fn is_unknown_type(status: &Status) -> bool {
    CallFailure::of_read(status).reason == Reason::UnknownType.as_str()
}
