//! Arguments that several commands share.

use crate::{environment, failure::usage};
use afdg_runtime::{Clock, SystemClock};
use afdg_types::{limits, parse_duration_ms};
use clap::{Args, ValueEnum};
use jiff::{Timestamp, civil::Date};
use std::{path::PathBuf, time::Duration};

/// Default address of a grid.
pub const ENDPOINT_DEFAULT: &str = "http://127.0.0.1:7400";

const CONNECTION: &str = "Connection";

/// The flags that select a grid. [`crate::context::Target`] combines them with variables and contexts.
#[derive(Args, Clone, Debug)]
pub struct EndpointArgs {
    /// Address of the grid's gateway [env: AFDG_ENDPOINT] [default: the current context, or 127.0.0.1:7400]
    #[arg(long, value_name = "URL", help_heading = CONNECTION)]
    pub endpoint: Option<String>,
    /// Saved address and credentials; see 'afdg context' [env: AFDG_CONTEXT]
    #[arg(long, conflicts_with = "endpoint", help_heading = CONNECTION)]
    pub context: Option<String>,
    #[command(flatten)]
    pub identity: IdentityArgs,
}

/// The certificate and the token of a client.
#[derive(Args, Clone, Debug, Default)]
pub struct IdentityArgs {
    /// Folder with certificates for TLS: ca.crt, and tls.crt and tls.key if you have a certificate [env: AFDG_TLS]
    #[arg(long, help_heading = CONNECTION, value_name = "FOLDER")]
    pub tls: Option<PathBuf>,
    /// Token that identifies you. Set the variable rather than the argument, which other users can see [env: AFDG_TOKEN]
    #[arg(long, help_heading = CONNECTION, value_name = "TOKEN")]
    pub token: Option<String>,
}

impl IdentityArgs {
    /// Returns the flags, completed from the environment.
    pub fn or_environment(&self) -> Self {
        Self {
            tls: self.tls.clone().or_else(|| environment::read(environment::TLS).map(PathBuf::from)),
            token: self.token.clone().or_else(|| environment::read(environment::TOKEN)),
        }
    }
}

#[derive(Args, Clone, Copy, Debug)]
pub struct OutputArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Format::Table, value_name = "FORMAT")]
    pub output: Format,
}

/// The arguments of a listing without filters.
#[derive(Args, Clone, Debug)]
pub struct ListArgs {
    #[command(flatten)]
    pub endpoint: EndpointArgs,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Actor and reason of a change, for the audit log.
#[derive(Args, Clone, Debug)]
pub struct ActorArgs {
    /// Reason for the audit log
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Your name for the audit log [default: user name, or uid-N]
    #[arg(long, env = environment::ACTOR)]
    actor: Option<String>,
}

impl ActorArgs {
    /// Returns the actor and the reason. Fails if the reason is empty.
    pub fn checked(self) -> anyhow::Result<(String, String)> {
        if self.reason.trim().is_empty() {
            return usage("--reason is empty; give a reason for the audit log");
        }
        Ok((actor(self.actor), self.reason))
    }
}

/// The same for a change that can be tried first.
#[derive(Args, Clone, Debug)]
pub struct DryRunArgs {
    /// Only show what would be changed
    #[arg(long)]
    pub dry_run: bool,
    /// Reason for the audit log; required unless --dry-run is given
    #[arg(
        long,
        value_name = "TEXT",
        required_unless_present = "dry_run",
        default_value = "",
        hide_default_value = true
    )]
    pub reason: String,
    /// Your name for the audit log [default: user name, or uid-N]
    #[arg(long, env = environment::ACTOR)]
    actor: Option<String>,
}

impl DryRunArgs {
    /// Returns the actor and the reason. Fails if the reason is empty, unless this is a dry run.
    pub fn checked(self) -> anyhow::Result<(String, String)> {
        match self.dry_run {
            true => Ok(Default::default()),
            false => ActorArgs { reason: self.reason, actor: self.actor }.checked(),
        }
    }
}

/// Returns the actor for the audit log: `given`, otherwise the user name from the environment, otherwise the
/// user id as `uid-N`.
pub fn actor(given: Option<String>) -> String {
    let names = [environment::USER, environment::LOGNAME].map(|name| std::env::var(name).ok());
    let named = std::iter::once(given).chain(names).flatten().find(|name| !name.trim().is_empty());
    named.unwrap_or_else(|| format!("uid-{}", rustix::process::getuid()))
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Table,
    Json,
}

/// Longest duration of an argument, about 10 years. gRPC can't encode timeouts above 99,999,999 hours.
const LENGTH_MAX: Duration = Duration::from_secs(3_660 * 86_400);

/// Parses a duration such as `500ms`, `5s`, `2m`, `1h` or `1d`. Zero is an error.
pub fn duration(text: &str) -> Result<Duration, String> {
    let wrong = || format!("'{text}' is not a positive duration, such as 500ms, 5s, 2m, 1h or 1d");
    match parse_duration_ms(text).map(Duration::from_millis) {
        None | Some(Duration::ZERO) => Err(wrong()),
        Some(length) if length > LENGTH_MAX => {
            Err(format!("'{text}' is too long; the maximum is {} days", LENGTH_MAX.as_secs() / 86_400))
        }
        Some(length) => Ok(length),
    }
}

/// A position in each partition of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    Beginning,
    End,
    Offset(u64),
    /// Milliseconds since the Unix epoch.
    Time(u64),
}

impl From<Start> for afdg_client::Start {
    fn from(start: Start) -> Self {
        match start {
            Start::Beginning => Self::Beginning,
            Start::End => Self::End,
            Start::Offset(offset) => Self::Offset(offset),
            Start::Time(time_ms) => Self::TimeMs(time_ms),
        }
    }
}

/// Parses `beginning`, `end`, an offset, a time with its zone, a date in UTC, or a duration before now.
pub fn start(text: &str) -> Result<Start, String> {
    match (text, text.parse(), past_time_ms(text)) {
        ("beginning", ..) => Ok(Start::Beginning),
        ("end", ..) => Ok(Start::End),
        (_, Ok(offset), _) => Ok(Start::Offset(offset)),
        (.., Ok(time_ms)) => Ok(Start::Time(time_ms)),
        _ => {
            Err("give 'beginning', 'end', an offset, an age such as 10m, or a time such as 2026-12-17T09:00Z"
                .to_owned())
        }
    }
}

/// Parses a time with its zone, a date in UTC, or a duration before now.
pub fn past_time_ms(text: &str) -> Result<u64, String> {
    let is_date = text.parse().is_ok_and(|date: Date| date.to_string() == text);
    let time: Result<Timestamp, _> = if is_date { format!("{text}T00:00Z").parse() } else { text.parse() };
    match (duration(text), time) {
        (Ok(age), _) => Ok(SystemClock.now_ms().saturating_sub(age.as_millis() as u64)),
        (_, Ok(time)) => Ok(time.as_millisecond().try_into().unwrap_or(0)),
        _ => Err("give an age such as 2d, a date such as 2026-12-17, or a time such as 2026-12-17T09:00Z"
            .to_owned()),
    }
}

/// Parses the delay of a send.
pub fn delay(text: &str) -> Result<Duration, String> {
    let delay = duration(text)?;
    let most = Duration::from_millis(limits::SEND_DELAY_MS_MAX);
    if delay > most {
        return Err(format!("the delay is too long; the maximum is {} days", most.as_secs() / 86_400));
    }
    Ok(delay)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_zone() {
        for time in ["1970-01-02", "1970-01-02T00:00Z", "1970-01-02T01:00:00+01:00"] {
            assert_eq!(start(time), Ok(Start::Time(86_400_000)), "{time}");
        }
        assert_eq!(start("19700102"), Ok(Start::Offset(19_700_102)));
        assert!(["1970-01-02T09:00", "-1", "", "soon"].iter().all(|wrong| start(wrong).is_err()));
    }

    #[test]
    fn lengths_of_time_read_as_people_write_them() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("5s"), Ok(Duration::from_secs(5)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("2d"), Ok(Duration::from_secs(172_800)));
        for wrong in [
            "",
            "5",
            "s",
            "0s",
            "-1s",
            "1.5s",
            "1w",
            "99999999999999999999s",
            "18446744073709551615h",
            "3661d",
        ] {
            assert!(duration(wrong).is_err(), "{wrong} was taken");
        }
        assert_eq!(delay("366d"), Ok(Duration::from_secs(366 * 86_400)));
        assert_eq!(delay("367d").unwrap_err(), "the delay is too long; the maximum is 366 days");
    }
}
