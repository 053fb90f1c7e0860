//! The project's `.env`, for a file of agents in a subfolder such as `src`.
//!
//! A worker starts in its file's folder, and libraries look for `.env` only there. So a `.env` in that folder is left to
//! them, and the variables of one further up are passed to the worker.
//!
//! The crate `dotenvy` is not used: it would expand the `$b` in a password such as `a$b`, which the libraries of Python
//! and Node keep.

use afdg_runtime::read_text;
use std::{collections::BTreeMap, fs::File, path::Path};

/// One of these is in the outermost folder of a project.
const PROJECT_FILES: [&str; 5] = ["pyproject.toml", "package.json", "requirements.txt", "setup.py", ".git"];

/// Returns the variables of the nearest `.env` above `folder`, without those that this process has.
pub(crate) fn above(folder: &Path) -> Result<BTreeMap<String, String>, String> {
    let current = std::env::current_dir().unwrap_or_default();
    let is_root =
        |folder: &Path| folder == current || PROJECT_FILES.iter().any(|name| folder.join(name).exists());
    let levels = folder.ancestors().position(is_root).unwrap_or(0);
    let nearest = folder.ancestors().take(levels + 1).find(|folder| folder.join(".env").is_file());
    let Some(file) = nearest.filter(|nearest| *nearest != folder).map(|nearest| nearest.join(".env")) else {
        return Ok(BTreeMap::new());
    };
    let text = File::open(&file)
        .and_then(read_text)
        .map_err(|error| format!("{} can't be read: {error}", file.display()))?;
    Ok(parse(&text, |name| std::env::var(name).ok()))
}

/// Reads lines of the form `NAME=value`, as python-dotenv does. Like it, skips all other lines.
fn parse(mut rest: &str, variable: impl Fn(&str) -> Option<String>) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    while !rest.is_empty() {
        let line = rest.split_inclusive('\n').next().unwrap_or_default();
        let assignment = line.split_once('=').map(|(name, _)| (name.trim(), &rest[name.len() + 1..]));
        rest = &rest[line.len()..];
        let Some((name, after)) = assignment else { continue };
        let name = name.strip_prefix("export ").unwrap_or(name).trim_start();
        if name.is_empty() || !name.chars().all(|letter| letter.is_alphanumeric() || "_.-".contains(letter)) {
            continue;
        }
        let value = match quoted(after.trim_start_matches([' ', '\t'])) {
            Some((value, end)) => {
                rest = end.split_once('\n').map_or("", |(_, next)| next);
                value
            }
            None => {
                let value = after.lines().next().unwrap_or_default();
                let comment = [" #", "\t#"].iter().filter_map(|start| value.find(start)).min();
                value[..comment.unwrap_or(value.len())].trim().to_owned()
            }
        };
        let value = expanded(&value, |name| variable(name).or_else(|| found.get(name).cloned()));
        if variable(name).is_none() && !value.contains('\0') {
            found.insert(name.to_owned(), value);
        }
    }
    found
}

/// Returns the content of the quotes with which `text` begins, and the text after them.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut letters = text.chars();
    let (quote, mut content) = (letters.next().filter(|first| matches!(first, '"' | '\''))?, String::new());
    loop {
        match letters.next()? {
            '\\' => match letters.next()? {
                'n' if quote == '"' => content.push('\n'),
                'r' if quote == '"' => content.push('\r'),
                't' if quote == '"' => content.push('\t'),
                letter if letter == quote || letter == '\\' => content.push(letter),
                letter => content.extend(['\\', letter]),
            },
            letter if letter == quote => return Some((content, letters.as_str())),
            letter => content.push(letter),
        }
    }
}

/// Replaces `${NAME}` and `${NAME:-default}`.
fn expanded(mut rest: &str, variable: impl Fn(&str) -> Option<String>) -> String {
    let mut out = String::new();
    while let Some((before, after)) = rest.split_once("${")
        && let Some((reference, after)) = after.split_once('}')
    {
        let (name, default) = reference.split_once(":-").unwrap_or((reference, ""));
        out.extend([before, variable(name).as_deref().unwrap_or(default)]);
        rest = after;
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_people_write_them() {
        let text = "# A=comment\n\nexport HOST = db # the primary\nPASSWORD=a$b#c=\nEMPTY=\nSET=file\nno assignment\n\
            URL=\"${HOST}:${PORT:-5432}/${SET}\"\nKEY=\"one\nB=two\\n\\\"\" # c\nRAW='a\\nb'\nOPEN=\"x";
        let found = parse(text, |name| (name == "SET").then(|| "node".to_owned()));
        let expected = [
            ("EMPTY", ""),
            ("HOST", "db"),
            ("KEY", "one\nB=two\n\""),
            ("OPEN", "\"x"),
            ("PASSWORD", "a$b#c="),
            ("RAW", r"a\nb"),
            ("URL", "db:5432/node"),
        ];
        assert_eq!(found, expected.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
    }
}
