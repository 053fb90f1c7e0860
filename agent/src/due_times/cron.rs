//! Parses cron expressions.
//!
//! Schedules are stored as text, so a text must keep its meaning when the library changes. Releases up to 0.1.2 parsed
//! with croner 4, which accepts more than later versions.

use super::shown;
use crate::schedule::ScheduleError;
use afdg_types::limits::SCHEDULE_CRON_BYTES_MAX;
use croner::{
    Cron, YEAR_UPPER_LIMIT,
    parser::{CronParser, Seconds, Year},
};

const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
const MONTHS: [&str; 12] =
    ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"];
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

/// Returns the expression as which croner 4 read `text`: a name is its number wherever it stands, and a day field
/// without days is ignored if the other one has some.
fn as_read_earlier(text: &str) -> Option<String> {
    let mut text = text.to_uppercase().replace("-SUN", "-7");
    for (number, name) in (0..).zip(WEEKDAYS).chain((1..).zip(MONTHS)) {
        text = text.replace(name, &u8::to_string(&number));
    }
    let mut fields: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
    let days_at = if fields.len() == 5 { 2 } else { 3 };
    let [days, _, weekdays] = fields.get_mut(days_at..)?.first_chunk_mut()?;
    *days = days.split(',').map(nearest_weekday).collect::<Vec<_>>().join(",");
    let (and, list) = weekdays.strip_prefix('+').map_or(("", &**weekdays), |list| ("+", list));
    let list: Vec<String> = list.split(',').filter(|entry| *entry != "L").map(last_weekday).collect();
    *weekdays = format!("{and}{}", list.join(","));
    let is_empty = |field: &str| field.chars().all(|character| character == ',');
    let is_list = |field: &str| !is_empty(field) && !field.starts_with('+') && !["*", "?"].contains(&field);
    if is_empty(weekdays) && is_list(days) {
        "*".clone_into(weekdays);
    } else if is_empty(days) && is_list(weekdays) {
        "*".clone_into(days);
    } else if is_empty(weekdays) {
        return None;
    }
    Some(fields.join(" "))
}

/// Drops the text after a `W`, as in `15WL`.
fn nearest_weekday(entry: &str) -> &str {
    entry.split_inclusive('W').next().unwrap_or_default()
}

/// Drops the text between weekdays and a final `L`, as in `5#2L`.
fn last_weekday(entry: &str) -> String {
    match entry.split_once(['#', 'L']) {
        Some((weekdays, _)) if entry.ends_with('L') => format!("{weekdays}#L"),
        _ => entry.to_owned(),
    }
}
