//! Reads sled's main file without sled, which changes the file whenever it opens it.
//!
//! The file is a log. A *position* counts the bytes that were ever written to it. The file consists of segments of
//! 512 KiB in any order. Each has a header with its position, and with the position up to which the log was *stable* at
//! the time. Messages with checksums follow.
//!
//! sled reads the *tail* of the log, from the greatest stable position to the first invalid message. It overwrites
//! everything after that, and all segments without live pages. If the start of the tail is missing, this is the whole
//! database.

use super::watermark::Watermark;
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

pub(super) const MAIN_FILE: &str = "db";
pub(super) const BLOBS: &str = "blobs";
pub(super) const SETTINGS_FILE: &str = "conf";
/// Prefix of the files in which sled stores its table of pages when it starts. A position follows, in hexadecimal.
pub(super) const SNAPSHOT_PREFIX: &str = "snap.";
pub(super) const SEGMENT_BYTES: u64 = 512 << 10;
/// A checksum, the segment's position and the stable position.
const HEADER_BYTES: usize = 20;
/// No message starts in this many bytes at the end of a segment, except at the first of them.
const MESSAGE_HEAD_BYTES_MAX: usize = 32;
/// Positions in headers are stored with these bits inverted.
const INVERTED_BITS: u64 = i64::MAX as u64;
const KIND_INVALID: u8 = 0;
/// Fills the rest of a segment.
const KIND_PADDING: u8 = 2;
/// These messages contain only the name of a blob.
const KINDS_OF_BLOBS: [u8; 3] = [7, 9, 11];

pub(super) struct SledLog<'a> {
    folder: PathBuf,
    file: &'a File,
    /// The offset in the file of each segment with a valid header, by position.
    segments: BTreeMap<u64, u64>,
    /// The offsets of the other segments.
    unused: Vec<u64>,
    /// The position up to which sled itself has recorded that the log is durable.
    pub stable: u64,
    /// The position after the tail's last valid message.
    pub end: u64,
}

/// A finding that is damage if sled still needs the data. Only sled knows that.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Flaw {
    /// A torn write to a free segment causes this too.
    #[error("its file is invalid at byte {offset}")]
    InvalidBytes { offset: u64 },
    #[error("its table of pages is invalid")]
    InvalidSnapshot,
    /// sled deletes the blob of a page that it has replaced.
    #[error("the file of a large page is missing or invalid")]
    MissingBlob,
}

struct Message<'a> {
    kind: u8,
    body: &'a [u8],
    bytes: usize,
}

impl<'a> SledLog<'a> {
    /// Reads the headers and the tail of `file`, the main file of the database in `folder`.
    pub fn read(folder: &Path, file: &'a File) -> io::Result<Self> {
        let stable = newest_snapshot(folder)?;
        let (segments, unused) = Default::default();
        let mut log = Self { folder: folder.to_owned(), file, segments, unused, stable, end: 0 };
        for offset in offsets(file)? {
            let Some((position, stable)) = read_header(file, offset)? else {
                log.unused.push(offset);
                continue;
            };
            log.segments.insert(position, offset);
            log.stable = log.stable.max(stable);
        }
        log.end = segment_of(log.stable);
        while log.end.is_multiple_of(SEGMENT_BYTES) && log.segments.contains_key(&log.end) {
            log.end = log.valid_end(log.end, log.stable)?;
        }
        Ok(log)
    }

    /// Returns `false` only if no segment was erased or cut off since the watermark.
    pub fn may_lack_segments(&self, known: &Watermark) -> io::Result<bool> {
        let first = known.position.next_multiple_of(SEGMENT_BYTES);
        let mut newer = (first..self.end).step_by(SEGMENT_BYTES as usize);
        // Each newer segment may have taken the place of an unused one.
        let unused = known.unused_segments.saturating_sub(self.segments.range(first..).count() as u64);
        Ok(self.file.metadata()?.len() < known.file_bytes
            || self.unused.len() as u64 > unused
            || newer.any(|position| !self.segments.contains_key(&position)))
    }

    /// Reads all files, and returns the gravest flaw before the end of the log.
    pub fn find_flaw(&self) -> io::Result<Option<Flaw>> {
        for &offset in &self.unused {
            let content = self.content(offset)?;
            if content != vec![0; content.len()] {
                return Ok(Some(Flaw::InvalidBytes { offset }));
            }
        }
        let mut lacks_blob = false;
        for (&position, offset) in self.segments.range(..self.end) {
            let end = self.end.min(position + SEGMENT_BYTES);
            if self.valid_end(position, 0)? < end {
                let valid = self.valid_end(position, u64::MAX)?;
                if valid < end {
                    return Ok(Some(Flaw::InvalidBytes { offset: offset + valid - position }));
                }
                lacks_blob = true;
            }
        }
        let name = format!("{SNAPSHOT_PREFIX}{:016X}", newest_snapshot(&self.folder)?);
        let snapshot = read_if_present(&self.folder.join(name))?;
        // The checksum does not cover the length before it.
        if snapshot.is_some_and(|content| !ends_with_checksum(&content, size_of::<u64>())) {
            return Ok(Some(Flaw::InvalidSnapshot));
        }
        Ok(lacks_blob.then_some(Flaw::MissingBlob))
    }

    /// Makes the tail durable, and shortens it to its last segment. Afterwards, sled's own recovery is safe against a
    /// power failure.
    ///
    /// sled stores the end of the log in a snapshot, but does not sync the snapshot's name before it overwrites segments
    /// that the old tail needs. And it skips a message whose blob is missing, although it applies the later ones.
    pub fn settle(&self) -> io::Result<()> {
        let last = segment_of(self.end.saturating_sub(1));
        let Some(&offset) = self.segments.get(&last) else { return Ok(()) };
        let file = File::options().write(true).open(self.folder.join(MAIN_FILE))?;
        let valid = self.end - last;
        if message(&self.content(offset)?, valid as usize, last).is_some() {
            // Only its blob is incomplete. The kind follows the checksum.
            file.write_all_at(&[KIND_INVALID], offset + valid + 4)?;
        }
        // The writes of a killed process may exist only in the operating system's cache.
        file.sync_data()?;
        if last > self.stable {
            file.write_all_at(&encode_header(last, last), offset)?;
            file.sync_data()?;
        }
        Ok(())
    }

    /// Returns the position after the valid messages of a segment. From `blobs_from` on, messages need their blobs.
    /// Earlier blobs may have been replaced.
    fn valid_end(&self, segment: u64, blobs_from: u64) -> io::Result<u64> {
        let content = self.content(self.segments[&segment])?;
        let mut at = HEADER_BYTES;
        while at + MESSAGE_HEAD_BYTES_MAX <= SEGMENT_BYTES as usize {
            let position = segment + at as u64;
            let Some(message) = message(&content, at, segment) else { return Ok(position) };
            if message.kind == KIND_PADDING {
                break;
            }
            if KINDS_OF_BLOBS.contains(&message.kind)
                && position >= blobs_from
                && !self.has_blob(message.body)?
            {
                return Ok(position);
            }
            at += message.bytes;
        }
        Ok(segment + SEGMENT_BYTES)
    }

    /// Returns `true` if a blob is complete. It starts with the checksum of its other bytes.
    fn has_blob(&self, name: &[u8]) -> io::Result<bool> {
        let path = self.folder.join(BLOBS).join(little_endian(name).to_string());
        let blob = read_if_present(&path)?.unwrap_or_default();
        Ok(blob.len() > 4 && little_endian(&blob[..4]) == u64::from(crc32fast::hash(&blob[4..])))
    }

    /// Returns the bytes of a segment. The file may end within it.
    fn content(&self, offset: u64) -> io::Result<Vec<u8>> {
        let mut content = vec![0; SEGMENT_BYTES.min(self.file.metadata()?.len() - offset) as usize];
        self.file.read_exact_at(&mut content, offset)?;
        Ok(content)
    }
}

/// The segments without a valid header in a database that is open. sled creates them only when it starts.
pub(super) struct UnusedSegments {
    file: File,
    /// Before the first count, the offsets of all segments.
    offsets: Vec<u64>,
}

impl UnusedSegments {
    pub fn find(folder: &Path) -> io::Result<Self> {
        let file = File::open(folder.join(MAIN_FILE))?;
        Ok(Self { offsets: offsets(&file)?.collect(), file })
    }

    /// Returns how many of them sled has neither used again nor cut off.
    pub fn count(&mut self) -> io::Result<u64> {
        let bytes = self.file.metadata()?.len();
        let mut unused = Vec::new();
        for &offset in self.offsets.iter().filter(|offset| **offset < bytes) {
            if read_header(&self.file, offset)?.is_none() {
                unused.push(offset);
            }
        }
        self.offsets = unused;
        Ok(self.offsets.len() as u64)
    }
}

/// Returns `true` if the file of settings exists, and its checksum is wrong.
pub(super) fn has_invalid_settings(folder: &Path) -> io::Result<bool> {
    Ok(read_if_present(&folder.join(SETTINGS_FILE))?.is_some_and(|content| !ends_with_checksum(&content, 0)))
}

/// Returns `true` if the last four bytes are the checksum of the others, except for `uncovered` bytes before it.
fn ends_with_checksum(content: &[u8], uncovered: usize) -> bool {
    let Some((rest, checksum)) = content.split_last_chunk() else { return false };
    rest.len() > uncovered
        && crc32fast::hash(&rest[..rest.len() - uncovered]) == u32::from_le_bytes(*checksum)
}

fn read_if_present(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// Returns the offset of each segment in the file.
fn offsets(file: &File) -> io::Result<impl Iterator<Item = u64> + use<>> {
    Ok((0..file.metadata()?.len()).step_by(SEGMENT_BYTES as usize))
}

/// Returns a segment's position and the stable position, if its header is valid.
fn read_header(file: &File, offset: u64) -> io::Result<Option<(u64, u64)>> {
    let mut header = [0; HEADER_BYTES];
    match file.read_exact_at(&mut header, offset) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        read => read.map(|()| decode_header(&header)),
    }
}

fn decode_header(header: &[u8; HEADER_BYTES]) -> Option<(u64, u64)> {
    let [position, stable] = [4, 12].map(|at| little_endian(&header[at..at + 8]) ^ INVERTED_BITS);
    // The stable position of the first segment is -1.
    let known = if stable == u64::MAX { 0 } else { stable };
    (*header == encode_header(position, stable) && position.is_multiple_of(SEGMENT_BYTES))
        .then_some((position, known))
}

fn encode_header(position: u64, stable: u64) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[4..12].copy_from_slice(&(position ^ INVERTED_BITS).to_le_bytes());
    header[12..].copy_from_slice(&(stable ^ INVERTED_BITS).to_le_bytes());
    let checksum = !crc32fast::hash(&header[4..]);
    header[..4].copy_from_slice(&checksum.to_le_bytes());
    header
}

/// Returns the message at an offset in a segment's content, if it is valid.
///
/// A message consists of a checksum, its kind, three numbers (the body's length, the segment and the page), and the body.
fn message(content: &[u8], at: usize, segment: u64) -> Option<Message<'_>> {
    let (checksum, head) = content.get(at..)?.split_at_checked(4)?;
    let (&kind, mut rest) = head.split_first()?;
    let (length, number, _page) = (take_number(&mut rest)?, take_number(&mut rest)?, take_number(&mut rest)?);
    if kind == KIND_INVALID || number != segment / SEGMENT_BYTES {
        return None;
    }
    let (head, body) = (&head[..head.len() - rest.len()], rest.get(..usize::try_from(length).ok()?)?);
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(body);
    hasher.update(head);
    let is_valid = little_endian(checksum) == u64::from(!hasher.finalize());
    is_valid.then_some(Message { kind, body, bytes: checksum.len() + head.len() + body.len() })
}

/// Takes a number in the variable-length encoding of SQLite 4, except that long numbers are little endian.
fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let (&first, rest) = bytes.split_first()?;
    let following = match first {
        0..=240 => 0,
        241..=248 => 1,
        249.. => usize::from(first) - 247,
    };
    let (more, rest) = rest.split_at_checked(following)?;
    *bytes = rest;
    Some(match *more {
        [] => first.into(),
        [low] => 240 + u64::from(u16::from_be_bytes([first - 241, low])),
        [high, low] => 2288 + u64::from(u16::from_be_bytes([high, low])),
        _ => little_endian(more),
    })
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn segment_of(position: u64) -> u64 {
    position - position % SEGMENT_BYTES
}

/// Returns the position of the newest complete snapshot. 0 if there is none.
pub(super) fn newest_snapshot(folder: &Path) -> io::Result<u64> {
    let mut newest = 0;
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        let digits = name.to_str().and_then(|name| name.strip_prefix(SNAPSHOT_PREFIX));
        newest = newest.max(digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()).unwrap_or(0));
    }
    Ok(newest)
}
