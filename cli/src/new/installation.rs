//! Finds the source from which this program was installed: a folder, a git repository or the packaged crates.

use super::source::{Source, VERSION};
use crate::failure::usage;
use std::{fs, path::Path};

const PACKAGE: &str = env!("CARGO_PKG_NAME");

/// Returns the source of the program at `program`, whose crate was in `crate_folder` when it was built.
pub(super) fn source(crate_folder: &Path, program: Option<&Path>) -> anyhow::Result<Source> {
    // The name of the folder in a crate's archive.
    if crate_folder.ends_with(format!("{PACKAGE}-{VERSION}")) {
        return Ok(Source::Registry);
    }
    let root = crate_folder.parent().unwrap_or(crate_folder);
    let Some(short_commit) = commit_in_cargo_cache(root) else { return Source::in_folder(root) };
    match program.and_then(|program| recorded_repository(program, short_commit)) {
        Some((url, commit)) => Source::git(url, Some(commit)),
        None => usage(format!(
            "this program was installed from a git repository whose URL is unknown: \
             name it with --git URL --rev {short_commit}"
        )),
    }
}

/// Returns `COMMIT` for cargo's folder `git/checkouts/REPOSITORY/COMMIT`. A project must not refer to this
/// folder, because cargo deletes it eventually.
fn commit_in_cargo_cache(folder: &Path) -> Option<&str> {
    folder.parent()?.parent().filter(|checkouts| checkouts.ends_with("git/checkouts"))?;
    folder.file_name()?.to_str()
}

/// Returns the URL and the commit that `cargo install` has recorded beside the program's `bin` folder.
fn recorded_repository(program: &Path, short_commit: &str) -> Option<(String, String)> {
    let record = program.parent()?.with_file_name(".crates.toml");
    let record: toml::Table = fs::read_to_string(record).ok()?.parse().ok()?;
    // A key has the form `PACKAGE VERSION (git+URL?branch=NAME#COMMIT)`, and its query is optional.
    let prefix = format!("{PACKAGE} {VERSION} (git+");
    record.get("v1")?.as_table()?.keys().find_map(|key| {
        let (location, commit) = key.strip_prefix(&prefix)?.strip_suffix(')')?.rsplit_once('#')?;
        let url = location.split_once('?').map_or(location, |(url, _)| url);
        // The program may have been replaced since the record was written.
        commit.starts_with(short_commit).then(|| (without_credentials(url), commit.to_owned()))
    })
}

/// Removes the user and the password from an HTTP URL, because a project's manifest is shared with others.
fn without_credentials(url: &str) -> String {
    let Some((scheme @ ("http" | "https"), rest)) = url.split_once("://") else { return url.to_owned() };
    let authority = rest.split_once('/').map_or(rest, |(authority, _)| authority);
    format!("{scheme}://{}", &rest[authority.rfind('@').map_or(0, |at| at + 1)..])
}

#[cfg(test)]
mod tests {
    use super::*;

    const IN_GIT_CACHE: &str = "/home/ann/.cargo/git/checkouts/afdg-0f3c9a1e5b7d2468/1a2b3c4/cli";
    const COMMIT: &str = "1a2b3c4d5e6f708192a3b4c5d6e7f8091a2b3c4d";

    /// Returns the dependency on `afdg-agent`, or the error, of a program that cargo has recorded with `origin`.
    fn dependency(crate_folder: &str, origin: Option<&str>) -> Result<String, String> {
        let root = tempfile::tempdir().unwrap();
        if let Some(origin) = origin {
            let other = format!("\"aaa 1.0.0 (git+https://example.com/aaa#{COMMIT})\" = [\"aaa\"]");
            let record = format!("[v1]\n{other}\n\"afdg-cli {VERSION} ({origin})\" = [\"afdg\"]\n");
            fs::write(root.path().join(".crates.toml"), record).unwrap();
        }
        source(Path::new(crate_folder), Some(&root.path().join("bin/afdg")))
            .map(|source| source.dependency("agent"))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_git_installation_refers_to_its_url_and_commit() {
        for (recorded, url) in [
            ("file:///srv/afdg.git", "file:///srv/afdg.git"),
            ("https://example.com/@ann/afdg?tag=v1", "https://example.com/@ann/afdg"),
            ("https://ann:secret@example.com/afdg", "https://example.com/afdg"),
            ("ssh://git@example.com/afdg", "ssh://git@example.com/afdg"),
        ] {
            let found = dependency(IN_GIT_CACHE, Some(&format!("git+{recorded}#{COMMIT}")));
            assert_eq!(found, Ok(format!(r#"{{ git = "{url}", rev = "{COMMIT}" }}"#)));
        }
    }

    #[test]
    fn a_git_installation_without_its_record_asks_for_the_url() {
        for origin in [None, Some("git+https://example.com/afdg#ffffffff"), Some("path+file:///afdg/cli")] {
            let error = dependency(IN_GIT_CACHE, origin).unwrap_err();
            assert!(error.contains("--git URL --rev 1a2b3c4"), "{error}");
        }
    }

    #[test]
    fn a_packaged_program_refers_to_its_version() {
        let folder = format!("/home/ann/.cargo/registry/src/index.crates.io-1949cf8c/afdg-cli-{VERSION}");
        assert_eq!(dependency(&folder, None), Ok(format!("\"={VERSION}\"")));
    }

    #[test]
    fn a_program_whose_folder_is_gone_asks_for_the_source() {
        let error = dependency("/no/such/afdg/cli", None).unwrap_err();
        assert!(error.contains("--path DIR or --git URL"), "{error}");
    }
}
