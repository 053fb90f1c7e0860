//! Takes JSON apart that is known to be valid. It builds no tree, and numbers keep their digits.
//!
//! serde_json finds the end of each value. Its `RawValue` is not used: that feature makes every `Value` in the program
//! parse the text under a reserved key as JSON, with a new limit on nesting each time.

use serde::de::IgnoredAny;
use std::borrow::Cow;

/// A member of an object.
pub(crate) struct Member<'a> {
    pub(crate) name: Cow<'a, str>,
    pub(crate) value: &'a str,
}

/// Returns the members of an object.
pub(crate) fn members(object: &str) -> impl Iterator<Item = Member<'_>> {
    let mut parts = items(object);
    std::iter::from_fn(move || Some(Member { name: content(parts.next()?), value: parts.next()? }))
}

/// Returns the items of a list, or the names and values of an object in turn.
pub(crate) fn items(list: &str) -> impl Iterator<Item = &str> {
    let mut rest = list.get(1..).unwrap_or_default();
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches([',', ':', ' ', '\t', '\r', '\n']);
        let (item, after) = rest.split_at(length_of_value(rest));
        rest = after;
        Some(item).filter(|item| !item.is_empty())
    })
}

/// Returns the content of a string, and any other value as it is.
pub(crate) fn content(value: &str) -> Cow<'_, str> {
    match value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inner) if inner.contains('\\') => serde_json::from_str(value).map_or(inner.into(), Cow::Owned),
        Some(inner) => inner.into(),
        None => value.into(),
    }
}

pub(crate) fn is_number(value: &str) -> bool {
    value.starts_with(|first: char| first == '-' || first.is_ascii_digit())
}

/// Returns `true` for `[]` and `{}`.
pub(crate) fn is_empty(value: &str) -> bool {
    value.starts_with(['[', '{']) && value[1..].trim_start().starts_with([']', '}'])
}

/// Begins the next item of the list or the object with which `out` ends.
pub(crate) fn separate(out: &mut String) {
    if !out.ends_with(['[', '{']) {
        out.push(',');
    }
}

/// Begins the next member of the object with which `out` ends.
pub(crate) fn begin_member(out: &mut String, name: &str) {
    separate(out);
    push_string(out, name);
    out.push(':');
}

pub(crate) fn push_string(out: &mut String, text: &str) {
    // Some clients split a server-sent event at these three characters.
    let quoted = serde_json::Value::from(text).to_string();
    for character in quoted.chars() {
        match character {
            '\u{85}' | '\u{2028}' | '\u{2029}' => out.push_str(&format!(r"\u{:04x}", u32::from(character))),
            _ => out.push(character),
        }
    }
}

/// Returns valid JSON with one line for each item and member, as `serde_json` prints it.
pub fn indented(json: &str) -> String {
    fn push(out: &mut String, value: &str, indent: &str) {
        if !value.starts_with(['[', '{']) || is_empty(value) {
            return out.push_str(value);
        }
        let (inner, is_object) = (format!("{indent}  "), value.starts_with('{'));
        out.push_str(&value[..1]);
        for (index, item) in items(value).enumerate() {
            if is_object && index % 2 == 1 {
                out.push_str(": ");
            } else {
                out.extend([if index == 0 { "\n" } else { ",\n" }, &inner]);
            }
            push(out, item, &inner);
        }
        out.extend(["\n", indent, &value[value.len() - 1..]]);
    }
    let mut out = String::new();
    push(&mut out, json.trim(), "");
    out
}

/// Returns 0 at the end of a list or an object.
fn length_of_value(text: &str) -> usize {
    // Creating the parser's error for a bracket would allocate.
    if text.starts_with([']', '}']) {
        return 0;
    }
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next().and_then(Result::ok).map_or(0, |_| values.byte_offset())
}
