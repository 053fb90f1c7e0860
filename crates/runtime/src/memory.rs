//! The memory that a process uses.

use std::fmt::Display;

/// Returns the resident memory of a process in bytes. `process` is a process id or `self`. Returns 0 if there is no such
/// process, or if the system is not Linux.
pub fn resident_bytes(process: impl Display) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}
