//! The commands that the catalog's leader proposes, one per file.

mod add_regions;
mod assign_slots;
mod cancel_changes;
mod change_app;
mod change_definitions;
mod change_pause;
mod change_properties;
mod change_rules;
mod change_topics;
mod dissolve_regions;
mod drain_node;
mod end_move;
mod end_recovery;
mod end_shift;
mod find_regions;
mod forget_node;
mod form_cluster;
mod interrupt_shift;
mod keep_regions;
mod merge_region;
mod note_crash;
mod note_progress;
mod place_per_node;
mod place_regions;
mod prefer_leaders;
mod put_server;
mod raise_format;
mod rebuild;
mod record_action;
mod recover_region;
mod region_ready;
mod register_node;
mod remove_region;
mod remove_server;
mod remove_type;
mod repair_slots;
mod restore_apps;
mod restore_definitions;
mod set_cluster_settings;
mod set_node_state;
mod set_node_versions;
mod set_type_limits;
mod split_region;
mod start_move;
mod start_shift;
mod upgrade_cluster;

pub use add_regions::AddRegions;
pub use assign_slots::AssignSlots;
pub use cancel_changes::CancelChanges;
pub use change_app::ChangeApp;
pub use change_definitions::ChangeDefinitions;
pub use change_pause::{ChangePause, PauseChange};
pub use change_properties::ChangeProperties;
pub use change_rules::{ChangeRules, RuleChange};
pub use change_topics::{ChangeTopics, OptionsChange, TopicChange, TopicChanged};
pub use dissolve_regions::DissolveRegions;
pub use drain_node::DrainNode;
pub use end_move::EndMove;
pub use end_recovery::EndRecovery;
pub use end_shift::EndShift;
pub use find_regions::FindRegions;
pub use forget_node::ForgetNode;
pub use form_cluster::{FIRST_FORMAT_VERSION, FormCluster};
pub use interrupt_shift::InterruptShift;
pub use keep_regions::KeepRegions;
pub use merge_region::MergeRegion;
pub use note_crash::NoteCrash;
pub use note_progress::NoteProgress;
pub use place_per_node::PlacePerNode;
pub use place_regions::PlaceRegions;
pub use prefer_leaders::PreferLeaders;
pub use put_server::PutServer;
pub use raise_format::RaiseFormat;
pub use rebuild::Rebuild;
pub use record_action::{AdminAction, ManyAction, RecordAction};
pub use recover_region::RecoverRegion;
pub use region_ready::RegionReady;
pub use register_node::RegisterNode;
pub use remove_region::RemoveRegion;
pub use remove_server::RemoveServer;
pub use remove_type::RemoveType;
pub use repair_slots::{RepairSlots, Revival};
pub use restore_apps::RestoreApps;
pub use restore_definitions::{BackedUp, RestoreDefinitions};
pub use set_cluster_settings::SetClusterSettings;
pub use set_node_state::SetNodeState;
pub use set_node_versions::SetNodeVersions;
pub use set_type_limits::SetTypeLimits;
pub use split_region::SplitRegion;
pub use start_move::{RequestedBy, StartMove};
pub use start_shift::StartShift;
pub use upgrade_cluster::UpgradeCluster;

use afdg_types::{
    Feature,
    encoding::{self, DecodeError, EncodeError},
    limits::FORMAT_VERSION_MIN,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Format version, the first byte of an encoded command.
const VERSION: u8 = 1;

/// One command of the replicated log.
///
/// Encoded as a version byte followed by postcard. Postcard stores a variant as its position in this enum, so
/// add new variants at the end and never remove one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    FormCluster(FormCluster),
    RegisterNode(RegisterNode),
    SetNodeState(SetNodeState),
    PlaceRegions(PlaceRegions),
    RegionReady(RegionReady),
    RecordAction(RecordAction),
    SetTypeLimits(SetTypeLimits),
    SetClusterSettings(SetClusterSettings),
    PutServer(PutServer),
    NoteProgress(NoteProgress),
    RaiseFormat(RaiseFormat),
    RemoveType(RemoveType),
    StartMove(StartMove),
    EndMove(EndMove),
    PreferLeaders(PreferLeaders),
    DrainNode(DrainNode),
    ForgetNode(ForgetNode),
    RecoverRegion(RecoverRegion),
    EndRecovery(EndRecovery),
    RemoveServer(RemoveServer),
    ChangeRules(ChangeRules),
    UpgradeCluster(UpgradeCluster),
    SetNodeVersions(SetNodeVersions),
    ChangeTopics(ChangeTopics),
    ChangePause(ChangePause),
    NoteCrash(NoteCrash),
    Rebuild(Rebuild),
    PlacePerNode(PlacePerNode),
    SplitRegion(SplitRegion),
    MergeRegion(MergeRegion),
    AddRegions(AddRegions),
    DissolveRegions(DissolveRegions),
    KeepRegions(KeepRegions),
    RemoveRegion(RemoveRegion),
    StartShift(StartShift),
    EndShift(EndShift),
    FindRegions(FindRegions),
    AssignSlots(AssignSlots),
    ChangeDefinitions(ChangeDefinitions),
    RestoreDefinitions(RestoreDefinitions),
    RepairSlots(RepairSlots),
    InterruptShift(InterruptShift),
    CancelChanges(CancelChanges),
    ChangeProperties(ChangeProperties),
    ChangeApp(ChangeApp),
    RestoreApps(RestoreApps),
}

impl Command {
    /// Returns the format version that the cluster needs before this command may be proposed.
    pub fn format_version(&self) -> u32 {
        match self {
            // These bring a cluster to the floor.
            Command::FormCluster(_)
            | Command::RegisterNode(_)
            | Command::SetNodeState(_)
            | Command::PutServer(_)
            | Command::NoteProgress(_)
            | Command::RaiseFormat(_) => FIRST_FORMAT_VERSION,
            Command::RecordAction(RecordAction {
                action: AdminAction::Many { kind: ManyAction::PurgeNodes, .. },
                ..
            }) => Feature::Erasure.version(),
            _ => FORMAT_VERSION_MIN,
        }
    }

    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encoding::encode(VERSION, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Command, DecodeError> {
        encoding::decode(VERSION, "an entry of the catalog's log", bytes)
    }
}

/// Asserts that `command` is encoded as the bytes `hex`, and that these bytes decode to `command`.
#[cfg(test)]
pub(crate) fn assert_frozen(command: Command, hex: &str) {
    let bytes = command.encode().unwrap();
    let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(text, hex);
    assert_eq!(Command::decode(&bytes), Ok(command));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_command_is_refused() {
        for bytes in [&b""[..], b"\x00", b"\x01", b"\x02\x00", b"\x01\x63", b"\x01\xff\xff\xff\xff\xff\xff"] {
            assert!(Command::decode(bytes).is_err(), "{bytes:?}");
        }
        let ready = Command::RegionReady(RegionReady { region: afdg_types::RegionId(1), at_ms: 2 });
        let mut longer = ready.encode().unwrap().to_vec();
        longer.push(0);
        assert!(matches!(Command::decode(&longer), Err(DecodeError::Malformed { .. })));
    }

    #[test]
    fn cut_or_changed_commands_never_panic() {
        let command = Command::RecordAction(RecordAction {
            actor: "ann".to_owned(),
            reason: "a test".to_owned(),
            action: AdminAction::TransferLeader {
                region: afdg_types::RegionId(300),
                to: afdg_types::NodeId(2),
            },
            at_ms: 1_700_000_000_000,
        });
        let bytes = command.encode().unwrap();
        for length in 0..bytes.len() {
            assert!(Command::decode(&bytes[..length]).is_err());
            for bit in 0..8 {
                let mut changed = bytes.to_vec();
                changed[length] ^= 1 << bit;
                let _ = Command::decode(&changed);
            }
        }
    }
}
