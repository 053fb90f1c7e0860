//! The columns of a result. DuckDB converts all cells to text, so that no number is rounded on its way.

use super::datum::{without_final_zeros, write_all, write_name, write_text};
use super::json;
use serde::de::IgnoredAny;
use std::io;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub kind: Kind,
    /// A single record can change how many zeros end the column's numbers.
    has_inferred_scale: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Number,
    /// Booleans, lists, structs, maps and JSON itself.
    Json,
    Text,
}

impl Column {
    /// `type_name` is DuckDB's.
    pub fn new(name: String, type_name: &str) -> Self {
        let kind = match type_name.split('(').next().unwrap_or_default() {
            _ if type_name.ends_with(']') => Kind::Json,
            "BOOLEAN" | "STRUCT" | "MAP" | "UNION" | "JSON" => Kind::Json,
            "INTEGER" | "UINTEGER" | "FLOAT" | "DOUBLE" | "DECIMAL" | "BIGNUM" => Kind::Number,
            other if other.ends_with("INT") => Kind::Number,
            _ => Kind::Text,
        };
        let has_inferred_scale = ["DOUBLE", "JSON"].contains(&type_name)
            || (kind == Kind::Number && type_name.starts_with("DECIMAL(38,"));
        Self { name, kind, has_inferred_scale }
    }

    /// Returns the SQL expression for the text of the column at `position`, which counts from 1.
    pub fn as_text(&self, position: usize) -> String {
        match self.kind {
            Kind::Json => format!("to_json(#{position})::VARCHAR"),
            Kind::Number | Kind::Text => format!("#{position}::VARCHAR"),
        }
    }
}

/// Returns the index of the column `key`.
pub fn key_index(columns: &[Column]) -> Option<usize> {
    columns.iter().position(|column| column.name.eq_ignore_ascii_case("key"))
}

/// Returns the key in the column at `index`, unless it is null. It stays the same if the column's type changes: a JSON
/// string loses its quotes, and `3.0` is `3`.
pub fn key_at(index: usize, columns: &[Column], row: &[Option<String>]) -> Option<String> {
    let (cell, column) = (row.get(index)?.as_deref()?, columns.get(index)?);
    let text = if column.kind == Kind::Json { serde_json::from_str::<String>(cell).ok() } else { None };
    let is_number = column.has_inferred_scale && json::number(cell).is_some();
    Some(text.unwrap_or_else(|| if is_number { without_final_zeros(cell) } else { cell }.to_owned()))
}

/// Returns a row as a JSON object. A cell with NaN or infinity becomes a string.
pub fn row_to_json(columns: &[Column], row: &[Option<String>]) -> io::Result<Vec<u8>> {
    let mut json = Vec::new();
    write_all(*b"{}", columns.iter().zip(row), &mut json, |(column, cell), out| {
        write_name(&column.name, out)?;
        match (column.kind, cell.as_deref()) {
            (_, None) => out.extend(b"null"),
            // A decimal without whole digits, such as `-.5`.
            (Kind::Number, Some(text)) if text.trim_start_matches('-').starts_with('.') => {
                out.extend(text.replacen('.', "0.", 1).bytes());
            }
            (Kind::Number | Kind::Json, Some(text)) if serde_json::from_str::<IgnoredAny>(text).is_ok() => {
                out.extend(text.bytes());
            }
            (_, Some(text)) => write_text(text, out)?,
        }
        Ok(())
    })?;
    Ok(json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_keep_their_digits_and_texts_stay_texts() {
        let cells = [
            ("HUGEINT", Some("18446744073709551616")),
            ("DECIMAL(2,2)", Some("-.50")),
            ("DOUBLE", Some("nan")),
            ("VARCHAR", Some("1")),
            ("DECIMAL(9,2)[]", Some("[1.5]")),
            ("INTERVAL", None),
        ];
        let columns = cells.map(|(type_name, _)| Column::new("\"".to_owned(), type_name));
        let json = row_to_json(&columns, &cells.map(|(_, cell)| cell.map(str::to_owned))).unwrap();
        assert_eq!(
            String::from_utf8(json).unwrap(),
            r#"{"\"":18446744073709551616,"\"":-0.50,"\"":"nan","\"":"1","\"":[1.5],"\"":null}"#
        );
    }

    #[test]
    fn a_key_stays_the_same_when_its_column_changes_its_type() {
        let key = |type_name: &str, cell: &str| {
            key_at(0, &[Column::new("key".to_owned(), type_name)], &[Some(cell.to_owned())]).unwrap()
        };
        assert_eq!([key("JSON", r#""ann""#), key("JSON", "42")], ["ann", "42"]);
        assert_eq!(
            [key("DECIMAL(38,2)", "30.00"), key("DOUBLE", "30.0"), key("DECIMAL(4,2)", "9.50")],
            ["30", "30", "9.50"]
        );
        assert_eq!(key("VARCHAR", r#""ann""#), r#""ann""#);
    }
}
