//! Notices changes of source files by polling. Polling needs no support by the file system, so it also works in
//! containers' volumes, and an editor that replaces a file loses no watch.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ffi::OsStr,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

const EXTENSIONS: [&str; 8] = ["py", "ts", "js", "mjs", "mts", "cjs", "cts", "proto"];
const SKIPPED_FOLDERS: [&str; 3] = ["node_modules", "__pycache__", "site-packages"];
/// A folder with one of these entries is a virtual environment, a conda environment or a cache, such as cargo's.
const SKIPPING_ENTRIES: [&str; 3] = ["pyvenv.cfg", "conda-meta", "CACHEDIR.TAG"];
/// Maximum number of folder entries that one scan reads. The scan is breadth-first, so it omits the deepest ones.
const ENTRIES_MAX: usize = 20_000;
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The pause after a scan is this many times as long as the scan, so that large folders cost 5 % of a core.
const PAUSE_PER_SCAN: u32 = 20;
const SCAN_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Editors save in several steps, and formatters change many files. A change is reported after this time without another.
const QUIET: Duration = Duration::from_millis(25);
const QUIET_TRIES_MAX: usize = 20;

/// The source files of a project, as they were last seen.
pub(super) struct Sources {
    project: Arc<Project>,
    seen: Scan,
}

impl Sources {
    /// Watches `files`, their folders and the folder `proto`, except for the grid's `data` folder.
    pub(super) fn new(files: &[PathBuf], proto: &Path, data: Option<&Path>) -> Self {
        let files: Vec<_> = files.iter().map(|file| absolute(file)).collect();
        let folders = files.iter().filter_map(|file| file.parent()).map(Path::to_owned);
        let folders = folders.chain([absolute(proto)]).collect();
        let project = Project { files, folders, data: data.map(absolute), entries_max: ENTRIES_MAX };
        Self { seen: project.scan(), project: Arc::new(project) }
    }

    /// Returns `false` if the folders are too large for all of their files to be watched.
    pub(super) fn is_complete(&self) -> bool {
        self.seen.is_complete
    }

    /// Waits until files have been changed, added or removed, and returns them.
    pub(super) async fn changed(&mut self) -> Vec<PathBuf> {
        let mut paused = Duration::ZERO;
        loop {
            tokio::time::sleep(POLL_EVERY).await;
            paused += POLL_EVERY;
            let is_due = paused >= SCAN_PAUSE_MAX.min(self.seen.took * PAUSE_PER_SCAN);
            // The files of the command line are checked each time, even in a huge folder.
            if !is_due && self.project.files.iter().all(|file| self.seen.is_current(file)) {
                continue;
            }
            paused = Duration::ZERO;
            let scan = self.scan_until_quiet().await;
            let changed = scan.changes_since(&self.seen);
            self.seen = scan;
            if !changed.is_empty() {
                return changed;
            }
        }
    }

    /// Takes note of a file that this program has written, so that it is not reported.
    pub(super) fn accept(&mut self, file: &Path) {
        let file = absolute(file);
        self.seen.stamps.extend(Stamp::of(&file).map(|stamp| (file, stamp)));
    }

    async fn scan_until_quiet(&self) -> Scan {
        let mut scan = self.scan().await;
        let mut is_changing = !scan.changes_since(&self.seen).is_empty();
        for _ in 0..QUIET_TRIES_MAX {
            if !is_changing {
                break;
            }
            tokio::time::sleep(QUIET).await;
            let next = self.scan().await;
            is_changing = !next.changes_since(&scan).is_empty();
            scan = next;
        }
        scan
    }

    async fn scan(&self) -> Scan {
        let project = Arc::clone(&self.project);
        // Fails only if the runtime shuts down.
        tokio::task::spawn_blocking(move || project.scan()).await.unwrap_or_else(|_| self.seen.clone())
    }
}

/// The places that are watched. All paths are absolute.
struct Project {
    files: Vec<PathBuf>,
    folders: BTreeSet<PathBuf>,
    data: Option<PathBuf>,
    entries_max: usize,
}

impl Project {
    /// Omits what can't be read. Does not follow links to folders, which can form cycles.
    fn scan(&self) -> Scan {
        let started = Instant::now();
        let (mut files, mut entries_left) = (self.files.clone(), self.entries_max);
        let mut folders: VecDeque<_> = self.folders.iter().cloned().collect();
        while let Some(folder) = folders.pop_front().filter(|_| entries_left > 0) {
            if !self.folders.contains(&folder) && self.skips(&folder) {
                continue;
            }
            for entry in fs::read_dir(&folder).into_iter().flatten().flatten().take(entries_left) {
                entries_left -= 1;
                let name = entry.file_name();
                if name.as_encoded_bytes().starts_with(b".") {
                    continue;
                }
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    folders.extend(Some(entry.path()).filter(|inner| !self.folders.contains(inner)));
                } else if is_one_of(Path::new(&name).extension(), &EXTENSIONS) {
                    files.push(entry.path());
                }
            }
        }
        let stamps =
            files.into_iter().filter_map(|file| Stamp::of(&file).map(|stamp| (file, stamp))).collect();
        Scan { stamps, is_complete: entries_left > 0, took: started.elapsed() }
    }

    fn skips(&self, folder: &Path) -> bool {
        is_one_of(folder.file_name(), &SKIPPED_FOLDERS)
            || self.data.as_deref() == Some(folder)
            || SKIPPING_ENTRIES.iter().any(|entry| folder.join(entry).exists())
    }
}

#[derive(Clone)]
struct Scan {
    stamps: BTreeMap<PathBuf, Stamp>,
    /// No entry was omitted because of the limit.
    is_complete: bool,
    took: Duration,
}

impl Scan {
    fn is_current(&self, file: &Path) -> bool {
        self.stamps.get(file) == Stamp::of(file).as_ref()
    }

    /// A file that an incomplete scan lacks may still exist, so it counts as neither added nor removed.
    fn changes_since(&self, earlier: &Self) -> Vec<PathBuf> {
        let changed = self.stamps.iter().filter(|(file, stamp)| {
            earlier.stamps.get(*file).map_or(earlier.is_complete, |earlier| earlier != *stamp)
        });
        let removed =
            earlier.stamps.iter().filter(|(file, _)| self.is_complete && !self.stamps.contains_key(*file));
        changed.chain(removed).map(|(file, _)| file.clone()).collect()
    }
}

/// Identifies a version of a file. A replaced file may keep its time and size, but not its inode.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stamp {
    modified: Option<SystemTime>,
    bytes: u64,
    inode: u64,
}

impl Stamp {
    fn of(file: &Path) -> Option<Self> {
        let found = fs::metadata(file).ok()?;
        Some(Self { modified: found.modified().ok(), bytes: found.len(), inode: found.ino() })
    }
}

fn is_one_of(name: Option<&OsStr>, names: &[&str]) -> bool {
    name.and_then(OsStr::to_str).is_some_and(|name| names.contains(&name))
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(folder: &Path, name: &str, text: &str) -> PathBuf {
        let file = folder.join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, text).unwrap();
        file
    }

    fn watch(folder: &Path) -> Sources {
        Sources::new(&[write(folder, "app.py", "1")], &folder.join("proto"), Some(&folder.join("grid")))
    }

    #[tokio::test]
    async fn only_the_authors_sources_are_reported() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path();
        let mut sources = watch(folder);
        for ignored in [
            "notes.txt",
            ".#app.py",
            ".git/hook.py",
            "node_modules/zod/index.js",
            "lib/__pycache__/a.py",
            "env/pyvenv.cfg",
            "env/bin/tool.py",
            "grid/a.py",
        ] {
            write(folder, ignored, "");
        }
        std::os::unix::fs::symlink(folder, folder.join("cycle")).unwrap();
        sources.accept(&write(folder, "proto/a/v1/generated.proto", ""));
        let added = [write(folder, "lib/prices.ts", ""), write(folder, "proto/own.proto", "")];
        assert_eq!(sources.changed().await, added);

        fs::remove_file(&added[0]).unwrap();
        assert_eq!(sources.changed().await, added[..1]);
    }

    #[tokio::test]
    async fn a_file_that_is_replaced_by_one_with_the_same_time_and_size_has_changed() {
        let temporary = tempfile::tempdir().unwrap();
        let mut sources = watch(temporary.path());
        let (file, new) = (temporary.path().join("app.py"), write(temporary.path(), "app.py.tmp", "2"));
        let modified = fs::metadata(&file).unwrap().modified().unwrap();
        fs::File::options().write(true).open(&new).unwrap().set_modified(modified).unwrap();
        fs::rename(new, &file).unwrap();
        assert_eq!(sources.changed().await, [file]);
    }

    #[test]
    fn a_huge_folder_is_read_in_part_and_its_named_file_is_still_watched() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path();
        let add =
            |numbers: std::ops::Range<u32>| numbers.for_each(|n| drop(write(folder, &format!("{n}.py"), "")));
        add(0..30);
        let files = vec![write(folder, "app.py", "1")];
        let project = Project { files, folders: [folder.to_owned()].into(), data: None, entries_max: 5 };
        let first = project.scan();
        assert!(!first.is_complete && first.stamps.len() <= 6);

        add(30..90);
        let file = write(folder, "app.py", "22");
        assert_eq!(project.scan().changes_since(&first), [file]);
    }
}
