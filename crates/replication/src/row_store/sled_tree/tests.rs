//! Tests specific to trees in sled. Behavior shared with trees in memory is tested in `row_store/tests.rs`.

use super::{
    super::{blocks::STORED_BYTES_MAX, large_values::LARGE, *},
    *,
};
use afdg_types::Rows;
use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, IteratorRandom},
};

fn change(n: usize) -> Change {
    let value = if n.is_multiple_of(1_001) { large("new") } else { "new value".into() };
    (Bytes::from(format!("{n:05}")), (!n.is_multiple_of(5)).then_some(value))
}

/// A value of three pieces.
fn large(text: &str) -> Bytes {
    text.repeat(3 * STORED_BYTES_MAX / text.len()).into()
}

fn pieces(tree: &sled::Tree) -> usize {
    tree.scan_prefix([LARGE]).count()
}

#[test]
fn a_large_batch_is_completed_or_left_out_after_a_crash_at_any_step() {
    let batch: Vec<Change> = (0..10_000).map(change).collect();
    for (is_whole, rows_written) in [(false, 0), (true, 0), (true, 1), (true, 5000), (true, 10_000)] {
        let folder = tempfile::tempdir().unwrap();
        let options = SledOptions::new(folder.path().join("rows"));
        let store = SledStore::open(&options).unwrap();
        let old = |n| (change(n).0, Some(if n % 50 == 1 { large("old") } else { "old value".into() }));
        let old: Vec<Change> = (0..100).map(old).collect();
        store.tree(1).unwrap().apply(old.clone(), "old".into()).unwrap();
        let tree = SledTree::open(&store.shared, 1, 1).unwrap();
        let before = tree.stored_state().unwrap();
        tree.redo.write(&Batch { changes: batch.clone(), before, mark: "new".into() }).unwrap();
        if !is_whole {
            let file = options.folder.join("redo").join(tree.name());
            let bytes = std::fs::read(&file).unwrap();
            std::fs::write(&file, &bytes[..bytes.len() / 2]).unwrap();
        }
        tree.change(&tree.store_large(&batch[..rows_written]).unwrap()).unwrap();
        store.make_durable().unwrap();
        drop((tree, store));

        let store = SledStore::open(&options).unwrap();
        let tree = store.tree(1).unwrap();
        let (mark, rows, large_rows) = if is_whole { ("new", &batch, 8) } else { ("old", &old, 2) };
        assert_eq!(tree.mark().unwrap(), Some(mark.into()));
        let rows = rows.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        assert!(tree.scan(b"", None, usize::MAX).unwrap().into_iter().eq(rows));
        let stored = store.shared.database.files().db.open_tree("group-1-1").unwrap();
        assert_eq!(pieces(&stored), 3 * large_rows, "no large value is left that no row has");
        assert!(!options.folder.join("redo").join("group-1-1").exists());
    }
}

/// The batch's file was removed, but the power failed before the removal was durable.
#[test]
fn a_batch_that_was_finished_is_not_applied_again() {
    let folder = tempfile::tempdir().unwrap();
    let options = SledOptions::new(folder.path().join("rows"));
    let store = SledStore::open(&options).unwrap();
    let tree = SledTree::open(&store.shared, 1, 1).unwrap();
    let put = |value: &'static str, mark: &'static str| {
        let changes = vec![("key".into(), Some(value.into()))];
        Batch { changes, before: tree.stored_state().unwrap(), mark: mark.into() }
    };
    let finished = put("first", "1");
    for batch in [finished.clone(), put("second", "2")] {
        tree.apply(batch.changes, batch.mark).unwrap();
    }
    tree.redo.write(&finished).unwrap();
    tree.recover().unwrap();
    assert_eq!(tree.mark().unwrap(), Some("2".into()));
    assert_eq!(tree.get(b"key").unwrap(), Some("second".into()));
}

/// The disk was full and has space again.
#[test]
fn a_batch_that_could_not_be_written_changes_nothing_and_the_next_one_goes_on() {
    let folder = tempfile::tempdir().unwrap();
    let options = SledOptions::new(folder.path().join("rows"));
    let store = SledStore::open(&options).unwrap();
    let tree = store.tree(1).unwrap();
    tree.apply((0..100).map(change).collect(), "old".into()).unwrap();
    let rows = tree.scan(b"", None, usize::MAX).unwrap();
    std::fs::remove_dir_all(options.folder.join("redo")).unwrap();
    let error = tree.apply(vec![("key".into(), Some("value".into()))], "new".into()).unwrap_err();
    assert!(matches!(&error, StoreError::Io { action: "write", .. }), "{error}");
    assert_eq!(tree.mark().unwrap(), Some("old".into()));
    assert_eq!(tree.scan(b"", None, usize::MAX).unwrap(), rows);
    std::fs::create_dir(options.folder.join("redo")).unwrap();
    tree.apply(vec![("key".into(), Some("value".into()))], "new".into()).unwrap();
    assert_eq!(tree.scan(b"", None, usize::MAX).unwrap().len(), rows.len() + 1);
}

/// The second half of a block is also stored in another block, as after a crash during a split.
#[test]
fn a_row_that_is_deleted_after_a_crash_in_a_split_stays_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let options = SledOptions::new(folder.path().join("rows"));
    let store = SledStore::open(&options).unwrap();
    let keys: Vec<String> = (0..10).map(|n| format!("{n}")).collect();
    let put = |key: &String, value: Option<Bytes>| (Bytes::from(key.clone()), value);
    let batch = keys.iter().map(|key| put(key, Some(large(key)))).collect();
    store.tree(1).unwrap().apply(batch, "mark".into()).unwrap();
    half_split(&store, &mut StdRng::seed_from_u64(1));
    drop(store);
    let store = SledStore::open(&options).unwrap();
    let tree = store.tree(1).unwrap();
    tree.apply(keys[5..].iter().map(|key| put(key, None)).collect(), "mark".into()).unwrap();
    assert_eq!(tree.scan(b"", None, usize::MAX).unwrap().len(), 5);
    assert_eq!(tree.get(b"7").unwrap(), None);
    drop((tree, store));
    let store = SledStore::open(&options).unwrap();
    assert_eq!(store.tree(1).unwrap().get(b"4").unwrap(), Some(large("4")));
    assert_eq!(pieces(&store.shared.database.files().db.open_tree("group-1-1").unwrap()), 5 * 3);
}

/// Readers find all rows while a writer splits blocks and empties them again.
#[test]
fn a_row_is_found_while_its_block_is_split() {
    let folder = tempfile::tempdir().unwrap();
    let store = SledStore::open(&SledOptions::new(folder.path().join("rows"))).unwrap();
    let tree = store.tree(1).unwrap();
    let key = |n: usize| Bytes::from(format!("{n:05}"));
    let kept: Vec<Bytes> = (0..10_000).step_by(10).map(key).collect();
    tree.apply(kept.iter().map(|key| (key.clone(), Some("kept".into()))).collect(), "mark".into()).unwrap();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|threads| {
        let reader = threads.spawn(|| {
            let mut chance = StdRng::seed_from_u64(5);
            let mut reads = 0;
            while !is_done.load(Ordering::Relaxed) {
                let key = kept.choose(&mut chance).unwrap();
                assert!(tree.get(key).unwrap().is_some(), "{key:?}");
                let after = [key, &b"\0"[..]].concat();
                assert_eq!(tree.last_before(key, &after).unwrap().unwrap().0, key);
                assert_eq!(tree.scan(key, None, 1).unwrap()[0].0, key);
                reads += 1;
            }
            reads
        });
        for round in 0..60 {
            let value = (round % 2 == 0).then(|| Bytes::from(vec![b'x'; 400]));
            let others = (0..10_000).filter(|n| n % 10 == round / 2 % 9 + 1);
            tree.apply(others.map(|n| (key(n), value.clone())).collect(), "mark".into()).unwrap();
        }
        is_done.store(true, Ordering::Relaxed);
        assert!(reader.join().unwrap() > 100);
    });
}

/// sled never removes some of the files that it creates for large nodes.
#[test]
fn sled_is_given_nothing_that_it_writes_to_a_file_of_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let options = SledOptions::new(folder.path().join("rows"));
    let store = SledStore::open(&options).unwrap();
    let tree = store.tree(1).unwrap();
    let mut chance = StdRng::seed_from_u64(3);
    // The longest keys that rows have, and blocks that are as full as possible.
    let key = |round: u32, n: usize| Bytes::from(format!("{n:0>600}{round:0>600}"));
    for round in 0..30_u32 {
        let mut batch: Vec<Change> = Vec::new();
        for n in 0..200 {
            let length = if n == 7 { 1 << 20 } else { chance.random_range(0..STORED_BYTES_MAX + 1_000) };
            batch.push((key(round, n), Some(vec![round as u8; length].into())));
            batch.extend(round.checked_sub(3).map(|gone| (key(gone, n), None)));
        }
        tree.apply(batch, "mark".into()).unwrap();
        let files = std::fs::read_dir(options.folder.join("blobs")).unwrap();
        assert_eq!(files.count(), 0, "round {round}");
    }
    let rows = tree.scan(b"", None, usize::MAX).unwrap();
    assert_eq!(rows.len(), 3 * 200);
    let pieces_wanted = |value: &Bytes| {
        if blocks::fits(&rows[0].0, value) { 0 } else { value.len().div_ceil(STORED_BYTES_MAX) }
    };
    let wanted: usize = rows.iter().map(|(_, value)| pieces_wanted(value)).sum();
    assert_eq!(pieces(&store.shared.database.files().db.open_tree("group-1-1").unwrap()), wanted);
}

/// Readers always find a large value while a writer keeps replacing it.
#[test]
fn a_large_value_is_there_for_as_long_as_it_is_read() {
    let folder = tempfile::tempdir().unwrap();
    let store = SledStore::open(&SledOptions::new(folder.path().join("rows"))).unwrap();
    let tree = store.tree(1).unwrap();
    let write =
        |round: usize| tree.apply(vec![("key".into(), Some(large(&round.to_string())))], "mark".into());
    write(100).unwrap();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|threads| {
        let readers = [0, 1].map(|_| {
            threads.spawn(|| {
                let mut reads = 0;
                while !is_done.load(Ordering::Relaxed) {
                    assert_eq!(tree.get(b"key").unwrap().unwrap().len(), 3 * STORED_BYTES_MAX);
                    assert_eq!(tree.scan(b"", None, 9).unwrap().len(), 1);
                    reads += 1;
                }
                reads
            })
        });
        (101..200).for_each(|round| write(round).unwrap());
        is_done.store(true, Ordering::Relaxed);
        assert!(readers.map(|reader| reader.join().unwrap()).iter().all(|reads| *reads > 10));
    });
}

/// Never edit the bytes: existing stores contain them.
#[test]
fn the_bytes_of_a_tree_are_frozen() {
    let folder = tempfile::tempdir().unwrap();
    let store = SledStore::open(&SledOptions::new(folder.path().join("rows"))).unwrap();
    store.tree(258).unwrap().apply(vec![("key".into(), Some("value".into()))], "mark".into()).unwrap();
    let tree = store.shared.database.files().db.open_tree("group-258-1").unwrap();
    let rows: Vec<_> = tree.iter().map(|row| row.unwrap()).collect();
    let block = b"\x03\0\0\0key\x05\0\0\0value".into();
    let state = b"\x01\0\0\0\0\0\0\0\xc4\x86\x52\x2a\x83\xf3\x58\x39mark".into();
    assert_eq!(rows, [(b"\0state".into(), state), (b"\x02".into(), block)]);
    let pointer = store.shared.database.files().db.get(b"group\0\0\0\0\0\0\x01\x02").unwrap();
    assert_eq!(pointer.as_deref(), Some(&b"\0\0\0\0\0\0\0\x01"[..]));
}

/// Compares a random history with a map. The store is reopened, and blocks are left half split, in between.
#[test]
fn a_tree_of_blocks_reads_as_a_map_does() {
    let folder = tempfile::tempdir().unwrap();
    let options = SledOptions::new(folder.path().join("rows"));
    let mut chance = StdRng::seed_from_u64(7);
    let mut map: BTreeMap<Bytes, Bytes> = BTreeMap::new();
    let mut store = Some(SledStore::open(&options).unwrap());
    for round in 0..60_u32 {
        let opened = store.take().unwrap();
        let tree = opened.tree(1).unwrap();
        let count = if round.is_multiple_of(7) { 3_000 } else { chance.random_range(1..200) };
        let batch: Vec<Change> = (0..count)
            .map(|_| {
                let key = format!(
                    "{}{:04}",
                    ["a", "b", "\u{7f}"][chance.random_range(0..3)],
                    chance.random_range(0..4_000)
                );
                let length = if chance.random_ratio(1, 50) { 20_000 } else { chance.random_range(0..60) };
                let value = "v".repeat(length) + &round.to_string();
                (Bytes::from(key), chance.random_ratio(2, 3).then(|| Bytes::from(value)))
            })
            .collect();
        for (key, value) in &batch {
            match value {
                Some(value) => map.insert(key.clone(), value.clone()),
                None => map.remove(key),
            };
        }
        tree.apply(batch, "mark".into()).unwrap();
        if round.is_multiple_of(5) {
            half_split(&opened, &mut chance);
        }
        let rows: Vec<_> = map.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
        assert_eq!(tree.scan(b"", None, usize::MAX).unwrap(), rows, "round {round}");
        for _ in 0..40 {
            let key =
                format!("{}{:04}", ["a", "b", "c"][chance.random_range(0..3)], chance.random_range(0..4_000));
            assert_eq!(tree.get(key.as_bytes()).unwrap(), map.get(key.as_bytes()).cloned());
            let last = map.range(..Bytes::from(key.clone())).next_back();
            let last = last.filter(|(found, _)| found.as_ref() >= &b"a1"[..]);
            let found = tree.last_before(b"a1", key.as_bytes()).unwrap();
            assert_eq!(found, last.map(|(key, value)| (key.clone(), value.clone())), "before {key}");
            let some = tree.scan(key.as_bytes(), Some(b"b2"), 10).unwrap();
            let expected = map.scan(key.as_bytes(), Some(b"b2"), 10).unwrap();
            assert_eq!(some, expected, "from {key}");
        }
        drop((tree, opened));
        store = Some(SledStore::open(&options).unwrap());
    }
}

/// Creates the state after a crash during a split whose batch was then completed: the second half of a block
/// is in a new block, and the old block still contains all rows.
fn half_split(store: &SledStore, chance: &mut StdRng) {
    let tree = store.shared.database.files().db.open_tree("group-1-1").unwrap();
    let Some(block) = tree.scan_prefix([BLOCK]).choose(chance) else { return };
    let (_, block) = block.unwrap();
    let rows: Vec<_> = BlockRows::new(bytes(&block)).map(|row| row.unwrap()).collect();
    let half: Vec<RowChange> =
        rows[rows.len() / 2..].iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
    let Some((bound, _)) = half.first() else { return };
    let (_, second) = blocks::rewrite(bound, None, Bytes::new(), half.iter()).unwrap().blocks.swap_remove(0);
    tree.insert(block_key(bound), &second[..]).unwrap();
    let state = tree.get(STATE).unwrap().unwrap();
    let mut sum = BlockSum::decode(&state[..BlockSum::BYTES]).unwrap();
    sum.add(bound, &second);
    let state = [&sum.encode(), &state[BlockSum::BYTES..]].concat();
    tree.insert(STATE, &state[..]).unwrap();
    store.shared.note_checkpoint(1, TreeVersion::new(1, &state));
    store.make_durable().unwrap();
}

/// sled opens such trees without an error.
#[test]
fn a_tree_that_is_not_whole_is_refused() {
    type Damage = fn(&sled::Tree, Vec<(IVec, IVec)>);
    let damages: [(&str, Damage); 5] = [
        ("a block is gone", |tree, blocks| assert!(tree.remove(&blocks[1].0).unwrap().is_some())),
        ("a block is old", |tree, blocks| {
            tree.insert(&blocks[2].0, &blocks[2].1[..blocks[2].1.len() / 2]).unwrap();
        }),
        ("two have changed places", |tree, blocks| {
            tree.insert(&blocks[0].0, &blocks[1].1).unwrap();
            tree.insert(&blocks[1].0, &blocks[0].1).unwrap();
        }),
        ("all are gone", |tree, blocks| blocks.iter().for_each(|(key, _)| drop(tree.remove(key).unwrap()))),
        ("the sum is old", |tree, _| {
            tree.insert(STATE, [&BlockSum::default().encode(), &b"mark"[..]].concat()).unwrap();
        }),
    ];
    for (what, damage) in damages {
        let folder = tempfile::tempdir().unwrap();
        let options = SledOptions::new(folder.path().join("rows"));
        let store = SledStore::open(&options).unwrap();
        for round in 0..3_u32 {
            let batch = (0..5_000).map(|n| (change(n).0, Some(round.to_string().into()))).collect();
            store.tree(1).unwrap().apply(batch, "mark".into()).unwrap();
        }
        drop(store);
        let store = SledStore::open(&options).unwrap();
        let tree = store.shared.database.files().db.open_tree("group-1-1").unwrap();
        let blocks: Vec<_> = tree.scan_prefix([BLOCK]).map(Result::unwrap).collect();
        assert!(blocks.len() > 3);
        damage(&tree, blocks);
        drop((tree, store));
        match SledStore::open(&options) {
            Err(StoreError::Unreadable { reason, .. }) => assert!(reason.contains("add up to"), "{reason}"),
            opened => panic!("{what}: {:?}", opened.err()),
        }
    }
}
