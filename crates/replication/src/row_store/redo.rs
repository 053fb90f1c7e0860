//! The file that contains the batch being applied to a tree, until the changes are durable in the tree.
//!
//! After a crash the batch is applied again, which writes the same rows. If the file is incomplete, the crash
//! happened before the tree was changed.
//!
//! Layout, little endian:
//!
//! 1. For each change: `key length u32, key, 0` if the row is deleted, otherwise `key length u32, key, 1,
//!    value length u32, value`.
//! 2. The tree's state before the batch, and the batch's mark, each followed by its length as u32.
//! 3. The crc32c u32 of everything before it.

use super::{Change, StoreError, blocks::take_bytes, sled_store::io_error};
use bytes::{Buf, BufMut, Bytes};
use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

/// Name of the folder within the store's folder.
pub(super) const FOLDER: &str = "redo";
/// An empty file in that folder. It says that the batches' writes have their [sums](super::sled_tree) in the tree. Versions
/// that don't write these sums delete the file when they start.
const CHECKED: &str = "CHECKED";
/// Approximate size of the pieces in which changes are written to the file.
const WRITE_BYTES: usize = 1 << 20;

/// Location of the file for one tree's batch.
pub(super) struct Redo {
    file: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Batch {
    pub changes: Vec<Change>,
    /// The tree's state before the batch. Empty if it had none. If the tree has another state, the batch was
    /// already completed.
    pub before: Bytes,
    pub mark: Bytes,
}

impl Redo {
    pub fn new(store: &Path, tree: &str) -> Self {
        Self { file: store.join(FOLDER).join(tree) }
    }

    /// Removes the files of all batches, and creates a new folder for them. The batches must have been applied.
    pub fn clear(store: &Path) -> Result<(), StoreError> {
        let folder = store.join(FOLDER);
        match fs::remove_dir_all(&folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => fs::create_dir_all(&folder).and_then(|()| fs::write(folder.join(CHECKED), b"")),
        }
        .map_err(io_error("make the folder", &folder))
    }

    /// Returns `true` if a version without watermarks may have been the last to open the store.
    pub fn is_of_earlier_version(store: &Path) -> bool {
        !store.join(FOLDER).join(CHECKED).exists()
    }

    /// Returns `false` if the batch was applied without sums, so that a part of it can't be told from damage.
    pub fn is_checked(&self) -> bool {
        self.file.with_file_name(CHECKED).exists()
    }

    /// Writes the batch to its file and makes it durable.
    pub fn write(&self, batch: &Batch) -> Result<(), StoreError> {
        let write = || {
            encode(&mut fs::File::create(&self.file)?, batch)?;
            self.sync()
        };
        write().map_err(|error| {
            // The remains would take up space on a full disk, and could later be mistaken for a durable
            // batch.
            let _ = fs::remove_file(&self.file);
            io_error("write", &self.file)(error)
        })
    }

    fn sync(&self) -> io::Result<()> {
        fs::File::open(&self.file)?.sync_all()?;
        self.file.parent().map_or(Ok(()), |folder| fs::File::open(folder)?.sync_all())
    }

    /// Returns the batch if its file exists and is complete. The file is durable afterwards.
    pub fn read(&self) -> Result<Option<Batch>, StoreError> {
        let read = match fs::read(&self.file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(io_error("read", &self.file))?,
        };
        let batch = decode(read.into())?;
        if batch.is_some() {
            // The process may have been killed before it synced the file.
            self.sync().map_err(io_error("sync", &self.file))?;
        }
        Ok(batch)
    }

    pub fn remove(&self) -> Result<(), StoreError> {
        fs::remove_file(&self.file).map_err(io_error("remove", &self.file))
    }
}

pub(super) fn encode(file: &mut impl Write, batch: &Batch) -> io::Result<()> {
    let mut checksum = 0;
    let mut bytes = Vec::new();
    for change in &batch.changes {
        encode_change(&mut bytes, change);
        if bytes.len() >= WRITE_BYTES {
            checksum = crc32c::crc32c_append(checksum, &bytes);
            file.write_all(&bytes)?;
            bytes.clear();
        }
    }
    for last in [&batch.before, &batch.mark] {
        bytes.put_slice(last);
        bytes.put_u32_le(last.len() as u32);
    }
    bytes.put_u32_le(crc32c::crc32c_append(checksum, &bytes));
    file.write_all(&bytes)
}

fn encode_change(bytes: &mut Vec<u8>, (key, value): &Change) {
    bytes.put_u32_le(key.len() as u32);
    bytes.put_slice(key);
    bytes.put_u8(u8::from(value.is_some()));
    if let Some(value) = value {
        bytes.put_u32_le(value.len() as u32);
        bytes.put_slice(value);
    }
}

/// Decodes a batch. Returns `None` if the bytes are incomplete or their checksum is wrong.
pub(super) fn decode(mut bytes: Bytes) -> Result<Option<Batch>, StoreError> {
    let Some(end) = bytes.len().checked_sub(4) else { return Ok(None) };
    if bytes.split_off(end).get_u32_le() != crc32c::crc32c(&bytes) {
        return Ok(None);
    }
    let broken = || StoreError::Malformed { found: "a broken batch".into() };
    let mut take_last = || {
        let end = bytes.len().checked_sub(4)?;
        let length = bytes.split_off(end).get_u32_le() as usize;
        Some(bytes.split_off(end.checked_sub(length)?))
    };
    let mark = take_last().ok_or_else(broken)?;
    let before = take_last().ok_or_else(broken)?;
    let mut changes = Vec::new();
    while !bytes.is_empty() {
        let key = take_bytes(&mut bytes);
        let value = match bytes.try_get_u8() {
            Ok(0) => Some(None),
            Ok(1) => take_bytes(&mut bytes).map(Some),
            _ => None,
        };
        changes.push(key.zip(value).ok_or_else(broken)?);
    }
    Ok(Some(Batch { changes, before, mark }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redo() -> (tempfile::TempDir, Redo) {
        let store = tempfile::tempdir().unwrap();
        Redo::clear(store.path()).unwrap();
        let redo = Redo::new(store.path(), "tree");
        (store, redo)
    }

    fn batch(changes: Vec<Change>) -> Batch {
        Batch { changes, before: "state".into(), mark: "mark".into() }
    }

    #[test]
    fn a_batch_is_read_back_unless_a_bit_has_changed() {
        let (_store, redo) = redo();
        assert_eq!(redo.read().unwrap(), None);
        let some = batch(vec![("key".into(), Some("value".into())), ("gone".into(), None)]);
        redo.write(&some).unwrap();
        assert_eq!(redo.read().unwrap(), Some(some));
        let whole = fs::read(&redo.file).unwrap();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            assert_eq!(decode(damaged.into()).unwrap(), None, "byte {at}");
            assert_eq!(decode(whole[..at].to_vec().into()).unwrap(), None, "cut at {at}");
        }
        let none = Batch { changes: vec![], before: Bytes::new(), mark: Bytes::new() };
        redo.write(&none).unwrap();
        assert_eq!(redo.read().unwrap(), Some(none));
        redo.remove().unwrap();
        assert_eq!(redo.read().unwrap(), None);
    }

    #[test]
    fn a_batch_larger_than_one_write_is_whole() {
        let (_store, redo) = redo();
        let value = Bytes::from(vec![b'x'; 100_000]);
        let large = batch((0..50).map(|n| (Bytes::from(format!("{n}")), Some(value.clone()))).collect());
        redo.write(&large).unwrap();
        assert_eq!(redo.read().unwrap(), Some(large));
    }

    /// Never edit the bytes: existing stores contain them.
    #[test]
    fn the_bytes_of_a_batch_are_frozen() {
        let (_store, redo) = redo();
        redo.write(&batch(vec![("k".into(), Some("v".into())), ("k".into(), None)])).unwrap();
        let bytes = fs::read(&redo.file).unwrap();
        let (bytes, checksum) = bytes.split_at(bytes.len() - 4);
        assert_eq!(bytes, b"\x01\0\0\0k\x01\x01\0\0\0v\x01\0\0\0k\0state\x05\0\0\0mark\x04\0\0\0");
        assert_eq!(checksum, crc32c::crc32c(bytes).to_le_bytes());
    }
}
