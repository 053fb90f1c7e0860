//! The possible contents of a disk after a power failure, derived from a recording (`recorder.c`).
//!
//! The model guarantees no more than POSIX does. A write to a file is durable once a sync that began after it
//! has ended. Until then, each write may be complete, missing, or torn into sectors, independently of all
//! others. A name in a folder is durable once the folder has been synced. Until then, the folder's changes
//! survive up to some point in their order, as with a journaling file system.

mod images;

pub use images::{Loss, Losses};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use std::{collections::BTreeMap, fs, os::unix::fs::MetadataExt, path::Path, sync::Arc};

/// Largest write in the middle of a file: one of sled's segments.
const WRITE_BYTES_MAX: usize = 512 * 1024;

/// The kinds of records, as in `recorder.c`.
const CREATED: u8 = 1;
const FOLDER: u8 = 2;
const WRITTEN: u8 = 3;
const CUT: u8 = 4;
const SYNC_BEGINS: u8 = 5;
const SYNCED: u8 = 6;
const RENAMED: u8 = 7;
const REMOVED: u8 = 8;

/// The index of a node in [`Disk::nodes`].
type Id = usize;
/// Changes to the names in a folder. `None` removes a name.
type Names = Vec<(String, Option<Id>)>;

#[derive(Clone, Debug)]
enum Node {
    File(File),
    Folder(Folder),
}

#[derive(Clone, Debug, Default)]
struct File {
    /// The content that syncs have made durable.
    durable: Arc<Vec<u8>>,
    /// Changes that are not durable yet, each with the number of its record.
    unsynced: Vec<(u64, Change)>,
}

#[derive(Clone, Debug)]
enum Change {
    Write { at: usize, bytes: Bytes },
    Cut { length: usize },
}

#[derive(Clone, Debug, Default)]
struct Folder {
    /// The names that the servers see.
    now: BTreeMap<String, Id>,
    /// The names that syncs have made durable.
    durable: BTreeMap<String, Id>,
    /// Changes that are not durable yet, each with the number of its record.
    unsynced: Vec<(u64, Names)>,
}

/// A model of a disk. Contains the files and folders in a root folder whose names `is_included` accepts, with
/// everything below them.
#[derive(Clone, Debug)]
pub struct Disk {
    nodes: Vec<Node>,
    /// Contains only the latest node of each inode, because the file system reuses inode numbers.
    by_inode: BTreeMap<u64, Id>,
    /// For each sync in progress, the number of the record that began it.
    syncs: BTreeMap<u64, u64>,
    /// Number of records that were replayed.
    records: u64,
    is_included: fn(&str) -> bool,
    /// Ignores all syncs, as if the servers never synced.
    pub forgets_syncs: bool,
}

const ROOT: Id = 0;

impl Change {
    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Write { at, bytes } => {
                if content.len() < at + bytes.len() {
                    content.resize(at + bytes.len(), 0);
                }
                content[*at..at + bytes.len()].copy_from_slice(bytes);
            }
            Self::Cut { length } => content.resize(*length, 0),
        }
    }
}

impl Disk {
    /// Creates a disk with the current content of `folder`, all of it durable. `is_included` selects entries
    /// of `folder` by name.
    pub fn of(folder: &Path, is_included: fn(&str) -> bool) -> anyhow::Result<Disk> {
        let root = Node::Folder(Folder::default());
        let (by_inode, syncs) = Default::default();
        let mut disk =
            Disk { nodes: vec![root], by_inode, syncs, records: 0, is_included, forgets_syncs: false };
        disk.by_inode.insert(fs::metadata(folder)?.ino(), ROOT);
        disk.add_entries(folder, ROOT)?;
        Ok(disk)
    }

    /// Adds all files and folders below the real folder `path` to the modelled folder `folder`, as durable.
    fn add_entries(&mut self, path: &Path, folder: Id) -> anyhow::Result<()> {
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if folder == ROOT && !(self.is_included)(&entry.file_name().to_string_lossy()) {
                continue;
            }
            let is_folder = entry.file_type()?.is_dir();
            let node = if is_folder {
                Node::Folder(Folder::default())
            } else {
                Node::File(File { durable: fs::read(entry.path())?.into(), unsynced: Vec::new() })
            };
            let id = self.add(entry.metadata()?.ino(), node);
            let name = entry.file_name().to_string_lossy().into_owned();
            let Node::Folder(folder) = &mut self.nodes[folder] else {
                bail!("{} is not a folder", path.display())
            };
            folder.now.insert(name.clone(), id);
            folder.durable.insert(name, id);
            if is_folder {
                self.add_entries(&entry.path(), id)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, inode: u64, node: Node) -> Id {
        self.nodes.push(node);
        self.by_inode.insert(inode, self.nodes.len() - 1);
        self.nodes.len() - 1
    }

    /// Applies a recording, up to its last complete record.
    pub fn replay(&mut self, mut log: &[u8]) -> anyhow::Result<()> {
        while let Some((length, rest)) = log.split_first_chunk::<4>() {
            let length = u32::from_ne_bytes(*length) as usize;
            let Some((record, rest)) = rest.split_at_checked(length) else { break };
            log = rest;
            self.records += 1;
            self.apply_record(record).with_context(|| format!("record {}", self.records))?;
        }
        Ok(())
    }

    /// Applies one record. Its format and kinds are those of `recorder.c`.
    fn apply_record(&mut self, record: &[u8]) -> anyhow::Result<()> {
        let (kind, rest) = record.split_first().context("it is empty")?;
        let (inode, rest) = rest.split_first_chunk::<8>().context("it has no inode")?;
        let (number, body) = rest.split_first_chunk::<8>().context("it has no number")?;
        let (inode, number) = (u64::from_ne_bytes(*inode), u64::from_ne_bytes(*number));
        let text = || std::str::from_utf8(body).context("its path is not UTF-8");
        match *kind {
            CREATED => {
                let id = self.add(inode, Node::File(File::default()));
                self.set_name(text()?, Some(id))?;
            }
            FOLDER => {
                let id = self.add(inode, Node::Folder(Folder::default()));
                self.set_name(text()?, Some(id))?;
            }
            WRITTEN => self.change(
                inode,
                Change::Write { at: number.try_into()?, bytes: Bytes::copy_from_slice(body) },
            )?,
            CUT => self.change(inode, Change::Cut { length: number.try_into()? })?,
            SYNC_BEGINS => drop(self.syncs.insert(number, self.records)),
            SYNCED => {
                let began = self.syncs.remove(&number).context("the start of the sync is missing")?;
                if !self.forgets_syncs {
                    self.sync(inode, began)?;
                }
            }
            RENAMED => {
                let (from, to) = text()?.split_once('\0').context("it has only one path")?;
                let id = self.find(from)?;
                let ((from_folder, from), (to_folder, to)) = (self.split(from)?, self.split(to)?);
                if from_folder == to_folder {
                    self.change_names(from_folder, vec![(from, None), (to, Some(id))])?;
                } else {
                    self.change_names(to_folder, vec![(to, Some(id))])?;
                    self.change_names(from_folder, vec![(from, None)])?;
                }
            }
            REMOVED => self.set_name(text()?, None)?,
            kind => bail!("its kind {kind} is unknown"),
        }
        Ok(())
    }

    /// Returns the folder of a path, and the last name in the path.
    fn split(&self, path: &str) -> anyhow::Result<(Id, String)> {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        Ok((self.find(folder)?, name.to_owned()))
    }

    /// Returns the file or folder that a path currently names.
    fn find(&self, path: &str) -> anyhow::Result<Id> {
        path.split('/').filter(|name| !name.is_empty() && *name != ".").try_fold(ROOT, |at, name| {
            let Node::Folder(folder) = &self.nodes[at] else { bail!("{path}: a parent is not a folder") };
            folder.now.get(name).copied().with_context(|| format!("{path}: {name} does not exist"))
        })
    }

    /// Makes a path name `node`. `None` removes the name.
    fn set_name(&mut self, path: &str, node: Option<Id>) -> anyhow::Result<()> {
        let (folder, name) = self.split(path)?;
        self.change_names(folder, vec![(name, node)])
    }

    fn change_names(&mut self, folder: Id, names: Names) -> anyhow::Result<()> {
        let Node::Folder(folder) = &mut self.nodes[folder] else { bail!("a file is used as a folder") };
        set_names(&mut folder.now, &names);
        folder.unsynced.push((self.records, names));
        Ok(())
    }

    fn change(&mut self, inode: u64, change: Change) -> anyhow::Result<()> {
        let id = self.by_inode.get(&inode).context("the inode is unknown")?;
        let Node::File(file) = &mut self.nodes[*id] else { bail!("a folder is used as a file") };
        file.unsynced.push((self.records, change));
        Ok(())
    }

    /// Makes the changes of a file or folder durable that were recorded before record `began`.
    fn sync(&mut self, inode: u64, began: u64) -> anyhow::Result<()> {
        let id = self.by_inode.get(&inode).context("the inode is unknown")?;
        match &mut self.nodes[*id] {
            Node::File(file) => {
                let covered = file.unsynced.partition_point(|(number, _)| *number < began);
                for (_, change) in file.unsynced.drain(..covered) {
                    change.apply(Arc::make_mut(&mut file.durable));
                }
            }
            Node::Folder(folder) => {
                let covered = folder.unsynced.partition_point(|(number, _)| *number < began);
                for (_, names) in folder.unsynced.drain(..covered) {
                    set_names(&mut folder.durable, &names);
                }
            }
        }
        Ok(())
    }

    /// Continues with another process, after a kill. `folder` is a copy of the files, with all changes.
    pub fn continue_in(&mut self, folder: &Path) -> anyhow::Result<()> {
        self.syncs.clear();
        self.by_inode.clear();
        let mut left = vec![(ROOT, folder.to_owned())];
        while let Some((id, path)) = left.pop() {
            self.by_inode.insert(fs::metadata(&path)?.ino(), id);
            if let Node::Folder(folder) = &self.nodes[id] {
                left.extend(folder.now.iter().map(|(name, id)| (*id, path.join(name))));
            }
        }
        Ok(())
    }

    /// Checks that the recording is complete: without losses, it must lead to the files below `folder`. Each
    /// file may differ in one write, and each folder in one name.
    pub fn check_complete(&self, folder: &Path) -> anyhow::Result<()> {
        self.check_node(ROOT, folder)
    }

    fn check_node(&self, id: Id, path: &Path) -> anyhow::Result<()> {
        match &self.nodes[id] {
            Node::File(file) => {
                let mut content = file.durable.to_vec();
                file.unsynced.iter().for_each(|(_, change)| change.apply(&mut content));
                let real = fs::read(path).with_context(|| path.display().to_string())?;
                // A process may have been killed before it recorded its last write. The real file may also
                // have preallocated space at its end.
                let mut both = content.iter().zip(&real);
                let first = both.position(|(recorded, real)| recorded != real).unwrap_or(content.len());
                let last = content.iter().zip(&real).rposition(|(recorded, real)| recorded != real);
                let other = last.map_or(0, |last| last + 1 - first);
                ensure!(
                    other <= WRITE_BYTES_MAX && real.len() >= content.len(),
                    "{} has {} bytes, {} were recorded, and {other} from byte {first} on differ",
                    path.display(),
                    real.len(),
                    content.len(),
                );
            }
            Node::Folder(folder) => {
                let mut found = 0;
                for (name, id) in &folder.now {
                    if path.join(name).exists() {
                        self.check_node(*id, &path.join(name))?;
                        found += 1;
                    }
                }
                let count = fs::read_dir(path)?.count();
                // A process that was not halted may have ended before it recorded its last change of a name.
                let others = folder.now.len() + count - 2 * found;
                ensure!(
                    if id == ROOT { found == folder.now.len() } else { others <= 1 },
                    "{}: has {count} names, {} were recorded, and {found} of these exist",
                    path.display(),
                    folder.now.len()
                );
            }
        }
        Ok(())
    }
}

/// The place of a complete record in a recording.
pub struct Recorded {
    pub start: usize,
    pub end: usize,
    pub ends_sync: bool,
}

pub fn records(log: &[u8]) -> impl Iterator<Item = Recorded> {
    let record_at = |start: usize| {
        let (length, rest) = log[start..].split_first_chunk::<4>()?;
        let record = rest.get(..u32::from_ne_bytes(*length) as usize)?;
        Some(Recorded { start, end: start + 4 + record.len(), ends_sync: record.first() == Some(&SYNCED) })
    };
    std::iter::successors(record_at(0), move |previous| record_at(previous.end))
}

fn set_names(names: &mut BTreeMap<String, Id>, changes: &[(String, Option<Id>)]) {
    for (name, id) in changes {
        match id {
            Some(id) => names.insert(name.clone(), *id),
            None => names.remove(name),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(kind: u8, inode: u64, number: u64, body: &[u8]) -> Vec<u8> {
        let length = (17 + body.len()) as u32;
        [&length.to_ne_bytes()[..], &[kind], &inode.to_ne_bytes(), &number.to_ne_bytes(), body].concat()
    }

    /// Returns the names and the content of the file `a` after many random power failures.
    fn ends(log: &[Vec<u8>]) -> std::collections::BTreeSet<(Vec<String>, Option<String>)> {
        let (before, after) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut disk = Disk::of(before.path(), |_| true).unwrap();
        disk.replay(&log.concat()).unwrap();
        (0..200)
            .map(|seed| {
                let folder = after.path().join(seed.to_string());
                disk.write_image(&folder, Loss::Random(seed)).unwrap();
                let names = fs::read_dir(&folder).unwrap();
                let mut names: Vec<_> =
                    names.map(|name| name.unwrap().file_name().into_string().unwrap()).collect();
                names.sort();
                (names, fs::read_to_string(folder.join("a")).ok())
            })
            .collect()
    }

    #[test]
    fn the_recorder_sees_syncs_of_its_root_but_not_of_a_folder_with_a_longer_name() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().canonicalize().unwrap();
        let (root, log, image) = (folder.join("root"), folder.join("recorded"), folder.join("image"));
        fs::create_dir(&root).unwrap();
        let source = include_str!("recorder.c");
        let library = afdg_tests::preload::compile(source, "recorder", &folder, Path::new("cc")).unwrap();
        let mut disk = Disk::of(&root, |_| true).unwrap();

        let script =
            r#"R=$POWER_ROOT; mkdir "$R/synced" && sync "$R" && mkdir "$R/lost" "$R-2" && sync "$R-2""#;
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", script]).env("LD_PRELOAD", library).env("POWER_LOG", &log).env("POWER_ROOT", &root);
        assert!(shell.status().unwrap().success());

        disk.replay(&fs::read(log).unwrap()).unwrap();
        disk.write_image(&image, Loss::Everything).unwrap();
        let names: Vec<_> = fs::read_dir(image).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, ["synced"]);
    }

    #[test]
    fn what_is_not_synced_may_be_lost_and_what_is_synced_is_not() {
        let (file, other) = (u64::MAX, u64::MAX - 1);
        let mut log = vec![record(CREATED, file, 0, b"a"), record(WRITTEN, file, 0, b"one")];
        let text = |text: &str| Some(text.to_owned());
        let name = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let found = ends(&log);
        assert!(found.contains(&(name(&[]), None)), "the name was never synced: {found:?}");
        assert!(found.contains(&(name(&["a"]), text(""))) && found.contains(&(name(&["a"]), text("one"))));

        // A sync covers only writes from before it began.
        log.extend([
            record(SYNC_BEGINS, file, 1, b""),
            record(WRITTEN, file, 3, b"two"),
            record(SYNCED, file, 1, b""),
        ]);
        let found = ends(&log);
        let contents: Vec<_> = found.iter().filter_map(|(_, content)| content.as_deref()).collect();
        assert!(contents.contains(&"one") && contents.contains(&"onetwo"), "{contents:?}");
        assert!(contents.iter().all(|content| content.starts_with("one")), "{contents:?}");

        // After a file is written under another name and renamed, either the old or the new one exists.
        log.extend([
            record(CREATED, other, 0, b"b"),
            record(WRITTEN, other, 0, b"new"),
            record(SYNC_BEGINS, other, 2, b""),
        ]);
        log.extend([record(SYNCED, other, 2, b""), record(RENAMED, 0, 0, b"b\0a")]);
        let found = ends(&log);
        for (names, content) in &found {
            assert!(names.len() < 3);
            let content = content.as_deref().unwrap_or_default();
            assert!(
                ["", "one", "onetwo", "new"].contains(&content) || content.starts_with("one"),
                "{content:?}"
            );
        }
        assert!(found.contains(&(name(&["a"]), text("new"))));
    }
}
