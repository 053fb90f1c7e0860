//! File access.
//!
//! When a method returns, its changes are durable: the file and its folder are synced. The only exception is
//! [`Disk::write_at`]. [`RealDisk`] does its work on tokio's blocking threads.

use crate::folders;
use async_trait::async_trait;
use bytes::Bytes;
use std::{
    fmt, fs,
    io::{self, Read, Seek},
    ops::Range,
    os::unix::fs::FileExt,
    path::Path,
    sync::Arc,
};

#[async_trait]
pub trait Disk: Send + Sync + 'static {
    /// Creates the folder and its missing parents. Also completes a call that was interrupted.
    async fn create_folder(&self, folder: &Path) -> io::Result<()>;
    /// See [`make_private`](crate::make_private). Does nothing if the implementation has no file system.
    async fn make_private(&self, _folder: &Path) -> io::Result<()> {
        Ok(())
    }
    /// Locks the folder against use by other servers until the returned lock is dropped. Fails with
    /// `WouldBlock` if a server of this or another process holds the lock.
    async fn lock_folder(&self, folder: &Path) -> io::Result<Arc<dyn FolderLock>>;
    /// Returns the sorted names of the files and folders in `folder`.
    async fn list(&self, folder: &Path) -> io::Result<Vec<String>>;
    async fn read(&self, file: &Path) -> io::Result<Bytes>;
    /// Replaces the file atomically: after a crash it has either the old content or the new.
    async fn write(&self, file: &Path, content: Bytes) -> io::Result<()>;
    /// Opens the file for appending. Creates it if it does not exist.
    ///
    /// The file may end in zeros that were never appended. Truncate these before opening the file again.
    async fn open_append(&self, file: &Path) -> io::Result<Box<dyn AppendFile>>;
    async fn length(&self, file: &Path) -> io::Result<u64>;
    /// Reads a range of the file. Returns fewer bytes only if the file ends there.
    async fn read_at(&self, file: &Path, position: u64, length: usize) -> io::Result<Bytes>;
    /// Writes the chunks from `position` on. Creates the file if it does not exist. A gap before `position` reads as zeros.
    ///
    /// After a crash, the range has unspecified content unless the file was synced. A new file may be missing unless its
    /// folder was synced.
    async fn write_at(&self, file: &Path, position: u64, chunks: Vec<Bytes>) -> io::Result<()>;
    /// Makes the content of a file durable, or the names in a folder. Covers the writes that have returned before the call.
    async fn sync(&self, path: &Path) -> io::Result<()>;
    /// Truncates the file to `bytes`.
    async fn truncate(&self, file: &Path, bytes: u64) -> io::Result<()>;
    async fn remove(&self, file: &Path) -> io::Result<()>;
    /// Returns the usage of the folder's file system. `None` if the implementation has no file system.
    async fn space(&self, _folder: &Path) -> io::Result<Option<DiskUse>> {
        Ok(None)
    }
    /// Returns `true` if paths are those of the machine's file system, so that files can be mapped into memory.
    fn is_local(&self) -> bool {
        false
    }
}

/// The usage of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUse {
    /// Bytes available to this user.
    pub free_bytes: u64,
    pub total_bytes: u64,
}

/// A lock that a server holds while it uses a folder. The operating system releases the lock when the process
/// ends, even after a crash.
pub trait FolderLock: fmt::Debug + Send + Sync + 'static {}

#[async_trait]
pub trait AppendFile: Send + 'static {
    /// Appends the chunks in order and makes them durable. After an error, the content behind the data that
    /// was durable before is unspecified.
    async fn append(&mut self, chunks: Vec<Bytes>) -> io::Result<()>;
}

/// The operating system's files.
#[derive(Debug)]
pub struct RealDisk;

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

fn sync_folder(folder: &Path) -> io::Result<()> {
    fs::File::open(if folder.as_os_str().is_empty() { Path::new(".") } else { folder })?.sync_all()
}

fn sync_parent(file: &Path) -> io::Result<()> {
    file.parent().map_or(Ok(()), sync_folder)
}

#[async_trait]
impl Disk for RealDisk {
    fn is_local(&self) -> bool {
        true
    }

    async fn create_folder(&self, folder: &Path) -> io::Result<()> {
        let folder = folder.to_owned();
        blocking(move || folders::create(&folder, sync_folder)).await
    }

    async fn make_private(&self, folder: &Path) -> io::Result<()> {
        let folder = folder.to_owned();
        blocking(move || crate::make_private(&folder)).await
    }

    async fn lock_folder(&self, folder: &Path) -> io::Result<Arc<dyn FolderLock>> {
        let folder = folder.to_owned();
        blocking(move || {
            let opened = fs::File::open(&folder)?;
            rustix::fs::flock(&opened, rustix::fs::FlockOperation::NonBlockingLockExclusive)?;
            Ok(Arc::new(RealLock { folder: opened }) as Arc<dyn FolderLock>)
        })
        .await
    }

    async fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        let folder = folder.to_owned();
        blocking(move || {
            let names: io::Result<Vec<String>> = fs::read_dir(&folder)?
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                .collect();
            let mut names = names?;
            names.sort();
            Ok(names)
        })
        .await
    }

    async fn read(&self, file: &Path) -> io::Result<Bytes> {
        let file = file.to_owned();
        blocking(move || fs::read(&file).map(Bytes::from)).await
    }

    async fn write(&self, file: &Path, content: Bytes) -> io::Result<()> {
        let file = file.to_owned();
        blocking(move || {
            let mut name = file.file_name().unwrap_or_default().to_owned();
            name.push(".new");
            let new = file.with_file_name(name);
            fs::write(&new, &content)?;
            fs::File::open(&new)?.sync_all()?;
            fs::rename(&new, &file)?;
            sync_parent(&file)
        })
        .await
    }

    async fn open_append(&self, file: &Path) -> io::Result<Box<dyn AppendFile>> {
        let path = file.to_owned();
        let file = blocking(move || {
            let file = fs::OpenOptions::new().create(true).write(true).truncate(false).open(&path)?;
            file.sync_all()?;
            sync_parent(&path)?;
            let end = FilledEnd::new(file.metadata()?.len(), FilledFile::FILL_BYTES);
            Ok(FilledFile { file, end })
        })
        .await?;
        Ok(Box::new(RealAppendFile { file: Some(file) }))
    }

    async fn length(&self, file: &Path) -> io::Result<u64> {
        let file = file.to_owned();
        blocking(move || Ok(fs::metadata(&file)?.len())).await
    }

    async fn read_at(&self, file: &Path, position: u64, length: usize) -> io::Result<Bytes> {
        let path = file.to_owned();
        blocking(move || {
            let (mut file, mut bytes) = (fs::File::open(&path)?, Vec::with_capacity(length));
            file.seek(io::SeekFrom::Start(position))?;
            file.take(length as u64).read_to_end(&mut bytes)?;
            Ok(bytes.into())
        })
        .await
    }

    async fn write_at(&self, file: &Path, position: u64, chunks: Vec<Bytes>) -> io::Result<()> {
        let path = file.to_owned();
        blocking(move || {
            let file = fs::OpenOptions::new().create(true).write(true).truncate(false).open(&path)?;
            match &chunks[..] {
                [one] => file.write_all_at(one, position),
                many => file.write_all_at(&many.concat(), position),
            }
        })
        .await
    }

    async fn sync(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking(move || fs::File::open(&path)?.sync_all()).await
    }

    async fn truncate(&self, file: &Path, bytes: u64) -> io::Result<()> {
        let path = file.to_owned();
        blocking(move || {
            let file = fs::OpenOptions::new().write(true).open(&path)?;
            file.set_len(bytes)?;
            file.sync_all()
        })
        .await
    }

    async fn remove(&self, file: &Path) -> io::Result<()> {
        let file = file.to_owned();
        blocking(move || {
            fs::remove_file(&file)?;
            sync_parent(&file)
        })
        .await
    }

    async fn space(&self, folder: &Path) -> io::Result<Option<DiskUse>> {
        let folder = folder.to_owned();
        blocking(move || {
            let found = rustix::fs::statvfs(&folder)?;
            let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
            Ok(Some(DiskUse { free_bytes: bytes(found.f_bavail), total_bytes: bytes(found.f_blocks) }))
        })
        .await
    }
}

/// An open folder with an `flock`. The lock is on the folder itself and not on a file in it, so that trying
/// to lock another program's folder leaves no file there.
#[derive(Debug)]
struct RealLock {
    folder: fs::File,
}

impl FolderLock for RealLock {}

impl Drop for RealLock {
    fn drop(&mut self) {
        // Closing is not enough while a child process that is being started has a copy of the descriptor.
        let _ = rustix::fs::flock(&self.folder, rustix::fs::FlockOperation::Unlock);
    }
}

struct RealAppendFile {
    /// `None` only while a write runs on a blocking thread, or after a write that panicked or was
    /// interrupted.
    file: Option<FilledFile>,
}

#[async_trait]
impl AppendFile for RealAppendFile {
    async fn append(&mut self, chunks: Vec<Bytes>) -> io::Result<()> {
        let mut file =
            self.file.take().ok_or_else(|| io::Error::other("an earlier write was interrupted"))?;
        let (file, result) = tokio::task::spawn_blocking(move || {
            let result = file.append(&chunks);
            (file, result)
        })
        .await
        .map_err(io::Error::other)?;
        self.file = Some(file);
        result
    }
}

/// The end of a file that is filled with zeros beyond its appended data.
///
/// A write beyond the last written block changes the file system's metadata, also if the block was allocated before. Then an
/// fsync writes the metadata as well, and takes two to three times as long on ext4.
#[derive(Debug)]
pub struct FilledEnd {
    /// End of the appended data.
    end: u64,
    /// End of the zeros. Not above `end` if there are none, as after a large append.
    filled: u64,
    fill_bytes: u64,
}

impl FilledEnd {
    /// Size from which an append takes longer to write twice than to sync with metadata.
    const LARGE_BYTES: u64 = 64 << 10;

    /// Continues a file of this length. The zeros will end at multiples of `fill_bytes`.
    pub fn new(length: u64, fill_bytes: u64) -> Self {
        Self { end: length, filled: length, fill_bytes }
    }

    /// Returns the position for an append of `bytes`, and the range that has to be filled with zeros before the sync.
    pub fn advance(&mut self, bytes: u64) -> (u64, Range<u64>) {
        let position = self.end;
        self.end += bytes;
        if self.end <= self.filled || bytes >= Self::LARGE_BYTES {
            return (position, self.end..self.end);
        }
        self.filled = (self.end + 1).next_multiple_of(self.fill_bytes);
        (position, self.end..self.filled)
    }
}

struct FilledFile {
    file: fs::File,
    end: FilledEnd,
}

impl FilledFile {
    const FILL_BYTES: u64 = 1 << 20;

    fn append(&mut self, chunks: &[Bytes]) -> io::Result<()> {
        match chunks {
            [one] => self.write(one)?,
            many => self.write(&many.concat())?,
        }
        self.file.sync_data()
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (position, zeros) = self.end.advance(bytes.len() as u64);
        self.file.write_all_at(bytes, position)?;
        // If this fails, the file grows with each append.
        let _ = self.file.write_all_at(&vec![0; (zeros.end - zeros.start) as usize], zeros.start);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn files_hold_what_was_written() {
        let folder = tempfile::tempdir().unwrap();
        let deep = folder.path().join("a/b");
        RealDisk.create_folder(&deep).await.unwrap();
        let file = deep.join("log");
        let mut log = RealDisk.open_append(&file).await.unwrap();
        log.append(vec![Bytes::from_static(b"one"), Bytes::from_static(b"two")]).await.unwrap();
        log.append(vec![Bytes::from_static(b"three")]).await.unwrap();
        let filled = RealDisk.read(&file).await.unwrap();
        assert!(filled.starts_with(b"onetwothree") && filled[11..].iter().all(|&byte| byte == 0));
        drop(log);
        RealDisk.truncate(&file, 11).await.unwrap();
        assert_eq!(RealDisk.read(&file).await.unwrap(), "onetwothree");
        let mut log = RealDisk.open_append(&file).await.unwrap();
        log.append(vec![Bytes::from_static(b"four")]).await.unwrap();
        drop(log);
        RealDisk.truncate(&file, 15).await.unwrap();
        assert_eq!(RealDisk.read(&file).await.unwrap(), "onetwothreefour");
        RealDisk.truncate(&file, 4).await.unwrap();
        assert_eq!(RealDisk.read(&file).await.unwrap(), "onet");
        RealDisk.write(&file, Bytes::from_static(b"new")).await.unwrap();
        assert_eq!(RealDisk.read(&file).await.unwrap(), "new");
        assert_eq!(RealDisk.list(&deep).await.unwrap(), ["log"]);
        RealDisk.remove(&file).await.unwrap();
        assert!(RealDisk.list(&deep).await.unwrap().is_empty());
    }
}
