//! The file of static tokens. Each line has a name and the SHA-256 hash of a token.

use super::{Content, Hash, TokenFileError, Verified, hash};
use afdg_runtime::Loaded;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use std::{collections::HashMap, path::Path, sync::Arc};

/// Identities by the hash of their token.
pub(super) type Names = HashMap<Hash, Arc<Verified>>;

/// Returns the line of the file with static tokens for this name and token.
pub fn token_line(name: &str, token: &str) -> String {
    format!("{name} {}", HEXLOWER.encode(&hash(token.as_bytes())))
}

/// Returns the tokens of all valid lines, and none if the file can't be read. At the start, any problem is an error.
pub(super) fn load(file: &Path, content: &Content, is_start: bool) -> Result<Loaded<Names>, TokenFileError> {
    let (value, problem, consequence) = match content {
        Ok(text) => {
            let (names, problem) = parse(text);
            (names, problem, "Only the other lines are in use")
        }
        Err(problem) => (Names::new(), Some(problem.clone()), "All its tokens are refused"),
    };
    match problem.map(|problem| TokenFileError::new(file, problem)) {
        Some(error) if is_start => Err(error),
        error => Ok(Loaded { value, problem: error.map(|error| format!("{error}. {consequence}")) }),
    }
}

fn parse(text: &str) -> (Names, Option<String>) {
    let (mut names, mut invalid) = (Names::new(), Vec::new());
    let lines = (1_usize..).zip(text.lines().map(str::trim));
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        match line
            .split_once(char::is_whitespace)
            .filter(|(name, _)| !name.contains(char::REPLACEMENT_CHARACTER))
            .and_then(|(name, hash)| Some((name, parse_hash(hash.trim())?)))
        {
            Some((name, hash)) => {
                drop(names.insert(hash, Verified::new(format!("token:{name}"), Default::default())))
            }
            None => invalid.push(number),
        }
    }
    // The line is not quoted, because it could contain a token by mistake.
    let problem = invalid.split_first().map(|(first, others)| {
        let more = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
        format!(
            "line {first}{more} is not a name in UTF-8 and a SHA-256 hash of 64 hexadecimal digits; 'afdg token' creates such lines"
        )
    });
    (names, problem)
}

fn parse_hash(text: &str) -> Option<Hash> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loaded(text: &str, is_start: bool) -> Result<Loaded<Names>, TokenFileError> {
        load(Path::new("tokens"), &Ok(text.to_owned()), is_start)
    }

    #[test]
    fn a_line_has_a_name_and_a_hash() {
        let line = token_line("ci", "s3cret");
        let text = format!("# comment\n\n{line}\n ops   {}\n", &token_line("x", "other")[2..]);
        let known = loaded(&text, true).unwrap().value;
        assert_eq!(known.len(), 2);
        assert_eq!(known[&hash(b"s3cret")].name.as_ref(), "token:ci");
        assert_eq!(known[&hash(b"other")].name.as_ref(), "token:ops");
        for bad in
            ["ci", "ci s3cret", &line[..line.len() - 1], &format!("{line}00"), &format!("Zo\u{FFFD}{line}")]
        {
            let error = loaded(bad, true).err().unwrap().to_string();
            assert!(error.starts_with("tokens: line 1 ") && !error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn a_reload_keeps_only_the_valid_lines() {
        let Loaded { value, problem } =
            loaded(&format!("a b\n{}\nc\n", token_line("ci", "s3cret")), false).unwrap();
        assert_eq!(Vec::from_iter(value.into_keys()), [hash(b"s3cret")]);
        assert!(problem.unwrap().starts_with("tokens: line 1 (and 1 more) is not"));

        let unreadable = load(Path::new("tokens"), &Err("permission denied".to_owned()), false).unwrap();
        assert!(unreadable.value.is_empty());
        assert_eq!(unreadable.problem.unwrap(), "tokens: permission denied. All its tokens are refused");
    }
}
