//! The values that a storage may have after a crash, at each point of a recording.

use anyhow::ensure;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// The content of one independent part of a storage, such as a group. The default stands for a missing part.
pub trait Value: Clone + Default + PartialEq {
    fn describe(&self) -> String;
}

pub struct History<V> {
    /// The recording. Its length is the clock.
    recording: PathBuf,
    versions: Mutex<BTreeMap<u64, Vec<Version<V>>>>,
}

struct Version<V> {
    value: V,
    begun: usize,
    acknowledged: Option<usize>,
}

impl<V: Value> History<V> {
    pub fn new(recording: &Path) -> Self {
        Self { recording: recording.to_owned(), versions: Mutex::default() }
    }

    /// Returns the newest value of each part.
    pub fn newest(&self) -> BTreeMap<u64, V> {
        let newest =
            |(part, versions): (&u64, &Vec<Version<V>>)| Some((*part, versions.last()?.value.clone()));
        self.versions().iter().filter_map(newest).collect()
    }

    /// Notes that a part may have this value from now on.
    pub fn begin(&self, part: u64, value: V) -> anyhow::Result<()> {
        let missing = || vec![Version { value: V::default(), begun: 0, acknowledged: Some(0) }];
        let version = Version { value, begun: self.now()?, acknowledged: None };
        self.versions().entry(part).or_insert_with(missing).push(version);
        Ok(())
    }

    /// Notes that the newest value of a part is durable.
    pub fn acknowledge(&self, part: u64) -> anyhow::Result<()> {
        let now = self.now()?;
        if let Some(newest) = self.versions().get_mut(&part).and_then(|versions| versions.last_mut()) {
            newest.acknowledged.get_or_insert(now);
        }
        Ok(())
    }

    /// Returns the history with which the next recording starts after a crash at `point`.
    pub fn after_crash(&self, point: usize) -> Self {
        let possible = |versions: &[Version<V>]| {
            let is_durable = |version: &Version<V>| version.acknowledged.is_some_and(|at| at <= point);
            let oldest = versions.iter().rposition(is_durable).unwrap_or(0);
            let possible = versions[oldest..].iter().take_while(|version| version.begun <= point);
            possible
                .map(|version| Version { value: version.value.clone(), begun: 0, acknowledged: None })
                .collect()
        };
        let versions = self.versions().iter().map(|(part, versions)| (*part, possible(versions))).collect();
        Self { recording: self.recording.clone(), versions: Mutex::new(versions) }
    }

    /// Checks the content that was found after a crash. A storage that has shown a value must keep it.
    pub fn check(&self, mut found: BTreeMap<u64, V>) -> anyhow::Result<()> {
        let parts: BTreeSet<u64> = self.versions().keys().chain(found.keys()).copied().collect();
        for part in parts {
            let value = found.remove(&part).unwrap_or_default();
            let possible = match self.versions().get(&part) {
                Some(versions) => versions.iter().map(|version| version.value.clone()).collect(),
                None => vec![V::default()],
            };
            ensure!(
                possible.contains(&value),
                "part {part} has {}, instead of {}",
                value.describe(),
                possible.iter().map(V::describe).collect::<Vec<_>>().join(" or ")
            );
            self.begin(part, value)?;
            self.acknowledge(part)?;
        }
        Ok(())
    }

    /// Returns the length of the recording.
    pub fn now(&self) -> anyhow::Result<usize> {
        Ok(fs::metadata(&self.recording)?.len().try_into()?)
    }

    fn versions(&self) -> MutexGuard<'_, BTreeMap<u64, Vec<Version<V>>>> {
        self.versions.lock()
    }
}
