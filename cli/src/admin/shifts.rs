//! Descriptions of slots, shifts, splits and merges, for the commands that show them.

use crate::output::{bytes, grouped};
use afdg_proto::pb::admin::{GetStatusResponse, RegionChange, Shift, SlotRange};
use serde_json::{Value, json};

/// A cluster with a fixed number of regions gets advice if it has more than this many per node.
const REGIONS_PER_NODE_MAX: u32 = 4;

pub const MERGE_ADVICE: &str =
    "Merge them while the grid runs: afdg cluster set regions_per_node=1 --reason TEXT";

/// Returns the number of slots in the ranges.
pub fn count(slots: &[SlotRange]) -> u64 {
    slots.iter().map(|range| u64::from(range.last.saturating_sub(range.first)) + 1).sum()
}

/// Lists the ranges with spaces, at which a table can wrap them.
pub fn ranges(slots: &[SlotRange]) -> String {
    let ranges: Vec<_> = slots.iter().map(|range| format!("{}-{}", range.first, range.last)).collect();
    if ranges.is_empty() { "none".to_owned() } else { ranges.join(", ") }
}

pub fn describe(shift: &Shift) -> String {
    let Shift { from_region: from, to_region: to, phase, received_bytes, .. } = shift;
    let received = match received_bytes {
        0 => String::new(),
        _ => format!(", {} so far", bytes(*received_bytes)),
    };
    let slots = match count(&shift.slots) {
        1 => "1 slot".to_owned(),
        slots => format!("{} slots", grouped(slots)),
    };
    with_obstacle(format!("{slots} from region {from} to {to}: {phase}{received}"), &shift.obstacle)
}

/// Adds the reason for which something waits, unless it is empty.
pub fn with_obstacle(what: String, obstacle: &str) -> String {
    if obstacle.is_empty() { what } else { format!("{what}; this waits because {obstacle}") }
}

pub fn describe_change(change: &RegionChange) -> String {
    let RegionChange { kind, region, other_region: other, obstacle } = change;
    let what = match (kind.as_str(), other) {
        ("split", 0) => format!("region {region} is being split off from the others"),
        ("split", _) => format!("region {region} is being split off from region {other}"),
        (_, 0) => format!("region {region} is being merged into the others"),
        (_, _) => format!("region {region} is being merged into region {other}"),
    };
    with_obstacle(what, obstacle)
}

/// Describes a fixed number of regions that is much higher than the nodes need.
pub fn surplus_of_regions(status: &GetStatusResponse) -> Option<String> {
    let GetStatusResponse { regions, nodes_known, regions_per_node, .. } = *status;
    let is_fixed = regions_per_node == 0;
    (is_fixed && nodes_known > 0 && regions > nodes_known.saturating_mul(REGIONS_PER_NODE_MAX))
        .then(|| format!("{regions} regions need more CPU time per update than one region per node would"))
}

pub fn slots_as_json(slots: &[SlotRange]) -> Value {
    slots.iter().map(|range| json!({"first": range.first, "last": range.last})).collect()
}

pub fn as_json(shift: &Shift) -> Value {
    json!({
        "number": (shift.number != 0).then_some(shift.number), "from_region": shift.from_region,
        "to_region": shift.to_region, "slots": slots_as_json(&shift.slots), "phase": shift.phase,
        "received_bytes": shift.received_bytes, "obstacle": (!shift.obstacle.is_empty()).then_some(&shift.obstacle),
    })
}

pub fn change_as_json(change: &RegionChange) -> Value {
    let other_region = (change.other_region != 0).then_some(change.other_region);
    let obstacle = (!change.obstacle.is_empty()).then_some(&change.obstacle);
    json!({"kind": change.kind, "region": change.region, "other_region": other_region, "obstacle": obstacle})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shift_is_described_with_its_progress() {
        let slots = vec![SlotRange { first: 0, last: 1_023 }, SlotRange { first: 2_048, last: 2_048 }];
        assert_eq!(ranges(&slots), "0-1023, 2048-2048");
        let phase = "copying".to_owned();
        let shift = Shift {
            number: 7,
            from_region: 1,
            to_region: 4,
            slots,
            phase,
            received_bytes: 1_536,
            ..Shift::default()
        };
        assert_eq!(describe(&shift), "1,025 slots from region 1 to 4: copying, 1.5 KiB so far");
        let waiting = Shift { obstacle: "region 4 has no leader".to_owned(), ..shift };
        assert!(describe(&waiting).ends_with("so far; this waits because region 4 has no leader"));
    }

    #[test]
    fn merging_is_advised_only_for_a_fixed_surplus_of_regions() {
        let many = GetStatusResponse { regions: 64, nodes_known: 3, ..Default::default() };
        assert!(surplus_of_regions(&many).is_some_and(|text| text.starts_with("64 regions")));
        for other in [
            GetStatusResponse { regions_per_node: 1, ..many.clone() },
            GetStatusResponse { nodes_known: 16, ..many.clone() },
        ] {
            assert_eq!(surplus_of_regions(&other), None);
        }
    }
}
