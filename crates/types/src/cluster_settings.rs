//! Cluster-wide settings that can be changed at run time. The catalog stores them and distributes them to all
//! servers with the routing table.

use crate::{
    LimitFacts, LimitOutOfRange, MessageIdKind, UnknownLimit, limits,
    type_limits::{facts, parse_name},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, str::FromStr};

/// A cluster setting. The position of a variant in this list is its number on disk: add new settings at the
/// end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClusterSetting {
    RouterIdsKept,
    IdsKept,
    ReplaceAfter,
    MovesMax,
    MoveRate,
    RegionsPerNode,
}

impl ClusterSetting {
    pub const ALL: [Self; 6] = [
        Self::RouterIdsKept,
        Self::IdsKept,
        Self::ReplaceAfter,
        Self::MovesMax,
        Self::MoveRate,
        Self::RegionsPerNode,
    ];

    pub const fn facts(self) -> LimitFacts {
        match self {
            Self::RouterIdsKept => facts(
                "router_ids_kept_s",
                limits::ROUTER_ID_KEPT_MS / 1_000,
                (10, 24 * 60 * 60),
                "seconds for which the id of a call without an idempotency key is remembered; a repeat that comes later \
                 is refused",
            ),
            Self::IdsKept => facts(
                "ids_kept_s",
                limits::LASTING_ID_KEPT_MS / 1_000,
                (60, 30 * 24 * 60 * 60),
                "seconds for which an idempotency key, and the id of a message between agents, is remembered after it was \
                 last used; messages between agents are retried for as long",
            ),
            Self::ReplaceAfter => facts(
                "replace_after_s",
                300,
                (0, 7 * 24 * 60 * 60),
                "seconds for which a region node must be dead before its replicas are replaced on other nodes",
            ),
            Self::MovesMax => facts(
                "moves_max",
                4,
                (0, 64),
                "number of replicas that are moved between region nodes at the same time, and likewise of automatic shifts; \
                 with 0, neither starts",
            ),
            Self::MoveRate => facts(
                "move_mib_per_s",
                32,
                (1, 100_000),
                "MiB per second at which each region node sends the data of replicas that are moved, and of slots that are shifted",
            ),
            Self::RegionsPerNode => facts(
                "regions_per_node",
                0,
                (0, 64),
                "number of regions that the catalog keeps for each region node, by splitting and merging them; with 0, \
                 regions change only on request. A cluster that is created without `bootstrap.regions` starts with 1",
            ),
        }
    }

    pub const fn name(self) -> &'static str {
        self.facts().name
    }

    /// Returns an error if the value is out of range.
    pub fn check(self, value: u64) -> Result<(), LimitOutOfRange> {
        self.facts().check(value)
    }
}

impl fmt::Display for ClusterSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for ClusterSetting {
    type Err = UnknownLimit;

    fn from_str(name: &str) -> Result<Self, UnknownLimit> {
        parse_name("setting", &Self::ALL, Self::name, name)
    }
}

/// The values of all cluster settings: those set by an administrator, and the defaults of the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterSettings {
    set: [Option<u64>; ClusterSetting::ALL.len()],
}

impl ClusterSettings {
    /// Returns the values in `set`, and the defaults of all other settings.
    pub fn of(set: &BTreeMap<ClusterSetting, u64>) -> Self {
        let mut settings = Self::default();
        set.iter().for_each(|(setting, value)| settings.set[*setting as usize] = Some(*value));
        settings
    }

    pub fn get(&self, setting: ClusterSetting) -> u64 {
        self.set[setting as usize].unwrap_or(setting.facts().default)
    }

    pub fn is_set(&self, setting: ClusterSetting) -> bool {
        self.set[setting as usize].is_some()
    }

    /// Returns how long a message id of this kind is kept after its last use, in milliseconds.
    pub fn id_kept_ms(&self, kind: MessageIdKind) -> u64 {
        let setting = match kind {
            MessageIdKind::Router => ClusterSetting::RouterIdsKept,
            MessageIdKind::Keyed | MessageIdKind::Derived => ClusterSetting::IdsKept,
        };
        self.get(setting) * 1_000
    }

    /// Returns how long a message between agents may be retried, in milliseconds: as long as its receiver
    /// keeps the message id.
    pub fn repeats_ms(&self) -> u64 {
        self.id_kept_ms(MessageIdKind::Derived)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_has_its_default_until_it_is_set() {
        for (place, setting) in ClusterSetting::ALL.into_iter().enumerate() {
            assert_eq!(setting as usize, place);
            assert_eq!(setting.name().parse(), Ok(setting));
            assert_eq!(setting.check(setting.facts().default), Ok(()));
            assert_eq!(ClusterSettings::default().get(setting), setting.facts().default);
        }
        let settings = ClusterSettings::of(&[(ClusterSetting::IdsKept, 90)].into());
        assert_eq!((settings.repeats_ms(), settings.id_kept_ms(MessageIdKind::Router)), (90_000, 900_000));
    }

    #[test]
    fn an_impossible_setting_is_refused_with_what_is_possible() {
        let error = ClusterSetting::RouterIdsKept.check(9).unwrap_err().to_string();
        assert_eq!(error, "router_ids_kept_s can be 10 to 86400, not 9");
        let error = "ids".parse::<ClusterSetting>().unwrap_err().to_string();
        assert_eq!(
            error,
            "there is no setting 'ids'; there are: router_ids_kept_s, ids_kept_s, replace_after_s, moves_max, move_mib_per_s, regions_per_node"
        );
    }
}
