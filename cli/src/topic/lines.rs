//! Splits the input of `afdg topic publish` into records, which need not be text.

use crate::failure::usage;
use afdg_types::topics::RECORD_BYTES_MAX;
use anyhow::Context;
use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytes;
use std::io::{BufRead, BufReader, Cursor, Read};

/// Maximum size of one read. The lines of a read are published together.
const READ_BYTES_MAX: usize = 512 * 1024;
/// Each of several concatenated files can start with a byte-order mark.
const MARK: &[u8] = "\u{FEFF}".as_bytes();
/// `copy` on Windows appends this character to the files that it joins.
const CTRL_Z: char = '\x1A';
const LINE_BYTES_MAX: usize = MARK.len() + RECORD_BYTES_MAX + b"\r\n".len();
const UNREADABLE: &str = "can't read standard input";

/// A line without its end.
pub struct Line {
    /// Starts at 1.
    pub number: u64,
    pub bytes: Vec<u8>,
}

pub struct Lines {
    input: BufReader<Box<dyn Read + Send>>,
    is_raw: bool,
    /// The decoder replaces invalid UTF-16 with U+FFFD, and reports no error.
    is_utf16: bool,
    number: u64,
}

impl Lines {
    /// Waits for the first bytes. With `is_raw`, only LF ends a line, and no other byte is changed.
    pub fn open(input: impl Read + Send + 'static, is_raw: bool) -> anyhow::Result<Self> {
        let mut input = buffered(input);
        let mark = Encoding::for_bom(input.fill_buf().context(UNREADABLE)?);
        let is_utf16 = !is_raw && mark.is_some_and(|(encoding, _)| encoding != UTF_8);
        let input = if is_utf16 { buffered(DecodeReaderBytes::new(input)) } else { input };
        Ok(Self { input, is_raw, is_utf16, number: 0 })
    }

    /// Returns `true` if the next line needs no read, which could wait for a pipe.
    pub fn has_buffered_line(&self) -> bool {
        self.input.buffer().contains(&b'\n')
    }

    /// Returns the next line, also a blank one. A line that is too long for a record may lack its rest.
    pub fn next(&mut self) -> anyhow::Result<Option<Line>> {
        let mut line = Vec::new();
        let count = (&mut self.input).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line);
        if count.context(UNREADABLE)? == 0 {
            return Ok(None);
        }
        self.number += 1;
        let number = self.number;
        if self.is_raw || (line.len() == LINE_BYTES_MAX && !line.ends_with(b"\n")) {
            line.pop_if(|last| *last == b'\n');
            return Ok(Some(Line { number, bytes: line }));
        }
        // A workbook, an archive or UTF-16 without a mark would become many meaningless records.
        let is_damaged =
            self.is_utf16 && String::from_utf8_lossy(&line).contains(char::REPLACEMENT_CHARACTER);
        if is_damaged || (number == 1 && line.contains(&0)) {
            return usage(format!(
                "standard input: line {number} is not UTF-8 text; save it as UTF-8, or use --raw for binary records"
            ));
        }
        let mut line = &line[..];
        while let Some(rest) = line.strip_prefix(MARK) {
            line = rest;
        }
        let is_text = |text: &&str| !text.contains(|one: char| one.is_control() && !one.is_whitespace());
        let bytes = match str::from_utf8(line).ok().map(|text| text.trim_end_matches(CTRL_Z)).filter(is_text)
        {
            // The input has no LF, so its lines end with CR.
            Some(text) if number == 1 && !text.ends_with('\n') && text.contains('\r') => {
                self.input = buffered(Cursor::new(text.replace('\r', "\n")));
                self.number = 0;
                return self.next();
            }
            Some(text) => text.trim_end_matches(['\r', '\n']).as_bytes(),
            None => line.strip_suffix(b"\r\n").or(line.strip_suffix(b"\n")).unwrap_or(line),
        };
        Ok(Some(Line { number, bytes: bytes.to_vec() }))
    }
}

fn buffered(input: impl Read + Send + 'static) -> BufReader<Box<dyn Read + Send>> {
    BufReader::with_capacity(READ_BYTES_MAX, Box::new(input))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(input: &[u8], is_raw: bool) -> anyhow::Result<Vec<Vec<u8>>> {
        let mut lines = Lines::open(Cursor::new(input.to_vec()), is_raw)?;
        std::iter::from_fn(|| lines.next().transpose()).map(|line| Ok(line?.bytes)).collect()
    }

    #[test]
    fn a_binary_record_loses_only_its_line_end() {
        for record in [&b"\x1A\x01\r\x1A"[..], b"Zo\xEB", b"\r\xAB\xCD\xEF@", b"\x08\r\x1A", b"a\rb"] {
            assert_eq!(split(&[record, b"\r\n", record].concat(), false).unwrap(), [record; 2]);
        }
        assert_eq!(split(b"\x08\r", false).unwrap(), [b"\x08\r"]);
        assert_eq!(split(b"\xEF\xBB\xBFa\r\n\0\r", true).unwrap(), [&b"\xEF\xBB\xBFa\r"[..], b"\0\r"]);
    }

    #[test]
    fn text_loses_its_marks_and_line_ends() {
        for input in ["\u{FEFF}\u{FEFF}a\r\r\n\u{FEFF}b\x1A", "a\rb\r"] {
            assert_eq!(split(input.as_bytes(), false).unwrap(), [b"a", b"b"]);
        }
    }

    #[test]
    fn invalid_utf16_is_refused() {
        for (input, line) in [(&b"a\0\n\0"[..], "line 1 "), (b"\xFF\xFEa\0\n\0\x3D\xD8\n\0", "line 2 ")] {
            assert!(split(input, false).unwrap_err().to_string().contains(line));
        }
    }

    #[test]
    fn an_endless_line_is_too_long_for_a_record() {
        let line = Lines::open(std::io::repeat(b'\r'), false).unwrap().next().unwrap().unwrap();
        assert!(line.bytes.len() > RECORD_BYTES_MAX);
    }
}
