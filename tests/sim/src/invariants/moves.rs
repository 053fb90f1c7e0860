//! The catalog counts a moved replica only after its node has received entries or rows of the region. It starts no
//! shift during a repair.

use crate::events::Events;
use afdg_catalog_machine::{CatalogState, Move, MoveCause};
use afdg_types::{NodeId, RegionId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Moves {
    /// The receiving node of each move in progress.
    running: BTreeMap<RegionId, NodeId>,
    /// The hosts that have ever received something of each group.
    receivers: BTreeMap<u64, BTreeSet<String>>,
    last_shift: u64,
}

impl Moves {
    pub fn received(&mut self, host: &str, group: u64) {
        let hosts = self.receivers.entry(group).or_default();
        if !hosts.contains(host) {
            hosts.insert(host.to_owned());
        }
    }

    /// Checks the moves that the catalog's latest entry has ended.
    pub fn catalog_applied(&mut self, catalog: &CatalogState, events: &Events) {
        let last_shift = std::mem::replace(&mut self.last_shift, catalog.reshaping.last_shift);
        let is_repair = |planned: &Move| {
            matches!(planned.cause, MoveCause::Lost | MoveCause::Missing) && catalog.is_repair(planned)
        };
        if let Some(shift) = catalog.shifts.iter().find(|shift| shift.number > last_shift)
            && let Some((region, _)) = catalog.moves.iter().find(|(_, planned)| is_repair(planned))
        {
            events.violation(
                "repairs come first",
                format_args!("{shift:?} starts during the repair of region {region}"),
            );
        }
        let now = catalog.moves.iter().map(|(region, planned)| (*region, planned.to)).collect();
        for (region, to) in std::mem::replace(&mut self.running, now) {
            let is_counted = catalog.regions.get(&region).is_some_and(|region| region.replicas.contains(&to));
            if let Some(node) = catalog.nodes.get(&to).filter(|_| is_counted)
                && !self.receivers.get(&region.0).is_some_and(|hosts| hosts.contains(&node.name))
            {
                let what = format_args!(
                    "{} counts as a replica of region {region}, and has nothing of it",
                    node.name
                );
                events.violation("moves", what);
            }
        }
    }
}
