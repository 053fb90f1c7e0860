//! The resources of the machine that a process uses.

use std::{path::Path, time::Duration};

/// Returns the processor time that a process has used, from `/proc/PID/stat`. Assumes 100 ticks per second,
/// which is true for all supported machines.
pub fn cpu_time(pid: u32) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The name is in brackets, and may contain spaces.
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let ticks = fields.split_whitespace().skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok());
    Duration::from_millis(10 * ticks.sum::<u64>())
}

/// Returns the disk space that the files in a folder use, in bytes. Skips files that disappear.
pub fn disk_bytes(folder: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}

/// Returns the number of a process's open files, including sockets.
pub fn open_files(pid: u32) -> u64 {
    std::fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, |files| files.count() as u64)
}

/// Returns the ids of the Python workers that are children of a process.
pub fn workers_of(parent: u32) -> Vec<u32> {
    let read = |pid: u32, name| std::fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default();
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let children = pids.filter(|pid| read(*pid, "status").contains(&format!("\nPPid:\t{parent}\n")));
    children.filter(|pid| read(*pid, "cmdline").contains("afdg._worker")).collect()
}
