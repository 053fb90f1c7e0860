//! Reads the cron expressions that releases up to 0.1.2 have stored. They parsed with croner 4, which accepts more than
//! later versions.

const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
const MONTHS: [&str; 12] =
    ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"];

/// Returns the expression as which croner 4 read `text`: a name is its number wherever it stands, and a day field
/// without days is ignored if the other one has some.
pub(super) fn as_read_earlier(text: &str) -> Option<String> {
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
