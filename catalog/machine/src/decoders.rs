//! Properties of the catalog's log entries that must hold for arbitrary bytes. Used by property tests
//! (`tests/grid/decoders.rs`) and fuzzers (`tests/fuzz`).

use crate::{
    AddRegions, AgentType, AssignSlots, BackedUp, CatalogMachine, ChangeDefinitions, ChangeTopics, Command,
    DissolveRegions, EndShift, FindRegions, FormCluster, KeepRegions, MergeRegion, OptionsChange, Outcome,
    PlacePerNode, RaiseFormat, RegionReady, RegisterNode, RemoveRegion, RepairSlots, RequestedBy,
    RestoreDefinitions, Revival, SplitRegion, StartShift, TopicChange,
};
use afdg_types::{
    ClusterId, IndexId, NodeId, RegionId, Slot, SubscriptionId, TopicId,
    definitions::{DefinitionChange, Definitions},
    indexes::Index,
    limits::FORMAT_VERSION_MIN,
    subscriptions::{Subscription, SubscriptionMode},
    topic_options::Cleanup,
    topics::{Topic, TopicLimits, Topics},
};
use bytes::Bytes;
use std::{collections::BTreeMap, sync::LazyLock};

/// A log index above those that have created the example rows.
const INDEX: u64 = 100;
/// The agent type of the example clusters.
const AGENT_TYPE: &str = "a.B";

/// The rows of a cluster during a shift, first with verified slots and then with unverified ones.
static SHIFTING: LazyLock<[BTreeMap<Bytes, Bytes>; 2]> = LazyLock::new(|| {
    let doubt = Command::FindRegions(FindRegions { regions: BTreeMap::new(), at_ms: 1 });
    [None, Some(doubt)].map(|last| rows_after(commands_until_shift().into_iter().chain(last)))
});

/// The rows of a running cluster, without topics, with one, and with a subscription and an index too.
static WITH_TOPICS: LazyLock<[BTreeMap<Bytes, Bytes>; 3]> = LazyLock::new(|| {
    let create = TopicChange::create("t".to_owned(), 2, TopicLimits::default(), OptionsChange::default());
    [None, Some(topic_command_of(create)), Some(restore_command("first"))]
        .map(|last| rows_after(commands_until_shift().into_iter().chain(last)))
});

/// Asserts that a machine fails only for bytes that are no command, and that its rows restore the same state.
pub fn command(data: &[u8]) {
    let is_command = Command::decode(data).is_ok();
    if let Ok(command) = Command::decode(data) {
        let encoded = command.encode();
        let again = encoded.as_ref().ok().and_then(|bytes| Command::decode(bytes).ok());
        assert_eq!(again, Some(command));
    }
    let mut rows = BTreeMap::new();
    let mut machine = CatalogMachine::new();
    assert_eq!(machine.apply(1, data, &mut rows).is_ok(), is_command);
    let mut restored = CatalogMachine::new();
    assert!(restored.restore(&rows).is_ok());
    assert_eq!(machine.state(), restored.state());
}

/// Asserts that every command of shifts keeps the invariants of a running cluster, and that the rows restore the result.
pub fn shift_command(data: &[u8]) {
    if matches!(
        Command::decode(data),
        Ok(Command::PlacePerNode(_)
            | Command::SplitRegion(_)
            | Command::MergeRegion(_)
            | Command::AddRegions(_)
            | Command::DissolveRegions(_)
            | Command::KeepRegions(_)
            | Command::RemoveRegion(_)
            | Command::StartShift(_)
            | Command::EndShift(_)
            | Command::FindRegions(_)
            | Command::AssignSlots(_))
    ) {
        apply_to_each(data, &*SHIFTING);
    }
}

/// Like [`shift_command`], for the changes of topics, subscriptions and indexes.
pub fn topic_command(data: &[u8]) {
    if matches!(
        Command::decode(data),
        Ok(Command::ChangeTopics(_) | Command::ChangeDefinitions(_) | Command::RestoreDefinitions(_))
    ) {
        apply_to_each(data, &*WITH_TOPICS);
    }
}

pub fn topic_commands() -> Vec<Vec<u8>> {
    let (name, limits) = (|| "t".to_owned(), TopicLimits::default());
    let options =
        OptionsChange { cleanup: Some(Cleanup::Compact), batch_bytes_max: Some(100), ..Default::default() };
    let topic = Topic { added_partitions: 1, ..Topic::new(TopicId(1), name(), 3, limits) };
    let changes = [
        TopicChange::create(name(), 2, limits, options),
        TopicChange::update(name(), 3, limits, options),
        TopicChange::Delete { name: name() },
        TopicChange::restore(Topics { by_name: [(name(), topic)].into(), last_id: TopicId(1) }),
    ];
    let commands = changes.into_iter().map(topic_command_of).chain(definition_commands());
    commands.flat_map(|command| command.encode()).map(|bytes| bytes.to_vec()).collect()
}

fn definition_commands() -> impl Iterator<Item = Command> {
    let (name, id) = (|| AGENT_TYPE.to_owned(), SubscriptionId(1));
    let changes = [
        DefinitionChange::Subscribe { agent_type: name(), topic: TopicId(1), start: [(1, 5)].into() },
        DefinitionChange::Pause { ids: vec![id], pause: false },
        DefinitionChange::Seek { id, generation: 1, start: [(1, 5)].into() },
        DefinitionChange::BeginRebuild { agent_type: name(), after: 1 },
        DefinitionChange::FinishRebuild { agent_type: name(), generation: 1 },
        DefinitionChange::SetReplayed([(id, [(1, 5)].into())].into()),
        DefinitionChange::Unsubscribe { id },
        DefinitionChange::CreateIndex(index_on("other")),
        DefinitionChange::DropIndex { id: IndexId(4) },
    ];
    let commands = changes.into_iter().map(|change| {
        let (actor, reason) = ("ann".to_owned(), "why".to_owned());
        Command::ChangeDefinitions(ChangeDefinitions { actor, reason, change, at_ms: 1 })
    });
    commands.chain([restore_command("second")])
}

/// Returns the restore of a topic with a paused subscription, and of an index.
fn restore_command(id: &str) -> Command {
    let topic = Topic::new(TopicId(1), "t".to_owned(), 2, TopicLimits::default());
    let subscription = Subscription {
        agent_type: AGENT_TYPE.to_owned(),
        topic: topic.id,
        generation: 1,
        start: BTreeMap::new(),
        mode: SubscriptionMode::Paused,
    };
    let definitions = Definitions {
        revision: 2,
        subscriptions: [(SubscriptionId(1), subscription)].into(),
        indexes: [(IndexId(2), index_on("status"))].into(),
        ..Definitions::default()
    };
    let topics = Topics { last_id: topic.id, by_name: [(topic.name.clone(), topic)].into() };
    let (actor, reason) = ("ann".to_owned(), "why".to_owned());
    let backup = BackedUp::new(id.to_owned(), topics, definitions);
    Command::RestoreDefinitions(RestoreDefinitions { actor, reason, backup, at_ms: 1 })
}

fn index_on(field: &str) -> Index {
    Index { agent_type: AGENT_TYPE.to_owned(), entity: "order".to_owned(), fields: vec![field.to_owned()] }
}

fn topic_command_of(change: TopicChange) -> Command {
    let (actor, reason) = ("ann".to_owned(), "why".to_owned());
    Command::ChangeTopics(ChangeTopics { actor, reason, request_id: 1, change, at_ms: 1 })
}

fn apply_to_each(data: &[u8], clusters: &[BTreeMap<Bytes, Bytes>]) {
    for mut rows in clusters.iter().cloned() {
        let mut machine = restored(&rows);
        let before = machine.state().clone();
        let outcome = machine.apply(INDEX, data, &mut rows);
        assert!(outcome.is_ok(), "{outcome:?}");
        assert_eq!(machine.state().validate_after(&before), Ok(()));
        assert_eq!(machine.state(), restored(&rows).state());
    }
}

pub fn shift_commands() -> Vec<Vec<u8>> {
    let unverified = restored(&SHIFTING[1]);
    let (state, at_ms, reason) = (unverified.state(), 2, "why".to_owned());
    let requested_by = RequestedBy { actor: "ann".to_owned(), reason: reason.clone() };
    let slots = state.regions.iter().map(|(id, region)| (*id, region.slot_set())).collect();
    let (region, empty) = (RegionId(3), RegionId(4));
    let commands = [
        Command::PlacePerNode(PlacePerNode { nodes_min: 3, at_ms }),
        Command::SplitRegion(SplitRegion { region, requested_by: requested_by.clone(), at_ms }),
        Command::MergeRegion(MergeRegion { region, into: Some(RegionId(2)), requested_by, at_ms }),
        Command::AddRegions(AddRegions { count: 2, avoid: vec![NodeId(5)], reason: reason.clone(), at_ms }),
        Command::DissolveRegions(DissolveRegions { regions: vec![region], reason: reason.clone(), at_ms }),
        Command::KeepRegions(KeepRegions { regions: vec![empty], at_ms }),
        Command::RemoveRegion(RemoveRegion { region: empty, given_up: Some(reason), at_ms }),
        Command::StartShift(StartShift {
            number: 2,
            from: region,
            to: empty,
            slots: Slot(16_000).into(),
            at_ms,
        }),
        Command::EndShift(EndShift { number: 1, is_adopted: true, at_ms }),
        Command::FindRegions(FindRegions { regions: [(RegionId(9), [NodeId(1)].into())].into(), at_ms }),
        Command::RepairSlots(RepairSlots {
            epoch: state.epoch,
            slots: state.regions.iter().map(|(id, region)| (*id, region.slot_set())).collect(),
            provenance: [(region, Default::default())].into(),
            revived: [(RegionId(9), Revival::Alone(NodeId(1)))].into(),
            open: vec![1],
            requested_by: None,
            at_ms,
        }),
        Command::AssignSlots(AssignSlots { epoch: state.epoch, slots, open: vec![1], last_shift: 1, at_ms }),
    ];
    commands.iter().flat_map(Command::encode).map(|bytes| bytes.to_vec()).collect()
}

/// Returns the commands that create four regions, of which the last is empty, and start a shift between the first two.
fn commands_until_shift() -> Vec<Command> {
    let (cluster, at_ms) = (ClusterId("0".repeat(32)), 1);
    let mut commands = vec![Command::FormCluster(FormCluster { cluster, regions: 64, replicas: 3, at_ms })];
    commands.extend((1..=3).map(|number| {
        Command::RegisterNode(RegisterNode {
            cluster: None,
            node: None,
            name: format!("node-{number}"),
            incarnation: format!("data-{number}"),
            address: format!("node-{number}:7200"),
            zone: String::new(),
            types: vec![AgentType {
                name: AGENT_TYPE.to_owned(),
                version: "01".to_owned(),
                descriptors: Bytes::from_static(b"d"),
                methods: Vec::new(),
            }],
            format_version: FORMAT_VERSION_MIN,
            at_ms,
            reached: true,
        })
    }));
    commands.extend([
        Command::RaiseFormat(RaiseFormat { version: FORMAT_VERSION_MIN, at_ms }),
        Command::PlacePerNode(PlacePerNode { nodes_min: 3, at_ms }),
        Command::AddRegions(AddRegions { count: 1, avoid: Vec::new(), reason: "why".to_owned(), at_ms }),
    ]);
    commands.extend((1..=4).map(|id| Command::RegionReady(RegionReady { region: RegionId(id), at_ms })));
    let shift = StartShift { number: 1, from: RegionId(1), to: RegionId(2), slots: Slot(5).into(), at_ms };
    commands.push(Command::StartShift(shift));
    commands
}

/// Applies commands that must succeed.
fn rows_after(commands: impl Iterator<Item = Command>) -> BTreeMap<Bytes, Bytes> {
    let (mut rows, mut machine) = (BTreeMap::new(), CatalogMachine::new());
    for (index, command) in (1..).zip(commands) {
        let outcome = command.encode().map(|entry| machine.apply(index, &entry, &mut rows));
        assert!(matches!(outcome, Ok(Ok(Outcome::Done(_)))), "{command:?}: {outcome:?}");
    }
    rows
}

fn restored(rows: &BTreeMap<Bytes, Bytes>) -> CatalogMachine {
    let mut machine = CatalogMachine::new();
    assert_eq!(machine.restore(rows), Ok(()));
    machine
}
