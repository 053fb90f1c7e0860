//! Dates and amounts as spreadsheets write them in different countries. An ambiguous value is an error.

use super::money::Cents;
use jiff::civil::Date;
use rust_decimal::{Decimal, prelude::ToPrimitive};

/// The characters besides point and comma that separate thousands.
const THOUSANDS: [char; 6] = [' ', '\u{A0}', '\u{202F}', '\u{2009}', '\'', '\u{2019}'];
/// The spellings of a date with separators. A date must mean the same in all that fit.
const DATE_FORMATS: [&str; 8] =
    ["%Y-%m-%d", "%Y/%m/%d", "%Y.%m.%d", "%d.%m.%Y", "%d/%m/%Y", "%m/%d/%Y", "%d-%m-%Y", "%m-%d-%Y"];
/// The times that spreadsheets and databases append to a date.
const MIDNIGHTS: [&str; 4] = [" 00:00:00", "T00:00:00", " 00:00", " 0:00"];
const TOO_LARGE: &str = "is larger than 2^63 - 1 cents";

/// The words with which spreadsheets and people label a row of sums.
const TOTALS: [&str; 18] = [
    "total",
    "totals",
    "subtotal",
    "sum",
    "sums",
    "summe",
    "gesamt",
    "gesamtsumme",
    "ergebnis",
    "gesamtergebnis",
    "totale",
    "totaal",
    "somme",
    "suma",
    "合計",
    "総計",
    "小計",
    "合计",
];

/// Returns `true` for a label such as `Total`, `Grand total:` or `7 Total`, but not for an id such as `total-7`.
pub fn is_total(id: &str) -> bool {
    id.split_whitespace()
        .any(|word| TOTALS.contains(&word.trim_matches([':', '*', '(', ')']).to_lowercase().as_str()))
}

/// Parses a date. The error is meant to follow the value.
pub fn date(text: &str) -> Result<Date, &'static str> {
    if text.is_empty() {
        return Err("is empty; if the row is a total or a note, remove it");
    }
    let text = MIDNIGHTS.iter().find_map(|time| text.strip_suffix(time)).unwrap_or(text);
    // A column of floating-point numbers adds the ".0".
    let text = text.strip_suffix(".0").unwrap_or(text);
    let is_compact = text.len() == "YYYYMMDD".len() && text.bytes().all(|byte| byte.is_ascii_digit());
    let formats = if is_compact { &["%Y%m%d"][..] } else { &DATE_FORMATS };
    // `%Y` also accepts a year of two digits, whose century is unknown.
    let has_whole_year = |date: &Date| date.year() > 0 && text.contains(&format!("{:04}", date.year()));
    let mut dates = formats.iter().flat_map(|format| Date::strptime(format, text)).filter(has_whole_year);
    let date = dates.next().ok_or("is not a date of the form YYYYMMDD or YYYY-MM-DD")?;
    if dates.any(|other| other != date) {
        return Err("can start with the day or the month; write YYYY-MM-DD");
    }
    Ok(date)
}

/// Parses an amount with a decimal point or comma, and with or without separators of thousands. The error is
/// meant to follow the value.
pub fn amount(text: &str) -> Result<Cents, &'static str> {
    if text.is_empty() {
        return Err("is empty");
    }
    let number = match text.strip_prefix(['-', '\u{2212}']) {
        Some(magnitude) => return unsigned_number(magnitude).and(Err("is negative")),
        None => unsigned_number(text)?,
    };
    if number.normalize().scale() > 2 {
        return Err("has more than two decimals");
    }
    number.checked_mul(Decimal::ONE_HUNDRED).and_then(|cents| cents.to_i64()).map(Cents).ok_or(TOO_LARGE)
}

fn unsigned_number(text: &str) -> Result<Decimal, &'static str> {
    // The last point or comma precedes the decimals, unless it occurs more than once.
    let mark = text.rfind(['.', ',']).filter(|&at| !text[..at].contains(&text[at..=at]));
    let (whole, decimals) = mark.map_or((text, "0"), |at| (&text[..at], &text[at + 1..]));
    let separator = whole.chars().find(|one| THOUSANDS.contains(one) || matches!(one, '.' | ','));
    let groups: Vec<_> = whole.split(|one| Some(one) == separator).collect();
    let can_lead = (1..=3).contains(&groups[0].len()) && !groups[0].starts_with('0');
    let is_grouped = can_lead && groups[1..].iter().all(|group| group.len() == 3);
    let are_digits = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if !groups.iter().chain([&decimals]).all(are_digits) || (separator.is_some() && !is_grouped) {
        return Err("is not an amount, such as 12 or 12.50");
    }
    if separator.is_none() && can_lead && decimals.len() == 3 {
        return Err("has more than two decimals, or separates thousands; write it like 1.23 or 1234");
    }
    Decimal::from_str_exact(&format!("{}.{decimals}", groups.concat())).map_err(|_| TOO_LARGE)
}

/// Returns the start of a value, for an error.
pub fn excerpt(text: &str) -> String {
    text.chars().take(40).collect::<String>().escape_debug().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_is_read_unless_it_is_ambiguous() {
        for text in [
            "20170131",
            "20170131.0",
            "2017-01-31",
            "2017/1/31",
            "31.01.2017",
            "31/01/2017",
            "1/31/2017 0:00",
            "2017-01-31T00:00:00",
        ] {
            assert_eq!(date(text), Ok(Date::constant(2017, 1, 31)), "{text}");
        }
        assert_eq!(date("1.2.2017"), Ok(Date::constant(2017, 2, 1)));
        assert_eq!(date("2/2/2017"), Ok(Date::constant(2017, 2, 2)));
        assert_eq!(date("20000229"), Ok(Date::constant(2000, 2, 29)));
        assert!(date("01/02/2017").unwrap_err().contains("the day or the month"));
        for text in [
            "42766",
            "2017011",
            "1/2/17",
            "17-01-02",
            "19000229",
            "2017-02-29",
            "2017-1-131",
            "2017--1",
            "31 Jan 2017",
            "2017-01-31 23:00",
        ] {
            assert!(date(text).unwrap_err().starts_with("is not a date"), "{text}");
        }
    }

    #[test]
    fn an_amount_is_read_unless_it_is_ambiguous() {
        for text in
            ["1234.5", "1234,50", "1,234.50", "1.234,5", "1\u{A0}234,50", "1'234.50", "1234.500", "1234,5000"]
        {
            assert_eq!(amount(text), Ok(Cents(123_450)), "{text}");
        }
        for (text, cents) in [
            ("0", 0),
            ("12", 1_200),
            ("12.05", 1_205),
            ("0.29", 29),
            ("0,500", 50),
            ("007.10", 710),
            ("1.234.567", 123_456_700),
            ("92233720368547758.07", i64::MAX),
        ] {
            assert_eq!(amount(text), Ok(Cents(cents)), "{text}");
        }
    }

    #[test]
    fn what_is_no_amount_is_refused_with_the_reason() {
        for (why, texts) in [
            ("is empty", &[""][..]),
            ("is negative", &["-1", "-0.00", "\u{2212}1,5"]),
            ("separates thousands", &["1,234", "12.500"]),
            ("more than two decimals", &["1234,567"]),
            ("is larger", &["92233720368547758.08", &"9".repeat(20), &"9".repeat(40)]),
            (
                "not an amount",
                &["1,23,4", "1.2.3", "12 50", "1,", ".5", "$5", "1e3", "+1", "1_0", "-", "NaN", "١"],
            ),
        ] {
            for text in texts {
                assert!(amount(text).unwrap_err().contains(why), "{text}");
            }
        }
    }
}
