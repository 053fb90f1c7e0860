//! The unpacked releases and layers in the node's data folder. Each is complete once its folder has its name.
//!
//! ```text
//! apps/ID-DIGEST/source/APP/    the source of a release
//! apps/ID-DIGEST/node_modules   its link to the packages
//! apps/ID-DIGEST/site-packages/ a layer of dependencies, which releases share; or node_modules/
//! apps/ID.partial/              being written or deleted
//! ```

use afdg_region_node::apps::{LayerReader, LoadError};
use afdg_releases::{Archive, Sha256, unpack};
use afdg_types::apps::Layer;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::{io::AsyncWriteExt, sync::OwnedMutexGuard};

pub(super) const NODE_MODULES: &str = "node_modules";

pub(super) struct Cache {
    folder: PathBuf,
    /// A blocking thread holds the lock of the entry on which it works, because it outlives a dropped future.
    locks: Mutex<BTreeMap<u64, Arc<tokio::sync::Mutex<Known>>>>,
}

/// The in-memory state of a cache entry.
#[derive(Default)]
struct Known {
    has_sdk: bool,
}

/// The folder for the content of one layer.
#[derive(Clone)]
pub(super) struct Entry {
    /// That of a release for its source, and that of the layer for dependencies.
    pub id: u64,
    pub layer: Layer,
    pub archive: Archive,
    /// The place of the content within the entry's folder.
    pub inner: PathBuf,
}

impl Cache {
    pub fn new(folder: PathBuf) -> Self {
        Self { folder, locks: Mutex::default() }
    }

    pub fn content_of(&self, entry: &Entry) -> PathBuf {
        self.folder_of(entry).join(&entry.inner)
    }

    /// Fetches, verifies and unpacks a layer, unless the cache has it.
    pub async fn store(&self, entry: &Entry, layers: &LayerReader) -> Result<(), LoadError> {
        let (folder, partial, lock) =
            (self.folder_of(entry), self.partial(entry.id), self.lock(entry.id).await);
        if tokio::fs::try_exists(self.content_of(entry)).await.is_ok_and(|exists| exists) {
            return Ok(());
        }
        let Entry { archive, inner, .. } = entry.clone();
        let needed = archive.bytes + archive.unpacked_bytes;
        if layers.room_bytes().is_some_and(|room| room < needed) {
            return Err(
                format!("the node's disk lacks {} MiB above its reserve", needed.div_ceil(1 << 20)).into()
            );
        }
        let (emptied, damaged) = (partial.clone(), folder.clone());
        let emptying = move || {
            remove(&emptied).and_then(|()| remove(&damaged)).and_then(|()| fs::create_dir_all(&emptied))
        };
        let (mut lock, emptied) = blocking(lock, emptying).await?;
        emptied.map_err(unwritable)?;
        *lock = Known::default();
        let fetched = fetch(&entry.layer, layers, &partial.join("layer")).await;
        let finish = move || {
            let finished = fetched.and_then(|()| Ok(finish(&partial, &archive, &inner, &folder)?));
            finished.inspect_err(|_| drop(remove(&partial)))
        };
        blocking(lock, finish).await?.1
    }

    /// Lets a release in TypeScript find its packages and the SDK of this program.
    ///
    /// The SDK is copied among the packages, so that it finds the release's own zod and tsx.
    pub async fn link_packages(
        &self,
        source: &Entry,
        packages: Option<&Entry>,
        sdk: &Path,
    ) -> Result<(), String> {
        let link = self.folder_of(source).join(NODE_MODULES);
        let (owner, copy) = match packages {
            Some(packages) => (packages.id, self.content_of(packages).join("afdg")),
            None => (source.id, link.join("afdg")),
        };
        let (target, sdk, lock) =
            (packages.map(|packages| self.content_of(packages)), sdk.to_owned(), self.lock(owner).await);
        let has_sdk = lock.has_sdk;
        let linking = move || {
            if let Some(target) = target.filter(|target| fs::read_link(&link).ok().as_ref() != Some(target)) {
                remove(&link).and_then(|()| std::os::unix::fs::symlink(target, &link))?;
            }
            if has_sdk { Ok(()) } else { remove(&copy).and_then(|()| copy_package(&sdk, &copy)) }
        };
        let (mut lock, linked) = blocking(lock, linking).await?;
        lock.has_sdk |= linked.is_ok();
        linked.map_err(unwritable)
    }

    pub async fn delete(&self, is_garbage: &(dyn Fn(u64) -> bool + Sync)) {
        let folder = self.folder.clone();
        let listed = tokio::task::spawn_blocking(move || entries(&folder)).await.unwrap_or_default();
        let ids: BTreeSet<u64> = listed.into_iter().map(|(id, _)| id).filter(|id| is_garbage(*id)).collect();
        for id in ids {
            let (folder, partial) = (self.folder.clone(), self.partial(id));
            let deleting = move || {
                remove(&partial)?;
                let mut own = entries(&folder).into_iter().filter(|(other, _)| *other == id);
                own.try_for_each(|(_, path)| fs::rename(path, &partial).and_then(|()| remove(&partial)))
            };
            if let Ok((_, Err(error))) = blocking(self.lock(id).await, deleting).await {
                tracing::warn!(%error, id, "the files of an unused release can't be deleted");
            }
        }
        self.locks.lock().retain(|id, lock| !is_garbage(*id) || Arc::strong_count(lock) > 1);
    }

    /// With a part of the digest, because a restored release has an id of another cluster.
    fn folder_of(&self, entry: &Entry) -> PathBuf {
        let start = entry.archive.digest.first_chunk().map_or(0, |start| u32::from_be_bytes(*start));
        self.folder.join(format!("{}-{start:08x}", entry.id))
    }

    fn partial(&self, id: u64) -> PathBuf {
        self.folder.join(format!("{id}.partial"))
    }

    async fn lock(&self, id: u64) -> OwnedMutexGuard<Known> {
        let lock = Arc::clone(self.locks.lock().entry(id).or_default());
        lock.lock_owned().await
    }
}

/// Writes a layer to a file, and checks its digest.
async fn fetch(layer: &Layer, layers: &LayerReader, path: &Path) -> Result<(), LoadError> {
    let (mut file, mut sha256) =
        (tokio::fs::File::create(path).await.map_err(unwritable)?, Sha256::default());
    for index in 0..layer.pieces() {
        let piece = layers.piece(layer, index).await?;
        sha256.update(&piece);
        file.write_all(&piece).await.map_err(unwritable)?;
    }
    file.flush().await.map_err(unwritable)?;
    if sha256.finish() != layer.digest {
        return Err(
            "one of its layers is damaged: the digest is not that of the manifest; deploy the app again"
                .to_owned()
                .into(),
        );
    }
    Ok(())
}

/// Unpacks the fetched layer, and gives its folder the final name.
fn finish(partial: &Path, archive: &Archive, inner: &Path, folder: &Path) -> Result<(), String> {
    let (layer, content) = (partial.join("layer"), partial.join(inner));
    let above = content.parent().unwrap_or(partial);
    let file = fs::create_dir_all(above).and_then(|()| File::open(&layer)).map_err(unwritable)?;
    unpack(file, archive, &content)?;
    let renamed = || {
        fs::remove_file(&layer)?;
        [above, partial].into_iter().try_for_each(|folder| File::open(folder)?.sync_all())?;
        fs::rename(partial, folder)
    };
    renamed().map_err(unwritable)
}

/// Returns the paths in the cache with their ids.
fn entries(folder: &Path) -> Vec<(u64, PathBuf)> {
    let with_id = |entry: fs::DirEntry| {
        Some((entry.file_name().to_str()?.split(['-', '.']).next()?.parse().ok()?, entry.path()))
    };
    fs::read_dir(folder).into_iter().flatten().flatten().filter_map(with_id).collect()
}

/// Removes a folder or a link, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    fs::remove_dir_all(path)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn copy_package(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        match from.join(&name) {
            _ if name == NODE_MODULES => {}
            folder if folder.is_dir() => copy_package(&folder, &to.join(name))?,
            file => _ = fs::copy(file, to.join(name))?,
        }
    }
    Ok(())
}

async fn blocking<T: Send + 'static>(
    lock: OwnedMutexGuard<Known>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<(OwnedMutexGuard<Known>, T), String> {
    tokio::task::spawn_blocking(move || (lock, work())).await.map_err(|error| error.to_string())
}

#[allow(clippy::needless_pass_by_value)] // For `map_err`.
fn unwritable(error: io::Error) -> String {
    format!("its files can't be written to the node's data folder: {error}")
}
