//! The routing table for watchers: the replicated state with leader hints.

use crate::hints::{HintTable, Hints};
use afdg_catalog_machine::{AgentType, CatalogState, NodeState, RegionPhase};
use afdg_proto::{
    holds::holds_to_wire,
    pb::internal::{
        CatalogAddress, NodeProgram, RouteNode, RouteRegion, RoutingTable, SlotSpan, TypeDescriptor,
        TypeMethod,
    },
    rules::rules_to_wire,
    shifts::{shift_to_wire, slots_to_wire},
    topics::topics_to_wire,
    versions::versions_to_wire,
};
use afdg_types::{Epoch, GridError, Reason, apps::Apps, definitions::Definitions, topics::Topics};
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::watch;

/// One version of the routing table. Slow watchers skip intermediate versions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Published {
    /// The routing table without agent types, topics, definitions and apps.
    pub(crate) table: RoutingTable,
    pub(crate) types: Arc<Vec<TypeDescriptor>>,
    pub(crate) programs: Arc<Vec<NodeProgram>>,
    pub(crate) types_epoch: Epoch,
    topics: Arc<Topics>,
    definitions: Arc<Definitions>,
    apps: Arc<Apps>,
}

impl Published {
    /// Returns the table for a watcher. Leaves out the large parts unless they have changed since `sent`.
    pub(crate) fn for_watcher(&self, sent: Option<&Published>) -> RoutingTable {
        let mut table = self.table.clone();
        if sent.is_none_or(|sent| sent.types_epoch != self.types_epoch) {
            (table.types, table.programs) = (self.types.to_vec(), self.programs.to_vec());
            table.types_included = true;
        }
        // Equal topics may have been changed and changed back. The watcher can know the first change from another server.
        if sent.is_none_or(|sent| !Arc::ptr_eq(&sent.topics, &self.topics)) {
            table.topics = Some(topics_to_wire(&self.topics));
        }
        if sent.is_none_or(|sent| sent.definitions.revision != self.definitions.revision) {
            // Encoding strings and numbers into memory can't fail.
            table.definitions = definitions_to_wire(&self.definitions).ok();
        }
        if sent.is_none_or(|sent| sent.apps.revision != self.apps.revision) {
            table.apps = self.apps.encode().ok();
        }
        table
    }

    /// Returns the routing table for `state` and `hints`. Reuses the agent types of `self` if they are
    /// unchanged.
    fn updated(&self, state: &CatalogState, hints: &Hints) -> Published {
        let same_types = self.types_epoch == state.types_epoch;
        let types = if same_types {
            Arc::clone(&self.types)
        } else {
            Arc::new(state.types.values().map(|agent_type| describe(agent_type, state)).collect())
        };
        let programs = if same_types { Arc::clone(&self.programs) } else { Arc::new(programs(state)) };
        Published {
            table: table(state, hints),
            types,
            programs,
            types_epoch: state.types_epoch,
            topics: Arc::clone(&state.topics),
            definitions: Arc::clone(&state.definitions),
            apps: Arc::clone(&state.apps),
        }
    }
}

/// Publishes a new routing table after each change of the replicated state or of the leader hints. Returns
/// when the sender of `state` is dropped.
pub(crate) async fn publish(
    mut state: watch::Receiver<Arc<CatalogState>>,
    hint_table: Arc<HintTable>,
    published: watch::Sender<Arc<Published>>,
) {
    let mut hints = hint_table.subscribe();
    loop {
        let current_state = Arc::clone(&state.borrow_and_update());
        hint_table.remove(|region| current_state.was_removed(region));
        let current_hints = Arc::clone(&hints.borrow_and_update());
        let updated = published.borrow().updated(&current_state, &current_hints);
        published.send_replace(Arc::new(updated));
        let changed = tokio::select! {
            changed = state.changed() => changed,
            changed = hints.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Returns no bytes for a cluster that never had subscriptions or indexes.
pub(crate) fn definitions_to_wire(definitions: &Definitions) -> Result<Bytes, GridError> {
    if definitions.revision == 0 {
        return Ok(Bytes::new());
    }
    definitions.encode().map_err(|error| GridError::new(Reason::Internal, error.to_string()))
}

fn table(state: &CatalogState, hints: &Hints) -> RoutingTable {
    let nodes = state.nodes.iter().map(|(id, node)| RouteNode {
        id: id.0,
        name: node.name.clone(),
        address: node.address.clone(),
        live: node.state == NodeState::Live,
    });
    let regions = state.regions.iter().map(|(id, region)| {
        // An outdated hint may name a node that has no replica of the region any more.
        let hint = hints.get(id).filter(|hint| state.has_replica(*id, hint.leader));
        // A survivor has to exceed the term of that node too.
        let recovering = state.recoveries.contains_key(id);
        let latest = if recovering { hints.get(id) } else { hint };
        let (planned, provenance) = (state.moves.get(id), state.provenance_of(*id));
        RouteRegion {
            id: id.0,
            slots: region
                .slots
                .iter()
                .map(|range| SlotSpan { first: range.first.0.into(), last: range.last.0.into() })
                .collect(),
            replicas: region.replicas.iter().map(|node| node.0).collect(),
            leader: hint.map_or(0, |hint| hint.leader.0),
            term: latest.map_or(0, |hint| hint.term.0),
            creating: region.phase == RegionPhase::Creating,
            joining: planned.map_or(0, |planned| planned.to.0),
            leaving: planned.and_then(|planned| planned.from).map_or(0, |from| from.0),
            recovering,
            adopted_shift: provenance.adopted,
            returned_slots: slots_to_wire(&provenance.returned),
            emptied_slots: slots_to_wire(&provenance.emptied),
        }
    });
    let catalog = state.servers.iter();
    RoutingTable {
        cluster_id: state.cluster.as_ref().map(|cluster| cluster.id.0.clone()).unwrap_or_default(),
        epoch: state.epoch.0,
        nodes: nodes.collect(),
        regions: regions.collect(),
        types: Vec::new(),
        programs: Vec::new(),
        types_included: false,
        topics: None,
        definitions: None,
        apps: None,
        ready: state.is_ready(),
        settings: state.settings.iter().map(|(setting, value)| (setting.name().to_owned(), *value)).collect(),
        format_version: state.format_version(),
        rules: rules_to_wire(&state.rules),
        // Encoding strings and numbers into memory can't fail.
        holds: holds_to_wire(&state.holds).unwrap_or_default(),
        catalog: catalog
            .map(|(server, address)| CatalogAddress { server: *server, address: address.clone() })
            .collect(),
        is_unconfirmed: false,
        is_of_removed_server: false,
        shifts: state.shifts.iter().map(shift_to_wire).collect(),
        interrupted_shifts: state.interrupted.iter().copied().collect(),
        last_shift: state.reshaping.last_shift,
        limit_units: state.cluster.as_ref().map_or(0, |cluster| cluster.regions_wanted.into()),
    }
}

/// Groups the nodes by their versions. Most nodes have the same ones.
fn programs(state: &CatalogState) -> Vec<NodeProgram> {
    let mut programs: Vec<NodeProgram> = Vec::new();
    for (node, versions) in &state.versions {
        let versions = versions_to_wire(versions);
        match programs.iter_mut().find(|program| program.versions == versions) {
            Some(program) => program.nodes.push(node.0),
            None => programs.push(NodeProgram { nodes: vec![node.0], versions }),
        }
    }
    programs
}

pub(crate) fn describe(agent_type: &AgentType, state: &CatalogState) -> TypeDescriptor {
    let methods = agent_type.methods.iter().map(|method| TypeMethod {
        name: method.name.clone(),
        read_only: method.read_only,
        key_field: method.key_field,
        request: method.request.clone(),
        response: method.response.clone(),
    });
    let limits = state.limits.get(&agent_type.name).into_iter().flatten();
    TypeDescriptor {
        name: agent_type.name.clone(),
        descriptors: agent_type.descriptors.clone(),
        methods: methods.collect(),
        limits: limits.map(|(limit, value)| (limit.name().to_owned(), *value)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hints::Hint;
    use afdg_catalog_machine::{Node, Region};
    use afdg_types::{NodeId, RegionId, Slot, SlotRange, Term};

    fn state() -> CatalogState {
        let node = Node {
            name: "a".to_owned(),
            incarnation: "ia".to_owned(),
            address: "a:1".to_owned(),
            zone: String::new(),
            state: NodeState::Suspect,
            registered_ms: 0,
            changed_ms: 0,
            types: Default::default(),
            format_version: 1,
            replaced_by: None,
        };
        let region = Region {
            slots: vec![SlotRange { first: Slot(0), last: Slot(16_383) }],
            replicas: vec![NodeId(1)],
            phase: RegionPhase::Creating,
        };
        CatalogState {
            nodes: [(NodeId(1), node)].into(),
            regions: [(RegionId(1), region)].into(),
            epoch: Epoch(7),
            types_epoch: Epoch(3),
            ..CatalogState::default()
        }
    }

    #[test]
    fn a_table_shows_the_state_and_the_hints() {
        let hint = |leader| Hints::from([(RegionId(1), Hint { term: Term(5), leader: NodeId(leader) })]);
        let shown = table(&state(), &hint(1));
        assert_eq!((shown.epoch, shown.ready), (7, false));
        assert_eq!((shown.regions[0].leader, shown.regions[0].term, shown.regions[0].creating), (1, 5, true));
        assert!(!shown.nodes[0].live);
        let shown = table(&state(), &hint(9));
        assert_eq!(shown.regions[0].leader, 0, "a node without a replica leads nothing");
    }

    #[test]
    fn types_are_sent_first_and_when_they_change() {
        let published = Published::default().updated(&state(), &Hints::new());
        assert!(published.for_watcher(None).types_included);
        assert!(!published.for_watcher(Some(&published)).types_included);
        let updated = published.updated(&CatalogState { types_epoch: Epoch(8), ..state() }, &Hints::new());
        assert!(updated.for_watcher(Some(&published)).types_included);
    }

    #[test]
    fn definitions_are_sent_first_and_when_they_change() {
        let first = Published::default().updated(&state(), &Hints::new());
        assert_eq!(first.for_watcher(None).definitions, Some(Bytes::new()));
        let definitions = Arc::new(Definitions { revision: 5, ..Definitions::default() });
        let encoded = definitions.encode().unwrap();
        let changed = first.updated(&CatalogState { definitions, ..state() }, &Hints::new());
        assert_eq!(changed.for_watcher(Some(&first)).definitions, Some(encoded));
        assert_eq!(changed.for_watcher(Some(&changed)).definitions, None);
    }

    #[test]
    fn topics_are_sent_first_and_when_they_change() {
        let state = state();
        let first = Published::default().updated(&state, &Hints::new());
        assert!(first.for_watcher(None).topics.is_some());
        assert!(first.updated(&state, &Hints::new()).for_watcher(Some(&first)).topics.is_none());
        let changed_back = CatalogState { topics: Arc::default(), ..state };
        assert!(first.updated(&changed_back, &Hints::new()).for_watcher(Some(&first)).topics.is_some());
    }
}
