//! Lists and cancels schedules for operators.

use super::{inspect::is_selected, questions};
use crate::{
    region::RegionHandle,
    store::{owned::Owned, unreadable},
};
use afdg_proto::pb::internal::{
    CancelSchedulesRequest, CancelSchedulesResponse, ListSchedulesRequest, ListSchedulesResponse, Schedule,
};
use afdg_region_leader::OperatorCommand;
use afdg_region_machine::{
    op::CancelSchedule,
    table::schedules::{self, StoredSchedule},
};
use afdg_types::{AgentRef, GridError, Missed, Reason, Rows, Timing, limits};
use futures::future::try_join_all;

/// A page accepts no more schedules once their requests have this many bytes.
const PAGE_BYTES_TARGET: usize = limits::FRAME_BYTES_TARGET;
/// Maximum number of schedules checked for one page, including those that do not match the request.
const CHECKED_MAX: usize = 20_000;
/// Number of schedules read at once. A page exceeds [`PAGE_BYTES_TARGET`] by at most this many schedules.
const READ_AT_ONCE: usize = 16;
/// Maximum number of attempts to cancel a schedule. An attempt fails if the agent replaces the schedule
/// meanwhile.
const CANCEL_AGAIN_MAX: usize = 5;

/// Returns a page of the region's schedules that match the request. A page may be empty although more follow.
pub fn list(rows: &dyn Rows, request: &ListSchedulesRequest) -> Result<ListSchedulesResponse, GridError> {
    let limit = request.limit.clamp(1, limits::LIST_SCHEDULES_MAX) as usize;
    let (mut found, mut from, mut bytes) = (Vec::new(), request.from.to_vec(), 0);
    let mut checked = 0;
    while found.len() < limit && bytes < PAGE_BYTES_TARGET && checked < CHECKED_MAX {
        let start = (!from.is_empty()).then_some(&*from);
        let at_once = READ_AT_ONCE.min(limit - found.len());
        let page = schedules::page(rows, start, at_once).map_err(unreadable)?;
        checked += at_once;
        for stored in page.schedules.into_iter().filter(|stored| fits(request, stored)) {
            bytes += stored.schedule.request.len();
            found.push(shown(stored));
        }
        match page.next {
            Some(next) => from = next,
            None => return Ok(ListSchedulesResponse { schedules: found, ..Default::default() }),
        }
    }
    Ok(ListSchedulesResponse { schedules: found, next: from.into(), next_slot: None })
}

fn fits(request: &ListSchedulesRequest, stored: &StoredSchedule) -> bool {
    (request.agent.is_empty() || request.agent == stored.agent.as_str())
        && is_selected(&stored.agent, &request.r#type)
        && stored.name.starts_with(&request.name_prefix)
}

fn shown(stored: StoredSchedule) -> Schedule {
    let StoredSchedule { agent, name, schedule, progress } = stored;
    let (period_ms, cron, zone) = match schedule.when.timing {
        Timing::Every { period_ms } => (period_ms, String::new(), String::new()),
        Timing::Cron { text, zone } => (0, text, zone),
    };
    let missed = match schedule.missed {
        Missed::Skip => "skip",
        Missed::Once => "once",
        Missed::All => "all",
    };
    Schedule {
        agent: agent.to_string(),
        name,
        to: schedule.to.to_string(),
        method: schedule.method,
        request: schedule.request,
        period_ms,
        cron,
        zone,
        start_ms: schedule.when.start_ms.unwrap_or_default(),
        until_ms: schedule.when.until_ms.unwrap_or_default(),
        missed: missed.to_owned(),
        next_due_ms: progress.due_ms,
        fired: progress.fired,
        set_ms: schedule.set_ms,
    }
}

/// Cancels schedules of the visible slots, and waits until the changes are applied.
pub async fn cancel(
    handle: &RegionHandle,
    owned: &Owned,
    request: CancelSchedulesRequest,
) -> Result<CancelSchedulesResponse, GridError> {
    let cancel = request.schedules.into_iter().map(|address| async move {
        let agent: AgentRef = address.agent.parse().map_err(|error| {
            GridError::new(Reason::KeyMalformed, format!("{error}")).with("field", "schedules.agent")
        })?;
        cancel_one(handle, owned, &agent, &address.name).await
    });
    // At the same time, so that they share log entries.
    let cancelled = try_join_all(cancel).await?;
    let cancelled = cancelled.into_iter().map(u32::from).sum();
    Ok(CancelSchedulesResponse { cancelled, covered: questions::coverage_of_change(owned) })
}

/// Cancels one schedule. Returns `false` if it does not exist.
async fn cancel_one(
    handle: &RegionHandle,
    owned: &Owned,
    agent: &AgentRef,
    name: &str,
) -> Result<bool, GridError> {
    for _ in 0..CANCEL_AGAIN_MAX {
        let progress = schedules::progress(owned.rows(), agent, name).map_err(unreadable)?;
        let Some(progress) = progress else { return Ok(false) };
        let (agent, name) = (agent.clone(), name.to_owned());
        let op = CancelSchedule { agent, name, generation: progress.generation };
        match handle.command(OperatorCommand::CancelSchedule(op)).await {
            Some(true) => return Ok(true),
            Some(false) => {}
            None => {
                let text = "this node lost the region's lead before the schedules were cancelled";
                return Err(GridError::new(Reason::OutcomeUnknown, text));
            }
        }
    }
    let text = format!("'{name}' of {agent} is replaced by its agent again and again; try again");
    Err(GridError::new(Reason::Overloaded, text))
}
