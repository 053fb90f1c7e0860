//! Creates folders whose names survive a power failure.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path};

/// Creates `folder` and its missing parents. Calls `sync` for each folder in which a name may not be durable.
///
/// A process can be killed after it has created a folder, and before it has synced the parent. Another thread may be at
/// that point too. Each name is synced before the next one is created, so only the innermost existing one is in doubt.
pub(crate) fn create(folder: &Path, mut sync: impl FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    let folder = std::path::absolute(folder)?;
    let missing: Vec<&Path> = folder.ancestors().take_while(|part| !part.exists()).collect();
    if let Some(existing) = folder.ancestors().nth(missing.len()) {
        sync_existing(&existing.canonicalize()?, &mut sync)?;
    }
    for new in missing.into_iter().rev() {
        fs::create_dir_all(new)?;
        new.parent().map_or(Ok(()), &mut sync)?;
    }
    // Fails if a file has the name.
    fs::create_dir_all(&folder)
}

/// Syncs the name of an existing folder, unless an administrator has provided the folder: as a mount point, or within
/// one that this user can't read.
fn sync_existing(folder: &Path, sync: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let Some(parent) = folder.parent() else { return Ok(()) };
    if fs::metadata(parent)?.dev() != fs::metadata(folder)?.dev() {
        return Ok(());
    }
    match sync(parent) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{collections::BTreeSet, path::PathBuf};

    #[test]
    fn all_names_are_durable_after_an_interrupted_attempt() {
        for syncs_before_the_kill in 0..5 {
            let temporary = tempfile::tempdir().unwrap();
            let root = temporary.path().canonicalize().unwrap();
            let mut durable = BTreeSet::<PathBuf>::new();
            let mut attempt = |mut syncs_left: usize| {
                create(&root.join("a/b/c"), |folder| {
                    syncs_left = syncs_left.checked_sub(1).ok_or_else(|| io::Error::other("killed"))?;
                    durable.extend(fs::read_dir(folder)?.flatten().map(|entry| entry.path()));
                    Ok(())
                })
            };
            let _ = attempt(syncs_before_the_kill);
            attempt(usize::MAX).unwrap();
            for name in ["a", "a/b", "a/b/c"] {
                assert!(durable.contains(&root.join(name)), "{name}, after {syncs_before_the_kill} syncs");
            }
        }
    }

    #[test]
    fn only_the_parent_of_an_existing_folder_may_be_unreadable() {
        let root = tempfile::tempdir().unwrap();
        let failing = |kind: io::ErrorKind| move |_: &Path| Err(kind.into());
        create(root.path(), failing(io::ErrorKind::PermissionDenied)).unwrap();
        create(&root.path().join("new"), failing(io::ErrorKind::PermissionDenied)).unwrap_err();
        create(&root.path().join("new"), failing(io::ErrorKind::StorageFull)).unwrap_err();
        // A mount point.
        create(Path::new("/dev"), failing(io::ErrorKind::InvalidInput)).unwrap();
    }

    #[test]
    fn a_file_is_no_folder() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(create(file.path(), |_| Ok(())).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(
            create(&file.path().join("a"), |_| Ok(())).unwrap_err().kind(),
            io::ErrorKind::NotADirectory
        );
    }
}
