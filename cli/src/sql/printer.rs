//! Prints results as tables, JSON lines or CSV.

use super::{
    column::{Column, Kind, row_to_json},
    duckdb::Row,
};
use crate::output::{Output, Table};
use clap::ValueEnum;
use std::{borrow::Cow, io};

/// Rows that are printed together, unless they reach the size first. A longer table repeats its header.
const BATCH_ROWS_MAX: usize = 10_000;
const BATCH_BYTES_TARGET: usize = 4 * 1024 * 1024;
/// On a terminal, a table shows this much of a cell.
const CELL_CHARS_MAX: usize = 400;

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultFormat {
    Table,
    Json,
    Csv,
}

pub struct Printer<'a> {
    output: &'a mut Output,
    format: ResultFormat,
    /// The columns of the previous batch. Empty before the first one.
    previous: Vec<Column>,
}

impl<'a> Printer<'a> {
    pub fn new(output: &'a mut Output, format: ResultFormat) -> Self {
        Self { output, format, previous: Vec::new() }
    }

    pub fn is_closed(&self) -> bool {
        self.output.is_closed()
    }

    /// Prints rows. Without any, only the first call prints a header.
    pub fn print(
        &mut self,
        columns: &[Column],
        rows: &mut dyn Iterator<Item = io::Result<Row>>,
    ) -> io::Result<()> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while !self.is_closed()
            && let Some(row) = rows.next().transpose()?
        {
            bytes += row.iter().flatten().map(String::len).sum::<usize>();
            batch.push(row);
            if batch.len() == BATCH_ROWS_MAX || bytes >= BATCH_BYTES_TARGET {
                self.print_batch(columns, &batch)?;
                (batch, bytes) = (Vec::new(), 0);
            }
        }
        if batch.is_empty() && !self.previous.is_empty() { Ok(()) } else { self.print_batch(columns, &batch) }
    }

    fn print_batch(&mut self, columns: &[Column], rows: &[Row]) -> io::Result<()> {
        let previous = std::mem::replace(&mut self.previous, columns.to_vec());
        match self.format {
            ResultFormat::Table => {
                let headings =
                    columns.iter().map(|column| (column.name.clone(), column.kind == Kind::Number));
                let mut table = Table::with_columns(headings);
                let is_terminal = self.output.is_terminal();
                for row in rows {
                    table.row(row.iter().map(|cell| table_cell(cell.as_deref(), is_terminal)));
                }
                if !previous.is_empty() {
                    self.output.line("")?;
                }
                self.output.table(&table)
            }
            ResultFormat::Json if rows.is_empty() => Ok(()),
            ResultFormat::Json => {
                let lines =
                    rows.iter().map(|row| row_to_json(columns, row)).collect::<io::Result<Vec<_>>>()?;
                self.output.line(String::from_utf8_lossy(&lines.join(&b'\n')))
            }
            ResultFormat::Csv => {
                let header: Row = columns.iter().map(|column| Some(column.name.clone())).collect();
                let has_header = previous.iter().map(|old| &old.name).eq(header.iter().flatten());
                let header = (!has_header).then(|| csv_line(&header, |_| true));
                let rows = rows
                    .iter()
                    .map(|row| csv_line(row, |at| columns.get(at).is_some_and(|one| one.kind == Kind::Text)));
                self.output.data(&header.into_iter().chain(rows).collect::<String>())
            }
        }
    }
}

fn table_cell(cell: Option<&str>, is_terminal: bool) -> Cow<'_, str> {
    let text = cell.unwrap_or("NULL");
    match text.char_indices().nth(CELL_CHARS_MAX).filter(|_| is_terminal) {
        Some((end, _)) => format!("{}… (whole with -o json)", &text[..end]).into(),
        None => text.into(),
    }
}

/// Writes null as nothing, and an empty text as two quotes.
fn csv_line(row: &[Option<String>], is_text: impl Fn(usize) -> bool) -> String {
    let cell = |(at, cell): (usize, &Option<String>)| {
        let Some(text) =
            cell.as_deref().map(|text| if is_text(at) { without_formulas(text) } else { text.into() })
        else {
            return String::new();
        };
        match text.is_empty() || text.contains(['"', ',', '\r', '\n']) {
            true => format!("\"{}\"", text.replace('"', "\"\"")),
            false if text.contains([';', '\t']) => format!("\"{text}\""),
            false => text.into_owned(),
        }
    };
    row.iter().enumerate().map(cell).collect::<Vec<_>>().join(",") + "\n"
}

/// Puts an apostrophe before a text that a spreadsheet would evaluate. A signed number is harmless.
fn without_formulas(text: &str) -> Cow<'_, str> {
    let start = text.trim_start();
    let is_number = start.len() > 1
        && start.starts_with(['+', '-'])
        && start[1..].bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if start.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']) && !is_number {
        format!("'{text}").into()
    } else {
        text.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::testing::printed;

    /// Prints two results with one row each, and an empty one.
    fn results(format: ResultFormat) -> String {
        let columns = [Column::new("#a".to_owned(), "VARCHAR"), Column::new("sum".to_owned(), "BIGINT")];
        let rows =
            [vec![Some("\u{1b}\t\",".to_owned()), Some("7".to_owned())], vec![Some(String::new()), None]];
        printed(|output| {
            let mut printer = Printer::new(output, format);
            for row in rows {
                printer.print(&columns, &mut std::iter::once(Ok(row)))?;
            }
            Ok(printer.print(&columns, &mut std::iter::empty())?)
        })
    }

    #[test]
    fn only_csv_keeps_control_characters() {
        assert_eq!(results(ResultFormat::Csv), "#a,sum\n\"\u{1b}\t\"\",\",7\n\"\",\n");
        assert_eq!(
            results(ResultFormat::Json),
            "{\"#a\":\"\\u001b\\t\\\",\",\"sum\":7}\n{\"#a\":\"\",\"sum\":null}\n"
        );
        assert_eq!(
            results(ResultFormat::Table),
            "#a          sum\n\\u{1b}\\t\",    7\n\n#a   sum\n    NULL\n"
        );
    }

    #[test]
    fn csv_has_no_formulas() {
        let row = ["=1+1", " @a", "-2+3", "+4712", "a;=1", "-inf"].map(|cell| Some(cell.to_owned()));
        assert_eq!(csv_line(&row, |at| at < 5), "'=1+1,' @a,'-2+3,+4712,\"a;=1\",-inf\n");
    }

    #[test]
    fn only_a_terminal_gets_shortened_cells() {
        let (fitting, long) = ("é".repeat(CELL_CHARS_MAX), "é".repeat(10_000));
        assert_eq!(table_cell(Some(&fitting), true), fitting);
        assert_eq!(table_cell(Some(&long), true), format!("{fitting}… (whole with -o json)"));
        assert_eq!(table_cell(Some(&long), false), long);
    }
}
