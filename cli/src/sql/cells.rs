//! Writes values as the JSON from which DuckDB's `from_json` restores them exactly.
//!
//! A value of another kind than its column is converted if that loses nothing, and otherwise becomes null. DuckDB itself
//! would round it, or drop it without a word.

use super::{
    datum::{Datum, time_in_utc, without_final_zeros, write_all, write_name, write_text},
    json,
    shape::{Field, Shape, are_alike},
};
use std::{
    collections::BTreeMap,
    io::{self, Write},
};

/// The digits of DuckDB's widest decimal.
const DECIMAL_DIGITS_MAX: usize = 38;
/// Larger floats have lost digits.
const EXACT_FLOAT_MAX: f64 = 9_007_199_254_740_992.0;

/// Writes the cells of one row.
#[derive(Default)]
pub struct Cells {
    /// The labels that lead to the first value that has become null, innermost first, and the type that it lacks.
    misfit: Option<(Vec<String>, String)>,
}

impl Cells {
    /// Describes the first value that did not fit.
    pub fn into_misfit(self) -> Option<String> {
        let (mut labels, type_name) = self.misfit?;
        labels.reverse();
        Some(format!("{} is no {type_name}", labels.join(".")))
    }

    pub fn write_object(
        &mut self,
        fields: &[Field],
        entries: &[(String, Datum)],
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        // Only declared fields lack entries under their own names, while other entries are left.
        let is_loose = !fields.iter().any(|field| field.has_all);
        let is_left = |name: &str| is_loose && fields.iter().all(|field| field.name != name);
        let present = fields.iter().filter_map(|field| {
            let exact = entries.iter().rfind(|(name, _)| *name == field.name);
            let entry = exact
                .or_else(|| entries.iter().rfind(|(name, _)| are_alike(name, &field.name) && is_left(name)));
            (entry.is_some() || field.has_all).then_some((field, entry))
        });
        write_all(*b"{}", present, out, |(field, entry), out| {
            let had_misfit = self.misfit.is_some();
            write_name(&field.label, out)?;
            match (&field.shape, entry) {
                (Shape::Map(shape), _) if field.has_all => self.write_map(shape, entries, out)?,
                (shape, _) if field.has_all => self.write(shape, &Datum::Map(entries.to_vec()), out)?,
                (shape, entry) => self.write(shape, entry.map_or(&Datum::Null, |(_, value)| value), out)?,
            }
            if let Some((labels, _)) = self.misfit.as_mut().filter(|_| !had_misfit) {
                labels.push(field.label.clone());
            }
            Ok(())
        })
    }

    fn write_map(&mut self, shape: &Shape, entries: &[(String, Datum)], out: &mut Vec<u8>) -> io::Result<()> {
        let unique: BTreeMap<_, _> = entries.iter().map(|(name, value)| (name, value)).collect();
        write_all(*b"{}", unique, out, |(name, value), out| {
            write_name(name, out)?;
            self.write(shape, value, out)
        })
    }

    fn write(&mut self, shape: &Shape, datum: &Datum, out: &mut Vec<u8>) -> io::Result<()> {
        let converted = match (shape, datum) {
            (_, Datum::Item(item)) => return self.write(shape, &Datum::of_item(item), out),
            (_, Datum::Packed(packed)) => return self.write(shape, &Datum::of_packed(packed), out),
            (Shape::List(shape), Datum::List(items)) => {
                return write_all(*b"[]", items, out, |item, out| self.write(shape, item, out));
            }
            (Shape::Object(fields), Datum::Object(entries) | Datum::Map(entries)) => {
                return self.write_object(fields, entries, out);
            }
            (Shape::Map(shape), Datum::Object(entries) | Datum::Map(entries)) => {
                return self.write_map(shape, entries, out);
            }
            (Shape::Integer, Datum::Integer(number)) if i64::try_from(*number).is_ok() => {
                return datum.write_json(out);
            }
            (_, Datum::Null)
            | (Shape::Json | Shape::Mixed, _)
            | (Shape::Bool, Datum::Bool(_))
            | (Shape::Float, Datum::Integer(_) | Datum::Decimal(_) | Datum::Float(_))
            | (Shape::Text | Shape::Unknown, Datum::Text(_) | Datum::Time(_) | Datum::ZonedTime(_))
            | (Shape::Time | Shape::ZonedTime, Datum::Time(_) | Datum::ZonedTime(_)) => {
                return datum.write_json(out);
            }
            _ => text_for(shape, datum),
        };
        match converted {
            // As a text, because DuckDB would parse a number as a float first.
            Some(text) => write_text(&text, out),
            None => {
                self.misfit.get_or_insert_with(|| (Vec::new(), kind_name(shape)));
                write!(out, "null")
            }
        }
    }
}

/// Returns the text that DuckDB casts to the same value of this shape.
fn text_for(shape: &Shape, datum: &Datum) -> Option<String> {
    let text = if let Datum::Text(text) | Datum::Time(text) | Datum::ZonedTime(text) = datum {
        text.as_str()
    } else {
        ""
    };
    match shape {
        Shape::Text | Shape::Unknown => Some(datum.to_json()),
        Shape::Bool => ["true", "false"].contains(&text).then(|| text.to_owned()),
        Shape::Integer => digits_of(datum, 0).filter(|digits| digits.parse::<i64>().is_ok()),
        Shape::Wide => digits_of(datum, 0).filter(|digits| digits.parse::<i128>().is_ok()),
        Shape::Decimal(scale) => digits_of(datum, *scale).filter(|digits| {
            digits.trim_start_matches('-').split('.').next().unwrap_or_default().len() + scale
                <= DECIMAL_DIGITS_MAX
        }),
        Shape::Float => json::number(text).or_else(|| json::not_finite(text)).map(|_| text.to_owned()),
        Shape::Time | Shape::ZonedTime => time_in_utc(text).map(|time| format!("{time}Z")),
        Shape::Date => time_in_utc(text)
            .filter(|time| time.time() == jiff::civil::Time::midnight())
            .map(|time| time.date().to_string()),
        Shape::List(_) | Shape::Object(_) | Shape::Map(_) | Shape::Json | Shape::Mixed => None,
    }
}

/// Returns a number without an exponent, unless it needs more than `scale` digits after the point.
fn digits_of(datum: &Datum, scale: usize) -> Option<String> {
    let digits = match datum {
        Datum::Integer(number) => number.to_string(),
        Datum::Decimal(digits) => without_final_zeros(digits).to_owned(),
        Datum::Float(float) if float.abs() <= EXACT_FLOAT_MAX => float.to_string(),
        Datum::Text(text) => return digits_of(&json::number(text)?, scale),
        _ => return None,
    };
    (digits.split_once('.').map_or(0, |(_, fraction)| fraction.len()) <= scale).then_some(digits)
}

fn kind_name(shape: &Shape) -> String {
    match shape {
        Shape::List(_) => "list".to_owned(),
        Shape::Object(_) | Shape::Map(_) => "object".to_owned(),
        other => other.type_name(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::declared::Declared;

    fn row(columns: &str, json: &str) -> (String, Option<String>) {
        let declared: Declared = format!("t({columns})").parse().unwrap();
        let (Some(Datum::Object(entries)), mut cells, mut out) =
            (Datum::of_json(json), Cells::default(), Vec::new())
        else {
            panic!("{json}")
        };
        cells.write_object(&declared.columns, &entries, &mut out).unwrap();
        (String::from_utf8(out).unwrap(), cells.into_misfit())
    }

    #[test]
    fn a_value_is_converted_only_if_nothing_is_lost() {
        for (type_name, value, expected) in [
            ("bigint", r#""5""#, r#""5""#),
            ("bigint", "3.00", r#""3""#),
            ("bigint", "1e3", r#""1000""#),
            ("bigint", "1.5", "null"),
            ("bigint", "true", "null"),
            ("bigint", r#""007""#, "null"),
            ("bigint", "9223372036854775808", "null"),
            ("decimal(9,2)", "12.500", r#""12.5""#),
            ("decimal(9,2)", "12.501", "null"),
            ("decimal(9,2)", "NaN", "null"),
            ("double", r#""-Infinity""#, r#""-Infinity""#),
            ("varchar", "[1.50]", r#""[1.50]""#),
            ("boolean", "1", "null"),
            ("timestamp", r#""2027-01-31 09:00:00+01:00""#, r#""2027-01-31T08:00:00Z""#),
            ("timestamp", "1800000000", "null"),
            ("date", r#""2027-02-30""#, "null"),
        ] {
            let (line, misfit) = row(&format!("v {type_name}"), &format!(r#"{{"v":{value}}}"#));
            assert_eq!(
                (line, misfit.is_some()),
                (format!(r#"{{"v":{expected}}}"#), expected == "null"),
                "{value}"
            );
        }
    }

    #[test]
    fn a_declared_field_takes_other_spellings_and_a_misfit_has_its_path() {
        let (line, misfit) =
            row("total_cents int, u struct(tags int[])", r#"{"totalCents":1,"x":2,"U":{"tags":[1,"a"]}}"#);
        assert_eq!(
            (line.as_str(), misfit.as_deref()),
            (r#"{"total_cents":1,"u":{"tags":[1,null]}}"#, Some("u.tags is no BIGINT"))
        );
    }
}
