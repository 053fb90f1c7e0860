//! Writes all files of a project, or none.

use crate::failure::usage;
use anyhow::Context;
use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

/// Writes `files` into a folder that is new, or empty except for `.git`.
///
/// The files are written in place: renaming a complete folder would replace the working directory of the user's shell.
pub(super) fn create(folder: &Path, files: &[(impl AsRef<Path>, impl AsRef<[u8]>)]) -> anyhow::Result<()> {
    let shown = folder.display();
    let is_content = |entry: io::Result<fs::DirEntry>| !entry.is_ok_and(|entry| entry.file_name() == ".git");
    match fs::read_dir(folder).map(|mut entries| entries.any(is_content)) {
        Ok(false) => {}
        Ok(true) => return usage(format!("the folder {shown} is not empty: choose a new or empty one")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return usage(format!("{shown} can't be the project's folder: {error}")),
    }
    let mut created = Vec::new();
    let written = files.iter().try_for_each(|(path, content)| {
        let path = folder.join(path);
        write(&path, content.as_ref(), &mut created)
            .with_context(|| format!("can't write {}", path.display()))
    });
    if written.is_err() {
        for path in created.iter().rev() {
            // The first error is the one to report.
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
    }
    written
}

/// Creates a file and its missing folders, and appends their paths to `created`.
fn write(path: &Path, content: &[u8], created: &mut Vec<PathBuf>) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing: Vec<_> = path.ancestors().skip(1).take_while(|folder| !folder.exists()).collect();
    for folder in missing.into_iter().rev() {
        fs::create_dir(folder)?;
        created.push(folder.to_owned());
    }
    let mut file = fs::File::create_new(&path)?;
    created.push(path);
    file.write_all(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_leaves_nothing_behind() {
        let root = tempfile::tempdir().unwrap();
        let files = ["src/a", "b", "b/below-a-file"].map(|path| (path, String::new()));
        for folder in [root.path(), &root.path().join("new/shop")] {
            create(folder, &files).unwrap_err();
            assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
        }
    }
}
