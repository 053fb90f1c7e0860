//! Escaping and wrapping of text.
//!
//! `textwrap` is not used. It breaks a quoted command that would fit into a line, and it measures single characters, so
//! its width of a composed emoji differs from that in a table.

use std::{borrow::Cow, io};
use unicode_width::UnicodeWidthStr;

/// Returns `true` for characters that control a terminal, or reorder the text around them.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes control characters, because text from clients and agents must not control the terminal.
pub fn plain(text: &str) -> String {
    text.chars().flat_map(|c| if is_control(c) { c.escape_default().collect() } else { vec![c] }).collect()
}

/// Escapes control characters other than line feeds. Uses the notation of JSON, so JSON keeps its value.
pub fn plain_lines(text: &str) -> Cow<'_, str> {
    let needs_escape = |c: char| c != '\n' && is_control(c);
    if !text.contains(needs_escape) {
        return text.into();
    }
    let escape = |c: char| if needs_escape(c) { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    text.chars().map(escape).collect()
}

/// Applies [`plain_lines`] to each write that consists of whole characters.
pub struct PlainWriter<W>(pub W);

impl<W: io::Write> io::Write for PlainWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match std::str::from_utf8(bytes) {
            Ok(text) => self.0.write_all(plain_lines(text).as_bytes()).map(|()| bytes.len()),
            Err(_) => self.0.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Breaks a line at spaces. A word that is wider than `width` stays whole, so that it can be copied.
pub fn wrap(mut text: &str, width: usize) -> Vec<&str> {
    if text.width() <= width {
        return vec![text];
    }
    let mut lines = Vec::new();
    loop {
        let mut end = first_word(text, width).len();
        while let Some(rest) = text.get(end + 1..) {
            let further = end + 1 + first_word(rest, width).len();
            if text[..further].width() > width {
                break;
            }
            end = further;
        }
        lines.push(&text[..end]);
        text = text[end..].trim_start_matches(' ');
        if text.is_empty() {
            return lines;
        }
    }
}

/// Returns the text up to the first space. A quoted command counts as one word if it fits into `width`.
fn first_word(text: &str, width: usize) -> &str {
    let until_space = |from: usize| text[from..].find(' ').map_or(text, |space| &text[..from + space]);
    let quote = text.starts_with("'afdg ").then(|| text[1..].find('\'')).flatten();
    let command = quote.map(|quote| until_space(quote + 1)).filter(|command| command.width() <= width);
    command.unwrap_or_else(|| until_space(0))
}

/// Escapes and wraps lines of prose. A line such as `name  value` continues below its value.
pub fn prose(text: &str, width: Option<usize>) -> String {
    let text = plain_lines(text);
    let Some(width) = width else { return text.into_owned() };
    let lines = text.split('\n').map(|line| {
        let gap = line.rmatch_indices("  ").map(|(gap, _)| gap + 2).find(|end| *end < width / 2);
        let (name, value) = line.split_at(gap.unwrap_or(0));
        let indent = format!("\n{}", " ".repeat(name.width()));
        format!("{name}{}", wrap(value, width.saturating_sub(name.width())).join(&indent))
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_and_commands_stay_whole() {
        assert_eq!(wrap("", 5), [""]);
        assert_eq!(wrap("on node-1, node-2", 5), ["on", "node-1,", "node-2"]);
        assert_eq!(wrap("see 'afdg node list'.", 18), ["see", "'afdg node list'."]);
        assert_eq!(prose("no\n  why  one two three", Some(16)), "no\n  why  one two\n       three");
    }

    #[test]
    fn escaped_json_keeps_its_value() {
        let value = serde_json::json!({"key": "\u{9b}2J\u{7f}\u{1b}\u{202e}\\\u{85}"});
        let escaped = plain_lines(&format!("{value:#}")).into_owned();
        assert!(escaped.chars().all(|c| c.is_ascii_graphic() || c == ' ' || c == '\n'), "{escaped:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&escaped).unwrap(), value);
    }
}
