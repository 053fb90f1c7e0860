//! Aligned columns that fit the terminal.
//!
//! `comfy-table` is not used, because it splits words. At 80 columns, it breaks message ids and the names of agents, so
//! they can't be copied. If their columns are fixed, it narrows the last column to a few letters.
//!
//! In a pipe, each row is one line. On a terminal, a table takes the first of these forms that fits:
//!
//! 1. columns, without as many optional ones as necessary;
//! 2. columns in which long texts are wrapped;
//! 3. the same with the last cell below its row;
//! 4. one block of named fields per row.

use super::{
    Terminal, Tone,
    text::{plain, prose, wrap},
};
use afdg_types::Reason;
use std::fmt;
use unicode_width::UnicodeWidthStr;

const GAP: &str = "  ";
/// Indentation of a cell below its row.
const INDENT: &str = "    ";
/// Text in a narrower column would be hard to read.
const WRAPPED_WIDTH_MIN: usize = 20;

#[derive(Clone, Debug)]
struct Column {
    name: String,
    is_number: bool,
    is_optional: bool,
}

impl Column {
    fn parse(heading: &str) -> Self {
        Self {
            name: heading.trim_matches(['#', '?']).to_owned(),
            is_number: heading.starts_with('#'),
            is_optional: heading.ends_with('?'),
        }
    }
}

type Cell = (String, Tone);

/// The index and the width of each column that is shown.
type Layout = Vec<(usize, usize)>;

/// A table with aligned columns: numbers to the right, text to the left.
#[derive(Debug)]
pub struct Table {
    columns: Vec<Column>,
    rows: Vec<Vec<Cell>>,
}

/// Builds a table that has a row for each item, column by column.
pub struct TableBuilder<T> {
    items: Vec<T>,
    table: Table,
}

impl Table {
    /// Begins a table that has a row for each item.
    pub fn of<T: Copy>(items: impl IntoIterator<Item = T>) -> TableBuilder<T> {
        let items = Vec::from_iter(items);
        let table = Self { columns: Vec::new(), rows: vec![Vec::new(); items.len()] };
        TableBuilder { items, table }
    }

    /// Creates a table whose rows are added one by one. The headings are as in [`TableBuilder::column`].
    pub fn new(headings: &[&str]) -> Self {
        Self { columns: headings.iter().copied().map(Column::parse).collect(), rows: Vec::new() }
    }

    /// Creates a table whose columns users have named. Each name comes with `true` if the column has numbers.
    pub fn with_columns(columns: impl IntoIterator<Item = (String, bool)>) -> Self {
        let column =
            |(name, is_number): (String, bool)| Column { name: plain(&name), is_number, is_optional: false };
        Self { columns: columns.into_iter().map(column).collect(), rows: Vec::new() }
    }

    /// Creates a table with one named field per row and no header.
    pub fn fields() -> Self {
        Self::new(&["", ""])
    }

    /// Appends a row. Missing cells are empty, and cells beyond the last column are dropped.
    pub fn row<T: fmt::Display>(&mut self, cells: impl IntoIterator<Item = T>) -> &mut Self {
        let mut row: Vec<Cell> =
            cells.into_iter().map(|cell| (plain(&cell.to_string()), Tone::Plain)).collect();
        row.resize(self.columns.len(), (String::new(), Tone::Plain));
        self.rows.push(row);
        self
    }

    /// Appends a row with the name and the value of a field.
    pub fn field(&mut self, name: &str, value: impl fmt::Display) -> &mut Self {
        self.row([name.to_owned(), value.to_string()])
    }

    /// Appends the field with an error's text. Each line of a handler's stack trace gets its own row.
    pub fn error_field(&mut self, name: &str, reason: &str, text: &str) -> &mut Self {
        let rows_max = if reason == Reason::HandlerPanicked.as_str() { usize::MAX } else { 1 };
        for (index, line) in text.splitn(rows_max, '\n').enumerate() {
            self.field(if index == 0 { name } else { "" }, line);
        }
        self
    }

    /// Colours the cell of the last row in the named column.
    pub fn tint(&mut self, column: &str, tone: Tone) -> &mut Self {
        let index = self.columns.iter().rposition(|known| known.name == column);
        if let (Some(row), Some(index)) = (self.rows.last_mut(), index) {
            row[index].1 = tone;
        }
        self
    }

    /// Colours the value of the last field.
    pub fn tint_field(&mut self, tone: Tone) -> &mut Self {
        self.tint("", tone)
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn render(&self, terminal: Terminal) -> String {
        let width = terminal.width.unwrap_or(usize::MAX);
        let mut layout: Layout =
            (0..self.columns.len()).map(|index| (index, widest(self.texts(index)))).collect();
        let mut omitted = Vec::new();
        while total(&layout) > width
            && let Some(last) = layout.iter().rposition(|(index, _)| self.columns[*index].is_optional)
        {
            omitted.insert(0, self.columns[layout.remove(last).0].name.as_str());
        }
        let mut below = None;
        let mut fitted = self.narrowed(layout.clone(), width);
        if total(&fitted) > width && layout.len() > 1 {
            below = layout.pop().map(|(index, _)| index);
            fitted = self.narrowed(layout, width);
        }
        if total(&fitted) > width && self.has_header() {
            return self.blocks(terminal);
        }
        let header = self.columns.iter().map(|column| (column.name.clone(), Tone::Heading)).collect();
        let mut lines = Vec::new();
        for row in self.has_header().then_some(&header).into_iter().chain(&self.rows) {
            lines.extend(self.lines(row, &fitted, terminal));
            if let Some((text, tone)) = below.map(|index| &row[index]).filter(|(text, _)| !text.is_empty()) {
                let parts = wrap(text, width.saturating_sub(INDENT.len())).into_iter();
                lines.extend(parts.map(|part| format!("{INDENT}{}", terminal.paint(part, *tone))));
            }
        }
        if !omitted.is_empty() {
            let note = format!("a wider terminal or a pipe also shows {}", omitted.join(", "));
            lines.push(terminal.paint(&prose(&note, terminal.width), Tone::Faint));
        }
        lines.into_iter().map(|line| line + "\n").collect()
    }

    fn has_header(&self) -> bool {
        self.columns.iter().any(|column| !column.name.is_empty())
    }

    fn texts(&self, column: usize) -> impl Iterator<Item = &str> {
        self.rows.iter().map(move |row| row[column].0.as_str()).chain([self.columns[column].name.as_str()])
    }

    /// Narrows the widest columns of text until the layout fits, or none can be narrower.
    fn narrowed(&self, mut layout: Layout, width: usize) -> Layout {
        let minimum = |index: usize| match self.columns[index].is_number {
            true => usize::MAX,
            false => widest(self.texts(index).flat_map(|text| text.split(' '))).max(WRAPPED_WIDTH_MIN),
        };
        let minima: Vec<usize> = (0..self.columns.len()).map(minimum).collect();
        for _ in width..total(&layout) {
            let flexible = layout.iter_mut().filter(|(index, width)| *width > minima[*index]);
            let Some(width) = flexible.map(|(_, width)| width).max() else { break };
            *width -= 1;
        }
        layout
    }

    fn lines(&self, row: &[Cell], layout: &Layout, terminal: Terminal) -> Vec<String> {
        let cells: Vec<_> = layout.iter().map(|(index, width)| wrap(&row[*index].0, *width)).collect();
        let line = |number: usize| {
            let parts = layout.iter().zip(&cells).map(|((index, width), cell)| {
                let text = cell.get(number).copied().unwrap_or_default();
                let padding = " ".repeat(width.saturating_sub(text.width()));
                let text = terminal.paint(text, row[*index].1);
                if self.columns[*index].is_number { padding + &text } else { text + &padding }
            });
            parts.collect::<Vec<_>>().join(GAP).trim_end().to_owned()
        };
        (0..cells.iter().map(Vec::len).max().unwrap_or(0)).map(line).collect()
    }

    fn blocks(&self, terminal: Terminal) -> String {
        let block = |row: &Vec<Cell>| {
            let named = self.columns.iter().zip(row).filter(|(_, (text, _))| !text.is_empty());
            let rows = named.map(|(column, cell)| vec![(column.name.clone(), Tone::Heading), cell.clone()]);
            Self { rows: rows.collect(), ..Self::fields() }.render(terminal)
        };
        self.rows.iter().map(block).collect::<Vec<_>>().join("\n")
    }
}

impl<T: Copy> TableBuilder<T> {
    /// Appends a column. A `#` before the heading aligns the column to the right. A `?` after the heading makes the
    /// column optional: narrow terminals omit such columns, starting from the right.
    pub fn column<D: fmt::Display>(mut self, heading: &str, cell: impl Fn(T) -> D) -> Self {
        self.table.columns.push(Column::parse(heading));
        for (row, item) in self.table.rows.iter_mut().zip(&self.items) {
            row.push((plain(&cell(*item).to_string()), Tone::Plain));
        }
        self
    }

    /// Appends a column if `is_needed` is `true` for any item.
    pub fn column_if<D: fmt::Display>(
        self,
        is_needed: impl Fn(T) -> bool,
        heading: &str,
        cell: impl Fn(T) -> D,
    ) -> Self {
        if self.items.iter().copied().any(is_needed) { self.column(heading, cell) } else { self }
    }

    /// Colours the cells of the last column.
    pub fn tinted(mut self, tone: impl Fn(T) -> Tone) -> Self {
        for (row, item) in self.table.rows.iter_mut().zip(&self.items) {
            if let Some(cell) = row.last_mut() {
                cell.1 = tone(*item);
            }
        }
        self
    }

    pub fn build(self) -> Table {
        self.table
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.render(Terminal::default()))
    }
}

fn widest<'a>(texts: impl Iterator<Item = &'a str>) -> usize {
    texts.map(UnicodeWidthStr::width).max().unwrap_or(0)
}

fn total(layout: &Layout) -> usize {
    layout.iter().map(|(_, width)| width + GAP.len()).sum::<usize>().saturating_sub(GAP.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_lines_have_no_trailing_space() {
        let mut table = Table::new(&["NAME", "#REGIONS", "STATE"]);
        table.row(["n1", "12", "live"]).row(["größer", "7", ""]);
        assert_eq!(
            table.to_string(),
            "NAME    REGIONS  STATE\n\
             n1           12  live\n\
             größer        7\n"
        );
    }

    #[test]
    fn a_column_is_escaped_tinted_and_only_there_if_an_item_needs_it() {
        let table = Table::of(["a\n", "bb"])
            .column_if(str::is_empty, "UNUSED", |text| text)
            .column_if(|text| text == "bb", "TEXT", |text| text)
            .tinted(|text| Tone::bad_if(text == "bb"))
            .build();
        let text = table.render(Terminal { width: None, has_colour: true });
        assert_eq!(text, "\u{1b}[1mTEXT\u{1b}[0m\na\\n\n\u{1b}[1m\u{1b}[31mbb\u{1b}[0m\n");
    }

    #[test]
    fn fields_have_no_header_and_text_cannot_move_the_cursor() {
        let mut table = Table::fields();
        table.field("name", "a\u{1b}[2Jb\nc").field("id", 7);
        assert_eq!(table.to_string(), "name  a\\u{1b}[2Jb\\nc\nid    7\n");
    }

    #[test]
    fn only_a_stack_trace_takes_several_rows() {
        let shown = |reason| Table::fields().error_field("error", reason, "oh\na.py:3").to_string();
        assert_eq!(shown("HANDLER_PANICKED").trim_end(), "error  oh\n       a.py:3");
        assert_eq!(shown("SHORT").trim_end(), "error  oh\\na.py:3");
    }

    fn at_width(table: &Table, width: usize) -> String {
        table.render(Terminal { width: Some(width), has_colour: false })
    }

    #[test]
    fn wide_characters_and_colours_keep_the_alignment() {
        let mut table = Table::fields();
        table.field("山田", "a").field("e\u{301}", "b").tint_field(Tone::Good);
        let text = table.render(Terminal { width: None, has_colour: true });
        assert_eq!(text, "山田  a\ne\u{301}     \u{1b}[32mb\u{1b}[0m\n");
    }

    #[test]
    fn a_table_fits_every_width_and_keeps_every_word() {
        let mut table = Table::new(&["AGENT", "#SIZE", "NODES", "ERROR"]);
        table.row([
            "a.B/山田太郎",
            "1.5 KiB",
            "node-1, node-2, node-3, node-4",
            "残高 is short by 400 cents today",
        ]);
        let words = |text: &str| {
            let mut words: Vec<_> = text.split_whitespace().map(str::to_owned).collect();
            words.sort();
            words
        };
        for width in 1..100 {
            let text = at_width(&table, width);
            assert_eq!(words(&text), words(&table.to_string()), "{width}:\n{text}");
            assert!(
                widest(text.lines()) <= width.max(INDENT.len() + "a.B/山田太郎".width()),
                "{width}:\n{text}"
            );
        }
    }

    #[test]
    fn names_from_users_are_only_text() {
        let mut table = Table::with_columns([("#a?\n".to_owned(), false), ("sum".to_owned(), true)]);
        table.row(["x", "1"]);
        assert_eq!(table.to_string(), "#a?\\n  sum\nx        1\n");
    }

    #[test]
    fn omitted_columns_are_named() {
        let mut table = Table::new(&["A", "B?", "C?"]);
        table.row(["a", "b", &"c".repeat(50)]);
        assert_eq!(at_width(&table, 50), "A  B\na  b\na wider terminal or a pipe also shows C\n");
    }

    #[test]
    fn rows_of_another_length_fit_the_columns() {
        let mut table = Table::new(&["A", "B"]);
        table.row(["1"]).row(["1", "2", "3"]);
        assert_eq!(table.to_string(), "A  B\n1\n1  2\n");
    }
}
