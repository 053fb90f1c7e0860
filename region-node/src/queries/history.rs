//! Encodes the recent messages of agents and regions, which the region's leader keeps.

use super::questions;
use crate::store::{owned::Owned, unreadable};
use afdg_proto::pb::{
    admin::{AgentActivity, HandledMessage, ListHistoryResponse, RegionActivity},
    internal::{GetSeriesResponse, RegionActivityResponse, SeriesInterval},
};
use afdg_region_leader::{AgentHistory, Handled, Interval, Rates, Traffic};
use afdg_region_machine::table::replies::{self, TurnReply};
use afdg_types::{AgentRef, GridError, Rows, Slot};
use std::collections::BTreeSet;

/// Adds the responses that the reply table still contains.
pub fn with_responses(
    rows: &dyn Rows,
    agent: &AgentRef,
    history: AgentHistory,
) -> Result<ListHistoryResponse, GridError> {
    let (mut messages, mut ids) = (Vec::new(), BTreeSet::new());
    for handled in &history.messages {
        // An expired id can be used again. The recorded response then belongs to the newest success.
        let is_newest = handled.failure.is_none() && !handled.is_suspension() && ids.insert(handled.id);
        let recorded = match is_newest && handled.has_small_response {
            true => replies::get(rows, handled.id).map_err(unreadable)?,
            false => None,
        };
        let response = recorded.and_then(|recorded| match recorded.reply {
            TurnReply::Response(response) if replies::is_for(recorded.digest, agent) => Some(response),
            _ => None,
        });
        messages.push(HandledMessage { response, ..message(agent, handled) });
    }
    Ok(ListHistoryResponse { messages, is_off: history.is_off, since_ms: history.since_ms })
}

/// Returns the region's rates, and the agents and errors of the visible slots.
pub fn activity(region: u64, traffic: Traffic, owned: &Owned) -> RegionActivityResponse {
    let is_visible = |agent: &AgentRef| owned.slots().contains(Slot::of(agent));
    let Rates { messages_per_second, errors_per_second, agents } = traffic.rates;
    let agents =
        agents.into_iter().filter(|(agent, _)| is_visible(agent)).map(|(agent, messages_per_second)| {
            AgentActivity { agent: agent.to_string(), region, messages_per_second }
        });
    let errors = traffic.errors.iter().filter(|(agent, _)| is_visible(agent));
    RegionActivityResponse {
        regions: vec![RegionActivity {
            region,
            messages_per_second,
            errors_per_second,
            ..Default::default()
        }],
        agents: agents.collect(),
        errors: errors.map(|(agent, handled)| message(agent, handled)).collect(),
        covered: questions::coverage(owned),
    }
}

pub fn series(intervals: Vec<Interval>) -> GetSeriesResponse {
    let intervals = intervals.into_iter().map(|interval| SeriesInterval {
        start_ms: interval.start_ms,
        messages: interval.messages.into(),
        errors: interval.errors.into(),
        durations: interval.durations.map(u64::from).to_vec(),
    });
    GetSeriesResponse { intervals: intervals.collect() }
}

fn message(agent: &AgentRef, handled: &Handled) -> HandledMessage {
    HandledMessage {
        agent: agent.to_string(),
        message_id: handled.id.to_string(),
        method: handled.method.to_string(),
        sender: handled.sender.as_ref().map(AgentRef::to_string).unwrap_or_default(),
        sent: handled.is_send,
        at_ms: handled.at_ms,
        duration_us: handled.duration_us,
        reason: handled.reason().to_owned(),
        error: handled.failure.as_ref().map(|failure| failure.text.clone()).unwrap_or_default(),
        response: None,
        suspended: handled.is_suspension(),
    }
}
