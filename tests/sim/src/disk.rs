//! A simulated disk that guarantees nothing beyond the contract of [`Disk`].
//!
//! A change is durable once its call has returned. If the host dies during the call, the change may be
//! complete or missing. An interrupted append may also be partial: the file then has a torn end, possibly
//! followed by zeros or garbage.
//!
//! [`Disk::write_at`] is the exception. Until the file is synced, each such write may be lost, torn or garbled, independently of
//! the others. Until the folder is synced, a file that it has created may vanish.

use crate::events::Events;
use afdg_runtime::{AppendFile, Blocking, Disk, FolderLock};
use async_trait::async_trait;
use bytes::Bytes;
use rand::{Rng, RngCore, SeedableRng, rngs::StdRng};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    time::Duration,
};

/// Maximum duration of a call while no fault slows the disk down.
const LATENCY: Duration = Duration::from_micros(800);

/// The disk of one host. Survives the host's processes. Cheap to clone.
#[derive(Clone)]
pub struct SimDisk {
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    host: String,
    events: Events,
    random: StdRng,
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// Writes that are not durable yet, oldest first.
    unsynced: Vec<Unsynced>,
    /// Number of writes that were ever added to `unsynced`.
    writes: u64,
    /// Files whose names are not durable yet, each with the number of the write that created it.
    unnamed: BTreeMap<PathBuf, u64>,
    folders: BTreeSet<PathBuf>,
    locked: BTreeSet<PathBuf>,
    /// Changes whose calls have not returned yet, by call number.
    under_way: BTreeMap<u64, Change>,
    last_call: u64,
    /// Incremented when the host dies. Calls from an earlier life have no further effect.
    life: u64,
    /// Maximum duration of a call.
    latency: Duration,
    /// The number of changes that still have to fail, and their error.
    failing: Option<(u32, io::ErrorKind)>,
    /// Number of changes until the host dies in the middle of one. 0 means that it has to die now.
    fuse: Option<u64>,
    /// Wakes the scheduler of the host's process when `fuse` reaches 0.
    blown_waker: Option<Waker>,
}

struct Unsynced {
    number: u64,
    path: PathBuf,
    range: std::ops::Range<usize>,
    /// The overwritten bytes. Shorter than `range` if the file has grown.
    before: Vec<u8>,
}

#[derive(Clone)]
enum Change {
    WriteAt(PathBuf, usize, Bytes),
    /// Covers the writes up to this number.
    Sync(PathBuf, u64),
    Append(PathBuf, Bytes),
    Write(PathBuf, Bytes),
    Create(PathBuf),
    Truncate(PathBuf, u64),
    Remove(PathBuf),
}

impl Change {
    fn name(&self) -> &'static str {
        match self {
            Self::Append(..) => "append",
            Self::Write(..) => "write",
            Self::WriteAt(..) => "write at",
            Self::Sync(..) => "sync",
            Self::Create(..) => "create",
            Self::Truncate(..) => "truncate",
            Self::Remove(..) => "remove",
        }
    }
}

impl SimDisk {
    pub fn new(host: &str, seed: u64, events: Events) -> Self {
        let shared = Shared {
            host: host.to_owned(),
            events,
            random: StdRng::seed_from_u64(seed),
            files: BTreeMap::new(),
            unsynced: Vec::new(),
            writes: 0,
            unnamed: BTreeMap::new(),
            folders: BTreeSet::new(),
            locked: BTreeSet::new(),
            under_way: BTreeMap::new(),
            last_call: 0,
            life: 0,
            latency: LATENCY,
            failing: None,
            fuse: None,
            blown_waker: None,
        };
        Self { shared: Arc::new(Mutex::new(shared)) }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the disk for a process that starts now.
    pub fn for_process(&self) -> Arc<dyn Disk> {
        let life = self.lock().life;
        Arc::new(ProcessDisk { disk: self.clone(), life })
    }

    /// Handles the death of the host: interrupted changes take effect at random.
    pub fn host_died(&self) {
        let mut shared = self.lock();
        shared.life += 1;
        shared.locked.clear();
        shared.fuse = None;
        for (_, change) in std::mem::take(&mut shared.under_way) {
            shared.tear(change);
        }
        shared.lose_unsynced();
    }

    /// Returns the content of a folder's files by name.
    pub fn files_in(&self, folder: &Path) -> BTreeMap<String, Vec<u8>> {
        let name = |path: &Path| Some(path.strip_prefix(folder).ok()?.to_string_lossy().into_owned());
        self.lock().files.iter().filter_map(|(path, file)| Some((name(path)?, file.clone()))).collect()
    }

    /// Deletes all files. The host must be dead.
    pub fn lose(&self) {
        let mut shared = self.lock();
        shared.files.clear();
        shared.folders.clear();
    }

    /// Sets the maximum duration of a call.
    pub fn set_latency(&self, latency: Duration) {
        self.lock().latency = latency;
    }

    /// Makes the next `calls` changes fail.
    pub fn fail(&self, calls: u32, kind: io::ErrorKind) {
        self.lock().failing = Some((calls, kind));
    }

    /// Restores the normal latency, and ends the failures that [`fail`](Self::fail) has caused.
    pub fn heal(&self) {
        let mut shared = self.lock();
        shared.latency = LATENCY;
        shared.failing = None;
    }

    /// Kills the host in the middle of the `calls`th change from now.
    pub fn set_fuse(&self, calls: u64) {
        self.lock().fuse = Some(calls.max(1));
    }

    /// Is ready once [`is_blown`](Self::is_blown) holds.
    pub fn poll_blown(&self, cx: &Context<'_>) -> Poll<()> {
        let mut shared = self.lock();
        if shared.fuse == Some(0) {
            return Poll::Ready(());
        }
        if !shared.blown_waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            shared.blown_waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Returns `true` if the change set by [`set_fuse`](Self::set_fuse) has been reached.
    pub fn is_blown(&self) -> bool {
        self.lock().fuse == Some(0)
    }
}

impl Shared {
    /// Undoes or garbles a random part of the writes that are not durable.
    fn lose_unsynced(&mut self) {
        for Unsynced { path, range, before, .. } in std::mem::take(&mut self.unsynced).into_iter().rev() {
            let Some(file) = self.files.get_mut(&path).filter(|file| file.len() >= range.end) else {
                continue;
            };
            let kept = match self.random.random_range(0..3) {
                0 => continue,
                1 => 0,
                _ => self.random.random_range(0..=range.len()),
            };
            self.events.count("unsynced writes lost");
            let restored = before.get(kept..).unwrap_or_default();
            let grown = range.start + kept + restored.len()..range.end;
            file[range.start + kept..grown.start].copy_from_slice(restored);
            match self.random.random_range(0..3) {
                0 => self.random.fill_bytes(&mut file[grown]),
                1 if file.len() == grown.end => file.truncate(grown.start),
                _ => file[grown].fill(0),
            }
        }
        for path in std::mem::take(&mut self.unnamed).into_keys() {
            if self.random.random_ratio(1, 2) {
                self.files.remove(&path);
            }
        }
    }

    fn write_at(&mut self, path: PathBuf, position: usize, bytes: &[u8]) {
        self.writes += 1;
        if !self.files.contains_key(&path) {
            self.unnamed.insert(path.clone(), self.writes);
        }
        let (file, range) = (self.files.entry(path.clone()).or_default(), position..position + bytes.len());
        let before = part_of(file, position, bytes.len()).to_vec();
        file.resize(file.len().max(range.end), 0);
        file[range.clone()].copy_from_slice(bytes);
        self.unsynced.push(Unsynced { number: self.writes, path, range, before });
    }

    /// Applies the part of a change that survives the death of the host.
    fn tear(&mut self, change: Change) {
        match change {
            Change::Append(path, bytes) => {
                let kept = match self.random.random_range(0..4) {
                    0 => 0,
                    1 => bytes.len(),
                    _ => self.random.random_range(0..=bytes.len()),
                };
                let mut tail = bytes[..kept].to_vec();
                if kept < bytes.len() && self.random.random_ratio(1, 2) {
                    // Preallocated space, or blocks with old content.
                    let mut beyond = vec![0; self.random.random_range(0..64)];
                    if self.random.random_ratio(1, 3) {
                        self.random.fill_bytes(&mut beyond);
                    }
                    tail.extend(beyond);
                }
                let host = self.host.clone();
                self.events.note(&host, format_args!("torn append: {kept} of {} bytes", bytes.len()));
                if let Some(file) = self.files.get_mut(&path) {
                    file.extend(tail);
                }
            }
            other => {
                if self.random.random_ratio(1, 2) {
                    self.apply(other);
                }
            }
        }
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Append(path, bytes) => self.files.entry(path).or_default().extend_from_slice(&bytes),
            Change::Write(path, bytes) => {
                self.files.insert(path, bytes.to_vec());
            }
            Change::WriteAt(path, position, bytes) => self.write_at(path, position, &bytes),
            Change::Sync(path, upto) => {
                self.unsynced.retain(|write| write.path != path || write.number > upto);
                self.unnamed.retain(|file, number| file.parent() != Some(&path) || *number > upto);
            }
            Change::Create(path) => {
                self.files.entry(path).or_default();
            }
            Change::Truncate(path, bytes) => {
                if let Some(file) = self.files.get_mut(&path) {
                    file.resize(bytes as usize, 0);
                }
            }
            Change::Remove(path) => {
                self.unsynced.retain(|write| write.path != path);
                self.unnamed.remove(&path);
                self.files.remove(&path);
            }
        }
    }
}

/// Returns a range of a file, as far as it exists.
fn part_of(file: &[u8], position: usize, length: usize) -> &[u8] {
    &file[file.len().min(position)..file.len().min(position + length)]
}

struct ProcessDisk {
    disk: SimDisk,
    life: u64,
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
                shared.tear(change);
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
        Ok(Box::new(SimFile { disk, path: file.to_owned() }))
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
}

struct SimFile {
    disk: ProcessDisk,
    path: PathBuf,
}

#[async_trait]
impl AppendFile for SimFile {
    async fn append(&mut self, chunks: Vec<Bytes>) -> io::Result<()> {
        self.disk.change(Change::Append(self.path.clone(), chunks.concat().into())).await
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
