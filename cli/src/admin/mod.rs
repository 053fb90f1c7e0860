//! Commands for operators: `status`, `cluster`, `catalog`, `node`, `region`, `type`, `agent`, `dead-letter`,
//! `stuck-turn`, `message`, `schedule`, `group`, `subscription`, `index`, `limit`, `rule`, `audit`, `backup`, `restore`,
//! `top`, `errors`.

mod activity;
pub mod agent;
pub mod agent_type;
pub mod audit;
pub mod backup;
mod cancel;
pub mod catalog;
pub mod cluster;
mod count;
pub mod dead_letter;
mod deletion;
mod events;
mod export;
mod failed_record;
pub(crate) mod gaps;
pub mod group;
pub mod history;
pub mod index;
mod inspect;
pub mod limit;
pub(crate) mod listing;
mod logs;
mod members;
pub mod message;
pub mod node;
pub mod node_names;
mod pager;
mod pause;
mod purge;
mod recover;
pub mod region;
mod reshape;
pub mod restore;
pub mod rule;
mod rule_file;
pub mod schedule;
mod search;
mod servers;
mod settings;
pub mod shifts;
pub mod status;
pub mod stuck_turn;
pub mod subscription;
pub mod top;
pub mod topology;
mod type_check;
pub(crate) mod waiting;
pub mod zones;

use crate::{call::fetch_types, client::Client};
use afdg_proto::pb::admin::BulkCommand;
use afdg_types::{AgentRef, subscriptions::RECORD_METHOD};

/// Returns an error if the grid does not know a name. Empty names are not checked.
///
/// Called only if a request has found nothing, because "none found" would hide a misspelt name. Otherwise the
/// name may be unknown: dead letters and schedules outlive their agent type.
async fn check_names(client: &Client, agent: &str, agent_type: &str, method: &str) -> anyhow::Result<()> {
    let agent_type = match agent.parse::<AgentRef>() {
        Ok(agent) if agent_type.is_empty() => agent.agent_type().to_owned(),
        _ => agent_type.to_owned(),
    };
    // Every type has this method.
    let method = if method == RECORD_METHOD { "" } else { method };
    match (&*agent_type, method) {
        ("", "") => Ok(()),
        ("", method) => fetch_types(client).await?.have_method(method),
        (agent_type, "") => fetch_types(client).await?.named(agent_type).map(drop),
        (agent_type, method) => fetch_types(client).await?.method(agent_type, method).map(drop),
    }
}

/// Asks the user to type `what`, and returns `true` if the answer is `expected`.
fn is_confirmed(what: &str, expected: &str) -> std::io::Result<bool> {
    eprint!("Type {what} to continue: ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(answer.trim() == expected)
}

/// Returns the mark for all requests of a command that changes `total` things, so that they share one audit record.
fn bulk_command(total: usize) -> BulkCommand {
    BulkCommand { id: rand::random(), total: total as u64 }
}
