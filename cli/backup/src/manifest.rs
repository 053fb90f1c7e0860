//! The description of one backup.

use crate::{parts::Part, restore::missing::slots_of};
use afdg_proto::pb::admin::Snapshot;
use afdg_region_machine::table::backup_row::is_of_subscription;
use afdg_types::SlotSet;
use jiff::{Timestamp, civil::DateTime, tz::Offset};
use prost::Message;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::collections::BTreeMap;

const TIME_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";
/// The end of a partial backup's id. Programs that don't know partial backups ignore such ids.
const PARTIAL: &str = "-partial";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The time in UTC and a random number, such as `20270131T120000.000Z-1f2e`. That of a partial backup ends
    /// with `-partial`.
    pub id: String,
    /// Without the types' descriptors, which the programs of a new cluster provide.
    #[serde(serialize_with = "encode_snapshot", deserialize_with = "decode_snapshot")]
    pub snapshot: Snapshot,
    /// The rows of each region, in key order.
    pub(crate) regions: BTreeMap<u64, Vec<Part>>,
    /// The slots that an export leaves out.
    #[serde(skip)]
    pub(crate) hidden_slots: SlotSet,
}

impl Manifest {
    /// Creates a manifest without rows.
    pub(crate) fn new(mut snapshot: Snapshot) -> Self {
        snapshot.types.iter_mut().for_each(|agent_type| agent_type.descriptors.clear());
        let time = Timestamp::from_millisecond(snapshot.time_ms as i64).unwrap_or_default();
        let mark = if snapshot.missing_regions.is_empty() { "" } else { PARTIAL };
        let id = format!("{}-{:04x}{mark}", time.strftime(TIME_FORMAT), snapshot.id as u16);
        Self { id, snapshot, regions: BTreeMap::new(), hidden_slots: SlotSet::default() }
    }

    /// Returns `true` if the backup lacks regions of its cluster.
    pub fn is_partial(&self) -> bool {
        !self.snapshot.missing_regions.is_empty()
    }

    pub fn missing_regions(&self) -> Vec<u64> {
        self.snapshot.missing_regions.iter().map(|missing| missing.region).collect()
    }

    /// Returns the slots of the [missing regions](Self::missing_regions).
    pub fn missing_slots(&self) -> SlotSet {
        self.snapshot
            .missing_regions
            .iter()
            .fold(SlotSet::default(), |all, missing| all.union(&slots_of(missing)))
    }

    /// Returns the part of the backup that contains `slots`, for an export.
    pub fn only_slots(mut self, slots: &SlotSet) -> Self {
        self.snapshot.missing_regions.retain(|missing| !slots_of(missing).is_disjoint(slots));
        Self { hidden_slots: slots.complement(), ..self }
    }

    /// Returns the part of the backup that contains `regions`, for an export. Fails if the backup lacks one of them.
    pub fn only_regions(mut self, regions: &[u64]) -> Result<Self, crate::Error> {
        if let Some(region) = regions.iter().find(|region| !self.regions.contains_key(region)) {
            return Err(crate::Error::Invalid(format!("backup {} has no region {region}", self.id)));
        }
        self.regions.retain(|region, _| regions.contains(region));
        self.snapshot.missing_regions.clear();
        Ok(self)
    }

    /// Identifies the backups that this one may build on and replace: the whole ones of its cluster, or the partial ones.
    pub(crate) fn series(&self) -> (&str, bool) {
        (&self.snapshot.cluster_id, self.is_partial())
    }

    /// Fails for the row of a subscription if the backup lacks their definitions. Its restore would repeat all records.
    pub(crate) fn check_defined(&self, key: &[u8]) -> Result<(), crate::Error> {
        if is_of_subscription(key) && self.snapshot.definitions.is_empty() {
            let problem =
                "it lacks the definitions of its subscriptions; update all extensions, and back up again";
            return Err(crate::Error::damaged(&self.id, problem));
        }
        Ok(())
    }

    pub fn rows(&self) -> u64 {
        self.parts().map(|part| part.rows).sum()
    }

    /// Returns the size of the stored rows, including those that the backup shares with earlier ones.
    pub fn bytes(&self) -> u64 {
        self.parts().flat_map(Part::objects).map(|object| object.bytes).sum()
    }

    /// Returns the size of the stored rows that this backup has added.
    pub fn added_bytes(&self) -> u64 {
        let objects = self.parts().flat_map(Part::objects);
        objects.filter(|object| object.name.contains(&self.id)).map(|object| object.bytes).sum()
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = &Part> {
        self.regions.values().flatten()
    }
}

/// Returns the time of a backup in milliseconds since the Unix epoch, or `None` if the text is no id.
pub(crate) fn time_of_id(id: &str) -> Option<u64> {
    let id = id.strip_suffix(PARTIAL).unwrap_or(id);
    let (time, _) = id.split_once('-').filter(|(_, random)| random.len() == 4)?;
    let time: DateTime = time.strip_suffix('Z')?.parse().ok()?;
    Offset::UTC.to_timestamp(time).ok()?.as_millisecond().try_into().ok()
}

fn encode_snapshot<S: Serializer>(snapshot: &Snapshot, serializer: S) -> Result<S::Ok, S::Error> {
    snapshot.encode_to_vec().serialize(serializer)
}

fn decode_snapshot<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Snapshot, D::Error> {
    Snapshot::decode(Vec::deserialize(deserializer)?.as_slice()).map_err(D::Error::custom)
}
