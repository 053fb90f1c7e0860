//! Opens stores whose files were damaged or have become older. `afdg-stress storage` does so after crashes.

use super::{
    redo::{Batch, Redo},
    sled_log::{MAIN_FILE, SEGMENT_BYTES, SledLog},
    watermark::Watermark,
    *,
};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

const ROWS: usize = 2_000;

struct Folder {
    options: SledOptions,
    _temporary: tempfile::TempDir,
}

impl Folder {
    /// Creates a store of several segments. Its rows and its mark are `first`.
    fn new() -> Self {
        let temporary = tempfile::tempdir().unwrap();
        let folder = Self { options: SledOptions::new(temporary.path().join("rows")), _temporary: temporary };
        folder.write("first");
        folder
    }

    fn write(&self, text: &'static str) {
        let rows = (0..ROWS).map(|number| (format!("{number:05}").into(), Some(text.repeat(200).into())));
        SledStore::open(&self.options).unwrap().tree(1).unwrap().apply(rows.collect(), text.into()).unwrap();
    }

    /// Returns the path of the main file, once sled has released it.
    fn main_file(&self) -> PathBuf {
        let path = sled_files::current(&self.options.folder).unwrap().1.join(MAIN_FILE);
        sled_files::lock(fs::File::open(&path).unwrap()).unwrap();
        path
    }

    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        files(&self.options.folder)
    }

    fn refusal(&self) -> String {
        match SledStore::open(&self.options) {
            Err(StoreError::Unreadable { reason, .. }) => reason,
            opened => panic!("not refused as damaged: {:?}", opened.err()),
        }
    }
}

fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            found.extend(files(&entry.path()).into_iter().map(|(path, content)| (name.join(path), content)));
        } else {
            found.insert(name, fs::read(entry.path()).unwrap());
        }
    }
    found
}

fn assert_holds(store: &SledStore, text: &'static str) {
    let tree = store.tree(1).unwrap();
    assert_eq!(tree.mark().unwrap(), Some(text.into()));
    let rows = tree.scan(b"", None, usize::MAX).unwrap();
    assert!(rows.len() == ROWS && rows.iter().all(|(_, value)| *value == text.repeat(200)));
}

fn check_damage(damage: impl FnOnce(&mut Vec<u8>)) -> bool {
    check_damage_to(&Folder::new(), damage)
}

/// Damages the main file of a store. Returns `true` if the store is then refused and set aside unchanged, and `false` if
/// it opens with all rows.
fn check_damage_to(folder: &Folder, damage: impl FnOnce(&mut Vec<u8>)) -> bool {
    let mut content = fs::read(folder.main_file()).unwrap();
    damage(&mut content);
    fs::write(folder.main_file(), content).unwrap();
    let before = folder.files();
    if let Ok(store) = SledStore::open(&folder.options) {
        assert_holds(&store, "first");
        return false;
    }
    let reason = folder.refusal();
    assert!(folder.files() == before, "the files have changed: {reason}");
    let (_, aside) = SledStore::open_or_reset(&folder.options).unwrap();
    assert!(files(&aside.unwrap()) == before, "the files that were set aside have changed: {reason}");
    true
}

#[test]
fn a_damaged_store_is_refused_and_set_aside_without_a_change() {
    const SEGMENT: usize = SEGMENT_BYTES as usize;
    assert!(check_damage(Vec::clear));
    assert!(check_damage(|file| file.truncate(SEGMENT)));
    assert!(check_damage(|file| file.iter_mut().skip(1_000).step_by(SEGMENT).for_each(|byte| *byte ^= 1)));
    // Some segments have no live page, so their loss is harmless.
    assert!((1..5).any(|segments| check_damage(|file| file.truncate(file.len() - segments * SEGMENT))));
    assert!(
        (1..5).any(|segment| check_damage(|file| file.chunks_mut(SEGMENT).nth(segment).unwrap().fill(0)))
    );
}

#[test]
fn a_damaged_copy_that_the_watermark_does_not_name_yet_stays_unchanged() {
    let is_refused = |segment| {
        let folder = Folder::new();
        let store = SledStore::open(&folder.options).unwrap();
        let earlier = Watermark::read(&folder.options.folder).unwrap().unwrap();
        let mut compaction = store.begin_compaction(CompactionMethod::Copy).unwrap().unwrap();
        while compaction.step().unwrap() {}
        drop((compaction, store));
        earlier.write(&folder.options.folder).unwrap();
        check_damage_to(&folder, |file| file.chunks_mut(SEGMENT_BYTES as usize).nth(segment).unwrap().fill(0))
    };
    assert!((1..5).any(is_refused));
}

#[test]
fn settings_that_a_power_failure_has_cut_are_written_again() {
    let folder = Folder::new();
    let path = folder.main_file().with_file_name(sled_log::SETTINGS_FILE);
    let whole = fs::read(&path).unwrap();
    fs::write(&path, &whole[..whole.len() - 4]).unwrap();
    fs::remove_file(path.with_file_name(watermark::FILE)).unwrap();
    assert_holds(&SledStore::open(&folder.options).unwrap(), "first");
    assert_eq!(fs::read(&path).unwrap(), whole);
}

#[test]
fn a_store_without_its_main_file_is_not_taken_for_a_new_one() {
    let folder = Folder::new();
    fs::remove_file(folder.main_file()).unwrap();
    assert_eq!(folder.refusal(), "the file of its database is missing");
    assert!(!folder.options.folder.join(MAIN_FILE).exists());
}

#[test]
fn a_store_that_is_older_than_its_watermark_is_set_aside_and_its_copy_is_used() {
    let folder = Folder::new();
    folder.main_file();
    let mut old = folder.files();
    folder.write("second");
    folder.main_file();
    old.extend(folder.files().remove_entry(Path::new(watermark::FILE)));
    for path in folder.files().keys() {
        fs::remove_file(folder.options.folder.join(path)).unwrap();
    }
    for (path, content) in &old {
        fs::write(folder.options.folder.join(path), content).unwrap();
    }
    assert!(folder.refusal().contains("but was durable up to"));

    let (store, aside) = SledStore::open_or_reset(&folder.options).unwrap();
    assert_holds(&store, "first");
    assert!(files(&aside.unwrap()) == old);
}

/// Leaves a batch that changes only the first block, and makes the last block an old one.
fn interrupt_batch_beside_old_block(folder: &Folder) {
    let open = || SledStore::open(&folder.options).unwrap();
    let blocks = |store: &SledStore| store.shared.database.files().db.open_tree("group-1-1").unwrap();
    let (bound, old) = blocks(&open()).last().unwrap().unwrap();
    folder.write("other");
    let store = open();
    let before = blocks(&store).get(b"\0state").unwrap().unwrap().to_vec().into();
    let batch = Batch { changes: vec![("00000".into(), None)], before, mark: "third".into() };
    Redo::new(&folder.options.folder, "group-1-1").write(&batch).unwrap();
    assert!(blocks(&store).insert(bound, old).unwrap().is_some());
    store.shared.database.files().sync().unwrap();
}

#[test]
fn an_interrupted_checkpoint_gives_no_valid_sum_to_an_old_block() {
    let folder = Folder::new();
    interrupt_batch_beside_old_block(&folder);
    assert!(folder.refusal().contains("add up to"));
}

/// Earlier versions have stored no sums during a batch, so any blocks may be the batch's own.
#[test]
fn an_interrupted_checkpoint_of_an_earlier_version_is_completed() {
    let folder = Folder::new();
    interrupt_batch_beside_old_block(&folder);
    for name in ["redo/CHECKED", watermark::FILE] {
        fs::remove_file(folder.options.folder.join(name)).unwrap();
    }
    let tree = SledStore::open(&folder.options).unwrap().tree(1).unwrap();
    assert_eq!((tree.mark().unwrap(), tree.get(b"00000").unwrap()), (Some("third".into()), None));
}

#[test]
fn the_log_ends_where_sled_says_and_has_no_flaw() {
    let folder = Folder::new();
    for text in ["second", "third"] {
        folder.write(text);
        // Keys of this length make sled write blobs.
        let store = SledStore::open(&folder.options).unwrap();
        let rows = (0..60_u8).map(|number| (vec![number; 12_000].into(), Some(text.into())));
        store.tree(2).unwrap().apply(rows.collect(), text.into()).unwrap();
        let end = store.shared.database.files().sync().unwrap();

        let file = fs::File::open(folder.options.folder.join(MAIN_FILE)).unwrap();
        let log = SledLog::read(&folder.options.folder, &file).unwrap();
        assert_eq!((log.end, log.find_flaw().unwrap()), (end, None));
        assert!(Watermark::read(&folder.options.folder).unwrap().unwrap().position <= end);
        assert_ne!(fs::read_dir(folder.options.folder.join("blobs")).unwrap().count(), 0);
    }
    assert_holds(&SledStore::open(&folder.options).unwrap(), "third");
}
