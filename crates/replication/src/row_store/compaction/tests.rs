//! Compactions of real stores. `afdg-stress power --compaction` adds power failures.

use crate::row_store::*;
use bytes::Bytes;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
};

const GROUPS: u64 = 4;
const MIB: u64 = 1 << 20;
const ANY_SIZE: CompactionMethod = CompactionMethod::InPlace { file_bytes: u64::MAX / MIB };

/// A store, and the rows that each of its groups must have.
struct Modelled {
    folder: tempfile::TempDir,
    store: SledStore,
    rows: BTreeMap<u64, BTreeMap<Bytes, Bytes>>,
    random: StdRng,
}

impl Modelled {
    /// Writes `mib` of small and large values, in several checkpoints of each group.
    fn filled(mib: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = open(folder.path());
        let mut filled = Self { folder, store, rows: BTreeMap::new(), random: StdRng::seed_from_u64(mib) };
        for group in (0..GROUPS).cycle().take(4 * GROUPS as usize) {
            filled.add(group, mib * MIB / (4 * GROUPS));
        }
        filled
    }

    fn add(&mut self, group: u64, mut bytes: u64) {
        let mut batch = Vec::new();
        while bytes > 0 {
            let length = self.random.random_range(1..if batch.len() % 20 == 0 { 30_000 } else { 3_000 });
            let key = Bytes::from(format!("{:016x}", self.random.random::<u64>()));
            batch.push((key, Some(vec![self.random.random(); length].into())));
            bytes = bytes.saturating_sub(length as u64);
        }
        self.apply(group, batch);
    }

    fn delete(&mut self, percent: u32) {
        for group in self.rows.clone().into_keys() {
            let keys = self.rows[&group].keys().filter(|_| self.random.random_ratio(percent, 100));
            let batch = keys.map(|key| (key.clone(), None)).collect();
            self.apply(group, batch);
        }
    }

    fn apply(&mut self, group: u64, batch: Vec<Change>) {
        let rows = self.rows.entry(group).or_default();
        for (key, value) in batch.clone() {
            match value {
                Some(value) => rows.insert(key, value),
                None => rows.remove(&key),
            };
        }
        self.store.tree(group).unwrap().apply(batch, "mark".into()).unwrap();
    }

    fn begin(&self, method: CompactionMethod) -> Box<dyn Compaction> {
        self.store.begin_compaction(method).unwrap().unwrap()
    }

    fn compact(&self, method: CompactionMethod) {
        let mut compaction = self.begin(method);
        while compaction.step().unwrap() {}
    }

    fn usage(&self) -> StoreUsage {
        self.store.usage().unwrap()
    }

    fn assert_same(&self, store: &SledStore) {
        assert!(store.trees().unwrap().iter().eq(self.rows.keys()));
        for (group, rows) in &self.rows {
            let found = store.tree(*group).unwrap().scan(b"", None, usize::MAX).unwrap();
            assert!(found.into_iter().eq(rows.clone()), "group {group} has other rows");
        }
    }

    /// Checks the files as a process that is killed now would leave them. Returns the names that remain after a start.
    fn assert_survives_a_crash(&self) -> Vec<String> {
        let crashed = tempfile::tempdir().unwrap();
        self.store.make_durable().unwrap();
        copy_folder(self.folder.path(), crashed.path());
        self.assert_same(&open(crashed.path()));
        databases(crashed.path())
    }
}

fn open(folder: &Path) -> SledStore {
    SledStore::open(&SledOptions::new(folder.to_owned())).unwrap()
}

fn databases(folder: &Path) -> Vec<String> {
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = names.filter(|name| name == "db" || name.starts_with("copy-")).collect();
    names.sort();
    names
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

#[test]
fn a_compaction_in_place_returns_the_space_of_deleted_rows() {
    let mut model = Modelled::filled(48);
    let before = model.usage();
    model.store.set_tight(true);
    model.delete(25);
    let live_bytes = model.usage().live_bytes;
    model.compact(CompactionMethod::InPlace { file_bytes: live_bytes * 3 / 2 });
    let after = model.usage();
    assert_eq!(after.live_bytes, live_bytes);
    assert!(after.file_bytes * 100 <= before.file_bytes * (100 - 25 * 7 / 10), "{before:?} became {after:?}");
    assert_eq!(model.assert_survives_a_crash(), ["db"]);
}

#[test]
fn a_copy_returns_the_space_of_deleted_rows_and_groups() {
    let mut model = Modelled::filled(16);
    let before = model.usage();
    model.delete(80);
    model.rows.remove(&0);
    model.store.drop_tree(0).unwrap();
    model.compact(CompactionMethod::Copy);
    let after = model.usage();
    assert!(after.file_bytes * 5 < before.file_bytes * 2, "{before:?} became {after:?}");
    assert_eq!(databases(model.folder.path()), ["copy-1"]);
    model.assert_same(&model.store);

    model.delete(100);
    model.compact(CompactionMethod::Copy);
    assert!(model.usage().file_bytes <= MIB);
    assert_eq!(model.assert_survives_a_crash(), ["copy-2"]);
}

#[test]
fn the_size_of_the_rows_is_the_same_after_a_restart() {
    let mut model = Modelled::filled(2);
    model.delete(50);
    let values: usize = model.rows.values().flat_map(BTreeMap::values).map(Bytes::len).sum();
    let before = model.usage().live_bytes;
    assert!((values as u64..values as u64 * 11 / 10).contains(&before));
    drop(model.store);
    // The state of each tree is not counted again.
    assert!(open(model.folder.path()).usage().unwrap().live_bytes.abs_diff(before) <= 32 * GROUPS);
}

#[test]
fn changes_during_a_compaction_survive_a_crash_after_any_step() {
    for method in [CompactionMethod::Copy, ANY_SIZE] {
        let mut model = Modelled::filled(4);
        let mut compaction = model.begin(method);
        for step in 0.. {
            model.add(step % GROUPS, 50_000);
            model.delete(3);
            match step {
                1 => model.add(GROUPS, 50_000),
                2 => {
                    model.rows.remove(&GROUPS);
                    model.store.drop_tree(GROUPS).unwrap();
                    model.add(GROUPS + 1, 50_000);
                }
                _ => {}
            }
            if step < 6 {
                assert_eq!(model.assert_survives_a_crash().len(), 1, "a start deletes the other database");
            }
            if !compaction.step().unwrap() {
                assert!(step > 2);
                break;
            }
        }
        model.assert_same(&model.store);
        model.assert_survives_a_crash();
    }
}

#[test]
fn readers_and_writers_on_other_threads_notice_no_compaction() {
    let mut model = Modelled::filled(4);
    let (store, rows, is_done) = (model.store.clone(), model.rows[&0].clone(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let tree = store.tree(0).unwrap();
            for (key, value) in rows.iter().cycle().take_while(|_| !is_done.load(Ordering::Relaxed)) {
                assert_eq!(tree.get(key).unwrap().as_ref(), Some(value));
            }
        });
        let compacting = scope.spawn(|| {
            for method in [CompactionMethod::Copy, ANY_SIZE, CompactionMethod::Copy] {
                let mut compaction = store.begin_compaction(method).unwrap().unwrap();
                while compaction.step().unwrap() {}
            }
        });
        for group in (0..GROUPS).cycle().take(100).take_while(|_| !compacting.is_finished()) {
            model.add(group, 20_000);
        }
        let compacted = compacting.join();
        is_done.store(true, Ordering::Relaxed);
        compacted.unwrap();
    });
    assert_eq!(model.assert_survives_a_crash(), ["copy-2"]);
}

#[test]
fn an_abandoned_copy_is_deleted() {
    let mut model = Modelled::filled(4);
    let mut compaction = model.begin(CompactionMethod::Copy);
    assert!(compaction.step().unwrap());
    assert_eq!(databases(model.folder.path()), ["copy-1", "db"]);
    drop(compaction);
    assert_eq!(databases(model.folder.path()), ["db"]);
    model.delete(50);
    model.assert_survives_a_crash();
}

#[test]
fn a_copy_that_fails_does_not_fail_checkpoints() {
    let mut model = Modelled::filled(2);
    let mut compaction = model.begin(CompactionMethod::Copy);
    model.store.shared.database.exclude_writers().as_ref().unwrap().note_failure();
    model.delete(50);
    assert!(compaction.step().is_err());
    drop(compaction);
    assert_eq!(model.assert_survives_a_crash(), ["db"]);
    model.compact(CompactionMethod::Copy);
    assert_eq!(model.assert_survives_a_crash(), ["copy-1"]);
}

#[test]
fn a_copy_that_has_lost_its_marker_is_damaged_and_not_deleted() {
    let model = Modelled::filled(1);
    model.compact(CompactionMethod::Copy);
    let Modelled { folder, store, .. } = model;
    drop(store);
    fs::remove_file(folder.path().join("copy-1/COMPLETE")).unwrap();
    let opened = SledStore::open(&SledOptions::new(folder.path().to_owned()));
    assert!(matches!(opened, Err(StoreError::Unreadable { .. })));
    assert_eq!(databases(folder.path()), ["copy-1"]);
}
