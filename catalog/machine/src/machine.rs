//! The state machine as replication uses it.

use crate::{CatalogState, Command, Outcome, Refusal, Reply, rows};
use afdg_types::{ApplyError, Epoch, Rows, RowsError, RowsMut};
use std::sync::Arc;

/// The catalog's replicated state, decoded from its rows.
#[derive(Debug, Default)]
pub struct CatalogMachine {
    state: Arc<CatalogState>,
    /// See [`CatalogMachine::with_format_version`].
    format_version: Option<u32>,
}

impl CatalogMachine {
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a machine that refuses entries of later format versions, as an earlier program would.
    pub fn with_format_version(version: u32) -> Self {
        Self { format_version: Some(version), ..Self::default() }
    }

    /// Returns the state after the last applied command. Later commands do not change the returned value.
    pub fn state(&self) -> &Arc<CatalogState> {
        &self.state
    }

    /// Reads the state from its rows.
    pub fn restore(&mut self, rows: &dyn Rows) -> Result<(), RowsError> {
        self.state = Arc::new(rows::load(rows)?);
        Ok(())
    }

    /// Applies the committed command at log index `index`. After an error, the replica has to stop.
    pub fn apply(
        &mut self,
        index: u64,
        command: &[u8],
        rows: &mut dyn RowsMut,
    ) -> Result<Outcome, ApplyError> {
        let command = Command::decode(command)?;
        let needed = command.format_version();
        if let Some(known) = self.format_version.filter(|known| *known < needed) {
            return Err(ApplyError::Format { needed, known });
        }
        match self.state.after(index, command) {
            Ok((next, reply)) => {
                if next != *self.state {
                    rows::store(&self.state, &next, rows)?;
                    self.state = Arc::new(next);
                }
                Ok(Outcome::Done(reply))
            }
            Err(refusal) => Ok(Outcome::Refused(refusal)),
        }
    }
}

impl CatalogState {
    /// Returns the state after `command`. Works on a copy, so that a refused command changes nothing.
    pub fn after(&self, index: u64, command: Command) -> Result<(CatalogState, Reply), Refusal> {
        let mut next = self.clone();
        let reply = match command {
            Command::FormCluster(command) => command.apply(&mut next),
            Command::Rebuild(command) => command.apply(&mut next, index),
            Command::RegisterNode(command) => command.apply(&mut next),
            Command::SetNodeState(command) => command.apply(&mut next),
            Command::PlaceRegions(command) => command.apply(&mut next),
            Command::RegionReady(command) => command.apply(&mut next),
            Command::RecordAction(command) => command.apply(&mut next, index),
            Command::SetTypeLimits(command) => command.apply(&mut next, index),
            Command::SetClusterSettings(command) => command.apply(&mut next, index),
            Command::PutServer(command) => command.apply(&mut next),
            Command::NoteProgress(command) => command.apply(&mut next),
            Command::RaiseFormat(command) => command.apply(&mut next),
            Command::RemoveType(command) => command.apply(&mut next, index),
            Command::StartMove(command) => command.apply(&mut next, index),
            Command::EndMove(command) => command.apply(&mut next, index),
            Command::PreferLeaders(command) => command.apply(&mut next),
            Command::DrainNode(command) => command.apply(&mut next, index),
            Command::ForgetNode(command) => command.apply(&mut next, index),
            Command::RecoverRegion(command) => command.apply(&mut next, index),
            Command::EndRecovery(command) => command.apply(&mut next),
            Command::RemoveServer(command) => command.apply(&mut next, index),
            Command::ChangeRules(command) => command.apply(&mut next, index),
            Command::SetNodeVersions(command) => command.apply(&mut next),
            Command::UpgradeCluster(command) => command.apply(&mut next, index),
            Command::ChangeTopics(command) => command.apply(&mut next, index),
            Command::ChangePause(command) => command.apply(&mut next, index),
            Command::NoteCrash(command) => command.apply(&mut next, index),
            Command::PlacePerNode(command) => command.apply(&mut next),
            Command::SplitRegion(command) => command.apply(&mut next, index),
            Command::MergeRegion(command) => command.apply(&mut next, index),
            Command::AddRegions(command) => command.apply(&mut next, index),
            Command::DissolveRegions(command) => command.apply(&mut next, index),
            Command::KeepRegions(command) => command.apply(&mut next, index),
            Command::RemoveRegion(command) => command.apply(&mut next, index),
            Command::StartShift(command) => command.apply(&mut next),
            Command::EndShift(command) => command.apply(&mut next),
            Command::FindRegions(command) => command.apply(&mut next, index),
            Command::AssignSlots(command) => command.apply(&mut next, index),
            Command::RepairSlots(command) => command.apply(&mut next, index),
            Command::ChangeDefinitions(command) => command.apply(&mut next, index),
            Command::RestoreDefinitions(command) => command.apply(&mut next, index),
            Command::InterruptShift(command) => command.apply(&mut next, index),
            Command::CancelChanges(command) => command.apply(&mut next, index),
            Command::ChangeProperties(command) => command.apply(&mut next, index),
            Command::ChangeApp(command) => command.apply(&mut next, index),
            Command::RestoreApps(command) => command.apply(&mut next, index),
        }?;
        next.interrupted.retain(|number| next.shifts.iter().any(|shift| shift.number == *number));
        let new_types =
            next.types != self.types || next.limits != self.limits || next.versions != self.versions;
        let new_places = next.nodes != self.nodes
            || next.regions != self.regions
            || next.moves != self.moves
            || next.recoveries != self.recoveries
            || next.shifts != self.shifts
            || next.interrupted != self.interrupted
            || next.provenance != self.provenance
            || next.reshaping.last_shift != self.reshaping.last_shift;
        let new_format = self.format_version() != next.format_version();
        if new_types
            || new_places
            || new_format
            || next.servers != self.servers
            || next.settings != self.settings
            || next.rules != self.rules
            || next.topics != self.topics
            || next.definitions != self.definitions
            || next.holds != self.holds
            || next.apps.revision != self.apps.revision
        {
            next.epoch = Epoch(self.epoch.0.max(next.epoch.0) + 1);
        }
        if new_types {
            next.types_epoch = next.epoch;
        }
        debug_assert_eq!(next.validate_after(self), Ok(()));
        Ok((next, reply))
    }
}
