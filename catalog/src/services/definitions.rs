//! Changes and restores subscriptions and indexes.

use super::Core;
use crate::table::definitions_to_wire;
use afdg_catalog_machine::{BackedUp, ChangeDefinitions, Command, Reply, RestoreDefinitions};
use afdg_proto::{
    pb::internal::{
        BackedUpDefinitions, ChangeDefinitionsRequest, ChangeDefinitionsResponse, ChangeTopicsResponse,
    },
    topics::topics_from_wire,
};
use afdg_runtime::Clock;
use afdg_types::{
    GridError, Reason,
    definitions::{DefinitionChange, Definitions, check_definitions_version},
};

impl Core {
    pub(super) async fn change_definitions(
        &self,
        request: ChangeDefinitionsRequest,
    ) -> Result<ChangeDefinitionsResponse, GridError> {
        let ChangeDefinitionsRequest { actor, reason, change } = request;
        let change =
            DefinitionChange::decode(&change).map_err(|error| GridError::malformed("change", error))?;
        self.confirm_lead().await?;
        check_definitions_version("subscriptions and indexes", self.state().format_version())?;
        let command = ChangeDefinitions { actor, reason, change, at_ms: self.clock.now_ms() };
        match self.propose(&Command::ChangeDefinitions(command)).await? {
            Reply::DefinitionsChanged(changed) => Ok(ChangeDefinitionsResponse {
                definitions: definitions_to_wire(&changed)?,
                epoch: self.state().epoch.0,
            }),
            reply => {
                Err(GridError::new(Reason::Internal, format!("a change of definitions ended as {reply:?}")))
            }
        }
    }

    pub(super) async fn restore_definitions(
        &self,
        request: BackedUpDefinitions,
        actor: String,
        reason: String,
    ) -> Result<ChangeTopicsResponse, GridError> {
        let BackedUpDefinitions { backup, topics, definitions, dry_run } = request;
        let definitions =
            Definitions::decode(&definitions).map_err(|error| GridError::malformed("definitions", error))?;
        let backup = BackedUp::new(backup, topics_from_wire(topics.unwrap_or_default())?, definitions);
        self.confirm_lead().await?;
        if dry_run {
            backup.check(&self.state()).map_err(|refusal| self.refused(&refusal))?;
        } else {
            let command = RestoreDefinitions { actor, reason, backup, at_ms: self.clock.now_ms() };
            self.propose(&Command::RestoreDefinitions(command)).await?;
        }
        Ok(ChangeTopicsResponse { topic: None, epoch: self.state().epoch.0 })
    }
}
