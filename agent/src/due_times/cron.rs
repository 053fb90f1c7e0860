//! Parses cron expressions.
//!
//! Schedules are stored as text, so a text must keep its meaning when the library changes.

use super::{earlier::as_read_earlier, shown};
use crate::schedule::ScheduleError;
use afdg_types::limits::SCHEDULE_CRON_BYTES_MAX;
use croner::{
    Cron, YEAR_UPPER_LIMIT,
    parser::{CronParser, Seconds, Year},
};

/// Position of the year among the fields.
const YEAR: usize = 6;

/// Parses the expression of a new schedule.
pub(super) fn parse(text: &str) -> Result<Cron, ScheduleError> {
    let wrong = |why: String| ScheduleError::Cron { text: shown(text), why };
    if text.len() > SCHEDULE_CRON_BYTES_MAX {
        return Err(wrong(format!("it has {} bytes; at most {SCHEDULE_CRON_BYTES_MAX}", text.len())));
    }
    let fields: Vec<String> = text.split_whitespace().enumerate().map(tidy_field).collect();
    let parser = CronParser::builder().seconds(Seconds::Optional).year(Year::Optional).build();
    parser.parse(&fields.join(" ")).map_err(|error| wrong(error.to_string()))
}

/// Parses the expression of a stored schedule. One with a mistake that croner 4 overlooked keeps its due times.
pub(super) fn parse_stored(text: &str) -> Result<Cron, ScheduleError> {
    parse(text).or_else(|error| {
        let earlier = (text.len() <= SCHEDULE_CRON_BYTES_MAX).then(|| as_read_earlier(text)).flatten();
        earlier.and_then(|text| parse(&text).ok()).ok_or(error)
    })
}

/// Drops the empty entries of a list, and lets a step of years count from year 1.
fn tidy_field((position, field): (usize, &str)) -> String {
    let (and, list) = field.strip_prefix('+').map_or(("", field), |list| ("+", list));
    let entries =
        list.split(',').filter(|entry| !entry.is_empty()).map(|entry| match entry.strip_prefix("*/") {
            Some(step) if position == YEAR => format!("1-{YEAR_UPPER_LIMIT}/{step}"),
            _ => entry.to_owned(),
        });
    let entries: Vec<String> = entries.collect();
    if entries.is_empty() { field.to_owned() } else { format!("{and}{}", entries.join(",")) }
}
