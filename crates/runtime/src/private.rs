//! Keeps stored data from the machine's other users.

use rustix::{fs::Mode, process::umask};
use std::{fs, io, os::unix::fs::PermissionsExt, path::Path};

/// The permissions of the group and of all others.
const OTHERS: u32 = 0o077;

/// From now on, only the owner can use the files and folders that this process and its children create.
pub fn create_only_private_files() {
    umask(Mode::RWXG | Mode::RWXO);
}

/// Creates a folder that only its owner can use, and that is removed when the result is dropped.
pub fn temporary_folder(prefix: &str) -> io::Result<tempfile::TempDir> {
    tempfile::Builder::new().prefix(prefix).permissions(fs::Permissions::from_mode(0o700)).tempdir()
}

/// Lets only the owner use a folder and all that it contains. Does nothing if the folder is missing or private already.
///
/// Skips what this user may not change, such as the root of a Kubernetes volume, but not its content. Follows no links
/// within the folder.
pub fn make_private(folder: &Path) -> io::Result<()> {
    unless_foreign(fs::metadata(folder).and_then(|metadata| restrict(folder, &metadata)))
}

fn restrict(path: &Path, metadata: &fs::Metadata) -> io::Result<()> {
    let mode = metadata.permissions().mode();
    if metadata.is_symlink() || mode & OTHERS == 0 {
        return Ok(());
    }
    // The folder comes last, so that the next call completes an interrupted one.
    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            unless_foreign(entry.and_then(|entry| restrict(&entry.path(), &entry.metadata()?)))?;
        }
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode & !OTHERS))
}

/// Ignores the errors for a file that is gone, belongs to another user, or is on a file system without permissions.
fn unless_foreign(result: io::Result<()>) -> io::Result<()> {
    use io::ErrorKind::{NotFound, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    match result {
        Err(error)
            if matches!(error.kind(), NotFound | PermissionDenied | ReadOnlyFilesystem | Unsupported) =>
        {
            Ok(())
        }
        result => result,
    }
}
