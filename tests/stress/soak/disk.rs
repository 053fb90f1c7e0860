//! Samples the disk usage of the servers, and decides how much it has grown.
//!
//! Disk usage goes through cycles. A server's log grows until it is purged. sled's file grows until it is copied, which
//! happens every few minutes under load: both files exist for about two seconds, and the new one needs a minute to reach the
//! size of the old one. So a peak or a mean would mostly show whether a part of a short run has contained a copy.

use std::{collections::BTreeMap, path::PathBuf};

/// A server's level is the usage that it does not exceed in this share of the samples.
const LEVEL_PERCENT: usize = 90;

/// The samples of one part of the run, in bytes, by the folder of their server.
#[derive(Default)]
pub struct DiskSamples(BTreeMap<PathBuf, Vec<u64>>);

impl DiskSamples {
    pub fn add(&mut self, folder: PathBuf, bytes: u64) {
        self.0.entry(folder).or_default().push(bytes);
    }

    /// Returns the sum of the servers' peaks.
    pub fn peak(&self) -> u64 {
        self.0.values().filter_map(|samples| samples.iter().max()).sum()
    }
}

/// Returns the level of the `later` parts as a multiple of that of the `earlier` ones. Each period must last two minutes or
/// more, so that sled's file has its full size in it.
pub fn growth(earlier: [&DiskSamples; 2], later: [&DiskSamples; 2]) -> f64 {
    level(later) as f64 / level(earlier) as f64
}

/// Returns the sum of the servers' own levels, because their cycles need not coincide.
fn level(parts: [&DiskSamples; 2]) -> u64 {
    let mut servers = BTreeMap::<_, Vec<u64>>::new();
    for (folder, samples) in parts.into_iter().flat_map(|part| &part.0) {
        servers.entry(folder).or_default().extend(samples);
    }
    let of_server = |mut samples: Vec<u64>| {
        samples.sort_unstable();
        samples[samples.len() * LEVEL_PERCENT / 100]
    };
    servers.into_values().map(of_server).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the growth in a run of five minutes with one copy, which begins at the second `copy`.
    fn growth_with(copy: u64, full_size: impl Fn(u64) -> u64) -> f64 {
        let mut parts: [DiskSamples; 5] = Default::default();
        for second in 0..300_u64 {
            let percent = match second.checked_sub(copy) {
                Some(0..2) => 145,
                Some(since @ 2..57) => 45 + since - 2,
                _ => 100,
            };
            parts[second as usize / 60].add("node".into(), full_size(second) * percent / 100);
        }
        let [_, second, third, fourth, last] = &parts;
        growth([second, third], [fourth, last])
    }

    #[test]
    fn a_copy_is_no_growth_whenever_it_happens() {
        for copy in 0..300 {
            assert_eq!(growth_with(copy, |_| 1_000), 1.0, "a copy at {copy} s");
        }
    }

    #[test]
    fn a_copy_hides_no_growth() {
        for copy in 0..300 {
            assert!(growth_with(copy, |second| 10 * second) > 1.3, "a copy at {copy} s");
        }
    }
}
