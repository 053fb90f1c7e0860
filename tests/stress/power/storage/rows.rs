//! The rows of several groups in one store.

use super::{
    Amount, Storage,
    history::{History, Value},
};
use afdg_replication::row_store::{
    Change, CheckpointStore, CompactionMethod, CopiedRange, SledOptions, SledStore,
};
use anyhow::{Context, anyhow};
use bytes::Bytes;
use rand::{Rng, RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};
use std::{collections::BTreeMap, path::Path, sync::Arc};

/// The group with most of the rows.
const LARGE: u64 = 1;
/// The group whose tree is replaced.
const REPLACED: u64 = 2;
/// The group whose tree is dropped. Its keys are so long that sled stores some pages in files of their own.
const DROPPED: u64 = 3;
const LONG_KEY_BYTES: usize = 12_000;
const LARGE_VALUE_BYTES: usize = 40_000;
const VALUE_BYTES: std::ops::Range<usize> = 1..2_000;
/// Size of the checkpoint after a crash.
const LITTLE_BYTES: usize = 100 << 10;

pub struct Rows {
    store: SledStore,
}

#[derive(Clone, Default, PartialEq)]
pub struct Tree {
    mark: Option<Bytes>,
    rows: Arc<BTreeMap<Bytes, Bytes>>,
}

impl Value for Tree {
    fn describe(&self) -> String {
        format!("{} rows with the mark {:?}", self.rows.len(), self.mark)
    }
}

impl Storage for Rows {
    type Value = Tree;

    async fn open(folder: &Path) -> anyhow::Result<Self> {
        Ok(Self { store: SledStore::open(&SledOptions::new(folder.join("rows")))? })
    }

    async fn read(&self) -> anyhow::Result<BTreeMap<u64, Tree>> {
        let read = |group| {
            let tree = self.store.tree(group)?;
            let rows = Arc::new(tree.scan(b"", None, usize::MAX)?.into_iter().collect());
            Ok((group, Tree { mark: tree.mark()?, rows }))
        };
        self.store.trees()?.into_iter().map(read).collect()
    }

    async fn work(&self, amount: Amount, history: &History<Tree>, random: &mut StdRng) -> anyhow::Result<()> {
        let mut writer = Writer { store: &self.store, history, random: StdRng::from_rng(random) };
        let Amount::All { rows_bytes } = amount else { return writer.checkpoint(LARGE, LITTLE_BYTES, 50) };
        let quarter = rows_bytes / 4;
        (0..3).try_for_each(|_| writer.checkpoint(LARGE, quarter, 100))?;
        writer.checkpoint(REPLACED, quarter / 2, 100)?;
        writer.checkpoint(DROPPED, quarter / 2, 100)?;
        // The checkpoints of two groups share sled's log.
        let mut other = Writer { random: StdRng::from_rng(random), ..writer };
        beside(|| other.checkpoint(DROPPED, quarter / 2, 50), || writer.checkpoint(LARGE, quarter, 10))?;
        writer.replace(REPLACED, quarter / 2)?;
        writer.checkpoint(LARGE, quarter, 10)?;
        writer.drop_tree(DROPPED)?;
        for method in
            [CompactionMethod::InPlace { file_bytes: 2 * rows_bytes as u64 }, CompactionMethod::Copy]
        {
            beside(|| self.compact(method), || writer.checkpoint(LARGE, quarter, 10))?;
        }
        writer.checkpoint(REPLACED, quarter / 2, 50)
    }
}

impl Rows {
    fn compact(&self, method: CompactionMethod) -> anyhow::Result<()> {
        let mut compaction = self.store.begin_compaction(method)?.context("the store has no files")?;
        while compaction.step()? {}
        Ok(())
    }
}

/// Runs two functions at the same time.
fn beside(
    one: impl FnOnce() -> anyhow::Result<()> + Send,
    other: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    std::thread::scope(|threads| {
        let one = threads.spawn(one);
        other()?;
        one.join().map_err(|_| anyhow!("a thread has panicked"))?
    })
}

struct Writer<'a> {
    store: &'a SledStore,
    history: &'a History<Tree>,
    random: StdRng,
}

impl Writer<'_> {
    /// Changes about `bytes`. Of the changed rows, `new_percent` are new, and a fifth of the others are deleted.
    fn checkpoint(&mut self, group: u64, bytes: usize, new_percent: u32) -> anyhow::Result<()> {
        let before = self.history.newest().remove(&group).unwrap_or_default();
        let (changes, after) = self.draw_changes(group, &before, bytes, new_percent);
        let mark = after.mark.clone().unwrap_or_default();
        self.history.begin(group, after)?;
        self.store.tree(group)?.apply(changes, mark)?;
        self.acknowledge(group)
    }

    fn replace(&mut self, group: u64, bytes: usize) -> anyhow::Result<()> {
        let (_, after) = self.draw_changes(group, &Tree::default(), bytes, 100);
        let mut replacement = self.store.tree(group)?.begin_replacement()?;
        let rows = after.rows.as_ref().clone().into_iter().collect();
        replacement.put_range(CopiedRange { from: Bytes::new(), to: None, rows })?;
        let mark = after.mark.clone().unwrap_or_default();
        self.history.begin(group, after)?;
        replacement.finish(mark)?;
        self.acknowledge(group)
    }

    fn drop_tree(&self, group: u64) -> anyhow::Result<()> {
        self.history.begin(group, Tree::default())?;
        self.store.drop_tree(group)?;
        self.acknowledge(group)
    }

    fn acknowledge(&self, group: u64) -> anyhow::Result<()> {
        self.store.make_durable()?;
        self.history.acknowledge(group)
    }

    fn draw_changes(
        &mut self,
        group: u64,
        before: &Tree,
        bytes: usize,
        new_percent: u32,
    ) -> (Vec<Change>, Tree) {
        let key_bytes = if group == DROPPED { LONG_KEY_BYTES } else { 16 };
        let count = bytes / (key_bytes + VALUE_BYTES.end / 2 + LARGE_VALUE_BYTES / 200);
        let old_count = count * (100 - new_percent as usize) / 100;
        let mut changes = Vec::new();
        for key in before.rows.keys().sample(&mut self.random, old_count) {
            changes.push((key.clone(), self.random.random_ratio(4, 5).then(|| self.draw_value())));
        }
        changes.extend((old_count..count).map(|_| (self.draw_key(key_bytes), Some(self.draw_value()))));
        let mut rows = before.rows.as_ref().clone();
        for (key, value) in &changes {
            match value {
                Some(value) => rows.insert(key.clone(), value.clone()),
                None => rows.remove(key),
            };
        }
        (changes, Tree { mark: Some(self.random.next_u32().to_string().into()), rows: Arc::new(rows) })
    }

    fn draw_key(&mut self, bytes: usize) -> Bytes {
        self.random.random::<[u8; 16]>().repeat(bytes / 16).into()
    }

    fn draw_value(&mut self) -> Bytes {
        let is_large = self.random.random_ratio(1, 200);
        let bytes = if is_large { LARGE_VALUE_BYTES } else { self.random.random_range(VALUE_BYTES) };
        self.draw_key(bytes + 16).slice(..bytes)
    }
}
