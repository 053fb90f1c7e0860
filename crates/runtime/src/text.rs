//! Reads a small text, such as settings or a key, as editors save it.

use std::io::{self, Read};

/// Maximum size of an input of [`read_text`].
pub const TEXT_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Returns the text of `input`, without byte-order marks and with LF for every line end.
///
/// The encoding is UTF-8, unless a mark says that it is UTF-16. Any other input is an error that names the line.
pub fn read_text(input: impl Read) -> io::Result<String> {
    let invalid = |why: String| Err(io::Error::new(io::ErrorKind::InvalidData, why));
    let mut bytes = Vec::new();
    if input.take(TEXT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)? > TEXT_BYTES_MAX {
        return invalid(format!("it has more than {TEXT_BYTES_MAX} bytes"));
    }
    let (text, encoding, has_replacements) = encoding_rs::UTF_8.decode(&bytes);
    // Concatenated files have a mark each, and some tools add a second one.
    let text = text
        .trim_start_matches('\u{FEFF}')
        .replace("\r\n", "\n")
        .replace('\r', "\n")
        .replace("\n\u{FEFF}", "\n");
    // Zero bytes are valid UTF-8, but come from a binary file, or from UTF-16 without a mark.
    let Some(at) = text.find(|one| one == '\0' || (has_replacements && one == char::REPLACEMENT_CHARACTER))
    else {
        return Ok(text);
    };
    let line = text[..at].split('\n').count();
    invalid(format!("line {line} is not {} text; save the file as UTF-8", encoding.name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    }

    #[test]
    fn marks_and_line_ends_do_not_change_the_text() {
        let text = "\u{FEFF}\u{FEFF}é🙂\r\n\r\n\u{FEFF}b\r\u{FFFD}";
        for bytes in [text.into(), utf16(text, u16::to_le_bytes), utf16(text, u16::to_be_bytes)] {
            assert_eq!(read_text(&bytes[..]).unwrap(), "é🙂\n\nb\n\u{FFFD}");
        }
    }

    #[test]
    fn other_input_is_refused_with_its_line() {
        for (bytes, why) in [
            (&b"a\r\nZo\xEB\n"[..], "line 2 is not UTF-8 text"),
            (&utf16("a", u16::to_le_bytes), "line 1 is not UTF-8 text"),
            (b"\xFF\xFEa\0\n\0b", "line 2 is not UTF-16LE text"),
            (&vec![b' '; TEXT_BYTES_MAX + 1], "it has more than"),
        ] {
            let error = read_text(bytes).unwrap_err().to_string();
            assert!(error.starts_with(why), "{error}");
        }
    }
}
