//! Splits a file into JSON objects, and checks what serde_json does not tell: size and exact numbers.
//!
//! An export has one object per line. After a tool such as `jq`, an object may take several lines, or share one.

use crate::Error;
use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};
use serde::de::IgnoredAny;
use std::{
    borrow::Cow,
    fmt,
    io::{BufRead, BufReader, Read},
};

/// Maximum size of a line of an import, unless `--line-mib-max` raises it. An export splits a larger agent.
pub const LINE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Each of several concatenated files can start with a byte-order mark.
const MARK: &[u8] = "\u{FEFF}".as_bytes();
/// Significant digits that tell all floats apart.
const FLOAT_DIGITS: usize = 17;
/// Length of the part of a number that an error quotes.
const QUOTE_BYTES_MAX: usize = 48;

pub(super) struct Object {
    /// The number of its first line.
    pub line: u64,
    pub text: String,
}

pub(super) struct Objects<R> {
    input: BufReader<DecodeReaderBytes<BufReader<R>, Vec<u8>>>,
    /// The decoder replaces invalid UTF-16 with U+FFFD, and reports no error.
    is_utf16: bool,
    bytes_max: usize,
    /// Whole lines, of which the bytes from `start` on are unread.
    buffer: Vec<u8>,
    start: usize,
    /// Number of the line at `start`.
    line: u64,
}

pub(super) fn at_line(line: u64, why: impl fmt::Display) -> Error {
    Error::Invalid(format!("line {line}: {why}"))
}

impl<R: Read> Objects<R> {
    pub fn new(input: R, bytes_max: usize) -> Self {
        let mut input = BufReader::new(input);
        // The next read reports an error.
        let mark = input.fill_buf().ok().and_then(Encoding::for_bom);
        let is_utf16 = mark.is_some_and(|(encoding, _)| encoding != UTF_8);
        let input = BufReader::new(DecodeReaderBytesBuilder::new().utf8_passthru(true).build(input));
        Self { input, is_utf16, bytes_max, buffer: Vec::new(), start: 0, line: 1 }
    }

    /// Returns the next object. An invalid one is returned too, so that its parser says what it lacks.
    pub fn next(&mut self) -> Result<Option<Object>, Error> {
        let length = self.find_object()?;
        let line = self.line;
        match length {
            0 => return Ok(None),
            _ if length > self.bytes_max => return Err(self.too_long(line)),
            _ => {}
        }
        let text = String::from_utf8_lossy(self.buffer[self.start..][..length].trim_ascii_end());
        let has_replacements = self.is_utf16 || matches!(text, Cow::Owned(_));
        let object = Object { line, text: text.into_owned() };
        let replaced = has_replacements.then(|| object.text.find(char::REPLACEMENT_CHARACTER)).flatten();
        if let Some(at) = replaced.or_else(|| object.text.find('\0')) {
            return Err(at_line(object.line_at(at), "it is not UTF-8 text; save the file as UTF-8"));
        }
        if !object.text.starts_with('{') {
            return Err(at_line(
                line,
                "expected one JSON object per line, as 'afdg agent export' writes them",
            ));
        }
        object.check_numbers()?;
        self.advance(length);
        Ok(Some(object))
    }

    /// Moves to the next object, and returns its length. Returns 0 at the end of the input.
    fn find_object(&mut self) -> Result<usize, Error> {
        loop {
            let rest = &self.buffer[self.start..];
            let skipped = rest.len() - rest.strip_prefix(MARK).unwrap_or(rest).trim_ascii_start().len();
            if skipped > 0 {
                self.advance(skipped);
                continue;
            }
            let length = rest.len();
            match value_length(rest) {
                _ if !rest.is_empty() && !rest.starts_with(b"{") => return Ok(length),
                Some(Ok(length)) => return Ok(length),
                // If a later line begins the next agent, this one is cut off.
                Some(Err(error)) if !error.is_eof() => {
                    return Ok(rest.windows(2).position(|pair| pair == b"\n{").unwrap_or(length));
                }
                _ if length > self.bytes_max || !self.read_lines()? => return Ok(length),
                _ => {}
            }
        }
    }

    /// Doubles the unread bytes, so that an object of many lines takes linear time. Returns `false` at the end.
    fn read_lines(&mut self) -> Result<bool, Error> {
        self.buffer.drain(..std::mem::take(&mut self.start));
        let known = self.buffer.len();
        let read_max = self.bytes_max.saturating_add(MARK.len() + b"\r\n".len());
        while self.buffer.len() <= 2 * known {
            match (&mut self.input).take(read_max as u64).read_until(b'\n', &mut self.buffer)? {
                0 => break,
                count if count == read_max && !self.buffer.ends_with(b"\n") => {
                    return Err(self.too_long(self.line + line_ends(&self.buffer)));
                }
                _ => {}
            }
        }
        Ok(self.buffer.len() > known)
    }

    fn advance(&mut self, bytes: usize) {
        self.line += line_ends(&self.buffer[self.start..][..bytes]);
        self.start += bytes;
    }

    fn too_long(&self, line: u64) -> Error {
        let bytes_max = self.bytes_max;
        at_line(
            line,
            format_args!("the agent has more than {bytes_max} bytes; --line-mib-max raises the limit"),
        )
    }
}

impl Object {
    /// Checks the numbers in the text, because serde_json rounds them before a visitor sees them.
    fn check_numbers(&self) -> Result<(), Error> {
        let mut at = 0;
        while let Some(gap) = self.text[at..].find(|first| matches!(first, '"' | '-' | '0'..='9'))
            && let Some(Ok(length)) = value_length(&self.text.as_bytes()[at + gap..])
        {
            at += gap;
            check_number(&self.text[at..at + length]).map_err(|why| at_line(self.line_at(at), why))?;
            at += length;
        }
        Ok(())
    }

    fn line_at(&self, offset: usize) -> u64 {
        self.line + line_ends(&self.text.as_bytes()[..offset])
    }
}

/// Returns the length of the value with which `json` begins, or `None` if it is empty.
fn value_length(json: &[u8]) -> Option<serde_json::Result<usize>> {
    let mut values = serde_json::Deserializer::from_slice(json).into_iter::<IgnoredAny>();
    Some(values.next()?.map(|_| values.byte_offset()))
}

fn line_ends(bytes: &[u8]) -> u64 {
    bytes.iter().filter(|byte| **byte == b'\n').count() as u64
}

/// Refuses a number that would be stored as another one. A fraction may have as many digits as tools write for a float.
fn check_number(text: &str) -> Result<(), String> {
    if text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok() {
        return Ok(());
    }
    let Ok(float) = text.parse::<f64>() else { return Ok(()) };
    let is_like = |other: String| digits(text).eq(digits(&other));
    let is_exact = float.is_finite()
        && match float.fract() == 0.0 {
            true => is_like(serde_json::Value::from(float).to_string()) || is_like(format!("{float:.0}")),
            false => digits(text).nth(FLOAT_DIGITS).is_none(),
        };
    if is_exact {
        return Ok(());
    }
    let quote = if text.len() > QUOTE_BYTES_MAX {
        format!("{}…", &text[..QUOTE_BYTES_MAX])
    } else {
        text.to_owned()
    };
    Err(format!(
        "the number {quote} would be rounded. Write an integer without a point or an exponent, one beyond 64 bits as \
         {{\"$i128\":\"DIGITS\"}}, and a float with at most {FLOAT_DIGITS} digits"
    ))
}

/// Returns a number's significant digits.
fn digits(number: &str) -> impl Iterator<Item = u8> {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit)
}
