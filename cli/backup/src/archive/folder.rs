//! The files of an export in a folder.
//!
//! A file is written as `.NAME.RANDOM.tmp`, synced, and renamed unless `NAME` exists. `object_store` is not used,
//! because it hides the temporary files that crashes leave, and can't remove them.

use super::{ArchiveError, Object, file_name, start_of};
use bytes::Bytes;
use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, ErrorKind, Write},
    ops::Range,
    os::unix::fs::{DirBuilderExt, FileExt, PermissionsExt},
    path::{Path, PathBuf},
};

pub(super) struct Folder {
    root: PathBuf,
}

impl Folder {
    /// Creates the folder if it is missing. Only its owner can then read it.
    pub fn new(root: PathBuf) -> Result<Self, ArchiveError> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&root);
        created.and_then(|()| root.canonicalize()).map(|root| Self { root }).map_err(|error| {
            ArchiveError::Invalid(format!("the folder '{}' can't be created: {error}", root.display()))
        })
    }

    /// Returns `false` if the file exists.
    pub async fn create(&self, name: &str, content: Bytes) -> Result<bool, ArchiveError> {
        self.run(name, move |path| {
            let (Some(folder), Some(name)) = (path.parent(), path.file_name().and_then(|name| name.to_str()))
            else {
                return Err(ErrorKind::InvalidInput.into());
            };
            // Also if the folder exists: its creator may have crashed before syncing.
            if start_of(name).is_none_or(|start| start == 0) {
                create_durably(folder)?;
            }
            let mut file = tempfile::Builder::new()
                .prefix(&format!(".{name}."))
                .suffix(".tmp")
                .permissions(Permissions::from_mode(0o666))
                .tempfile_in(folder)?;
            file.write_all(&content)?;
            file.as_file().sync_all()?;
            let is_new = match file.persist_noclobber(path) {
                Ok(_) => true,
                // The winner may also have removed the temporary file.
                Err(_) if path.exists() => false,
                Err(failure) => return Err(failure.error),
            };
            File::open(folder)?.sync_all()?;
            Ok(is_new)
        })
        .await
    }

    pub async fn get(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        self.run(name, |path| Ok(unless_missing(fs::read(path))?.map(Bytes::from))).await
    }

    pub async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, ArchiveError> {
        self.run(name, move |path| {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            File::open(path)?.read_exact_at(&mut bytes, range.start)?;
            Ok(bytes.into())
        })
        .await
    }

    /// Finds the file with the highest start, by names alone. Removes temporary files that can't get their name anymore.
    pub async fn last_object(&self, folder: &str) -> Result<Option<Object>, ArchiveError> {
        self.run(folder, |folder| {
            let (mut last, mut temporary) = (None, Vec::new());
            for entry in unless_missing(fs::read_dir(folder))?.into_iter().flatten() {
                let Ok(name) = entry?.file_name().into_string() else { continue };
                last = last.max(start_of(&name));
                temporary.extend(start_of_temporary(&name).map(|start| (start, name)));
            }
            let Some(start) = last else { return Ok(None) };
            for (_, name) in temporary.into_iter().filter(|(intended, _)| *intended <= start) {
                unless_missing(fs::remove_file(folder.join(name)))?;
            }
            Ok(Some(Object { start, bytes: fs::metadata(folder.join(file_name(start)))?.len() }))
        })
        .await
    }

    async fn run<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ArchiveError> {
        let path = self.root.join(name);
        let result = tokio::task::spawn_blocking(move || work(&path)).await;
        result.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(|error| {
            let why = format!("{}: {error}", self.root.join(name).display());
            match error.kind() {
                // A missing folder has been removed with the export's state. A restart begins again.
                ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::NotFound => {
                    ArchiveError::Denied(why)
                }
                _ => ArchiveError::Unavailable(why),
            }
        })
    }
}

/// Creates the folder of a topic or partition, and syncs the folders that name it and the location.
fn create_durably(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    for parent in folder.ancestors().skip(1).take(2) {
        match File::open(parent) {
            // The location's own parent need not be readable.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            opened => opened?.sync_all().or_else(unless_read_only)?,
        }
    }
    Ok(())
}

/// The location may be a mount point in a file system that can't be synced, such as a container's image.
fn unless_read_only(error: io::Error) -> io::Result<()> {
    if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::ReadOnlyFilesystem) {
        Ok(())
    } else {
        Err(error)
    }
}

fn start_of_temporary(name: &str) -> Option<u64> {
    start_of(name.strip_prefix('.')?.strip_suffix(".tmp")?.rsplit_once('.')?.0)
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
