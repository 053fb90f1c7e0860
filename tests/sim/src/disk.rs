//! A simulated disk that guarantees nothing beyond the contract of [`Disk`].
//!
//! A change is durable once its call has returned. If the host dies during the call, the change may be complete or
//! missing. Appends fill the file with zeros, as those of real files do. An interrupted one is not durable.
//!
//! Neither is [`Disk::write_at`], until the file is synced. Such writes survive the end of a process. In a power failure,
//! each of them and each sector of an append may be lost, torn or garbled, independently of the others. Until its folder is
//! synced, a file that `write_at` has created may vanish.

mod process;

pub use process::SimThreads;

use crate::events::Events;
use afdg_runtime::{Disk, DiskUse};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use process::ProcessDisk;
use rand::{Rng, RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

/// Maximum duration of a call while no fault slows the disk down.
const LATENCY: Duration = Duration::from_micros(800);
const CAPACITY_BYTES: u64 = 4 << 30;
/// Space that sled takes for 100 bytes of rows.
const ROW_PERCENT: u64 = 160;
const SECTOR_BYTES: usize = 512;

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
    /// The host dies in the first append to its next new file.
    dies_in_new_file: bool,
    capacity_bytes: u64,
    /// Size of the rows in the host's store.
    row_bytes: u64,
    /// Space that other programs take.
    foreign_bytes: u64,
    /// Wakes the scheduler of the host's process when `fuse` reaches 0.
    blown_waker: Option<Waker>,
}

#[derive(Default)]
pub struct DiskCopy {
    files: BTreeMap<PathBuf, Vec<u8>>,
    folders: BTreeSet<PathBuf>,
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
    /// Writes at this position, with the zeros that follow the data, and syncs.
    Append(PathBuf, usize, Bytes),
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
            dies_in_new_file: false,
            capacity_bytes: CAPACITY_BYTES,
            row_bytes: 0,
            foreign_bytes: 0,
            blown_waker: None,
        };
        Self { shared: Arc::new(Mutex::new(shared)) }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    /// Returns the disk for a process that starts now.
    pub fn for_process(&self) -> Arc<dyn Disk> {
        let life = self.lock().life;
        Arc::new(ProcessDisk { disk: self.clone(), life })
    }

    /// Handles the end of a process: interrupted changes take effect at random.
    pub fn host_died(&self, loses_power: bool) {
        let mut shared = self.lock();
        shared.life += 1;
        shared.locked.clear();
        shared.fuse = None;
        for (_, change) in std::mem::take(&mut shared.under_way) {
            shared.interrupt(change);
        }
        if loses_power {
            shared.lose_unsynced();
        }
    }

    /// Returns the content of a folder's files by name.
    pub fn files_in(&self, folder: &Path) -> BTreeMap<String, Vec<u8>> {
        let name = |path: &Path| Some(path.strip_prefix(folder).ok()?.to_string_lossy().into_owned());
        self.lock().files.iter().filter_map(|(path, file)| Some((name(path)?, file.clone()))).collect()
    }

    /// Deletes all files. The host must be dead.
    pub fn lose(&self) {
        self.restore(DiskCopy::default());
    }

    pub fn copy(&self) -> DiskCopy {
        let shared = self.lock();
        DiskCopy { files: shared.files.clone(), folders: shared.folders.clone() }
    }

    /// Replaces all files. The host must be dead.
    pub fn restore(&self, copy: DiskCopy) {
        let mut shared = self.lock();
        (shared.files, shared.folders) = (copy.files, copy.folders);
        shared.unsynced.clear();
        shared.unnamed.clear();
    }

    /// Lets other programs take all space but `free_bytes`.
    pub fn fill(&self, free_bytes: u64) {
        let mut shared = self.lock();
        shared.foreign_bytes += shared.free_bytes().saturating_sub(free_bytes);
    }

    pub fn set_capacity(&self, bytes: u64) {
        self.lock().capacity_bytes = bytes;
    }

    pub fn set_row_bytes(&self, bytes: u64) {
        self.lock().row_bytes = bytes;
    }

    pub fn space(&self) -> DiskUse {
        let shared = self.lock();
        DiskUse { free_bytes: shared.free_bytes(), total_bytes: shared.capacity_bytes }
    }

    /// Returns the size of the files in a folder.
    pub fn bytes_in(&self, folder: &Path) -> u64 {
        self.lock()
            .files
            .iter()
            .filter(|(path, _)| path.starts_with(folder))
            .map(|(_, file)| file.len() as u64)
            .sum()
    }

    /// Sets the maximum duration of a call.
    pub fn set_latency(&self, latency: Duration) {
        self.lock().latency = latency;
    }

    /// Makes the next `calls` changes fail.
    pub fn fail(&self, calls: u32, kind: io::ErrorKind) {
        self.lock().failing = Some((calls, kind));
    }

    /// Restores the normal latency, and ends the effects of [`fail`](Self::fail), [`fill`](Self::fill) and
    /// [`set_capacity`](Self::set_capacity).
    pub fn heal(&self) {
        let mut shared = self.lock();
        shared.latency = LATENCY;
        shared.failing = None;
        shared.foreign_bytes = 0;
        shared.capacity_bytes = CAPACITY_BYTES;
    }

    /// Kills the host while it begins its next segment of the log.
    pub fn set_fuse_in_new_file(&self) {
        self.lock().dies_in_new_file = true;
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
    fn free_bytes(&self) -> u64 {
        let used: usize = self.files.values().map(Vec::len).sum();
        self.capacity_bytes
            .saturating_sub(self.foreign_bytes + used as u64 + self.row_bytes * ROW_PERCENT / 100)
    }

    fn has_room_for(&self, change: &Change) -> bool {
        let growth = match change {
            Change::WriteAt(path, position, bytes) | Change::Append(path, position, bytes) => {
                (position + bytes.len()).saturating_sub(self.files.get(path).map_or(0, Vec::len))
            }
            Change::Write(_, bytes) => bytes.len(),
            Change::Sync(..) | Change::Create(_) | Change::Truncate(..) | Change::Remove(_) => 0,
        };
        growth == 0 || growth as u64 <= self.free_bytes()
    }

    /// Makes the writes to a file durable, up to this number.
    fn sync_file(&mut self, path: &Path, upto: u64) {
        self.unsynced.retain(|write| write.path != path || write.number > upto);
    }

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

    /// Applies the part of a change that was made before its process ended.
    fn interrupt(&mut self, change: Change) {
        match change {
            Change::Append(path, position, bytes) => {
                let written = match self.random.random_range(0..4) {
                    0 => 0,
                    1 => self.random.random_range(0..=bytes.len()),
                    _ => bytes.len(),
                };
                self.events.note(&self.host, format_args!("appends {written} of {} bytes", bytes.len()));
                let mut done = 0;
                while done < written {
                    let end = written.min((position + done + 1).next_multiple_of(SECTOR_BYTES) - position);
                    self.write_at(path.clone(), position + done, &bytes[done..end]);
                    done = end;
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
            Change::Append(path, position, bytes) => {
                self.write_at(path.clone(), position, &bytes);
                self.sync_file(&path, u64::MAX);
            }
            Change::Write(path, bytes) => {
                self.sync_file(&path, u64::MAX);
                self.files.insert(path, bytes.to_vec());
            }
            Change::WriteAt(path, position, bytes) => self.write_at(path, position, &bytes),
            Change::Sync(path, upto) => {
                self.sync_file(&path, upto);
                self.unnamed.retain(|file, number| file.parent() != Some(&path) || *number > upto);
            }
            Change::Create(path) => {
                self.sync_file(&path, u64::MAX);
                self.files.entry(path).or_default();
            }
            Change::Truncate(path, bytes) => {
                self.sync_file(&path, u64::MAX);
                if let Some(file) = self.files.get_mut(&path) {
                    file.resize(bytes as usize, 0);
                }
            }
            Change::Remove(path) => {
                self.sync_file(&path, u64::MAX);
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
