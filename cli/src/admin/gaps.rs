//! Results that are incomplete or missing, because of a limit, or because servers are silent or too old.

use crate::{
    client::{CallFailure, Client, Purpose, response_of, response_of_read},
    failure::tell,
    output::{grouped, ids},
};
use afdg_proto::pb::admin::GetActivityResponse;
use afdg_runtime::process;
use afdg_types::Reason;
use anyhow::bail;
use tonic::{Code, Response, Status};

/// A description names at most this many regions.
const REGIONS_NAMED_MAX: usize = 10;

/// The regions that are missing from a result.
#[derive(Default)]
pub struct Gaps {
    pub silent: Vec<u64>,
    /// Those silent regions whose nodes don't know the request.
    pub outdated: Vec<u64>,
}

impl Gaps {
    pub fn of(activity: &GetActivityResponse) -> Self {
        Self { silent: activity.silent_regions.clone(), outdated: activity.outdated_regions.clone() }
    }

    /// Notes regions. A listing meets a region once for each of its ranges of slots.
    pub fn add(&mut self, silent: &[u64], outdated: &[u64]) {
        for (known, new) in [(&mut self.silent, silent), (&mut self.outdated, outdated)] {
            known.extend(new);
            known.sort_unstable();
            known.dedup();
        }
    }

    /// Returns one sentence for each cause.
    pub fn describe(&self) -> Vec<String> {
        let others: Vec<_> =
            self.silent.iter().copied().filter(|region| !self.outdated.contains(region)).collect();
        let others = named(&others).map(|regions| format!("{regions} did not respond; see 'afdg status'"));
        let outdated =
            named(&self.outdated).map(|regions| format!("nodes of {regions} need a newer version of AFDG"));
        others.into_iter().chain(outdated).collect()
    }

    /// Fails if regions are missing, so that a script does not take a part for the whole.
    pub fn check(&self) -> anyhow::Result<u8> {
        if !self.silent.is_empty() {
            bail!("the result is incomplete: {}", self.describe().join("; "));
        }
        Ok(process::EXIT_OK)
    }
}

/// Says that a listing has ended at its limit, after `shown` entries.
pub fn tell_more(shown: usize) {
    tell(format_args!("only the first {} are shown; use --limit 0 to list all", grouped(shown as u64)));
}

/// Returns `true` if the grid has refused a read because it does not know an agent type.
pub fn is_unknown_type(status: &Status) -> bool {
    CallFailure::of_read(status).reason == Reason::UnknownType.as_str()
}

fn named(regions: &[u64]) -> Option<String> {
    match regions.len() {
        0 => None,
        1 => Some(format!("region {}", ids(regions))),
        2..=REGIONS_NAMED_MAX => Some(format!("regions {}", ids(regions))),
        count => Some(format!("{count} regions")),
    }
}

/// Like [`response_of_read`], for a request that older extensions don't know.
pub fn response_of_new<T>(
    result: Result<Response<T>, Status>,
    client: &Client,
    action: &str,
) -> anyhow::Result<T> {
    if result.as_ref().is_err_and(|status| status.code() == Code::Unimplemented) {
        bail!("can't {action} at {}: the grid's servers need a newer version of AFDG", client.endpoint());
    }
    response_of_read(result, client, action)
}

/// Like [`response_of_new`], for a service that older extensions don't know. They take its name for that of an agent type.
pub fn response_of_new_service<T>(
    result: Result<Response<T>, Status>,
    purpose: Purpose,
    client: &Client,
    action: &str,
) -> anyhow::Result<T> {
    let is_unimplemented = result.as_ref().is_err_and(|status| status.code() == Code::Unimplemented);
    let result = result.map_err(|status| match purpose {
        Purpose::Read => CallFailure::of_read(&status),
        Purpose::Message | Purpose::Change => CallFailure::of_change(&status),
    });
    let is_unknown = result.as_ref().is_err_and(|failure| {
        failure.reason == Reason::UnknownType.as_str() && failure.message.contains("afdg.admin.v1.")
    });
    if is_unimplemented || is_unknown {
        bail!("can't {action} at {}: the grid's servers need a newer version of AFDG", client.endpoint());
    }
    response_of(result, client, action)
}
