//! The checkpoint store, which holds the rows of all groups of a server.

use super::StartError;
use crate::{
    checkpoint::Checkpointer,
    row_store::{CheckpointStore, RowStore, SledOptions, SledStore},
};
use afdg_runtime::{Blocking, blocking};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

pub(crate) struct RowStorage {
    store: Arc<dyn CheckpointStore>,
    /// New location of a damaged store. `None` if the store was intact.
    aside: Option<PathBuf>,
    checkpointer: Checkpointer,
    threads: Arc<dyn Blocking>,
}

impl RowStorage {
    /// Opens the store in `folder`, unless there is a `substitute`. A damaged store is set aside.
    pub(super) async fn open(
        threads: &Arc<dyn Blocking>,
        folder: PathBuf,
        substitute: Option<Arc<dyn CheckpointStore>>,
    ) -> Result<Self, StartError> {
        let (store, aside) = match substitute {
            Some(store) => (store, None),
            None => open_sled(threads, folder).await?,
        };
        let checkpointer = Checkpointer::new(Arc::clone(&store), Arc::clone(threads));
        Ok(Self { store, aside, checkpointer, threads: Arc::clone(threads) })
    }

    pub fn checkpointer(&self) -> &Checkpointer {
        &self.checkpointer
    }

    /// Deletes the rows of a group durably, so that they can't return without their segments.
    pub async fn delete(&self, group: u64) -> Result<(), StartError> {
        // An installation that ended later would bring rows back.
        let _turn = self.checkpointer.take_turn().await;
        let store = Arc::clone(&self.store);
        let dropped =
            blocking(&self.threads, move || store.drop_tree(group).and_then(|()| store.make_durable())).await;
        dropped.map_err(StartError::of_group(group))?.map_err(StartError::of_group(group))
    }

    /// Returns `true` if the store certainly has no rows of the group. Unlike [`Self::rows`], creates no tree.
    pub fn lacks(&self, group: u64) -> bool {
        self.store.trees().is_ok_and(|groups| !groups.contains(&group))
    }

    /// Returns the rows of a group as of its last checkpoint.
    pub fn rows(&self, group: u64) -> Result<RowStore, StartError> {
        let tree = self.store.tree(group).map_err(StartError::of_group(group))?;
        RowStore::open(tree).map_err(StartError::of_group(group))
    }

    /// Returns the store, and the threads on which it may be used.
    pub(super) fn store(&self) -> (Arc<dyn CheckpointStore>, Arc<dyn Blocking>) {
        (Arc::clone(&self.store), Arc::clone(&self.threads))
    }

    /// Returns the folder to which a damaged store was moved at the start.
    pub(super) fn aside(&self) -> Option<&Path> {
        self.aside.as_deref()
    }
}

async fn open_sled(
    threads: &Arc<dyn Blocking>,
    folder: PathBuf,
) -> Result<(Arc<dyn CheckpointStore>, Option<PathBuf>), StartError> {
    let failed = |error: &dyn std::fmt::Display| StartError::Store(error.to_string());
    let opened = blocking(threads, move || SledStore::open_or_reset(&SledOptions::new(folder))).await;
    let (store, aside) = opened.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
    Ok((Arc::new(store), aside))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row_store::{CheckpointTree, MemoryStore, StoreError};
    use afdg_runtime::TokioBlocking;
    use parking_lot::Mutex;

    /// Remembers which trees a power failure would leave.
    #[derive(Default)]
    struct Volatile {
        store: MemoryStore,
        durable: Mutex<Vec<u64>>,
    }

    impl CheckpointStore for Volatile {
        fn tree(&self, group: u64) -> Result<Arc<dyn CheckpointTree>, StoreError> {
            self.store.tree(group)
        }

        fn drop_tree(&self, group: u64) -> Result<(), StoreError> {
            self.store.drop_tree(group)
        }

        fn make_durable(&self) -> Result<(), StoreError> {
            *self.durable.lock() = self.trees()?;
            Ok(())
        }

        fn trees(&self) -> Result<Vec<u64>, StoreError> {
            self.store.trees()
        }
    }

    #[tokio::test]
    async fn deleted_rows_do_not_return_after_a_power_failure() {
        let (store, threads) = (Arc::new(Volatile::default()), Arc::new(TokioBlocking) as Arc<dyn Blocking>);
        let storage = RowStorage::open(&threads, PathBuf::new(), Some(store.clone())).await.unwrap();
        for group in [1, 2] {
            storage.rows(group).unwrap();
        }
        store.make_durable().unwrap();
        storage.delete(1).await.unwrap();
        assert_eq!(*store.durable.lock(), [2]);
    }
}
