//! The file `RUNNING`, which names the handlers that occupy a thread.
//!
//! The file is mapped into memory, so a note costs no system call, and the kernel keeps it however the process ends. It is
//! never synced. After a power failure it may contain old notes, which only lead to needless trials.
//!
//! The file consists of slots of 64-bit words in the machine's byte order: the state, the length of the note in bytes,
//! and the note, which is an encoded [`HandlerRun`].

use afdg_types::{
    encoding,
    holds::{Cause, CrashEvent, HandlerRun},
};
use bytes::Bytes;
use std::{
    fs::File,
    io,
    os::{fd::AsRawFd, unix::fs::FileExt},
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
};

const FILE: &str = "RUNNING";
const VERSION: u8 = 1;
/// Handlers that can be noted at once. Each needs a thread.
const SLOTS: usize = 256;
/// Enough for the longest agent and method.
const SLOT_WORDS: usize = 144;
const FILE_BYTES: usize = SLOTS * SLOT_WORDS * 8;

// The bits of a slot's state. A free slot has none.
const TAKEN: u64 = 1;
/// The note is complete.
const RUNNING: u64 = 2;
/// The handler's thread has got a fatal signal.
const CRASHED: u64 = 4;
/// The handler has caused the signal.
const GUILTY: u64 = 8;
/// The catalog knows of the crash.
const REPORTED: u64 = 16;
/// The reporter has finished, so the process may end.
const DISMISSED: u64 = 32;
/// Position of the cause's index in [`Cause::ALL`].
const CAUSE_SHIFT: u32 = 8;

/// An encoded note that fits into a slot.
pub struct Note(Bytes);

impl Note {
    pub fn new(run: &HandlerRun) -> Option<Self> {
        let bytes = encoding::encode(VERSION, run).ok()?;
        (bytes.len() <= (SLOT_WORDS - 2) * 8).then_some(Self(bytes))
    }
}

/// What the notes say about the end of a process.
#[derive(Debug, PartialEq)]
pub struct Testimony {
    pub event: CrashEvent,
    pub is_reported: bool,
}

/// The mapped file. Except for [`Notes::testimony`], its methods may be called in a signal handler.
pub struct Notes {
    /// Unmapped on drop, so it must not be handed out with its own lifetime.
    words: &'static [AtomicU64],
}

impl Notes {
    /// Opens or creates the file in a locked data folder.
    #[allow(unsafe_code)]
    pub fn open(folder: &Path) -> io::Result<Self> {
        let file =
            File::options().read(true).write(true).create(true).truncate(false).open(folder.join(FILE))?;
        if file.metadata()?.len() < FILE_BYTES as u64 {
            // Allocates the blocks. Writing to a mapped hole on a full disk would raise SIGBUS.
            file.write_all_at(&vec![0; FILE_BYTES], 0)?;
        }
        let access = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: creates a new mapping at an address that the kernel selects.
        let start = unsafe {
            libc::mmap(std::ptr::null_mut(), FILE_BYTES, access, libc::MAP_SHARED, file.as_raw_fd(), 0)
        };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the mapping is aligned to a page, has this length, is only accessed atomically, and lives until `drop`.
        Ok(Self { words: unsafe { std::slice::from_raw_parts(start.cast(), FILE_BYTES / 8) } })
    }

    /// Writes the note into a free slot, preferably `wanted`. Returns the slot.
    pub fn write(&self, note: &Note, wanted: usize) -> Option<usize> {
        let take = |slot: &usize| {
            self.state(*slot).compare_exchange(0, TAKEN, Ordering::Acquire, Ordering::Relaxed).is_ok()
        };
        let slot = (wanted..wanted + SLOTS).map(|slot| slot % SLOTS).find(take)?;
        let (words, (whole, rest)) = (&self.slot(slot)[1..], note.0.as_chunks());
        words[0].store(note.0.len() as u64, Ordering::Relaxed);
        for (word, bytes) in words[1..].iter().zip(whole) {
            word.store(u64::from_ne_bytes(*bytes), Ordering::Relaxed);
        }
        if let Some(word) = words.get(1 + whole.len()) {
            let padded = std::array::from_fn(|place| rest.get(place).copied().unwrap_or(0));
            word.store(u64::from_ne_bytes(padded), Ordering::Relaxed);
        }
        self.state(slot).store(TAKEN | RUNNING, Ordering::Release);
        Some(slot)
    }

    pub fn erase(&self, slot: usize) {
        self.state(slot).store(0, Ordering::Release);
    }

    pub fn clear(&self) {
        (0..SLOTS).filter(|slot| self.has(*slot, u64::MAX)).for_each(|slot| self.erase(slot));
    }

    pub fn count_running(&self) -> usize {
        (0..SLOTS).filter(|slot| self.has(*slot, RUNNING)).count()
    }

    /// Notes a fatal signal of the slot's thread. Returns `false` if one is noted already.
    pub fn mark_crashed(&self, slot: usize, cause: Cause, is_guilty: bool) -> bool {
        if self.has(slot, CRASHED) {
            return false;
        }
        let cause = Cause::ALL.iter().position(|known| *known == cause).unwrap_or(0) as u64;
        let guilt = if is_guilty { GUILTY } else { 0 };
        self.state(slot).fetch_or(CRASHED | guilt | cause << CAUSE_SHIFT, Ordering::Release);
        true
    }

    /// Returns the slots whose threads wait for the reporter.
    pub fn waiting(&self) -> impl Iterator<Item = usize> {
        (0..SLOTS).filter(|slot| self.has(*slot, CRASHED) && !self.has(*slot, DISMISSED))
    }

    pub fn mark_reported(&self, slot: usize) {
        self.state(slot).fetch_or(REPORTED, Ordering::Release);
    }

    pub fn dismiss(&self, slot: usize) {
        self.state(slot).fetch_or(DISMISSED, Ordering::Release);
    }

    pub fn is_dismissed(&self, slot: usize) -> bool {
        self.has(slot, DISMISSED)
    }

    /// Returns the guilty handlers or, if none is known, all that are running. Returns `None` if no handler is running.
    pub fn testimony(&self) -> Option<Testimony> {
        let with = |bits| (0..SLOTS).filter(|slot| self.has(*slot, bits)).collect::<Vec<_>>();
        let (crashed, guilty) = (with(CRASHED), with(GUILTY));
        let cause = guilty.first().or(crashed.first()).and_then(|slot| {
            let index = self.state(*slot).load(Ordering::Acquire) >> CAUSE_SHIFT;
            Cause::ALL.get(usize::try_from(index).ok()?).copied()
        });
        let cause = cause.unwrap_or(Cause::Killed);
        let is_reported = !crashed.is_empty() && crashed.iter().all(|slot| self.has(*slot, REPORTED));
        let slots = if guilty.is_empty() { with(RUNNING) } else { guilty.clone() };
        let runs: Vec<HandlerRun> = slots.into_iter().filter_map(|slot| self.read(slot)).collect();
        let event = match (runs.is_empty(), guilty.is_empty()) {
            (true, _) => return None,
            (false, true) => CrashEvent::Witnessed(cause, runs),
            (false, false) => CrashEvent::Caused(cause, runs),
        };
        Some(Testimony { event, is_reported })
    }

    fn read(&self, slot: usize) -> Option<HandlerRun> {
        let mut words = self.slot(slot)[1..].iter().map(|word| word.load(Ordering::Relaxed));
        let length = usize::try_from(words.next()?).ok()?;
        let bytes: Vec<u8> = words.flat_map(u64::to_ne_bytes).take(length).collect();
        encoding::decode(VERSION, "a note", &bytes).ok()
    }

    fn has(&self, slot: usize, bits: u64) -> bool {
        self.state(slot).load(Ordering::Acquire) & bits != 0
    }

    fn state(&self, slot: usize) -> &AtomicU64 {
        &self.slot(slot)[0]
    }

    fn slot(&self, slot: usize) -> &[AtomicU64] {
        &self.words[slot * SLOT_WORDS..][..SLOT_WORDS]
    }
}

impl Drop for Notes {
    #[allow(unsafe_code)]
    fn drop(&mut self) {
        let start = std::mem::take(&mut self.words).as_ptr();
        // SAFETY: this is the mapping of `open`, and all references to it have borrowed `self`.
        unsafe { libc::munmap(start.cast_mut().cast(), FILE_BYTES) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{
        AgentRef, MessageId,
        limits::{AGENT_KEY_BYTES_MAX, AGENT_TYPE_BYTES_MAX, METHOD_BYTES_MAX},
    };

    fn run(key: &str) -> HandlerRun {
        let (agent, message_id) = (AgentRef::new("t.T", key).unwrap(), MessageId::from_router(1, 2));
        HandlerRun { agent, method: "M".to_owned(), message_id, digest: u128::MAX }
    }

    fn write(notes: &Notes, run: &HandlerRun) -> usize {
        notes.write(&Note::new(run).unwrap(), 0).unwrap()
    }

    #[test]
    fn the_next_process_finds_the_running_handlers_or_only_the_guilty_one() {
        let folder = tempfile::tempdir().unwrap();
        let next_process = || Notes::open(folder.path()).unwrap().testimony();
        let notes = Notes::open(folder.path()).unwrap();
        assert_eq!(next_process(), None);
        let slots = ["ended", "innocent", "guilty"].map(|key| write(&notes, &run(key)));
        notes.erase(slots[0]);
        let event = CrashEvent::Witnessed(Cause::Killed, vec![run("innocent"), run("guilty")]);
        assert_eq!(next_process(), Some(Testimony { event, is_reported: false }));

        assert!(notes.mark_crashed(slots[2], Cause::StackOverflow, true));
        assert!(!notes.mark_crashed(slots[2], Cause::Abort, true));
        notes.mark_reported(slots[2]);
        let event = CrashEvent::Caused(Cause::StackOverflow, vec![run("guilty")]);
        assert_eq!(next_process(), Some(Testimony { event, is_reported: true }));
        notes.clear();
        assert_eq!(next_process(), None);
    }

    #[test]
    fn the_longest_names_fit() {
        let folder = tempfile::tempdir().unwrap();
        let notes = Notes::open(folder.path()).unwrap();
        let agent =
            AgentRef::new(&"t".repeat(AGENT_TYPE_BYTES_MAX), &"k".repeat(AGENT_KEY_BYTES_MAX)).unwrap();
        let longest = HandlerRun { agent, method: "m".repeat(METHOD_BYTES_MAX), ..run("k") };
        write(&notes, &longest);
        assert_eq!(notes.testimony().unwrap().event, CrashEvent::Witnessed(Cause::Killed, vec![longest]));
    }

    #[test]
    fn a_damaged_file_accuses_nobody() {
        for content in [vec![0xff; FILE_BYTES], vec![0x0f; FILE_BYTES * 2], vec![3; 100]] {
            let folder = tempfile::tempdir().unwrap();
            std::fs::write(folder.path().join(FILE), content).unwrap();
            let notes = Notes::open(folder.path()).unwrap();
            assert_eq!(notes.testimony(), None);
            notes.clear();
            assert_eq!(write(&notes, &run("k")), 0);
        }
    }
}
