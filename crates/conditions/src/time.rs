//! Times that are stored as text in the format of RFC 3339.

const DAY_SECONDS: i64 = 86_400;
/// Completes an operand that has only a date, or lacks the seconds or the zone.
const MIDNIGHT_IN_UTC: &str = "0000-00-00T00:00:00Z";

/// An instant. The order of the fields is that of the times.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Time {
    /// Since the beginning of the year 0 in UTC.
    seconds: i64,
    /// The digits after the point, without final zeros.
    fraction: String,
}

impl Time {
    /// Parses a time such as `2030-01-31T12:00:00.5+02:00`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (civil, rest) = text.split_at_checked(MIDNIGHT_IN_UTC.len() - 1)?;
        let [year, month, day, hour, minute, second] = numbers(civil, "0000-00-00T00:00:00")?;
        let (fraction, zone) = match rest.strip_prefix('.') {
            Some(rest) => rest.split_at(rest.find(|one: char| !one.is_ascii_digit()).filter(|at| *at > 0)?),
            None => ("", rest),
        };
        let offset_minutes = match zone.split_at_checked(1)? {
            ("Z" | "z", "") => 0,
            (sign @ ("+" | "-"), offset) => {
                let [hours, minutes] =
                    numbers(offset, "00:00").filter(|[one, other]| *one < 24 && *other < 60)?;
                (hours * 60 + minutes) * if sign == "-" { -1 } else { 1 }
            }
            _ => return None,
        };
        let is_date = (1..=12).contains(&month) && (1..=days_of(year, month)).contains(&day);
        (is_date && hour < 24 && minute < 60 && second < 60).then(|| {
            let days =
                days_before(year) + (1..month).map(|month| days_of(year, month)).sum::<i64>() + day - 1;
            let seconds = days * DAY_SECONDS + (hour * 60 + minute - offset_minutes) * 60 + second;
            Self { seconds, fraction: fraction.trim_end_matches('0').to_owned() }
        })
    }

    /// Like [`Time::parse`], but a missing time of day is midnight, and a missing zone is UTC.
    pub(crate) fn parse_partial(text: &str) -> Option<Self> {
        Self::parse(text)
            .or_else(|| Self::parse(&[text, MIDNIGHT_IN_UTC.get(text.len()..).unwrap_or("Z")].concat()))
    }

    /// Returns the date in UTC that is `days` later, or `None` if its year does not have four digits.
    pub(crate) fn date_after(&self, days: i64) -> Option<String> {
        let day = self.seconds.div_euclid(DAY_SECONDS) + days;
        let year = (day.div_euclid(366)..).find(|year| days_before(year + 1) > day)?;
        let (mut month, mut rest) = (1, day - days_before(year));
        while rest >= days_of(year, month) {
            (month, rest) = (month + 1, rest - days_of(year, month));
        }
        (0..=9_999).contains(&year).then(|| format!("{year:04}-{month:02}-{:02}", rest + 1))
    }
}

/// Returns the numbers of a text that has digits wherever `form` has zeros, and else the same characters.
fn numbers<const N: usize>(text: &str, form: &str) -> Option<[i64; N]> {
    let fits = |(given, wanted): (u8, u8)| match wanted {
        b'0' => given.is_ascii_digit(),
        b'T' => matches!(given, b'T' | b't' | b' '),
        _ => given == wanted,
    };
    if text.len() != form.len() || !text.bytes().zip(form.bytes()).all(fits) {
        return None;
    }
    let mut parts = text.split(|one: char| !one.is_ascii_digit());
    Some([(); N].map(|()| parts.next().and_then(|part| part.parse().ok()).unwrap_or(0)))
}

fn days_before(year: i64) -> i64 {
    let multiples = |step: i64| (year + step - 1).div_euclid(step);
    365 * year + multiples(4) - multiples(100) + multiples(400)
}

fn days_of(year: i64, month: i64) -> i64 {
    match month {
        2 => days_before(year + 1) - days_before(year) - 337,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}
