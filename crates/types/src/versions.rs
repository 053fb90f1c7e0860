//! Versions of agent types: which version handles new messages, and which replica should lead. See docs/agents/evolving.md.

use crate::NodeId;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The versions of one agent type that a program hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostedVersions {
    pub numbers: BTreeSet<u32>,
    /// The newest version handles new messages as soon as one replica of a region hosts it.
    pub is_eager: bool,
}

/// The versions that a program hosts, by agent type.
pub type ProgramVersions = BTreeMap<String, HostedVersions>;

/// The agent types and versions of turns in progress.
pub type TurnVersions = BTreeSet<(String, u32)>;

/// The programs of a region's replicas. Replicas whose programs are unknown are left out.
#[derive(Clone, Debug, Default)]
pub struct RegionPrograms(pub BTreeMap<NodeId, Arc<ProgramVersions>>);

impl RegionPrograms {
    /// Returns `true` if all replicas host the same versions.
    pub fn are_equal(&self) -> bool {
        self.0.values().zip(self.0.values().skip(1)).all(|(one, next)| one == next)
    }

    /// Returns `true` if all hosts of the type have the same newest version of it.
    pub fn agree_on(&self, agent_type: &str) -> bool {
        let newest = self.0.values().filter_map(|program| program.get(agent_type)?.numbers.last());
        newest.collect::<BTreeSet<_>>().len() <= 1
    }

    /// Returns the version of each type that should handle new messages.
    pub fn current(&self) -> BTreeMap<String, u32> {
        let names: BTreeSet<&String> = self.0.values().flat_map(|program| program.keys()).collect();
        names.into_iter().filter_map(|name| Some((name.clone(), self.current_of(name)?))).collect()
    }

    /// Returns the newest version that all hosts of the type have. If there is none, the host with the oldest program
    /// decides.
    fn current_of(&self, agent_type: &str) -> Option<u32> {
        let hosts = || self.0.values().filter_map(|program| program.get(agent_type));
        let newest = hosts().max_by_key(|host| host.numbers.last())?;
        let is_allowed = |number: &&u32| newest.is_eager || hosts().all(|host| host.numbers.contains(number));
        let oldest = || hosts().filter_map(|host| host.numbers.last()).min();
        newest.numbers.iter().rfind(is_allowed).or_else(oldest).copied()
    }

    /// Counts the versions that a leader needs and `program` lacks. The program with the smallest result should lead.
    ///
    /// In order of importance: versions of `turns`, current versions of the types that all replicas host, and current
    /// versions of the other types.
    pub fn missing(&self, program: &ProgramVersions, turns: &TurnVersions) -> [usize; 3] {
        let lacks = |name: &str, number: &u32| {
            program.get(name).is_none_or(|hosted| !hosted.numbers.contains(number))
        };
        let current = self.current().into_iter().filter(|(name, number)| lacks(name, number));
        let (common, others): (Vec<_>, Vec<_>) =
            current.partition(|(name, _)| self.0.values().all(|program| program.contains_key(name)));
        [turns.iter().filter(|(name, number)| lacks(name, number)).count(), common.len(), others.len()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Version 9 is eager. A replica without versions lacks the type.
    fn region(replicas: [&[u32]; 3]) -> RegionPrograms {
        let programs = replicas.map(|numbers| {
            let hosted =
                HostedVersions { numbers: numbers.iter().copied().collect(), is_eager: numbers.contains(&9) };
            Arc::new(numbers.first().map(|_| ("t".to_owned(), hosted)).into_iter().collect())
        });
        RegionPrograms((1..).map(NodeId).zip(programs).collect())
    }

    #[test]
    fn a_version_is_current_once_all_replicas_host_it() {
        let current = |replicas| region(replicas).current()["t"];
        assert_eq!(current([&[1], &[2], &[2]]), 1);
        assert_eq!(current([&[1], &[1, 2], &[1, 2]]), 1);
        assert_eq!(current([&[2], &[1, 2], &[2, 3]]), 2);
        assert_eq!(current([&[1, 2], &[1, 2], &[1, 3]]), 1);
        assert_eq!(current([&[], &[], &[2]]), 2);
        assert_eq!(current([&[1], &[1], &[9]]), 9);
        assert!(region([&[2], &[1, 2], &[]]).agree_on("t"));
        assert!(!region([&[1], &[1, 2], &[1, 2]]).agree_on("t"));
    }

    #[test]
    fn turns_in_progress_matter_most_for_the_choice_of_a_leader() {
        let best = |replicas, turns: &[u32]| {
            let (region, turns) =
                (region(replicas), turns.iter().map(|number| ("t".to_owned(), *number)).collect());
            region.0.iter().min_by_key(|(_, program)| region.missing(program, &turns)).unwrap().0.0
        };
        assert_eq!(best([&[2], &[1], &[2]], &[]), 2);
        assert_eq!(best([&[1], &[1], &[2]], &[2]), 3);
        assert_eq!(best([&[2], &[1, 2], &[1]], &[2]), 2);
        assert_eq!(best([&[], &[], &[1]], &[]), 3);
    }
}
