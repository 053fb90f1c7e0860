//! A folder in which this process records its own changes, and which it can replace with an image.

use crate::power::disk::{Disk, Loss, Losses};
use afdg_tests::preload;
use anyhow::Context;
use rustix::fs::FlockOperation;
use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
};

/// Names the folder of the process that runs under the recorder.
const VARIABLE: &str = "AFDG_STRESS_LAB";
/// The folder below the recorder's root that is replaced with images.
const DATA: &str = "data";
/// Syncs cost nothing in this folder. It is used if it has enough space for the largest recordings.
const IN_MEMORY: &str = "/dev/shm";
const IN_MEMORY_BYTES_MIN: u64 = 8 << 30;

pub struct Lab {
    folder: PathBuf,
}

impl Lab {
    /// Returns `None` unless this process runs under the recorder.
    pub fn of_this_process() -> Option<Self> {
        Some(Self { folder: std::env::var_os(VARIABLE)?.into() })
    }

    /// Runs this program again with the same arguments, under the recorder.
    pub fn run_again() -> anyhow::Result<ExitStatus> {
        let has_space = rustix::fs::statvfs(IN_MEMORY)
            .is_ok_and(|space| space.f_bavail.saturating_mul(space.f_frsize) >= IN_MEMORY_BYTES_MIN);
        let temporary = if has_space { tempfile::tempdir_in(IN_MEMORY) } else { tempfile::tempdir() }?;
        let lab = Self { folder: temporary.path().canonicalize()? };
        fs::create_dir_all(lab.data())?;
        let library =
            preload::compile(include_str!("../recorder.c"), "recorder", &lab.folder, Path::new("cc"))?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(std::env::args_os().skip(1)).env(VARIABLE, &lab.folder).env("LD_PRELOAD", library);
        Ok(command.env("POWER_LOG", lab.recording()).env("POWER_ROOT", lab.root()).status()?)
    }

    pub fn data(&self) -> PathBuf {
        self.root().join(DATA)
    }

    pub fn recording(&self) -> PathBuf {
        self.folder.join("recorded")
    }

    pub fn root(&self) -> PathBuf {
        self.folder.join("root")
    }

    /// Returns a disk with the current files, all of them durable.
    pub fn disk(&self) -> anyhow::Result<Disk> {
        Disk::of(&self.root(), |_| true)
    }

    /// Returns the recording of a storage that was closed.
    pub fn read_recording(&self) -> anyhow::Result<Vec<u8>> {
        wait_for_sled(&self.data())?;
        Ok(fs::read(self.recording())?)
    }

    /// Replaces the files with an image of a disk, and starts a new recording.
    pub fn install(&self, disk: &Disk, loss: Loss) -> anyhow::Result<Losses> {
        let (image, old) = (self.folder.join("image"), self.folder.join("old"));
        let losses = disk.write_image(&image, loss)?;
        wait_for_sled(&self.data())?;
        fs::rename(self.data(), &old)?;
        fs::remove_dir_all(old)?;
        fs::rename(image.join(DATA), self.data())?;
        fs::write(self.recording(), b"")?;
        Ok(losses)
    }
}

/// Returns the files below a folder.
pub fn files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        found.extend(if path.is_dir() { files(&path)? } else { vec![path] });
    }
    found.sort();
    Ok(found)
}

/// Waits until sled's threads have released the databases that were closed below a folder.
fn wait_for_sled(folder: &Path) -> anyhow::Result<()> {
    for path in files(folder)?.iter().filter(|path| path.ends_with("db")) {
        let file = fs::File::open(path)?;
        let try_lock = |_| {
            let locked = rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive);
            locked.inspect_err(|_| std::thread::sleep(std::time::Duration::from_millis(1))).ok()
        };
        (0..60_000).find_map(try_lock).with_context(|| format!("{} stays locked", path.display()))?;
    }
    Ok(())
}
