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
        let folder = Self::empty();
        folder.write("first");
        folder
    }

    fn empty() -> Self {
        let temporary = tempfile::tempdir().unwrap();
        Self { options: SledOptions::new(temporary.path().join("rows")), _temporary: temporary }
    }

    fn copy(&self) -> Self {
        let copy = Self::empty();
        fs::create_dir_all(copy.options.folder.join(sled_log::BLOBS)).unwrap();
        for (name, content) in self.files() {
            let path = copy.options.folder.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        copy
    }

    fn write(&self, text: &'static str) {
        write(&SledStore::open(&self.options).unwrap(), text);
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

fn write(store: &SledStore, text: &'static str) {
    let rows = (0..ROWS).map(|number| (format!("{number:05}").into(), Some(text.repeat(200).into())));
    store.tree(1).unwrap().apply(rows.collect(), text.into()).unwrap();
}

/// Writes keys that are so long that sled stores their pages as blobs.
fn write_blobs(store: &SledStore, text: &'static str) {
    let rows = (0..60_u8).map(|number| (vec![number; 12_000].into(), Some(text.into())));
    store.tree(2).unwrap().apply(rows.collect(), text.into()).unwrap();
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
    assert!(check_each_lost_segment(&Folder::new()) > 0);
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

/// Zeroes each segment of a store in turn. Returns the number of refusals.
fn check_each_lost_segment(folder: &Folder) -> usize {
    let segments = fs::metadata(folder.main_file()).unwrap().len().div_ceil(SEGMENT_BYTES) as usize;
    let zero =
        |file: &mut Vec<u8>, segment| file.chunks_mut(SEGMENT_BYTES as usize).nth(segment).unwrap().fill(0);
    (0..segments).filter(|segment| check_damage_to(&folder.copy(), |file| zero(file, *segment))).count()
}

/// Makes sled use segments again that it has erased at its start. Returns the watermark of that start.
fn reuse_segments(folder: &Folder) -> Watermark {
    for _ in 0..20 {
        let store = SledStore::open(&folder.options).unwrap();
        let at_start = Watermark::read(&folder.options.folder).unwrap().unwrap();
        write(&store, "other");
        write(&store, "first");
        store.make_durable().unwrap();
        if at_start.unused_segments > 0 {
            return at_start;
        }
    }
    panic!("sled has erased no segment");
}

#[test]
fn a_lost_segment_is_not_taken_for_one_that_was_unused_at_the_start() {
    let folder = Folder::new();
    reuse_segments(&folder);
    assert!(check_each_lost_segment(&folder) > 0);
}

#[test]
fn a_lost_segment_is_noticed_after_a_crash_before_the_next_watermark() {
    let folder = Folder::new();
    let earlier = reuse_segments(&folder);
    let inventory = Watermark::read(&folder.options.folder).unwrap().unwrap().inventory;
    Watermark { inventory, ..earlier }.write(&folder.options.folder).unwrap();
    assert!(check_each_lost_segment(&folder) > 0);
}

#[test]
fn a_damaged_store_of_a_version_without_watermarks_stays_unchanged() {
    let folder = Folder::new();
    fs::remove_file(folder.options.folder.join(watermark::FILE)).unwrap();
    assert!(check_each_lost_segment(&folder) > 0);
}

#[test]
fn a_store_that_was_closed_needs_no_copy() {
    let folder = Folder::new();
    reuse_segments(&folder);
    for _ in 0..2 {
        assert_eq!(opening::examine(&folder.options.folder).unwrap(), opening::Condition::Intact);
        SledStore::open(&folder.options).unwrap();
    }
}

#[test]
fn damaged_settings_are_refused_before_any_change() {
    for is_compacted in [false, true] {
        let folder = Folder::new();
        if is_compacted {
            let store = SledStore::open(&folder.options).unwrap();
            let mut compaction = store.begin_compaction(CompactionMethod::Copy).unwrap().unwrap();
            while compaction.step().unwrap() {}
        }
        folder.write("first");
        fs::write(folder.main_file().with_file_name(sled_log::SETTINGS_FILE), [0xff; 62]).unwrap();
        let before = folder.files();
        let reason = folder.refusal();
        assert!(folder.files() == before, "the files have changed: {reason}");
        assert_holds(&SledStore::open_or_reset(&folder.options).unwrap().0, "first");
    }
}

#[test]
fn a_store_with_a_damaged_blob_or_snapshot_stays_unchanged() {
    let original = Folder::new();
    write_blobs(&SledStore::open(&original.options).unwrap(), "first");
    original.write("first");
    original.main_file();
    for prefix in [sled_log::BLOBS, sled_log::SNAPSHOT_PREFIX] {
        for is_missing in [false, true] {
            let folder = original.copy();
            for (name, mut content) in folder.files() {
                let path = folder.options.folder.join(&name);
                if name.to_str().unwrap().starts_with(prefix) {
                    content[10] ^= 1;
                    if is_missing { fs::remove_file(path) } else { fs::write(path, content) }.unwrap();
                }
            }
            // sled can build its snapshot again.
            assert!(check_damage_to(&folder, |_| ()) || (is_missing && prefix != sled_log::BLOBS));
        }
    }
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

/// Each tree's sum is right if a lost segment held the only changes of a small tree, or of the list of trees.
#[test]
fn a_lost_checkpoint_or_tree_is_noticed_although_all_sums_are_right() {
    let checkpoint = |store: &SledStore, mark: &'static str| {
        store.tree(2).unwrap().apply(vec![("key".into(), Some(mark.into()))], mark.into()).unwrap();
    };
    for loses_tree in [false, true] {
        let folder = Folder::new();
        let store = SledStore::open(&folder.options).unwrap();
        checkpoint(&store, "old");
        let files = store.shared.database.files();
        let tree = files.db.open_tree("group-2-2").unwrap();
        let old: Vec<_> = tree.iter().map(Result::unwrap).collect();
        checkpoint(&store, "new");
        if loses_tree {
            files.db.pop_max().unwrap().unwrap();
        } else {
            old.into_iter().for_each(|(key, value)| drop(tree.insert(key, value).unwrap()));
        }
        files.sync().unwrap();
        drop((tree, files, store));
        assert_eq!(folder.refusal(), "the last checkpoint of group 2 is missing");

        let (store, aside) = SledStore::open_or_reset(&folder.options).unwrap();
        assert!(aside.is_some());
        assert_holds(&store, "first");
        assert_eq!(store.tree(2).unwrap().mark().unwrap(), (!loses_tree).then(|| "old".into()));
    }
}

#[test]
fn checkpoints_that_an_earlier_version_has_made_since_the_watermark_are_accepted() {
    let folder = Folder::new();
    let outdated = Watermark::read(&folder.options.folder).unwrap().unwrap();
    folder.write("other");
    outdated.write(&folder.options.folder).unwrap();
    fs::remove_file(folder.options.folder.join("redo/CHECKED")).unwrap();
    assert_holds(&SledStore::open(&folder.options).unwrap(), "other");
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
        let store = SledStore::open(&folder.options).unwrap();
        write_blobs(&store, text);
        let end = store.shared.database.files().sync().unwrap();

        let file = fs::File::open(folder.options.folder.join(MAIN_FILE)).unwrap();
        let log = SledLog::read(&folder.options.folder, &file).unwrap();
        assert_eq!(log.end, end);
        // sled may have deleted the blobs of replaced pages.
        assert_eq!(log.find_flaw().unwrap().filter(|flaw| *flaw != sled_log::Flaw::MissingBlob), None);
        assert!(Watermark::read(&folder.options.folder).unwrap().unwrap().position <= end);
        assert_ne!(fs::read_dir(folder.options.folder.join("blobs")).unwrap().count(), 0);
    }
    assert_holds(&SledStore::open(&folder.options).unwrap(), "third");
}
