//! The settings of workers.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// A container without a CPU limit sees all cores of its machine, and each worker takes memory.
const COUNT_DEFAULT_MAX: usize = 16;

/// The author's files, and the limits of their workers.
#[derive(Clone, Debug)]
pub struct WorkerOptions {
    /// Each file gets its own workers.
    pub files: Vec<PathBuf>,
    /// The folder of the `.proto` files.
    pub proto: PathBuf,
    /// For development: updates the generated `.proto` files, and never gives up on starting workers.
    pub writes_protos: bool,
    /// Workers run the start and stop hooks of their types. A check of the code needs no database.
    pub runs_hooks: bool,
    /// Number of workers for each file.
    pub count: usize,
    /// A worker that has more resident memory is replaced. At twice as much, it is killed.
    pub memory_mib: u64,
    /// A worker that is silent for a tenth of this time gets no turns. After all of it, it is killed.
    pub hang: Duration,
}

impl WorkerOptions {
    /// Returns the default options for these files.
    pub fn new(files: Vec<PathBuf>) -> Self {
        let folder = files.first().and_then(|file| file.parent()).unwrap_or(Path::new(""));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            proto: folder.join("proto"),
            files,
            writes_protos: false,
            runs_hooks: true,
            count: (cores - 1).clamp(1, COUNT_DEFAULT_MAX),
            memory_mib: 1_024,
            hang: Duration::from_secs(10),
        }
    }
}
