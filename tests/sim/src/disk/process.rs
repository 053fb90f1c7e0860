//! The calls of one process to its host's disk. They take simulated time, and may fail or be interrupted.

use super::{Change, SECTOR_BYTES, SimDisk, part_of};
use afdg_runtime::{AppendFile, Blocking, Disk, DiskUse, FilledEnd, FolderLock};
use afdg_types::sometimes;
use async_trait::async_trait;
use bytes::Bytes;
use rand::RngExt;
use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

pub struct ProcessDisk {
    pub disk: SimDisk,
    pub life: u64,
}

/// A change whose call has not returned yet. Dropping it applies the change if the host is alive: cancelling
/// a call doesn't stop the work that another thread would do for it.
struct UnderWay {
    disk: SimDisk,
    number: u64,
    life: u64,
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        let mut shared = self.disk.lock();
        if shared.life == self.life
            && shared.fuse != Some(0)
            && let Some(change) = shared.under_way.remove(&self.number)
        {
            shared.apply(change);
        }
    }
}

impl ProcessDisk {
    async fn pause(&self) {
        let pause = {
            let mut shared = self.disk.lock();
            let longest = shared.latency.as_nanos() as u64;
            let shortest = longest / 8;
            shared.random.random_range(shortest..=longest.max(shortest))
        };
        tokio::time::sleep(Duration::from_nanos(pause)).await;
    }

    async fn change(&self, change: Change) -> io::Result<()> {
        let name = change.name();
        let (under_way, error) = {
            let mut shared = self.disk.lock();
            shared.last_call += 1;
            let number = shared.last_call;
            if matches!(change, Change::Append(_, 0, _)) && std::mem::take(&mut shared.dies_in_new_file) {
                sometimes!("deaths at a new segment of the log");
                shared.fuse = Some(1);
            }
            let blown = match &mut shared.fuse {
                Some(calls) if *calls > 0 => {
                    *calls -= 1;
                    *calls == 0
                }
                _ => false,
            };
            if blown && let Some(waker) = shared.blown_waker.take() {
                waker.wake();
            }
            let failing = match &mut shared.failing {
                Some((0, _)) | None => None,
                Some((calls, kind)) => {
                    *calls -= 1;
                    Some(*kind)
                }
            };
            let failing = failing.or((!shared.has_room_for(&change)).then_some(io::ErrorKind::StorageFull));
            if failing.is_none() {
                shared.under_way.insert(number, change.clone());
            }
            (UnderWay { disk: self.disk.clone(), number, life: self.life }, failing)
        };
        self.pause().await;
        if self.disk.is_blown() {
            // The host is dead from here on, so the call never returns. The simulation removes the process
            // after this step.
            std::future::pending::<()>().await;
        }
        if let Some(kind) = error {
            let mut shared = self.disk.lock();
            let host = shared.host.clone();
            shared.events.note(&host, format_args!("disk: {name} fails with {kind:?}"));
            shared.events.count("disk errors");
            // A failed append may have written some of its bytes.
            if matches!(change, Change::Append(..)) {
                shared.interrupt(change);
            }
            return Err(kind.into());
        }
        drop(under_way);
        Ok(())
    }
}

#[async_trait]
impl Disk for ProcessDisk {
    async fn create_folder(&self, folder: &Path) -> io::Result<()> {
        self.pause().await;
        let parts = folder.ancestors().map(Path::to_owned);
        self.disk.lock().folders.extend(parts);
        Ok(())
    }

    async fn lock_folder(&self, folder: &Path) -> io::Result<Arc<dyn FolderLock>> {
        self.pause().await;
        if !self.disk.lock().locked.insert(folder.to_owned()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Arc::new(SimLock { disk: self.disk.clone(), folder: folder.to_owned(), life: self.life }))
    }

    async fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        self.pause().await;
        let shared = self.disk.lock();
        if !shared.folders.contains(folder) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let all = shared.files.keys().chain(&shared.folders);
        let inside = all.filter(|path| path.parent() == Some(folder)).filter_map(|path| path.file_name());
        let names: BTreeSet<String> = inside.map(|name| name.to_string_lossy().into_owned()).collect();
        Ok(names.into_iter().collect())
    }

    async fn read(&self, file: &Path) -> io::Result<Bytes> {
        self.pause().await;
        let shared = self.disk.lock();
        let found = shared.files.get(file).map(|content| Bytes::copy_from_slice(content));
        found.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    async fn write(&self, file: &Path, content: Bytes) -> io::Result<()> {
        self.change(Change::Write(file.to_owned(), content)).await
    }

    async fn open_append(&self, file: &Path) -> io::Result<Box<dyn AppendFile>> {
        self.change(Change::Create(file.to_owned())).await?;
        let disk = ProcessDisk { disk: self.disk.clone(), life: self.life };
        let mut shared = self.disk.lock();
        let length = shared.files.get(file).map_or(0, Vec::len) as u64;
        let end = FilledEnd::new(length, (SECTOR_BYTES as u64) << shared.random.random_range(0..5));
        Ok(Box::new(SimFile { disk, path: file.to_owned(), end }))
    }

    async fn length(&self, file: &Path) -> io::Result<u64> {
        self.pause().await;
        Ok(self.disk.lock().files.get(file).ok_or(io::ErrorKind::NotFound)?.len() as u64)
    }

    async fn read_at(&self, file: &Path, position: u64, length: usize) -> io::Result<Bytes> {
        self.pause().await;
        let shared = self.disk.lock();
        let file = shared.files.get(file).ok_or(io::ErrorKind::NotFound)?;
        Ok(Bytes::copy_from_slice(part_of(file, position as usize, length)))
    }

    async fn write_at(&self, file: &Path, position: u64, chunks: Vec<Bytes>) -> io::Result<()> {
        self.change(Change::WriteAt(file.to_owned(), position as usize, chunks.concat().into())).await
    }

    async fn sync(&self, path: &Path) -> io::Result<()> {
        let upto = self.disk.lock().writes;
        self.change(Change::Sync(path.to_owned(), upto)).await
    }

    async fn truncate(&self, file: &Path, bytes: u64) -> io::Result<()> {
        self.change(Change::Truncate(file.to_owned(), bytes)).await
    }

    async fn remove(&self, file: &Path) -> io::Result<()> {
        if !self.disk.lock().files.contains_key(file) {
            return Err(io::ErrorKind::NotFound.into());
        }
        self.change(Change::Remove(file.to_owned())).await
    }

    async fn space(&self, _: &Path) -> io::Result<Option<DiskUse>> {
        Ok(Some(self.disk.space()))
    }
}

struct SimFile {
    disk: ProcessDisk,
    path: PathBuf,
    end: FilledEnd,
}

#[async_trait]
impl AppendFile for SimFile {
    async fn append(&mut self, chunks: Vec<Bytes>) -> io::Result<()> {
        let mut bytes = chunks.concat();
        let (position, zeros) = self.end.advance(bytes.len() as u64);
        bytes.resize((zeros.end - position) as usize, 0);
        self.disk.change(Change::Append(self.path.clone(), position as usize, bytes.into())).await
    }
}

struct SimLock {
    disk: SimDisk,
    folder: PathBuf,
    life: u64,
}

impl std::fmt::Debug for SimLock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "lock of {}", self.folder.display())
    }
}

impl FolderLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut shared = self.disk.lock();
        if shared.life == self.life {
            shared.locked.remove(&self.folder);
        }
    }
}

/// Runs blocking work immediately on the calling thread, between two simulated delays.
pub struct SimThreads(pub SimDisk);

#[async_trait]
impl Blocking for SimThreads {
    async fn run(&self, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        let disk = ProcessDisk { disk: self.0.clone(), life: self.0.lock().life };
        disk.pause().await;
        work();
        disk.pause().await;
        Ok(())
    }
}
