//! Finds the table in a CSV file as spreadsheets export it, and returns the cells of the wanted columns.
//!
//! The header is the first line that names all wanted columns, and it determines the separator. Titles above
//! it, other columns, empty rows and the repeated headers of concatenated files are skipped.

use super::purchases::COLUMNS;
use csv::ByteRecord;
use encoding_rs_io::DecodeReaderBytes;
use std::io::{self, BufRead, BufReader, Chain, Read};

/// Maximum size of a row, which can span lines within quotes.
const ROW_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of lines above the header, without blank ones.
const TITLE_LINES_MAX: usize = 100;
const SEPARATORS: [u8; 4] = *b",;\t|";
/// Starts a line that tells Excel the separator.
const SEPARATOR_LINE: &[u8] = b"sep=";
/// Each of several concatenated files can start with a byte-order mark.
const MARK: char = '\u{FEFF}';

/// The trimmed cells of [`COLUMNS`], in that order.
pub type Cells = [String; 3];

pub struct Row {
    /// The line on which the row starts.
    pub line: u64,
    pub cells: Result<Cells, String>,
}

/// An error after which no row can be read.
pub struct Unreadable {
    pub line: u64,
    pub why: String,
}

pub struct Sheet<R> {
    reader: csv::Reader<BufReader<Input<R>>>,
    record: ByteRecord,
    header: Header,
    /// Number of the first header's line, after which `reader` starts.
    header_line: u64,
    /// The lines above the header that have its columns.
    pub titles: Vec<(u64, Cells)>,
}

impl<R: Read> Sheet<R> {
    /// Reads up to the header. Returns `None` for an empty file.
    pub fn open(input: R) -> Result<Option<Self>, Unreadable> {
        let mut input = BufReader::new(Input::new(input));
        let mut titles: Vec<Title> = Vec::new();
        let mut separators = SEPARATORS.to_vec();
        let mut line = 0;
        while titles.len() <= TITLE_LINES_MAX && !input.get_ref().has_ended {
            line += 1;
            let mut bytes = Vec::new();
            input
                .read_until(b'\n', &mut bytes)
                .map_err(|error| Unreadable { line, why: error.to_string() })?;
            input.get_mut().row_bytes = 0;
            let text = String::from_utf8_lossy(&bytes).trim_matches(['\r', '\n', MARK]).to_owned();
            if let Some(&[separator, ..]) = text.as_bytes().strip_prefix(SEPARATOR_LINE) {
                separators.insert(0, separator);
            }
            for &separator in &separators {
                let Some(header) = Header::parse(&split(&text, separator)) else { continue };
                let header = header.map_err(|why| Unreadable { line, why })?;
                let cells_of =
                    |title: &Title| Some((title.line, header.cells(&split(&title.text, separator)).ok()?));
                let titles = titles.iter().filter_map(cells_of).collect();
                let reader = reader(separator).from_reader(input);
                return Ok(Some(Self {
                    reader,
                    record: ByteRecord::new(),
                    header,
                    header_line: line,
                    titles,
                }));
            }
            if !text.trim().is_empty() {
                titles.push(Title { line, text });
            }
        }
        no_header(&titles).map_or(Ok(None), Err)
    }

    pub fn next_row(&mut self) -> Result<Option<Row>, Unreadable> {
        while let Some(line) = self.read_record()? {
            let mut filled =
                self.record.iter().map(String::from_utf8_lossy).filter(|cell| !trim(cell).is_empty());
            match (filled.next(), filled.next()) {
                (None, _) => continue,
                (Some(only), None) if trim(&only).as_bytes().starts_with(SEPARATOR_LINE) => continue,
                _ => {}
            }
            let cells = self.header.cells(&self.record);
            // Only a row without a date can be a header, and looking for one is slow.
            let has_date =
                cells.as_ref().is_ok_and(|[_, date, _]| date.starts_with(|first: char| first.is_numeric()));
            match if has_date { None } else { Header::parse(&self.record) } {
                Some(header) => self.header = header.map_err(|why| Unreadable { line, why })?,
                None => return Ok(Some(Row { line, cells })),
            }
        }
        Ok(None)
    }

    /// Reads the next record. Returns the line on which it starts.
    fn read_record(&mut self) -> Result<Option<u64>, Unreadable> {
        let line = self.header_line + self.reader.position().line();
        let read = self.reader.read_byte_record(&mut self.record);
        if !read.map_err(|error| Unreadable { line, why: error.to_string() })? {
            return Ok(None);
        }
        let input = self.reader.get_mut().get_mut();
        input.row_bytes = 0;
        // The last line has an end, so only an open quote makes the parser read beyond it.
        if input.has_ended {
            return Err(Unreadable { line, why: "a quote in this row is not closed".to_owned() });
        }
        // Counted from the record's end, because the parser skips blank lines before it.
        let lines = self.record.as_slice().split(|byte| *byte == b'\n').count() as u64;
        Ok(Some(self.header_line + self.reader.position().line() - lines))
    }
}

/// A line above the header.
struct Title {
    line: u64,
    text: String,
}

struct Header {
    /// Index of each of [`COLUMNS`].
    indexes: [usize; 3],
    /// Number of columns up to the last one with a name.
    width: usize,
}

impl Header {
    /// Returns `None` if a column is missing, and an error if one occurs twice.
    fn parse(record: &ByteRecord) -> Option<Result<Self, String>> {
        let found = COLUMNS.map(|column| indexes_of(column, record));
        if found.iter().any(Vec::is_empty) {
            return None;
        }
        if let Some((column, _)) = COLUMNS.iter().zip(&found).find(|(_, indexes)| indexes.len() > 1) {
            return Some(Err(format!("the header has more than one column {column}")));
        }
        Some(Ok(Self { indexes: found.map(|indexes| indexes[0]), width: filled_width(record) }))
    }

    fn cells(&self, record: &ByteRecord) -> Result<Cells, String> {
        if record.len() < self.width || filled_width(record) > self.width {
            let advice =
                if record.len() > self.width { "; a value with the separator needs quotes" } else { "" };
            return Err(format!("expected {} columns, got {}{advice}", self.width, record.len()));
        }
        let cell = |column: usize| match str::from_utf8(&record[self.indexes[column]]) {
            // After a byte-order mark, the decoder replaces invalid bytes.
            Ok(text) if !text.contains(char::REPLACEMENT_CHARACTER) => Ok(trim(text).to_owned()),
            _ => Err(format!("the {} is not UTF-8; save the file as UTF-8", COLUMNS[column])),
        };
        Ok([cell(0)?, cell(1)?, cell(2)?])
    }
}

/// Returns the indexes of the cells that name `column`, in any case, and with or without a note in brackets.
///
/// The note of an amount must be a currency, because a unit such as `cents` would change its meaning.
fn indexes_of(column: &str, record: &ByteRecord) -> Vec<usize> {
    let is_named = |cell: &[u8]| {
        let name = String::from_utf8_lossy(cell);
        let (name, note) = name.split_once(['(', '[']).unwrap_or((&name, ""));
        let note = note.trim_end_matches([')', ']', '"', ' ']).trim();
        let is_currency = !note.contains(|c: char| c.is_alphanumeric() || c == '¢')
            || (note.len() == 3 && note.bytes().all(|byte| byte.is_ascii_uppercase()));
        trim(name).eq_ignore_ascii_case(column) && (column != "Amount" || is_currency)
    };
    (0..record.len()).filter(|&index| is_named(&record[index])).collect()
}

fn filled_width(record: &ByteRecord) -> usize {
    record.len() - record.iter().rev().take_while(|cell| cell.trim_ascii().is_empty()).count()
}

/// Removes spaces and a mark, and the quotes that the parser leaves if either precedes them.
fn trim(cell: &str) -> &str {
    let trimmed = cell.trim_start_matches(MARK).trim();
    let unquoted = trimmed.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    unquoted.filter(|_| cell.starts_with([' ', MARK])).map_or(trimmed, str::trim)
}

/// Describes the line that is most like a header. Returns `None` if there are no lines.
fn no_header(titles: &[Title]) -> Option<Unreadable> {
    let splits =
        titles.iter().flat_map(|title| SEPARATORS.map(|separator| (title, split(&title.text, separator))));
    let missing =
        |record| Vec::from_iter(COLUMNS.into_iter().filter(|column| indexes_of(column, &record).is_empty()));
    let (title, missing) =
        splits.map(|(title, record)| (title, missing(record))).min_by_key(|(_, missing)| missing.len())?;
    let why = if title.text.contains(['\0', char::REPLACEMENT_CHARACTER]) {
        "the line is not UTF-8 text; save the file as CSV in UTF-8".to_owned()
    } else {
        format!(
            "expected the header {} in any order, but '{}' lacks {}",
            COLUMNS.join(","),
            super::cells::excerpt(&title.text),
            missing.join(", ")
        )
    };
    Some(Unreadable { line: title.line, why })
}

fn split(line: &str, separator: u8) -> ByteRecord {
    // Reading from memory does not fail.
    reader(separator).from_reader(line.as_bytes()).byte_records().flatten().next().unwrap_or_default()
}

fn reader(separator: u8) -> csv::ReaderBuilder {
    let mut builder = csv::ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(separator);
    builder
}

/// The decoded file, with what `csv` lacks: a limit on a row, and line numbers that are right for every line end.
struct Input<R> {
    text: Chain<DecodeReaderBytes<R, Vec<u8>>, &'static [u8]>,
    /// Bytes that were read since the last row has ended.
    row_bytes: usize,
    is_after_cr: bool,
    has_ended: bool,
}

impl<R: Read> Input<R> {
    fn new(file: R) -> Self {
        let text = DecodeReaderBytes::new(file).chain(&b"\n"[..]);
        Self { text, row_bytes: 0, is_after_cr: false, has_ended: false }
    }
}

impl<R: Read> Read for Input<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.row_bytes > ROW_BYTES_MAX {
            let why = format!("the row has more than {ROW_BYTES_MAX} bytes, or a quote in it is not closed");
            return Err(io::Error::other(why));
        }
        let count = self.text.read(into)?;
        self.row_bytes += count;
        self.has_ended = count == 0;
        // The parser ends a row at the first CR or LF, but counts only LF. So CR becomes LF, and CRLF becomes LF CR.
        for byte in &mut into[..count] {
            let is_after_cr = std::mem::replace(&mut self.is_after_cr, *byte == b'\r');
            match byte {
                b'\r' => *byte = b'\n',
                b'\n' if is_after_cr => *byte = b'\r',
                _ => {}
            }
        }
        Ok(count)
    }
}
