//! A small file system for one server's data, which can be filled up.

use crate::chaos::rights::{self, find};
use anyhow::Context;
use std::{
    fs::File,
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

/// Base size. The server's log has segments of 64 MiB and may need several. The rest is for rows.
const SIZE_MIB: u64 = 640;
/// Additional size per minute of a run. Rows accumulate, because message ids are stored for a day.
const GROWTH_MIB_A_MINUTE: u64 = 30;
const CHUNK_BYTES: usize = 64 * 1024;

pub struct SmallDisk {
    folder: PathBuf,
}

impl SmallDisk {
    /// Mounts the file system in the run's own mount namespace. The kernel removes it with the namespace.
    pub fn mount(folder: PathBuf, run: Duration) -> anyhow::Result<Self> {
        std::fs::create_dir_all(&folder)?;
        let mount = find("mount").context("there is no program 'mount'")?;
        let size = format!("size={}m", SIZE_MIB + GROWTH_MIB_A_MINUTE * (run.as_secs() / 60));
        rights::run(Command::new(mount).args(["-t", "tmpfs", "-o", &size, "none"]).arg(&folder))?;
        Ok(Self { folder })
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Uses all free space.
    pub fn fill(&self) -> anyhow::Result<()> {
        let mut balloon = File::create(self.balloon())?;
        // Write smaller and smaller pieces, to use the last bytes too.
        let mut size = CHUNK_BYTES;
        let chunk = vec![0; size];
        while size > 0 {
            match balloon.write_all(&chunk[..size]) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => size /= 2,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    pub fn free(&self) -> anyhow::Result<()> {
        Ok(std::fs::remove_file(self.balloon())?)
    }

    fn balloon(&self) -> PathBuf {
        self.folder.join("balloon")
    }
}
