//! Puts authors' texts into generated source files, where they must stay text.

use prost_reflect::prost_types::FileDescriptorProto;

/// Returns `true` if the name has only ASCII letters, digits and `_`, and does not begin with a digit.
pub(crate) fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

/// Returns a string literal that protobuf, Python and TypeScript all read as `text`.
pub(crate) fn quoted(text: &str) -> String {
    let mut literal = String::from('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => literal.extend(['\\', letter]),
            _ if is_invisible(letter) => literal.push_str(&format!("\\u{:04x}", u32::from(letter))),
            _ => literal.push(letter),
        }
    }
    literal + "\""
}

/// Returns one line for each line of `doc`, each beginning with `marker`.
pub(crate) fn comment(marker: &str, doc: &str) -> String {
    doc_lines(doc).iter().map(|line| format!("{marker} {line}").trim_end().to_owned() + "\n").collect()
}

/// Returns the text of the comment above the definition at `path`. This is the inverse of [`comment`].
pub(crate) fn doc_at(file: &FileDescriptorProto, path: &[i32]) -> String {
    let mut locations = file.source_code_info.iter().flat_map(|info| &info.location);
    let Some(location) = locations.find(|location| location.path == path) else { return String::new() };
    let lines = location.leading_comments().lines().map(|line| line.strip_prefix(' ').unwrap_or(line));
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the lines of a documentation text, without blank ones around them and without control characters.
pub(crate) fn doc_lines(doc: &str) -> Vec<String> {
    let doc = doc.replace("\r\n", "\n").replace(|letter| letter != '\n' && is_invisible(letter), " ");
    doc.trim().lines().map(|line| line.trim_end().to_owned()).collect()
}

/// Returns `true` for characters that end lines or reorder text in some language or editor.
fn is_invisible(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}
