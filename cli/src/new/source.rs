//! The place from which a project gets AFDG's crates.

use crate::failure::usage;
use clap::Args;
use std::{
    fmt,
    path::{Path, PathBuf},
};

#[derive(Args, Debug)]
pub(super) struct SourceArgs {
    /// Folder with AFDG's source [default: where this program was built]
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
}

impl SourceArgs {
    pub(super) fn resolve(self) -> anyhow::Result<Source> {
        if let Some(url) = self.git {
            if !url.contains("://") {
                return usage(format!(
                    "--git {url} is not a URL: write https://HOST/PATH or ssh://git@HOST/PATH"
                ));
            }
            return Ok(Source::Git { url: quotable(url)?, rev: self.rev.map(quotable).transpose()? });
        }
        let built_in = Path::new(env!("CARGO_MANIFEST_DIR"));
        let folder = self.path.as_deref().or(built_in.parent()).unwrap_or(built_in);
        if !folder.join("agent/build/Cargo.toml").is_file() {
            return usage(format!(
                "AFDG's source is not in {}: name it with --path DIR or --git URL",
                folder.display()
            ));
        }
        quotable(folder.canonicalize()?.to_string_lossy().into_owned()).map(Source::Path)
    }
}

fn quotable(text: String) -> anyhow::Result<String> {
    match text.chars().find(|c| c.is_control() || "\"'\\${\u{fffd}".contains(*c)) {
        Some(c) => usage(format!("a project can't refer to {text:?}: use a location without {c:?}")),
        None => Ok(text),
    }
}

impl Source {
    /// Returns the TOML value of a dependency on the crate in this folder of AFDG's source.
    pub(super) fn dependency(&self, folder: &str) -> String {
        match self {
            Self::Path(root) => format!(r#"{{ path = "{root}/{folder}" }}"#),
            Self::Git { url, rev: None } => format!(r#"{{ git = "{url}" }}"#),
            Self::Git { url, rev: Some(rev) } => format!(r#"{{ git = "{url}", rev = "{rev}" }}"#),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Path(location) | Self::Git { url: location, .. }) = self;
        f.write_str(location)
    }
}
