//! The invariants of [`CatalogState`].

use crate::{
    CatalogState, NodeState, Region, Reshaping,
    definitions::find_broken,
    limits::{NODES_MAX, REGIONS_MAX, SERVERS_MAX, TYPES_BYTES_MAX, TYPES_MAX},
};
use afdg_types::{RegionId, SLOTS};
use std::collections::BTreeSet;

/// A violated invariant, which is a bug in this crate. The message contains the values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the catalog's state is broken: {0}")]
pub struct InvariantBroken(pub String);

macro_rules! hold {
    ($holds:expr, $($text:tt)*) => {
        if !$holds {
            return Err(InvariantBroken(format!($($text)*)));
        }
    };
}

impl CatalogState {
    /// Checks the invariants of this state.
    pub fn validate(&self) -> Result<(), InvariantBroken> {
        self.validate_nodes()?;
        self.validate_regions()?;
        self.validate_moves()?;
        self.validate_shifts()?;
        self.validate_rest()
    }

    /// Checks the invariants of this state, and those of the transition from `before` to this state.
    pub fn validate_after(&self, before: &CatalogState) -> Result<(), InvariantBroken> {
        self.validate()?;
        let (old, new) = (before.epoch, self.epoch);
        let same_types =
            self.types == before.types && self.limits == before.limits && self.versions == before.versions;
        let same_places = self.nodes == before.nodes
            && self.regions == before.regions
            && self.moves == before.moves
            && self.recoveries == before.recoveries
            && self.shifts == before.shifts
            && self.interrupted == before.interrupted
            && self.provenance == before.provenance
            && self.reshaping.last_shift == before.reshaping.last_shift;
        let same_settings = self.settings == before.settings
            && self.rules == before.rules
            && self.topics == before.topics
            && self.definitions == before.definitions
            && self.holds == before.holds
            && self.apps == before.apps;
        let same_format = self.format_version() == before.format_version();
        hold!(self.format_version() >= before.format_version(), "the format version has decreased");
        let same =
            same_format && same_places && same_types && same_settings && self.servers == before.servers;
        hold!(if same { new == old } else { new > old }, "epoch {old} -> {new}, same table: {same}");
        let types_epoch = (before.types_epoch, self.types_epoch);
        hold!(types_epoch.0 <= types_epoch.1, "types epoch {types_epoch:?}");
        let ids = (before.node_id_last, self.node_id_last);
        hold!(ids.0 <= ids.1, "last node id {ids:?}");
        let ids = (before.last_region(), self.last_region());
        hold!(ids.0 <= ids.1, "last region id {ids:?}");
        // A repair brings a removed region back with its slots.
        let is_new = |id: &&RegionId| self.regions.get(*id).is_some_and(|region| region.slots.is_empty());
        let reused = self.regions.keys().filter(is_new).find(|id| before.was_removed(**id));
        hold!(reused.is_none(), "the id of region {reused:?} is reused");
        let numbers = (before.reshaping.last_shift, self.reshaping.last_shift);
        hold!(numbers.0 <= numbers.1, "last shift {numbers:?}");
        hold!(before.cluster.is_none() || self.cluster.is_some(), "the cluster is gone");
        self.validate_topics_after(before)
    }

    fn validate_topics_after(&self, before: &CatalogState) -> Result<(), InvariantBroken> {
        let revisions = (before.definitions.revision, self.definitions.revision);
        hold!(self.definitions == before.definitions || revisions.0 < revisions.1, "revision {revisions:?}");
        let ids = (before.topics.last_id, self.topics.last_id);
        hold!(ids.0 <= ids.1, "last topic id {ids:?}");
        // A restore replaces topics and subscriptions, none of which has rows.
        if self.restored_backup != before.restored_backup {
            return Ok(());
        }
        for old in before.topics.by_name.values() {
            let Some(new) = self.topics.by_name.get(&old.name).filter(|new| new.id == old.id) else {
                continue;
            };
            let first = [old, new].map(|topic| topic.partitions - topic.added_partitions);
            hold!(old.partitions <= new.partitions && first[0] == first[1], "{old:?} has become {new:?}");
        }
        for (id, old) in &before.definitions.subscriptions {
            let Some(new) = self.definitions.subscriptions.get(id) else { continue };
            let same_start = new.generation == old.generation && new.start == old.start;
            let same_ends = new.agent_type == old.agent_type && new.topic == old.topic;
            hold!(same_ends && (same_start || new.generation > revisions.0), "{old:?} has become {new:?}");
        }
        Ok(())
    }

    fn validate_nodes(&self) -> Result<(), InvariantBroken> {
        hold!(self.nodes.len() <= NODES_MAX, "{} nodes", self.nodes.len());
        let mut incarnations = BTreeSet::new();
        let mut names = BTreeSet::new();
        for (id, node) in &self.nodes {
            let last = self.node_id_last;
            hold!(id.0 >= 1 && id.0 <= last, "node {id} with the last id {last}");
            hold!(incarnations.insert(&node.incarnation), "node {id} has another's incarnation");
            match node.replaced_by {
                None => hold!(names.insert(&node.name), "node {id} has another's name '{}'", node.name),
                Some(by) => {
                    hold!(node.state == NodeState::Dead, "node {id} is replaced and {}", node.state);
                    hold!(self.nodes.contains_key(&by) && by != *id, "node {id} is replaced by {by}");
                }
            }
            for name in &node.types {
                hold!(self.types.contains_key(name), "node {id} hosts the unknown type '{name}'");
            }
        }
        Ok(())
    }

    fn validate_regions(&self) -> Result<(), InvariantBroken> {
        hold!(self.regions.len() <= usize::from(REGIONS_MAX), "{} regions", self.regions.len());
        let mut owners = vec![None; usize::from(SLOTS)];
        for (id, region) in &self.regions {
            hold!(id.0 >= 1, "region {id}");
            let distinct: BTreeSet<_> = region.replicas.iter().collect();
            let known = distinct.iter().all(|node| self.nodes.contains_key(node));
            let right = !distinct.is_empty() && distinct.len() == region.replicas.len() && known;
            hold!(right, "region {id} lies on {:?}", region.replicas);
            for range in &region.slots {
                let (first, last) = (range.first.0, range.last.0);
                hold!(first <= last && last < SLOTS, "region {id} has slots {first} to {last}");
                for slot in first..=last {
                    let owner = &mut owners[usize::from(slot)];
                    hold!(owner.is_none(), "slot {slot} is in region {owner:?} and in region {id}");
                    *owner = Some(*id);
                }
            }
        }
        let without = owners.iter().position(Option::is_none);
        hold!(self.regions.is_empty() || without.is_none(), "slot {without:?} is in no region");
        Ok(())
    }

    fn validate_moves(&self) -> Result<(), InvariantBroken> {
        for (id, planned) in &self.moves {
            let replicas = self.regions.get(id).map(|region| &region.replicas);
            let is_new = replicas.is_some_and(|replicas| !replicas.contains(&planned.to));
            let has_from = planned.from.is_none_or(|from| replicas.is_some_and(|held| held.contains(&from)));
            hold!(is_new && has_from, "region {id} on {replicas:?} has {planned:?}");
            hold!(
                self.nodes.contains_key(&planned.to),
                "region {id} moves to the unknown node {}",
                planned.to
            );
        }
        for (id, from) in &self.recoveries {
            let replicas = self.regions.get(id).map(|region| region.replicas.as_slice());
            let is_alone = replicas == Some(&[*from]) && !self.moves.contains_key(id);
            hold!(is_alone, "region {id} on {replicas:?} is recovered from node {from}");
        }
        let unknown = self.drains.keys().find(|node| !self.nodes.contains_key(node));
        hold!(unknown.is_none(), "the unknown node {unknown:?} is drained");
        Ok(())
    }

    fn validate_shifts(&self) -> Result<(), InvariantBroken> {
        let (mut involved, mut previous) = (BTreeSet::new(), 0);
        for shift in &self.shifts {
            let last = self.reshaping.last_shift;
            hold!(previous < shift.number && shift.number <= last, "{shift:?} after {previous}, of {last}");
            previous = shift.number;
            for id in [shift.from, shift.to] {
                hold!(self.regions.contains_key(&id), "{shift:?} names the unknown region {id}");
                hold!(involved.insert(id), "region {id} takes part in two shifts");
            }
            let held = self.regions.get(&shift.from).map(Region::slot_set).unwrap_or_default();
            hold!(!shift.slots.is_empty() && shift.slots.is_subset(&held), "{shift:?} from the slots {held}");
        }
        let Reshaping { intents, refusals, .. } = &self.reshaping;
        let partners = intents.values().filter_map(|intent| intent.goal.partner());
        let mut named =
            intents.keys().chain(refusals.keys()).chain(self.provenance.keys()).copied().chain(partners);
        let unknown = named.find(|id| !self.regions.contains_key(id));
        hold!(unknown.is_none(), "{:?} names the unknown region {unknown:?}", self.reshaping);
        Ok(())
    }

    fn validate_rest(&self) -> Result<(), InvariantBroken> {
        let empty = self.nodes.is_empty() && self.regions.is_empty();
        hold!(self.cluster.is_some() || empty, "nodes or regions without a cluster");
        hold!(self.types_epoch <= self.epoch, "types epoch {} > epoch {}", self.types_epoch, self.epoch);
        hold!(self.servers.len() <= SERVERS_MAX, "{} catalog servers", self.servers.len());
        let bytes: usize = self.types.values().map(|t| t.size_bytes()).sum();
        let count = self.types.len();
        hold!(count <= TYPES_MAX && bytes <= TYPES_BYTES_MAX, "{count} types of {bytes} bytes");
        hold!(self.types.iter().all(|(name, t)| *name == t.name), "a type stands under another name");
        for (name, limits) in &self.limits {
            hold!(self.types.contains_key(name), "limits of the unknown type '{name}'");
            let right = limits.iter().all(|(limit, value)| limit.check(*value).is_ok());
            hold!(right && !limits.is_empty(), "limits of '{name}': {limits:?}");
        }
        hold!(self.topics.is_consistent(), "{:?}", self.topics);
        find_broken(&self.definitions, &self.topics).map(InvariantBroken).map_or(Ok(()), Err)?;
        crate::apps::find_broken(&self.apps, &self.types).map(InvariantBroken).map_or(Ok(()), Err)?;
        hold!(self.audit.is_consistent(), "{} audit records are too large or out of order", self.audit.len());
        Ok(())
    }
}
