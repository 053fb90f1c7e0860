//! What `afdg topic publish` skips in its input, and what it publishes with a warning.
//!
//! A record is never changed on a guess, because scripts depend on its bytes.

use super::lines::Line;
use crate::failure::tell_prose;

/// The separators of spreadsheets.
const SEPARATORS: &[u8] = b",;\t";

/// A sign that a line is not what its author meant.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Doubt {
    NotUtf8,
    CarriageReturn,
    Mark,
    Spreadsheet,
    QuotedKey,
}

/// Examines the lines of one input, and warns once of each kind of doubt.
pub struct Screening<'a> {
    key_separator: Option<&'a str>,
    told: Vec<Doubt>,
}

impl<'a> Screening<'a> {
    pub fn new(key_separator: Option<&'a str>) -> Self {
        Self { key_separator, told: Vec::new() }
    }

    /// Returns `false` for a blank line, and for one that a spreadsheet has added: an empty row, or the name of the
    /// separator.
    pub fn admit(&mut self, line: &Line) -> bool {
        if line.bytes.trim_ascii().is_empty() {
            return false;
        }
        let text = str::from_utf8(&line.bytes).ok().filter(|text| !text.contains('\0'));
        if let (Some(text), Some(separator)) = (text, self.key_separator)
            && (text.split(separator).all(|cell| cell.trim().is_empty())
                || (line.number == 1 && text.strip_prefix("sep=") == Some(separator)))
        {
            return false;
        }
        if let Some(doubt) = self.doubt(line.number, text).filter(|doubt| !self.told.contains(doubt)) {
            self.told.push(doubt);
            let (finding, advice) = match doubt {
                Doubt::NotUtf8 => {
                    ("is not UTF-8 text", "Save text as UTF-8, or use --raw for binary records")
                }
                Doubt::CarriageReturn => {
                    ("contains a carriage return", "Use one kind of line end, or --raw for binary records")
                }
                Doubt::Mark => {
                    ("contains a byte-order mark", "End each file with a line end before joining them")
                }
                Doubt::Spreadsheet => (
                    "has only a spreadsheet's separators",
                    "--key-separator skips such lines, and --raw keeps them",
                ),
                Doubt::QuotedKey => {
                    ("has a key in quotes", "Save it without quotes, or use --raw to keep them")
                }
            };
            tell_prose(format_args!(
                "warning: line {} {finding}. Such lines are published unchanged. {advice}.",
                line.number
            ));
        }
        true
    }

    fn doubt(&self, number: u64, text: Option<&str>) -> Option<Doubt> {
        let Some(text) = text else { return Some(Doubt::NotUtf8) };
        let cells = text.strip_prefix("sep=").filter(|rest| number == 1 && rest.len() == 1).unwrap_or(text);
        if text.contains('\r') {
            Some(Doubt::CarriageReturn)
        } else if text.contains('\u{FEFF}') {
            Some(Doubt::Mark)
        } else if cells.bytes().all(|byte| SEPARATORS.contains(&byte)) {
            Some(Doubt::Spreadsheet)
        } else {
            (self.key_separator.is_some() && text.starts_with('"')).then_some(Doubt::QuotedKey)
        }
    }
}
