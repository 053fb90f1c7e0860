//! Checkpoints in sled: one database per server, a tree per group.
//!
//! A tree is named `group-{group}-{generation}`. The default tree contains the current generation of each
//! group (`group` + group u64 big endian -> generation u64 big endian). So replacing a group's tree takes one
//! write. Trees without such a pointer are leftovers, which are dropped when the store opens.

use super::{
    CheckpointStore, CheckpointTree, Compaction, CompactionMethod, StoreError, StoreUsage, compaction,
    database::{DEFAULT_TREE, Database},
    inventory::{TreeVersion, TreeVersions},
    redo::Redo,
    sled_files::{is_damage, sync},
    sled_tree::{SledTree, Unrecovered},
};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    io,
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
};

#[derive(Clone, Debug)]
pub struct SledOptions {
    pub folder: PathBuf,
    pub cache_bytes: u64,
}

impl SledOptions {
    pub fn new(folder: PathBuf) -> Self {
        // The operating system caches the file too. sled counts a page's stored size, which is below its size in memory.
        Self { folder, cache_bytes: 32 << 20 }
    }
}

/// Checkpoint store in sled. Cheap to clone; all clones are one store.
#[derive(Clone)]
pub struct SledStore {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub database: Arc<Database>,
    trees: Mutex<Trees>,
}

#[derive(Default)]
struct Trees {
    current: BTreeMap<u64, Arc<SledTree>>,
    /// Trees that no group uses anymore. They are dropped when no reader holds them.
    retired: Vec<Arc<SledTree>>,
    /// Trees that were created to replace a group's tree.
    filling: Vec<Weak<SledTree>>,
    last_generation: u64,
}

const POINTER: &[u8] = b"group";

impl SledStore {
    /// Lets sled open the store's files, checks all trees, and then completes their interrupted checkpoints.
    /// No tree may be older than in `known`.
    pub(super) fn open_in_place(
        options: &SledOptions,
        known: &TreeVersions,
    ) -> Result<SledStore, StoreError> {
        let folder = &options.folder;
        let unreadable = |reason: String| StoreError::Unreadable { folder: folder.clone(), reason };
        let database = Arc::new(Database::open(options)?);
        let shared = Arc::new(Shared { database, trees: Mutex::default() });
        let opened = std::panic::catch_unwind(AssertUnwindSafe(|| shared.open_trees(known)));
        opened.unwrap_or_else(|_| Err(unreadable("sled panicked".into()))).map_err(|error| match error {
            StoreError::Malformed { found } => unreadable(format!("it holds {found}")),
            StoreError::Tree { source, .. } | StoreError::Store { source, .. } if is_damage(&source) => {
                unreadable(source.to_string())
            }
            error => error,
        })?;
        shared.make_durable()?;
        // For the name of a new watermark.
        sync(folder)?;
        shared.database.files().delete_others(folder)?;
        if let Some(parent) = folder.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            sync(parent)?;
        }
        Ok(SledStore { shared })
    }
}

impl CheckpointStore for SledStore {
    fn tree(&self, group: u64) -> Result<Arc<dyn CheckpointTree>, StoreError> {
        let mut trees = self.shared.trees();
        if let Some(tree) = trees.current.get(&group) {
            return Ok(tree.clone());
        }
        trees.last_generation += 1;
        let tree = Arc::new(SledTree::open(&self.shared, group, trees.last_generation)?);
        self.shared.point(group, Some(tree.version()?))?;
        trees.current.insert(group, tree.clone());
        Ok(tree)
    }

    fn drop_tree(&self, group: u64) -> Result<(), StoreError> {
        let mut trees = self.shared.trees();
        self.shared.point(group, None)?;
        if let Some(tree) = trees.current.remove(&group) {
            trees.retired.push(tree);
        }
        drop(trees);
        self.shared.sweep();
        Ok(())
    }

    fn make_durable(&self) -> Result<(), StoreError> {
        self.shared.sweep();
        self.shared.make_durable()
    }

    fn trees(&self) -> Result<Vec<u64>, StoreError> {
        Ok(self.shared.trees().current.keys().copied().collect())
    }

    fn usage(&self) -> Option<StoreUsage> {
        let trees = self.shared.trees.try_lock()?;
        let all = trees.current.values().chain(&trees.retired).cloned();
        let all = all.chain(trees.filling.iter().filter_map(Weak::upgrade));
        let by_generation: BTreeMap<_, _> = all.map(|tree| (tree.generation, tree.stored_bytes())).collect();
        Some(StoreUsage {
            live_bytes: by_generation.values().sum(),
            file_bytes: self.shared.database.files().bytes(),
            retired_trees: trees.retired.len(),
        })
    }

    fn begin_compaction(&self, method: CompactionMethod) -> Result<Option<Box<dyn Compaction>>, StoreError> {
        compaction::begin(&self.shared.database, method).map(Some)
    }

    fn set_tight(&self, is_tight: bool) {
        self.shared.database.set_tight(is_tight);
    }
}

impl Shared {
    fn trees(&self) -> MutexGuard<'_, Trees> {
        self.trees.lock()
    }

    /// Returns a function that converts an error of sled and records the failure.
    fn failing(&self, action: &'static str) -> impl Fn(sled::Error) -> StoreError {
        move |source| {
            self.note_failure();
            StoreError::Store { action, source }
        }
    }

    pub fn note_failure(&self) {
        self.database.files().note_failure();
    }

    fn open_trees(self: &Arc<Self>, known: &TreeVersions) -> Result<(), StoreError> {
        let read = self.failing("read the list");
        let mut pointers = Vec::new();
        let list = self.database.tree(DEFAULT_TREE).read().map_err(&read)?;
        for row in list.scan_prefix(POINTER) {
            let (key, generation) = row.map_err(&read)?;
            let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
            let (Some(group), Some(generation)) = (number(&key[POINTER.len()..]), number(&generation)) else {
                return Err(StoreError::Malformed { found: format!("a pointer {key:?} -> {generation:?}") });
            };
            pointers.push((group, generation));
        }
        let mut trees = self.trees();
        trees.last_generation = pointers.iter().map(|(_, generation)| *generation).max().unwrap_or(0);
        // No tree is changed unless all are intact.
        let checked = self.check_all(&pointers)?;
        self.adopt_versions(&checked, known)?;
        for (group, tree) in checked {
            trees.current.insert(group, Arc::new(tree.recover()?));
        }
        let used: Vec<String> = trees.current.values().map(|tree| tree.name()).collect();
        for name in self.database.files().db.tree_names() {
            if name.starts_with(b"group-") && !used.iter().any(|used| used.as_bytes() == &name[..]) {
                self.database.drop_tree(&name).map_err(&read)?;
            }
        }
        Redo::clear(&self.database.options.folder)
    }

    /// Checks trees on all processors, because a check reads the whole tree.
    fn check_all(
        self: &Arc<Self>,
        pointers: &[(u64, u64)],
    ) -> Result<BTreeMap<u64, Unrecovered>, StoreError> {
        let threads = std::thread::available_parallelism().map_or(1, usize::from).min(pointers.len());
        let next = AtomicUsize::new(0);
        let open_some = || {
            let pointers = std::iter::from_fn(|| pointers.get(next.fetch_add(1, Ordering::Relaxed)));
            let open =
                |&(group, generation): &(u64, u64)| Ok((group, SledTree::check(self, group, generation)?));
            pointers.map(open).collect::<Result<Vec<_>, StoreError>>()
        };
        std::thread::scope(|scope| {
            let opening: Vec<_> = (0..threads).map(|_| scope.spawn(open_some)).collect();
            let mut opened = BTreeMap::new();
            for thread in opening {
                // The caller expects that sled panics if its files are damaged.
                opened.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
            }
            Ok(opened)
        })
    }

    /// Writes the trees' versions to the watermark, unless a `known` one is lost.
    fn adopt_versions(
        &self,
        trees: &BTreeMap<u64, Unrecovered>,
        known: &TreeVersions,
    ) -> Result<(), StoreError> {
        for (group, version) in known {
            if !trees.get(group).map_or(Ok(false), |tree| tree.is_at_least(*version))? {
                let reason = format!("the last checkpoint of group {group} is missing");
                return Err(StoreError::Unreadable { folder: self.database.options.folder.clone(), reason });
            }
        }
        for (group, tree) in trees {
            let version = tree.version()?;
            self.database.change_versions(|versions| versions.insert(*group, version));
        }
        // Before the recovery removes the files of batches.
        self.make_durable()
    }

    /// Notes a tree's new version, unless the tree was replaced or dropped.
    pub fn note_checkpoint(&self, group: u64, version: TreeVersion) {
        self.database.change_versions(|versions| {
            if let Some(known) =
                versions.get_mut(&group).filter(|known| known.generation == version.generation)
            {
                *known = version;
            }
        });
    }

    /// Stores which tree is the group's current one. `None` removes the group.
    fn point(&self, group: u64, tree: Option<TreeVersion>) -> Result<(), StoreError> {
        let key = [POINTER, &group.to_be_bytes()].concat();
        let list = self.database.tree(DEFAULT_TREE);
        let Some(tree) = tree else {
            if self.database.change_versions(|versions| versions.remove(&group)).is_some() {
                self.make_durable()?;
            }
            return list.remove(key).map_err(self.failing("change the list"));
        };
        list.insert(key, tree.generation.to_be_bytes()).map_err(self.failing("change the list"))?;
        self.database.change_versions(|versions| versions.insert(group, tree));
        Ok(())
    }

    pub fn make_durable(&self) -> Result<(), StoreError> {
        self.database.make_durable()
    }

    pub fn new_generation(self: &Arc<Self>, group: u64) -> Result<Arc<SledTree>, StoreError> {
        let mut trees = self.trees();
        trees.last_generation += 1;
        let tree = Arc::new(SledTree::open(self, group, trees.last_generation)?);
        trees.filling.retain(|tree| tree.strong_count() > 0);
        trees.filling.push(Arc::downgrade(&tree));
        Ok(tree)
    }

    /// Makes a filled tree durable, then makes it the group's current tree.
    pub fn replace(&self, group: u64, tree: Arc<SledTree>) -> Result<(), StoreError> {
        self.make_durable()?;
        let mut trees = self.trees();
        self.point(group, Some(tree.version()?))?;
        if let Some(old) = trees.current.insert(group, tree) {
            trees.retired.push(old);
        }
        drop(trees);
        self.make_durable()
    }

    pub fn retire(&self, tree: Arc<SledTree>) {
        self.trees().retired.push(tree);
    }

    /// Drops the retired trees that have no readers. The others are checked again next time.
    fn sweep(&self) {
        let mut trees = self.trees();
        let (free, held): (Vec<_>, Vec<_>) =
            std::mem::take(&mut trees.retired).into_iter().partition(|tree| Arc::strong_count(tree) == 1);
        trees.retired = held;
        drop(trees);
        for tree in free {
            if let Err(error) = self.database.drop_tree(tree.name().as_bytes()) {
                tracing::warn!(%error, tree = tree.name(), "can't drop a checkpoint that nobody needs");
            }
        }
    }
}

pub(super) fn io_error<'a>(
    action: &'static str,
    path: &'a Path,
) -> impl FnOnce(io::Error) -> StoreError + 'a {
    move |source| StoreError::Io { action, path: path.to_owned(), source }
}
