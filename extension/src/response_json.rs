//! Writes a message in protobuf's JSON format, for the console and the HTTP port.

use bytes::Bytes;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use std::io::{self, Write};

/// Maximum size of a message as JSON. Fields with default values take no space before the conversion.
pub(crate) const JSON_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum nesting of objects. Protobuf's own limit restarts in each `Any`, so it does not protect the stack.
const DEPTH_MAX: usize = 64;
/// Initial size of the output, which is enough for most responses.
const BUFFER_BYTES: usize = 256;
/// JSON allows these characters in strings, but Python's HTTP clients would split a server-sent event at them.
const LINE_SEPARATORS: [char; 3] = ['\u{85}', '\u{2028}', '\u{2029}'];

/// The spelling of field names.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Names {
    /// As in the `.proto`.
    Declared,
    /// In lowerCamelCase, unless the field has a `json_name`.
    Canonical,
}

/// Converts the binary format to one line of JSON, with default values. 64-bit integers become strings.
pub(crate) fn decode(descriptor: MessageDescriptor, encoded: Bytes, names: Names) -> Result<Vec<u8>, String> {
    let message = DynamicMessage::decode(descriptor, encoded).map_err(|error| error.to_string())?;
    let options =
        SerializeOptions::new().use_proto_field_name(names == Names::Declared).skip_default_fields(false);
    let output = SizeLimit(Vec::with_capacity(BUFFER_BYTES));
    let mut writer = serde_json::Serializer::with_formatter(output, OneLine { depth: 0 });
    message.serialize_with_options(&mut writer, &options).map_err(|error| error.to_string())?;
    Ok(writer.into_inner().0)
}

struct SizeLimit(Vec<u8>);

impl Write for SizeLimit {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > JSON_BYTES_MAX {
            return Err(io::Error::other(format!("its JSON has more than {JSON_BYTES_MAX} bytes")));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes JSON without line breaks, and limits its depth.
struct OneLine {
    depth: usize,
}

impl serde_json::ser::Formatter for OneLine {
    fn begin_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(io::Error::other(format!("it has more than {DEPTH_MAX} levels")));
        }
        writer.write_all(b"{")
    }

    fn end_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.depth -= 1;
        writer.write_all(b"}")
    }

    fn write_string_fragment<W: ?Sized + Write>(&mut self, writer: &mut W, mut text: &str) -> io::Result<()> {
        if !text.is_ascii() {
            while let Some((at, separator)) = text.char_indices().find(|(_, c)| LINE_SEPARATORS.contains(c)) {
                write!(writer, r"{}\u{:04x}", &text[..at], u32::from(separator))?;
                text = &text[at + separator.len_utf8()..];
            }
        }
        writer.write_all(text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::ser::Formatter;

    #[test]
    fn of_the_characters_outside_ascii_only_line_separators_are_escaped() {
        let mut output = Vec::<u8>::new();
        OneLine { depth: 0 }.write_string_fragment(&mut output, "\u{85}Åsa\u{2028}\u{2029}全").unwrap();
        assert_eq!(String::from_utf8(output).unwrap(), r"\u0085Åsa\u2028\u2029全");
    }
}
