//! Reads JSON as programs really write it. Numbers keep their digits.
//!
//! Beyond the standard, it accepts `NaN` and `Infinity` as Python writes them, a comma after the last member, and half of a
//! surrogate pair, which is left when JavaScript cuts a text. That becomes U+FFFD.
//!
//! No crate reads all of that: serde_json refuses `NaN`, and jiter refuses half of a pair. serde_json reads the strings.

use super::datum::Datum;
use bytes::Bytes;
use serde::de::IgnoredAny;

/// Most digits of a decimal before and after its point. Together, they fill DuckDB's widest decimal.
const WHOLE_DIGITS_MAX: usize = 20;
const SCALE_MAX: usize = 18;
const SPACES: [char; 4] = [' ', '\t', '\r', '\n'];

/// Returns `None` if the text is not JSON, or has more than `depth_max` levels.
pub fn parse(text: &str, depth_max: usize) -> Option<Datum> {
    let mut parser = Parser { rest: text, depth_max };
    parser.value(0).filter(|_| parser.rest.trim_start_matches(SPACES).is_empty())
}

/// Returns `None` unless the whole text is a number of JSON.
pub fn number(text: &str) -> Option<Datum> {
    let are_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    if !unsigned.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    let (mantissa, has_exponent) =
        unsigned.split_once(['e', 'E']).map_or((unsigned, false), |(it, _)| (it, true));
    let (whole, fraction) =
        mantissa.split_once('.').map_or((mantissa, None), |(whole, rest)| (whole, Some(rest)));
    if !are_digits(whole) || (whole.len() > 1 && whole.starts_with('0')) || !fraction.is_none_or(are_digits) {
        return None;
    }
    let exact = match fraction {
        _ if has_exponent => None,
        None => text.parse().ok().map(Datum::Integer),
        Some(fraction) => (whole.len() <= WHOLE_DIGITS_MAX && fraction.len() <= SCALE_MAX)
            .then(|| Datum::Decimal(text.to_owned())),
    };
    exact.or_else(|| text.parse().ok().map(Datum::Float))
}

struct Parser<'a> {
    rest: &'a str,
    depth_max: usize,
}

impl Parser<'_> {
    fn value(&mut self, depth: usize) -> Option<Datum> {
        if self.rest.trim_start_matches(SPACES).starts_with('"') {
            return self.text().map(Datum::Text);
        }
        if depth < self.depth_max && self.take('[') {
            return self.members(']', |this| this.value(depth + 1)).map(Datum::List);
        }
        if depth < self.depth_max && self.take('{') {
            let entry = |this: &mut Self| {
                let name = this.text()?;
                Some((name, this.take(':').then(|| this.value(depth + 1))??))
            };
            return self.members('}', entry).map(Datum::Object);
        }
        let end = self.rest.find([',', ']', '}', ' ', '\t', '\r', '\n']).unwrap_or(self.rest.len());
        let word;
        (word, self.rest) = self.rest.split_at(end);
        match word {
            "null" => Some(Datum::Null),
            "true" | "false" => Some(Datum::Bool(word == "true")),
            // On their own, such words are more likely text.
            _ => number(word).or_else(|| not_finite(word).filter(|_| depth > 0)),
        }
    }

    fn members<T>(&mut self, end: char, member: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut members = Vec::new();
        while !self.take(end) {
            members.push(member(self)?);
            if !self.take(',') {
                return self.take(end).then_some(members);
            }
        }
        Some(members)
    }

    fn text(&mut self) -> Option<String> {
        let rest = Some(self.rest.trim_start_matches(SPACES)).filter(|rest| rest.starts_with('"'))?;
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let quoted;
        (quoted, self.rest) = rest.split_at(values.byte_offset());
        if !quoted.contains('\\') {
            return Some(quoted[1..quoted.len() - 1].to_owned());
        }
        // As bytes, half of a pair is allowed. It becomes three invalid bytes, of which the first is 0xED.
        let bytes: Bytes = serde_json::from_str(quoted).ok()?;
        let replacement = |invalid: &[u8]| if invalid == [0xED] { "\u{FFFD}" } else { "" };
        Some(bytes.utf8_chunks().flat_map(|chunk| [chunk.valid(), replacement(chunk.invalid())]).collect())
    }

    /// Skips spaces. Then skips `expected` and returns `true`, if it is next.
    fn take(&mut self, expected: char) -> bool {
        self.rest = self.rest.trim_start_matches(SPACES);
        self.rest.strip_prefix(expected).map(|rest| self.rest = rest).is_some()
    }
}

/// Parses `NaN`, `Infinity`, `-inf` and their like.
pub fn not_finite(word: &str) -> Option<Datum> {
    let is_word = word.ends_with(|last: char| last.is_ascii_alphabetic());
    word.parse().ok().filter(|_| is_word).map(Datum::Float)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn again(text: &str) -> Option<String> {
        parse(text, 64).map(|datum| datum.to_json())
    }

    #[test]
    fn json_keeps_its_digits_and_the_order_of_its_fields() {
        let text = r#"{"z":[12345678901234567890.10,-9223372036854775809,1e300],"a\"],":{"":[[],{}]},"t":"é\n:","n":null,"b":true}"#;
        assert_eq!(again(text).unwrap(), text);
        assert_eq!(
            again(" {\r\n\t\"a\" : [ 1 , false ] , \"b\" : 2.5e0 } ").unwrap(),
            r#"{"a":[1,false],"b":2.5}"#
        );
        assert_eq!(again(r#""\ud83d\ude00\/\u00e9\\""#).unwrap(), r#""😀/é\\""#);
    }

    #[test]
    fn what_python_and_javascript_write_is_read() {
        assert_eq!(
            again(r#"{"a":[NaN,-Infinity,],"b\ud83d":"\ude00x",}"#).unwrap(),
            "{\"a\":[\"NaN\",\"-inf\"],\"b\u{fffd}\":\"\u{fffd}x\"}"
        );
    }

    #[test]
    fn other_text_is_not_json() {
        let deep = format!("{}{}", "[".repeat(100), "]".repeat(100));
        let others = [
            "",
            "hello",
            "NaN",
            "{\"a\":1} x",
            "[,]",
            "[1 2]",
            "{\"a\"}",
            "007",
            "1.",
            "1e",
            "-",
            "\"\\x\"",
            "\"\\u12\"",
            "\"a\nb\"",
        ];
        for text in others.into_iter().chain([deep.as_str()]) {
            assert_eq!(again(text), None, "{text}");
        }
    }
}
