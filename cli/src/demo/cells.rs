//! Dates and amounts as spreadsheets write them in different countries. An ambiguous value is an error.

use super::{
    money::{Cents, NoAmount},
    purchases::Date,
};

/// The characters besides point and comma that separate thousands.
const THOUSANDS: [char; 6] = [' ', '\u{A0}', '\u{202F}', '\u{2009}', '\'', '\u{2019}'];
/// The times that spreadsheets and databases append to a date.
const MIDNIGHTS: [&str; 4] = [" 00:00:00", "T00:00:00", " 00:00", " 0:00"];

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
    const INVALID: &str = "is not a date of the form YYYYMMDD or YYYY-MM-DD";
    if text.is_empty() {
        return Err("is empty; if the row is a total or a note, remove it");
    }
    let text = MIDNIGHTS.iter().find_map(|time| text.strip_suffix(time)).unwrap_or(text);
    // A column of floating-point numbers adds the ".0".
    if let Some(date) = Date::parse(text.strip_suffix(".0").unwrap_or(text)) {
        return Ok(date);
    }
    let separator = text.chars().find(|one| matches!(one, '-' | '/' | '.')).ok_or(INVALID)?;
    let parts: Vec<_> = text.split(separator).collect();
    let date_of = |year: &str, month: &str, day: &str| Date::parse(&format!("{year}{month:0>2}{day:0>2}"));
    match parts[..] {
        [year, month, day] if year.len() == 4 => date_of(year, month, day),
        [day, month, year] if year.len() == 4 && separator == '.' => date_of(year, month, day),
        [first, second, year] if year.len() == 4 => {
            match (date_of(year, first, second), date_of(year, second, first)) {
                (Some(one), Some(other)) if one != other => {
                    return Err("can start with the day or the month; write YYYY-MM-DD");
                }
                (one, other) => one.or(other),
            }
        }
        _ => None,
    }
    .ok_or(INVALID)
}

/// Parses an amount with a decimal point or comma, and with or without separators of thousands.
pub fn amount(text: &str) -> Result<Cents, NoAmount> {
    if let Some(magnitude) = text.strip_prefix(['-', '\u{2212}']) {
        return unsigned_amount(magnitude).and(Err(NoAmount::Negative));
    }
    unsigned_amount(text)
}

fn unsigned_amount(text: &str) -> Result<Cents, NoAmount> {
    if let plain @ (Ok(_) | Err(NoAmount::Empty)) = text.parse() {
        return plain;
    }
    // The last point or comma precedes the decimals, unless it occurs more than once.
    let mark = text.rfind(['.', ',']).filter(|&at| !text[..at].contains(&text[at..=at]));
    let (whole, decimals) = mark.map_or((text, "0"), |at| (&text[..at], &text[at + 1..]));
    let separator = whole.chars().find(|one| THOUSANDS.contains(one) || matches!(one, '.' | ','));
    let groups: Vec<_> = whole.split(|one| Some(one) == separator).collect();
    let can_lead = (1..=3).contains(&groups[0].len()) && !groups[0].starts_with('0');
    if separator.is_some() && !(can_lead && groups[1..].iter().all(|group| group.len() == 3)) {
        return Err(NoAmount::NotANumber);
    }
    if separator.is_none() && can_lead && decimals.len() == 3 {
        return [whole, decimals].concat().parse::<Cents>().and(Err(NoAmount::Ambiguous));
    }
    let significant = decimals.trim_end_matches('0').len().max(1).min(decimals.len());
    format!("{}.{}", groups.concat(), &decimals[..significant]).parse()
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
            assert_eq!(date(text), Ok(Date(20_170_131)), "{text}");
        }
        assert_eq!((date("1.2.2017"), date("2/2/2017")), (Ok(Date(20_170_201)), Ok(Date(20_170_202))));
        assert!(date("01/02/2017").unwrap_err().contains("the day or the month"));
        for text in
            ["42766", "1/2/17", "2017-02-29", "2017-1-131", "2017--1", "31 Jan 2017", "2017-01-31 23:00"]
        {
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
        assert_eq!((amount("1.234.567"), amount("0,500")), (Ok(Cents(123_456_700)), Ok(Cents(50))));
        for (text, why) in [
            ("1,234", NoAmount::Ambiguous),
            ("12.500", NoAmount::Ambiguous),
            ("1234,567", NoAmount::TooManyDecimals),
            ("\u{2212}1,5", NoAmount::Negative),
            ("1,23,4", NoAmount::NotANumber),
            ("12 50", NoAmount::NotANumber),
            ("1,", NoAmount::NotANumber),
            ("$5", NoAmount::NotANumber),
            ("", NoAmount::Empty),
        ] {
            assert_eq!(amount(text), Err(why), "{text}");
        }
    }
}
