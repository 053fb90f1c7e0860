//! The routing table, decoded and checked.

use crate::TypeInfo;
use afdg_proto::{
    holds::holds_from_wire,
    pb::{
        admin::{Rule, TopicList, TypeVersion},
        internal,
    },
    rules::rules_from_wire,
    shifts::{shift_from_wire, slots_from_wire},
    topics::topics_from_wire,
    versions::versions_from_wire,
};
use afdg_types::{
    ClusterId, ClusterSettings, Epoch, Feature, NodeId, ProgramVersions, RegionId, SLOTS, Slot, SlotRange,
    Term,
    access::AccessRules,
    apps::Apps,
    definitions::Definitions,
    holds::Holds,
    limits::FORMAT_VERSION_MIN,
    shift::{Listing, Provenance, Shift},
    topics::Topics,
};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

/// The current routing table. Immutable: a newer table replaces it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routes {
    /// `None` until the first table of a formed cluster has arrived.
    pub cluster_id: Option<ClusterId>,
    pub epoch: Epoch,
    /// True once calls can succeed: the cluster has reached the floor, regions are placed, and each one with slots has had a
    /// leader.
    pub ready: bool,
    pub nodes: BTreeMap<NodeId, RouteNode>,
    pub regions: BTreeMap<RegionId, RouteRegion>,
    pub types: BTreeMap<String, Arc<TypeInfo>>,
    /// The versions of agent types on each node that has reported them.
    pub programs: BTreeMap<NodeId, Arc<ProgramVersions>>,
    pub settings: ClusterSettings,
    pub rules: Arc<AccessRules>,
    pub topics: Arc<Topics>,
    /// The subscriptions and indexes. The topic of each subscription is among `topics`.
    pub definitions: Arc<Definitions>,
    pub holds: Arc<Holds>,
    /// The descriptions of their current types are among `types`.
    pub apps: Arc<Apps>,
    /// Version of the replicated formats that all servers can read. See [`afdg_types::limits::FORMAT_VERSION`].
    pub format_version: u32,
    /// The shifts in progress. Until a shift ends, its slots are listed with its source.
    pub shifts: Vec<Shift>,
    /// Numbers of the `shifts` that their sources have to stop.
    pub interrupted_shifts: Vec<u64>,
    /// Number of the last shift that was started.
    pub last_shift: u64,
    /// Limits per region apply to each of this many equal parts of the slots. 0: to each region.
    pub limit_units: u32,
    /// The region of each slot, by slot; empty until regions are placed. Shared by all tables of an epoch.
    slots: Arc<[RegionId]>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteNode {
    pub name: String,
    /// `host:port`.
    pub address: String,
    /// The node holds its lease, according to the catalog.
    pub live: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteRegion {
    pub id: RegionId,
    /// Empty at the beginning of a split, and at the end of a merge.
    pub slots: Vec<SlotRange>,
    /// The first is the preferred leader.
    pub replicas: Vec<NodeId>,
    /// The last known leader, which is only a hint. `term` is the term in which it was elected. During a recovery,
    /// `term` may be that of a replaced leader.
    pub leader: Option<NodeId>,
    pub term: Term,
    /// The replicas have not formed their Raft group yet.
    pub creating: bool,
    /// The node that receives a new replica.
    pub joining: Option<NodeId>,
    /// The node whose replica is replaced by the one on `joining`.
    pub leaving: Option<NodeId>,
    /// The only replica has to continue without the former ones, which are lost.
    pub recovering: bool,
    pub provenance: Provenance,
}

impl RouteRegion {
    /// Returns the nodes that have a replica or receive one. Each of them may lead the region.
    pub fn all_replicas(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().chain(self.joining)
    }

    /// Returns the nodes whose replicas will vote once the current move is done.
    pub fn wanted_replicas(&self) -> impl Iterator<Item = NodeId> {
        self.all_replicas().filter(|node| Some(*node) != self.leaving)
    }
}

/// A table that can't be used. The current routes stay in use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TableRefused {
    #[error("it is of cluster {given}, and the routes held are of cluster {held}")]
    OtherCluster { given: String, held: ClusterId },
    #[error("it is malformed: {0}")]
    Malformed(String),
}

impl Routes {
    /// Decodes a single table into routes.
    pub fn from_table(table: internal::RoutingTable) -> Result<Routes, TableRefused> {
        Ok(Routes::default().next(table)?.unwrap_or_default())
    }

    /// Returns `true` if the cluster's format version has `feature`.
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.format_version)
    }

    /// Returns the region that owns `slot`, or `None` until regions are placed.
    pub fn region_of(&self, slot: Slot) -> Option<&RouteRegion> {
        self.regions.get(self.slots.get(usize::from(slot.0))?)
    }

    /// Returns the shift in which `region` takes part.
    pub fn shift_of(&self, region: RegionId) -> Option<&Shift> {
        self.shifts.iter().find(|shift| shift.involves(region))
    }

    /// Returns a region that receives a replica in place of a missing one. Other work in the background waits for that.
    pub fn region_in_repair(&self) -> Option<RegionId> {
        let is_live = |node: NodeId| self.nodes.get(&node).is_some_and(|node| node.live);
        let mut moving = self.regions.values().filter(|route| route.joining.is_some_and(is_live));
        moving.find(|route| !route.leaving.is_some_and(is_live)).map(|route| route.id)
    }

    pub fn listing(&self, region: RegionId) -> Option<Listing> {
        let route = self.regions.get(&region)?;
        Some(Listing {
            region,
            slots: route.slots.as_slice().into(),
            shift: self.shift_of(region).cloned(),
            last_shift: self.last_shift,
            provenance: route.provenance.clone(),
        })
    }

    /// Returns the last known leader of `region`.
    pub fn leader_hint(&self, region: RegionId) -> Option<NodeId> {
        self.regions.get(&region)?.leader
    }

    pub fn address_of(&self, node: NodeId) -> Option<&str> {
        Some(&self.nodes.get(&node)?.address)
    }

    /// Returns the versions of an agent type on the nodes that are live or have replicas, oldest first.
    pub fn versions_of(&self, agent_type: &str) -> Vec<TypeVersion> {
        let has_replicas = |id| self.regions.values().any(|region| region.replicas.contains(id));
        let mut versions: BTreeMap<u32, Vec<String>> = BTreeMap::new();
        for (id, node) in self.nodes.iter().filter(|(id, node)| node.live || has_replicas(id)) {
            let hosted = self.programs.get(id).and_then(|program| program.get(agent_type));
            for number in hosted.iter().flat_map(|hosted| &hosted.numbers) {
                versions.entry(*number).or_default().push(node.name.clone());
            }
        }
        versions.into_iter().map(|(number, nodes)| TypeVersion { number, nodes }).collect()
    }

    /// Returns the routes after `table`, or `None` if they do not change. A table of an earlier epoch comes
    /// from a server that lags, and is ignored. A table of the same epoch can contain newer leader hints.
    pub fn next(&self, table: internal::RoutingTable) -> Result<Option<Routes>, TableRefused> {
        match (&self.cluster_id, table.cluster_id.is_empty()) {
            // Catalog servers that have lost their data form an empty cluster without access rules. An extension that has
            // started meanwhile must not keep these once the real catalog is rebuilt.
            (Some(held), false)
                if held.0 != table.cluster_id && self.regions.is_empty() && !table.regions.is_empty() =>
            {
                return Routes::default().next(table);
            }
            (Some(held), false) if held.0 != table.cluster_id => {
                return Err(TableRefused::OtherCluster { given: table.cluster_id, held: held.clone() });
            }
            // The catalog has not formed its cluster yet, so the table is empty.
            (_, true) => return Ok(None),
            (_, false) => {}
        }
        if table.epoch < self.epoch.0 {
            return Ok(None);
        }
        let types = if table.types_included { self.share_types(table.types) } else { self.types.clone() };
        let programs =
            if table.types_included { decode_programs(table.programs) } else { self.programs.clone() };
        let nodes = decode_nodes(table.nodes)?;
        let regions = self.decode_regions(table.regions, &nodes)?;
        let same_epoch = self.epoch.0 == table.epoch && !self.slots.is_empty();
        let slots = if same_epoch { Arc::clone(&self.slots) } else { index_slots(&regions)? };
        let next = Routes {
            cluster_id: Some(ClusterId(table.cluster_id)),
            epoch: Epoch(table.epoch),
            ready: table.ready && table.format_version >= FORMAT_VERSION_MIN,
            nodes,
            regions,
            types,
            programs,
            settings: decode_settings(table.settings),
            rules: self.share_rules(table.rules),
            topics: self.share_topics(table.topics)?,
            definitions: self.share_definitions(table.definitions.as_deref())?,
            holds: self.share_holds(&table.holds)?,
            apps: self.share_apps(table.apps.as_deref())?,
            format_version: table.format_version,
            shifts: table.shifts.iter().map(shift_from_wire).collect(),
            interrupted_shifts: table.interrupted_shifts,
            last_shift: table.last_shift,
            limit_units: table.limit_units,
            slots,
        };
        Ok((next != *self).then_some(next))
    }

    /// Replaces the topics and their last id together or not at all, because nodes delete the data of unlisted topics.
    fn share_topics(&self, list: Option<TopicList>) -> Result<Arc<Topics>, TableRefused> {
        let new =
            list.map(topics_from_wire).transpose().map_err(|error| TableRefused::Malformed(error.message))?;
        Ok(new.filter(|new| *new != *self.topics).map_or_else(|| Arc::clone(&self.topics), Arc::new))
    }

    fn share_definitions(&self, wire: Option<&[u8]>) -> Result<Arc<Definitions>, TableRefused> {
        let new = wire.map(Definitions::decode).transpose();
        let new = new.map_err(|error| TableRefused::Malformed(error.to_string()))?;
        let changed = new.filter(|new| *new != *self.definitions);
        Ok(changed.map_or_else(|| Arc::clone(&self.definitions), Arc::new))
    }

    fn share_apps(&self, wire: Option<&[u8]>) -> Result<Arc<Apps>, TableRefused> {
        let new =
            wire.map(Apps::decode).transpose().map_err(|error| TableRefused::Malformed(error.to_string()))?;
        Ok(new.filter(|new| *new != *self.apps).map_or_else(|| Arc::clone(&self.apps), Arc::new))
    }

    fn share_holds(&self, wire: &[u8]) -> Result<Arc<Holds>, TableRefused> {
        let new = holds_from_wire(wire).map_err(|error| TableRefused::Malformed(error.to_string()))?;
        Ok(if *self.holds == new { Arc::clone(&self.holds) } else { Arc::new(new) })
    }

    fn share_rules(&self, rules: Vec<Rule>) -> Arc<AccessRules> {
        let new = rules_from_wire(rules);
        if *self.rules == new { Arc::clone(&self.rules) } else { Arc::new(new) }
    }

    /// Reuses the `Arc` of a type that has not changed, so that everything derived from it stays valid.
    fn share_types(&self, types: Vec<internal::TypeDescriptor>) -> BTreeMap<String, Arc<TypeInfo>> {
        let shared = types.into_iter().map(|wire| {
            let new = TypeInfo::from(wire);
            let held = self.types.get(&new.name).filter(|held| ***held == new).cloned();
            (new.name.clone(), held.unwrap_or_else(|| Arc::new(new)))
        });
        shared.collect()
    }

    fn decode_regions(
        &self,
        wire: Vec<internal::RouteRegion>,
        nodes: &BTreeMap<NodeId, RouteNode>,
    ) -> Result<BTreeMap<RegionId, RouteRegion>, TableRefused> {
        let mut regions = BTreeMap::new();
        for region in wire {
            let mut region = decode_region(region, nodes)?;
            // Servers learn of new leaders at different times, so the later term wins. A term has only one
            // leader.
            if let Some(held) = self.regions.get(&region.id) {
                let newer = (region.term, region.leader.is_some()) >= (held.term, held.leader.is_some());
                let holds = held.leader.is_none_or(|leader| region.all_replicas().any(|node| node == leader));
                if !newer && holds {
                    (region.leader, region.term) = (held.leader, held.term);
                }
            }
            let id = region.id;
            if regions.insert(id, region).is_some() {
                return Err(TableRefused::Malformed(format!("region {id} stands in it twice")));
            }
        }
        Ok(regions)
    }
}

/// Ignores settings that this server does not know. They come from a newer catalog.
fn decode_settings(wire: HashMap<String, u64>) -> ClusterSettings {
    let known = wire.into_iter().filter_map(|(name, value)| Some((name.parse().ok()?, value)));
    ClusterSettings::of(&known.collect())
}

fn decode_programs(wire: Vec<internal::NodeProgram>) -> BTreeMap<NodeId, Arc<ProgramVersions>> {
    let nodes = wire.into_iter().flat_map(|program| {
        let versions = Arc::new(versions_from_wire(program.versions));
        program.nodes.into_iter().map(move |node| (NodeId(node), Arc::clone(&versions)))
    });
    nodes.collect()
}

fn decode_nodes(wire: Vec<internal::RouteNode>) -> Result<BTreeMap<NodeId, RouteNode>, TableRefused> {
    let mut nodes = BTreeMap::new();
    for node in wire {
        let id = NodeId(node.id);
        let route = RouteNode { name: node.name, address: node.address, live: node.live };
        if id.0 == 0 || nodes.insert(id, route).is_some() {
            return Err(TableRefused::Malformed(format!("node {id} is 0 or stands in it twice")));
        }
    }
    Ok(nodes)
}

fn decode_region(
    wire: internal::RouteRegion,
    nodes: &BTreeMap<NodeId, RouteNode>,
) -> Result<RouteRegion, TableRefused> {
    let id = RegionId(wire.id);
    let malformed = |what: String| Err(TableRefused::Malformed(format!("region {id} {what}")));
    if id.0 == 0 {
        return malformed("has no id".to_owned());
    }
    let mut slots = Vec::with_capacity(wire.slots.len());
    for span in wire.slots {
        let range = u16::try_from(span.first).ok().zip(u16::try_from(span.last).ok());
        match range.filter(|(first, last)| first <= last && *last < SLOTS) {
            Some((first, last)) => slots.push(SlotRange { first: Slot(first), last: Slot(last) }),
            None => return malformed(format!("has slots {} to {}", span.first, span.last)),
        }
    }
    let known = |node: u64| Some(NodeId(node)).filter(|node| node.0 > 0);
    let mut region = RouteRegion {
        id,
        slots,
        replicas: wire.replicas.into_iter().map(NodeId).collect(),
        leader: None,
        term: Term(wire.term),
        creating: wire.creating,
        joining: known(wire.joining),
        leaving: known(wire.leaving),
        recovering: wire.recovering,
        provenance: Provenance {
            adopted: wire.adopted_shift,
            returned: slots_from_wire(&wire.returned_slots),
            emptied: slots_from_wire(&wire.emptied_slots),
        },
    };
    if let Some(unknown) = region.all_replicas().find(|node| !nodes.contains_key(node)) {
        return malformed(format!("lies on the unknown node {unknown}"));
    }
    let leader = region.all_replicas().find(|node| node.0 == wire.leader);
    region.leader = leader;
    Ok(region)
}

/// Returns the region of each slot. Refuses a table in which a slot has no region or more than one.
fn index_slots(regions: &BTreeMap<RegionId, RouteRegion>) -> Result<Arc<[RegionId]>, TableRefused> {
    if regions.is_empty() {
        return Ok(Arc::default());
    }
    let nobody = RegionId(0);
    let mut owners = vec![nobody; usize::from(SLOTS)];
    for region in regions.values() {
        for range in &region.slots {
            for owner in &mut owners[usize::from(range.first.0)..=usize::from(range.last.0)] {
                if *owner != nobody {
                    let what = format!("a slot is in region {owner} and in region {}", region.id);
                    return Err(TableRefused::Malformed(what));
                }
                *owner = region.id;
            }
        }
    }
    match owners.iter().position(|owner| *owner == nobody) {
        Some(slot) => Err(TableRefused::Malformed(format!("slot {slot} is in no region"))),
        None => Ok(owners.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::ClusterSetting;
    use internal::{
        RouteNode as WireNode, RouteRegion as WireRegion, RoutingTable, SlotSpan, TypeDescriptor,
    };

    fn region(id: u64, first: u32, last: u32, leader: u64, term: u64) -> WireRegion {
        let slots = vec![SlotSpan { first, last }];
        WireRegion { id, slots, replicas: vec![1, 2], leader, term, ..WireRegion::default() }
    }

    fn table(epoch: u64) -> RoutingTable {
        let node =
            |id: u64| WireNode { id, name: format!("n{id}"), address: format!("n{id}:7000"), live: true };
        let descriptors = bytes::Bytes::from_static(b"d");
        RoutingTable {
            cluster_id: "c".to_owned(),
            epoch,
            nodes: vec![node(1), node(2)],
            regions: vec![region(1, 0, 8191, 1, 4), region(2, 8192, 16_383, 0, 0)],
            types: vec![TypeDescriptor { name: "a.B".to_owned(), descriptors, ..Default::default() }],
            types_included: true,
            ready: true,
            settings: [("ids_kept_s".to_owned(), 90), ("unknown".to_owned(), 1)].into(),
            format_version: FORMAT_VERSION_MIN,
            rules: Vec::new(),
            catalog: Vec::new(),
            programs: Vec::new(),
            ..RoutingTable::default()
        }
    }

    #[test]
    fn only_a_complete_and_current_list_removes_a_topic() {
        use afdg_proto::pb::admin::Topic;
        let with =
            |epoch, topics| RoutingTable { topics: Some(TopicList { topics, last_id: 2 }), ..table(epoch) };
        let topic = |id, partitions| Topic { id, name: "t".to_owned(), partitions, ..Topic::default() };
        let held = Routes::from_table(with(3, vec![topic(1, 1)])).unwrap();
        assert!(held.next(table(4)).unwrap().unwrap().topics.get("t").is_ok());
        assert_eq!(held.next(with(2, vec![])), Ok(None));
        for invalid in [vec![topic(1, 0)], vec![topic(3, 1)], vec![topic(1, 1), topic(2, 1)]] {
            assert!(held.next(with(4, invalid)).is_err());
        }
        assert!(held.next(with(4, vec![])).unwrap().unwrap().topics.get("t").is_err());
    }

    #[test]
    fn definitions_stay_until_a_table_contains_valid_new_ones() {
        let with = |epoch, bytes| RoutingTable { definitions: Some(bytes), ..table(epoch) };
        let encoded = |revision| Definitions { revision, ..Definitions::default() }.encode().unwrap();
        let held = Routes::from_table(with(3, encoded(5))).unwrap();
        for same in [table(4), with(4, encoded(5))] {
            assert!(Arc::ptr_eq(&held.next(same).unwrap().unwrap().definitions, &held.definitions));
        }
        assert_eq!(held.next(with(4, encoded(6))).unwrap().unwrap().definitions.revision, 6);
        assert!(held.next(with(4, encoded(6).slice(..2))).is_err());
    }

    #[test]
    fn settings_are_those_that_were_set_and_the_defaults() {
        let settings = Routes::from_table(table(3)).unwrap().settings;
        assert_eq!(settings.get(ClusterSetting::IdsKept), 90);
        assert_eq!(
            settings.get(ClusterSetting::RouterIdsKept),
            ClusterSetting::RouterIdsKept.facts().default
        );
    }

    #[test]
    fn every_slot_has_its_region() {
        let routes = Routes::from_table(table(3)).unwrap();
        let of = |slot| routes.region_of(Slot(slot)).map(|region| region.id.0);
        assert_eq!([of(0), of(8191), of(8192), of(16_383)], [Some(1), Some(1), Some(2), Some(2)]);
        assert_eq!(of(16_384), None);
        assert_eq!(routes.leader_hint(RegionId(1)), Some(NodeId(1)));
        assert_eq!(routes.leader_hint(RegionId(2)), None);
        assert_eq!(routes.address_of(NodeId(2)), Some("n2:7000"));
        assert_eq!(Routes::default().region_of(Slot(0)), None);
    }

    #[test]
    fn a_region_without_slots_takes_part_in_a_shift() {
        let mut splitting = RoutingTable { last_shift: 7, ..table(3) };
        splitting.regions.push(WireRegion { slots: Vec::new(), ..region(3, 0, 0, 0, 0) });
        let slots = vec![SlotSpan { first: 0, last: 255 }];
        splitting.shifts.push(internal::RouteShift { number: 6, from: 1, to: 3, slots });
        let routes = Routes::from_table(splitting).unwrap();
        assert_eq!(routes.region_of(Slot(0)).unwrap().id, RegionId(1));
        assert_eq!([1, 2, 3].map(|id| routes.listing(RegionId(id)).unwrap().settled()), [5, 7, 5]);
    }

    #[test]
    fn older_tables_change_nothing_and_hints_only_grow() {
        let held = Routes::from_table(table(3)).unwrap();
        assert_eq!(held.next(table(2)), Ok(None));
        assert_eq!(held.next(table(3)), Ok(None), "the same table is no news");
        let hint = |leader, term| {
            let mut newer = table(3);
            newer.regions[0] = region(1, 0, 8191, leader, term);
            held.next(newer).unwrap().map(|routes| routes.leader_hint(RegionId(1)).unwrap().0)
        };
        assert_eq!(hint(2, 5), Some(2));
        assert_eq!(hint(2, 3), None);
        assert_eq!(hint(0, 4), None);
        assert_eq!(hint(0, 0), None);
        let next = held.next(RoutingTable { types: vec![], types_included: false, ..table(4) });
        let next = next.unwrap().unwrap();
        assert!(Arc::ptr_eq(&next.types["a.B"], &held.types["a.B"]), "types stay unless they are included");
        let next = held.next(table(4)).unwrap().unwrap();
        assert!(Arc::ptr_eq(&next.types["a.B"], &held.types["a.B"]), "the same type stays the same");
    }

    #[test]
    fn a_cluster_without_regions_gives_way_to_one_with_regions() {
        let empty = RoutingTable { cluster_id: "empty".to_owned(), regions: Vec::new(), ..table(9) };
        assert_eq!(Routes::from_table(empty).unwrap().next(table(3)), Routes::from_table(table(3)).map(Some));
    }

    #[test]
    fn tables_of_other_clusters_and_malformed_ones_are_refused() {
        let held = Routes::from_table(table(3)).unwrap();
        let other = RoutingTable { cluster_id: "other".to_owned(), ..table(9) };
        assert!(matches!(held.next(other), Err(TableRefused::OtherCluster { .. })));
        assert_eq!(held.next(RoutingTable { cluster_id: String::new(), ..table(9) }), Ok(None));
        let refused = |change: fn(&mut RoutingTable)| {
            let mut bad = table(4);
            change(&mut bad);
            held.next(bad).unwrap_err().to_string()
        };
        assert_eq!(
            refused(|t| t.regions[0].slots[0].last = 8192),
            "it is malformed: a slot is in region 1 and in region 2"
        );
        assert_eq!(
            refused(|t| t.regions[0].slots[0].last = 8190),
            "it is malformed: slot 8191 is in no region"
        );
        assert_eq!(
            refused(|t| t.regions[1].slots[0].last = 16_384),
            "it is malformed: region 2 has slots 8192 to 16384"
        );
        assert_eq!(
            refused(|t| t.regions[0].replicas.push(9)),
            "it is malformed: region 1 lies on the unknown node 9"
        );
        assert_eq!(refused(|t| t.regions[1].id = 1), "it is malformed: region 1 stands in it twice");
        assert_eq!(refused(|t| t.nodes[1].id = 1), "it is malformed: node 1 is 0 or stands in it twice");
    }
}
