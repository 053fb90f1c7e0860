//! Schedules, as authors of agents define them.

use crate::error::CallError;
use afdg_types::{
    AgentError, Missed, Timing, When,
    limits::{
        SCHEDULE_NAME_BYTES_MAX, SCHEDULE_PERIOD_MS_MAX, SCHEDULE_PERIOD_MS_MIN, SCHEDULE_REQUEST_BYTES_MAX,
    },
};
use std::time::{Duration, SystemTime};

/// When a periodic message is sent. Passed to [`Context::schedule`](crate::Context::schedule).
///
/// ```
/// # use afdg_agent::{Missed, Schedule};
/// # use std::time::Duration;
/// let heartbeat = Schedule::every(Duration::from_secs(60)).missed(Missed::Skip);
/// let rent = Schedule::cron("0 9 1 * *", "Europe/Berlin").missed(Missed::All);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a schedule does nothing until it is given to Context::schedule"]
pub struct Schedule {
    pub(crate) when: When,
    pub(crate) missed: Missed,
}

impl Schedule {
    /// Creates a schedule that is due once per `period`, for the first time after one period.
    ///
    /// The period must be [`SCHEDULE_PERIOD_MS_MIN`] to [`SCHEDULE_PERIOD_MS_MAX`] ms. Fractions of a
    /// millisecond are truncated.
    pub fn every(period: Duration) -> Self {
        Self::of(Timing::Every { period_ms: u64::try_from(period.as_millis()).unwrap_or(u64::MAX) })
    }

    /// Creates a schedule from a cron expression, evaluated in a time zone.
    ///
    /// The fields are minute, hour, day of the month, month and day of the week, as in `0 9 * * MON-FRI`.
    /// With six fields, the first one is the second. With seven, the last one is the year. `zone` is a name
    /// of the IANA time zone database, such as `Europe/Berlin` or `UTC`.
    ///
    /// When clocks are set forward, a time that is skipped is due at the first instant after the gap. When
    /// clocks are set back, a time that occurs twice is due at its first occurrence. Expressions whose hour
    /// field is `*` or a step, such as `*/15 * * * *`, continue through both changes.
    pub fn cron(text: impl Into<String>, zone: impl Into<String>) -> Self {
        Self::of(Timing::Cron { text: text.into(), zone: zone.into() })
    }

    /// Creates a schedule that is due only at this time, however late it fires.
    pub(crate) fn once(due_ms: u64) -> Self {
        let timing = Timing::Every { period_ms: SCHEDULE_PERIOD_MS_MAX };
        Self { when: When { timing, start_ms: Some(due_ms), until_ms: Some(due_ms) }, missed: Missed::Once }
    }

    fn of(timing: Timing) -> Self {
        Self { when: When { timing, start_ms: None, until_ms: None }, missed: Missed::default() }
    }

    /// Sets what happens to due times that were missed, for example because the region had no leader. The
    /// default is [`Missed::Once`].
    pub fn missed(mut self, missed: Missed) -> Self {
        self.missed = missed;
        self
    }

    /// Sets the earliest due time. A schedule with a period is due at `start` and after each period from then
    /// on. If `start` has already passed, the first due time is the next one of that sequence.
    pub fn starting_at(mut self, start: SystemTime) -> Self {
        self.when.start_ms = Some(ms_of(start));
        self
    }

    /// Sets the latest due time. The schedule is removed once it can't be due again.
    pub fn until(mut self, until: SystemTime) -> Self {
        self.when.until_ms = Some(ms_of(until));
        self
    }
}

fn ms_of(time: SystemTime) -> u64 {
    let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

/// Why a schedule is invalid. In a handler, `?` converts this error into the handler's refusal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each variant's message describes it")]
pub enum ScheduleError {
    #[error(
        "a schedule's name has 1 to {SCHEDULE_NAME_BYTES_MAX} bytes and no control characters; got '{name}'"
    )]
    Name { name: String },
    #[error(
        "a schedule's period is {SCHEDULE_PERIOD_MS_MIN} to {SCHEDULE_PERIOD_MS_MAX} ms; got {period_ms} ms"
    )]
    Period { period_ms: u64 },
    #[error(
        "'{text}' is no calendar: {why}. Write minute, hour, day of the month, month and day of the week, as \
         in '0 9 * * MON-FRI'"
    )]
    Cron { text: String, why: String },
    #[error("'{zone}' is no time zone; take a name of the IANA database such as 'Europe/Berlin' or 'UTC'")]
    Zone { zone: String },
    #[error("the schedule would never be due")]
    NeverDue,
    #[error("a schedule's request has at most {SCHEDULE_REQUEST_BYTES_MAX} bytes; this one has {bytes}")]
    RequestTooLarge { bytes: usize },
    /// The message can't be sent, or the turn has failed.
    #[error(transparent)]
    Call(#[from] CallError),
}

impl ScheduleError {
    /// Returns the machine-readable reason.
    pub fn reason(&self) -> &str {
        match self {
            Self::Call(error) => error.reason(),
            _ => "SCHEDULE_MALFORMED",
        }
    }
}

impl From<ScheduleError> for AgentError {
    fn from(error: ScheduleError) -> Self {
        match error {
            ScheduleError::Call(error) => error.into(),
            error => AgentError::invalid("SCHEDULE_MALFORMED", error.to_string()),
        }
    }
}

/// Checks the length and the characters of a schedule's name.
pub(crate) fn check_name(name: &str) -> Result<(), ScheduleError> {
    let fits = (1..=SCHEDULE_NAME_BYTES_MAX).contains(&name.len()) && !name.chars().any(char::is_control);
    if fits {
        return Ok(());
    }
    Err(ScheduleError::Name { name: name.chars().take(80).collect::<String>().escape_debug().to_string() })
}
