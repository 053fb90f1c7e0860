//! Commands for operators: `status`, `cluster`, `catalog`, `node`, `region`, `type`, `agent`, `dead-letter`,
//! `stuck-turn`, `message`, `schedule`, `group`, `subscription`, `index`, `rule`, `audit`, `backup`, `restore`, `top`,
//! `errors`.

mod activity;
pub mod agent;
pub mod agent_type;
pub mod audit;
pub mod backup;
pub mod catalog;
pub mod cluster;
pub mod dead_letter;
mod deletion;
mod events;
mod export;
mod failed_record;
mod gaps;
pub mod group;
pub mod history;
pub mod index;
mod inspect;
mod logs;
mod members;
pub mod message;
pub mod node;
pub mod node_names;
mod pause;
mod recover;
pub mod region;
mod reshape;
pub mod restore;
pub mod rule;
pub mod schedule;
mod search;
mod settings;
pub mod shifts;
pub mod status;
pub mod stuck_turn;
pub mod subscription;
pub mod top;
mod type_check;
mod waiting;
pub mod zones;

use crate::{
    call::fetch_types,
    client::{CallFailure, Client},
};
use afdg_proto::pb::admin::BulkCommand;
use afdg_types::{AgentRef, subscriptions::RECORD_METHOD};
use anyhow::Context;
use jiff::civil::date;
use std::{fmt, time::Duration};
use tonic::{Response, Status};

/// Returns the response to a request that only reads, or an error for the user. The error says that `action`
/// failed, as in [`response_of`].
pub fn response_of_read<T>(
    result: Result<Response<T>, Status>,
    client: &Client,
    action: impl fmt::Display,
) -> anyhow::Result<T> {
    response_of(result.map_err(|status| CallFailure::of_read(&status)), client, action)
}

/// Returns the response to a request, or an error for the user: "can't {action} at http://...".
fn response_of<T>(
    result: Result<Response<T>, CallFailure>,
    client: &Client,
    action: impl fmt::Display,
) -> anyhow::Result<T> {
    result.map(Response::into_inner).with_context(|| format!("can't {action} at {}", client.endpoint()))
}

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

/// Formats a number with separators, such as `1,234,567`.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a number with a noun whose plural ends with an added "s".
pub fn counted(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", grouped(number), if number == 1 { "" } else { "s" })
}

/// Formats a number of log entries.
pub fn entries(number: u64) -> String {
    format!("{} {}", grouped(number), if number == 1 { "entry" } else { "entries" })
}

/// Formats a number of bytes in a readable unit, such as `1.5 KiB`.
pub fn bytes(number: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if number < 1024 {
        return format!("{number} B");
    }
    let mut value = number as f64 / 1024.0;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}

fn ids(numbers: &[u64]) -> String {
    numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(",")
}

/// Formats Unix time in milliseconds, such as `2024-02-29T12:34:56Z`.
pub fn utc(at_ms: u64) -> String {
    // Not a `Timestamp`, whose range ends before the expiry date that certificates use for "never".
    match date(1970, 1, 1).at(0, 0, 0, 0).checked_add(Duration::from_secs(at_ms / 1_000)) {
        Ok(time) => format!("{time}Z"),
        Err(_) => "after the year 9999".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_read_easily() {
        assert_eq!(
            [grouped(0), grouped(999), grouped(1_000), grouped(69_659)],
            ["0", "999", "1,000", "69,659"]
        );
        assert_eq!(grouped(u64::MAX), "18,446,744,073,709,551,615");
        assert_eq!(
            [bytes(0), bytes(1023), bytes(1536), bytes(5 << 30)],
            ["0 B", "1023 B", "1.5 KiB", "5.0 GiB"]
        );
        assert_eq!(ids(&[1, 2, 30]), "1,2,30");
    }

    #[test]
    fn times_are_told_as_dates() {
        assert_eq!(utc(0), "1970-01-01T00:00:00Z");
        assert_eq!(utc(951_827_696_000), "2000-02-29T12:34:56Z");
        assert_eq!(utc(1_735_689_599_999), "2024-12-31T23:59:59Z");
        assert_eq!(utc(1_735_689_600_000), "2025-01-01T00:00:00Z");
        assert_eq!(utc(253_402_300_799_000), "9999-12-31T23:59:59Z");
        assert_eq!(utc(u64::MAX), "after the year 9999");
    }
}
