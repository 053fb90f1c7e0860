//! The names of files with credentials, and of histories. They belong into no release, image or commit.

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use std::{ffi::OsStr, sync::LazyLock};

/// One pattern for a name per line, which applies in all folders.
const PATTERNS: &str = include_str!("private-files.txt");

static MATCHER: LazyLock<Gitignore> = LazyLock::new(|| {
    let mut builder = GitignoreBuilder::new("");
    let built = PATTERNS.lines().try_for_each(|line| builder.add_line(None, line).map(drop));
    built.and_then(|()| builder.build()).unwrap_or_else(|error| unreachable!("a pattern is invalid: {error}"))
});

pub fn is_private(name: &OsStr) -> bool {
    MATCHER.matched(name, false).is_ignore()
}

/// Returns the lines for a `.gitignore`.
pub fn for_git() -> String {
    PATTERNS.trim_end().to_owned()
}

/// Returns the lines for a `.dockerignore`, whose patterns apply only at the top unless they begin with `**/`.
pub fn for_docker() -> String {
    Vec::from_iter(PATTERNS.lines().map(|line| format!("**/{line}"))).join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_build_context_of_this_repository_has_no_private_files() {
        let ignored = std::fs::read_to_string("../.dockerignore").unwrap();
        assert!(ignored.contains(&for_docker()), "add:\n{}", for_docker());
    }
}
