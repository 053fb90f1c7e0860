//! The name of a project.

use super::{language::Language, template::LOCK_FILE};
use crate::failure::usage;
use std::{fmt, path::Path};

const NAME_BYTES_MAX: usize = 64;
/// AFDG's protobuf package, the folders in cargo's output, and the crates that come with Rust.
const RESERVED: [&str; 10] =
    ["afdg", "build", "deps", "examples", "incremental", "alloc", "core", "proc-macro", "std", "test"];

/// A name that is valid for a crate, a protobuf package and a container image. Keywords are valid, because the
/// template never uses the name as an identifier of Rust or Python.
pub(super) struct Name(String);

impl Name {
    /// `language` is `None` for Rust.
    pub(super) fn new(text: String, language: Option<Language>) -> anyhow::Result<Self> {
        let is_word =
            |word: &str| !word.is_empty() && word.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9'));
        let starts_with_letter = text.starts_with(|c: char| c.is_ascii_lowercase());
        if !starts_with_letter || !text.split(['-', '_']).all(is_word) || text.len() > NAME_BYTES_MAX {
            return usage(format!(
                "{text:?} can't be a project's name: use up to {NAME_BYTES_MAX} characters, a letter first, and \
                 words of a-z and 0-9 joined by - or _, as in --name my-shop"
            ));
        }
        let crates = LOCK_FILE.lines().filter_map(|line| line.strip_prefix("name = \"")?.strip_suffix('"'));
        let is_taken = match language {
            None => crates.chain(RESERVED).any(|taken| taken.replace('_', "-") == text.replace('_', "-")),
            Some(_) => text == "afdg",
        };
        if is_taken {
            return usage(format!(
                "Rust, AFDG or a dependency already uses the name {text:?}: try --name {text}-agents"
            ));
        }
        Ok(Self(text))
    }

    pub(super) fn of_folder(folder: &Path, language: Option<Language>) -> anyhow::Result<Self> {
        // Only the absolute form of `.` has a name.
        let folder = std::path::absolute(folder)?;
        Self::new(folder.file_name().unwrap_or_default().to_string_lossy().into_owned(), language)
    }

    /// Returns the protobuf package, such as `my_shop.v1`.
    pub(super) fn package(&self) -> String {
        format!("{}.v1", self.0.replace('-', "_"))
    }

    /// Returns the file that `afdg proto` writes for the package, such as `proto/my_shop/v1/my_shop.proto`.
    pub(super) fn proto_file(&self) -> String {
        format!("proto/{0}/v1/{0}.proto", self.0.replace('-', "_"))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
