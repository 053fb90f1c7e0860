//! The place from which a project gets AFDG's crates.

use super::installation;
use crate::failure::usage;
use clap::Args;
use std::{
    env, fmt,
    path::{Path, PathBuf},
};

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Args, Debug)]
pub(super) struct SourceArgs {
    /// Folder with AFDG's source [default: the source from which this program was installed]
    #[arg(long, value_name = "DIR", conflicts_with_all = ["git", "rev"])]
    path: Option<PathBuf>,
    /// Git repository with AFDG's source
    #[arg(long, value_name = "URL")]
    git: Option<String>,
    /// Commit or tag in that repository [default: its latest commit]
    #[arg(long, requires = "git")]
    rev: Option<String>,
}

/// The texts need no escaping between double quotes.
pub(super) enum Source {
    /// An absolute path, so that the project can be moved.
    Path(String),
    Git {
        url: String,
        rev: Option<String>,
    },
    /// The packaged crates with this program's version.
    Registry,
}

impl SourceArgs {
    pub(super) fn resolve(self) -> anyhow::Result<Source> {
        if let Some(url) = self.git {
            if !url.contains("://") {
                return usage(format!(
                    "--git {url} is not a URL: write https://HOST/PATH or ssh://git@HOST/PATH"
                ));
            }
            return Source::git(url, self.rev);
        }
        match self.path {
            Some(folder) => Source::in_folder(&folder),
            None => installation::source(
                Path::new(env!("CARGO_MANIFEST_DIR")),
                env::current_exe().ok().as_deref(),
            ),
        }
    }
}

fn quotable(text: String) -> anyhow::Result<String> {
    match text.chars().find(|c| c.is_control() || "\"'\\${\u{fffd}".contains(*c)) {
        Some(c) => usage(format!("a project can't refer to {text:?}: use a location without {c:?}")),
        None => Ok(text),
    }
}

impl Source {
    pub(super) fn in_folder(folder: &Path) -> anyhow::Result<Self> {
        if !folder.join("agent/build/Cargo.toml").is_file() {
            return usage(format!(
                "AFDG's source is not in {}: name it with --path DIR or --git URL",
                folder.display()
            ));
        }
        quotable(folder.canonicalize()?.to_string_lossy().into_owned()).map(Self::Path)
    }

    pub(super) fn git(url: String, rev: Option<String>) -> anyhow::Result<Self> {
        Ok(Self::Git { url: quotable(url)?, rev: rev.map(quotable).transpose()? })
    }

    /// Returns the TOML value of a dependency on the crate in this folder of AFDG's source.
    pub(super) fn dependency(&self, folder: &str) -> String {
        match self {
            Self::Path(root) => format!(r#"{{ path = "{root}/{folder}" }}"#),
            Self::Registry => format!(r#""={VERSION}""#),
            Self::Git { url, rev: None } => format!(r#"{{ git = "{url}" }}"#),
            Self::Git { url, rev: Some(rev) } => format!(r#"{{ git = "{url}", rev = "{rev}" }}"#),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(location) | Self::Git { url: location, .. } => f.write_str(location),
            Self::Registry => write!(f, "crates.io, in version {VERSION}"),
        }
    }
}
