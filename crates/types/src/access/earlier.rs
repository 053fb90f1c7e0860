//! Matches the rules that releases up to 0.1.2 have stored for identities with quotes or backslashes, which they escaped.

use super::fits;

/// Returns the name with backslashes before quotes and backslashes, or `None` if an identity had no other name.
pub fn former_name(name: &str) -> Option<String> {
    let (prefix, subject) = name.split_once(':')?;
    // Escaping would turn a tab into `\t`, and so give one subject the name of another.
    let had_escapes = prefix != "token" && !subject.contains(char::is_control);
    had_escapes.then(|| format!("{prefix}:{}", subject.escape_debug())).filter(|former| former != name)
}

/// Matches an escaped name. `CORP\*` must not match `CORP\'x`, which is the escaped form of `CORP'x`.
pub(super) fn fits_escaped(pattern: &str, former_name: &str) -> bool {
    let backslashes = pattern.trim_end_matches('*').chars().rev().take_while(|last| *last == '\\').count();
    backslashes.is_multiple_of(2) && fits(pattern, former_name)
}
