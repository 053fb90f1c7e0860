//! The processes that a worker has started, as Linux shows them in `/proc`. On other systems, none are found.

use procfs_core::{FromRead, process::Stat};
use rustix::process::{Pid, Signal, WaitOptions};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

/// A worker's process group, and the descendants that have left it.
#[derive(Clone, Default)]
pub(crate) struct Family {
    worker: i32,
    /// Also the id of the watchdog, if there is one.
    group: i32,
    /// The start time of each member, since ids are used again. Without the worker and its watchdog.
    members: BTreeMap<i32, u64>,
    /// Other processes of the machine, which are not read again.
    strangers: BTreeSet<i32>,
}

impl Family {
    pub fn new(worker: u32, group: u32) -> Self {
        Self { worker: worker.cast_signed(), group: group.cast_signed(), ..Self::default() }
    }

    /// Finds the current members, and reaps the orphans that have ended. Blocks.
    pub fn update(&mut self) {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let all: BTreeSet<i32> =
            entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        self.strangers.retain(|pid| all.contains(pid));
        let others = all.difference(&self.strangers).filter(|pid| ![self.worker, self.group].contains(pid));
        let others: Vec<Stat> = others.filter_map(|pid| stat(*pid)).collect();
        self.members
            .retain(|pid, started| others.iter().any(|one| (one.pid, one.starttime) == (*pid, *started)));
        while let Some(new) =
            others.iter().find(|one| !self.members.contains_key(&one.pid) && self.is_related(one))
        {
            self.members.insert(new.pid, new.starttime);
        }
        let node = rustix::process::getpid().as_raw_nonzero().get();
        let session = stat(node).map(|own| own.session);
        for one in &others {
            let is_member = self.members.contains_key(&one.pid);
            // As the first process of a container, the node inherits all orphans. It starts no session itself, and tokio
            // waits for the children that it does start.
            if one.ppid == node && one.state == 'Z' && (is_member || Some(one.session) != session) {
                let _ = Pid::from_raw(one.pid)
                    .map(|pid| rustix::process::waitpid(Some(pid), WaitOptions::NOHANG));
            } else if one.ppid != node && !is_member {
                self.strangers.insert(one.pid);
            }
        }
    }

    fn is_related(&self, one: &Stat) -> bool {
        one.pgrp == self.group || one.ppid == self.worker || self.members.contains_key(&one.ppid)
    }

    /// Returns the memory of the worker and the members, in which a page that they share counts once. Returns 0 without
    /// members. Blocks for milliseconds per GiB.
    pub fn memory_bytes(&self) -> u64 {
        if self.members.is_empty() {
            return 0;
        }
        let of = |pid: &i32| {
            bytes_in(&format!("/proc/{pid}/smaps_rollup"), ["Pss_Anon:", "Pss_Shmem:"])
                .unwrap_or_else(|| resident_bytes(*pid))
        };
        self.members.keys().chain([&self.worker]).map(of).sum()
    }

    /// Returns the memory of the worker alone.
    pub fn worker_bytes(&self) -> u64 {
        resident_bytes(self.worker)
    }

    pub fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// Kills the members that the last update has found.
    pub fn kill(&self) {
        let is_same =
            |(pid, started): &(&i32, &u64)| stat(**pid).is_some_and(|now| now.starttime == **started);
        for pid in self.members.iter().filter(is_same).filter_map(|(pid, _)| Pid::from_raw(*pid)) {
            let _ = rustix::process::kill_process(pid, Signal::KILL);
        }
    }
}

fn stat(pid: i32) -> Option<Stat> {
    Stat::from_file(format!("/proc/{pid}/stat")).ok()
}

/// Omits the pages of files, such as a model that all workers map. They can be shared and reclaimed.
fn resident_bytes(pid: i32) -> u64 {
    bytes_in(&format!("/proc/{pid}/status"), ["RssAnon:", "RssShmem:"]).unwrap_or(0)
}

/// Returns the sum of these fields of a file, or `None` if it has neither.
///
/// `procfs_core` can't read the status of a process whose name is not UTF-8, which would then escape the memory limit.
fn bytes_in(file: &str, fields: [&str; 2]) -> Option<u64> {
    let content = fs::read(file).ok()?;
    let text = String::from_utf8_lossy(&content);
    let sizes = text.lines().filter_map(|line| fields.iter().find_map(|field| line.strip_prefix(field)));
    let kib = sizes.filter_map(|size| size.trim_end_matches("kB").trim().parse::<u64>().ok());
    kib.reduce(|sum, size| sum + size).map(|sum| sum << 10)
}
