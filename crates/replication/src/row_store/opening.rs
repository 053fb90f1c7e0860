//! Opens a store, so that a damaged one stays as it is.
//!
//! sled changes its files when it opens them, and can erase damaged ones entirely. So the files are first examined without
//! sled. If that leaves a doubt, sled opens a copy first.

use super::{
    SledOptions, SledStore, StoreError,
    inventory::TreeVersions,
    redo::Redo,
    sled_files,
    sled_log::{self, MAIN_FILE, SledLog},
    sled_store::io_error,
    watermark::{self, Watermark},
};
use afdg_types::planted::{Bug, planted};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// Space that remains free beside a copy of the store, for the writes of its recovery.
const SPARE_BYTES: u64 = 16 << 20;

/// The result of examining a store's files before sled opens them.
#[derive(Debug, PartialEq)]
pub(super) enum Condition {
    Intact,
    /// A crash or damage may have caused this finding.
    Doubtful(String),
    /// Durable writes are missing.
    Older(String),
}

/// A copy of a store beside it. It is deleted when this value is dropped, or else at the next start.
struct Trial {
    options: SledOptions,
}

impl SledStore {
    /// Opens the store and completes the checkpoints that a crash has interrupted. Blocks.
    ///
    /// Returns [`StoreError::Unreadable`] if the content is damaged. Other errors (locked by another process,
    /// no space, no permission) say nothing about the content.
    pub fn open(options: &SledOptions) -> Result<SledStore, StoreError> {
        let folder = &options.folder;
        fs::create_dir_all(folder).map_err(io_error("make the folder", folder))?;
        let condition = examine(folder)?;
        let watermark = Watermark::read(folder)?.filter(|_| !Redo::is_of_earlier_version(folder));
        let known = watermark.map(|watermark| watermark.inventory.trees).unwrap_or_default();
        Trial::delete(folder)?;
        match condition {
            _ if planted(Bug::DamagedStoreOpened) => {}
            Condition::Intact => {}
            Condition::Older(reason) => {
                return Err(StoreError::Unreadable { folder: folder.clone(), reason });
            }
            Condition::Doubtful(finding) => match Trial::pass(options, &known) {
                Ok(_) => {
                    tracing::info!(folder = %folder.display(), finding, "a copy of the rows has passed the check")
                }
                Err(StoreError::Unreadable { reason, .. }) => {
                    let reason = format!("{finding}, and {reason}");
                    return Err(StoreError::Unreadable { folder: folder.clone(), reason });
                }
                // Such a finding is normal after a power failure, so a disk that is half full must not prevent the start.
                Err(error) => {
                    tracing::warn!(finding, %error, "can't check a copy of the rows; opening them in place")
                }
            },
        }
        Self::open_in_place(options, &known)
    }

    /// Like [`SledStore::open`], but replaces a damaged store. The new store is a copy if the damaged one holds a complete
    /// earlier state, which the log may bring up to date. Otherwise it is empty.
    ///
    /// The damaged store is renamed to `<name>.damaged-<n>` and never deleted. Returns its new path.
    pub fn open_or_reset(options: &SledOptions) -> Result<(SledStore, Option<PathBuf>), StoreError> {
        let reason = match Self::open(options) {
            Err(StoreError::Unreadable { reason, .. }) => reason,
            opened => return opened.map(|store| (store, None)),
        };
        let folder = &options.folder;
        let earlier = Trial::pass(options, &TreeVersions::new()).ok();
        let mut names = (0..u64::MAX).map(|number| beside(folder, &format!("damaged-{number}")));
        let aside = names.find(|aside| !aside.exists()).unwrap_or_else(|| beside(folder, "damaged"));
        tracing::warn!(folder = %folder.display(), aside = %aside.display(), reason, "set damaged checkpoints aside");
        fs::rename(folder, &aside).map_err(io_error("set aside", folder))?;
        if let Some(earlier) = &earlier {
            fs::rename(&earlier.options.folder, folder).map_err(io_error("replace", folder))?;
        }
        Ok((Self::open(options)?, Some(aside)))
    }
}

/// Reads the files of a store, and changes none of them.
pub(super) fn examine(store: &Path) -> Result<Condition, StoreError> {
    let (copy, folder) = sled_files::current(store)?;
    let path = folder.join(MAIN_FILE);
    let file = match fs::File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        opened => Some(opened.and_then(sled_files::lock).map_err(io_error("open", &folder))?),
    };
    // A copy replaces the database before the watermark names it.
    let watermark = Watermark::read(store)?.filter(|watermark| watermark.copy >= copy);
    let Some(file) = file.filter(|_| watermark.as_ref().is_none_or(|watermark| watermark.copy == copy))
    else {
        let missing = |_| Condition::Older("the file of its database is missing".into());
        return Ok(watermark.map_or(Condition::Intact, missing));
    };
    let judge = || {
        let log = SledLog::read(&folder, &file)?;
        let durable = log.stable.max(watermark.as_ref().map_or(0, |watermark| watermark.position));
        if log.end < durable {
            let end = log.end;
            return Ok(Condition::Older(format!(
                "its log ends at position {end}, but was durable up to {durable}"
            )));
        }
        let Some(watermark) = watermark else {
            return Ok(Condition::Doubtful("its database has no watermark yet".into()));
        };
        if sled_log::has_invalid_settings(&folder)? {
            return Ok(Condition::Older("its file of settings is invalid".into()));
        }
        Ok(match log.find_flaw()? {
            Some(flaw) => Condition::Doubtful(flaw.to_string()),
            None if log.may_lack_segments(&watermark)? => {
                Condition::Doubtful("its file may have lost segments".into())
            }
            None if sled_log::newest_snapshot(&folder)? < watermark.inventory.snapshot => {
                Condition::Doubtful("its table of pages is missing".into())
            }
            None if Redo::is_of_earlier_version(store) => {
                Condition::Doubtful("an earlier version may have written to it".into())
            }
            None => Condition::Intact,
        })
    };
    judge().map_err(io_error("read", &path))
}

impl Trial {
    /// Copies a store, and opens and closes the copy. Returns the copy if its trees are complete.
    fn pass(store: &SledOptions, known: &TreeVersions) -> Result<Self, StoreError> {
        let options = SledOptions { folder: Self::folder(&store.folder), ..store.clone() };
        let trial = Self { options };
        let copy = || {
            let space = rustix::fs::statvfs(&store.folder)?;
            if space.f_bavail.saturating_mul(space.f_frsize) < size(&store.folder)? + SPARE_BYTES {
                return Err(io::ErrorKind::StorageFull.into());
            }
            copy_folder(&store.folder, &trial.options.folder)
        };
        copy().map_err(io_error("copy", &store.folder))?;
        SledStore::open_in_place(&trial.options, known)?;
        Ok(trial)
    }

    fn folder(store: &Path) -> PathBuf {
        beside(store, "trial")
    }

    fn delete(store: &Path) -> Result<(), StoreError> {
        let folder = Self::folder(store);
        if folder.exists() { sled_files::delete_store(&folder) } else { Ok(()) }
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        let folder = &self.options.folder;
        if let Some(error) = folder.exists().then(|| sled_files::delete_store(folder).err()).flatten() {
            tracing::warn!(%error, "can't delete a copy of the rows");
        }
    }
}

/// Returns the path `<folder>.<suffix>`.
fn beside(folder: &Path, suffix: &str) -> PathBuf {
    let mut name = folder.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{suffix}"));
    folder.with_file_name(name)
}

fn size(path: &Path) -> io::Result<u64> {
    let metadata = fs::metadata(path)?;
    if metadata.is_dir() {
        fs::read_dir(path)?.map(|entry| size(&entry?.path())).sum()
    } else {
        Ok(metadata.len())
    }
}

/// Copies everything but the watermark.
fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copied = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &copied)?;
        } else if entry.file_name() != watermark::FILE {
            fs::copy(entry.path(), copied)?;
        }
    }
    Ok(())
}
