//! The file in which a user's contexts are stored.

use crate::{environment, failure::usage};
use afdg_runtime::read_text;
use anyhow::Context as _;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs::{DirBuilder, File},
    io::{self, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

/// Unknown keys are errors: a misspelt `tls` must not lead to a connection without TLS.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Contexts {
    pub current: Option<String>,
    #[serde(rename = "context")]
    pub by_name: BTreeMap<String, Context>,
}

/// The address of a grid, and the credentials for it.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    pub endpoint: String,
    pub tls: Option<PathBuf>,
    pub token_file: Option<PathBuf>,
}

impl Contexts {
    /// Reads the file. A user without the file, or without a home folder, has no contexts.
    pub fn load() -> anyhow::Result<Self> {
        let Some(path) = path() else { return Ok(Self::default()) };
        let text = match File::open(&path).and_then(read_text) {
            Ok(text) => text,
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                String::new()
            }
            Err(error) => return usage(format!("can't read {}: {error}", path.display())),
        };
        // The parser's own text quotes the line, into which someone may have pasted a token.
        toml::from_str(&text).or_else(|error| {
            let line =
                error.span().and_then(|span| text.get(..span.start)).unwrap_or_default().split('\n').count();
            usage(format!("{}:{line}: {}; correct or delete the file", path.display(), error.message()))
        })
    }

    /// Changes the file. Concurrent changes are serialized, and readers never see a partial file.
    pub fn update(change: impl FnOnce(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let Some(path) = path() else { return usage("can't store contexts; set HOME or XDG_CONFIG_HOME") };
        // Keeps a symbolic link by replacing its target.
        let path = path.canonicalize().unwrap_or(path);
        let folder = path.parent().unwrap_or(&path);
        let failed = || format!("can't write {}", path.display());
        let _lock = lock(folder).with_context(failed)?;
        let mut contexts = Self::load()?;
        change(&mut contexts)?;
        contexts.write(folder, &path).with_context(failed)
    }

    pub fn named(&self, name: &str) -> anyhow::Result<&Context> {
        match self.by_name.get(name) {
            Some(context) => Ok(context),
            None => usage(format!("there is no context '{name}'; see 'afdg context list'")),
        }
    }

    fn write(&self, folder: &Path, path: &Path) -> anyhow::Result<()> {
        // Only its owner has access to a temporary file.
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(toml::to_string(self)?.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    }
}

fn path() -> Option<PathBuf> {
    let folder = |name| std::env::var_os(name).map(PathBuf::from).filter(|folder| folder.is_absolute());
    let config =
        folder(environment::CONFIG_HOME).or_else(|| Some(folder(environment::HOME)?.join(".config")))?;
    Some(config.join("afdg/contexts.toml"))
}

fn lock(folder: &Path) -> io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let lock = File::create(folder.join(".contexts.lock"))?;
    flock(&lock, FlockOperation::LockExclusive)?;
    Ok(lock)
}
