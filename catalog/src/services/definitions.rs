//! Changes and restores subscriptions and indexes.

use super::Core;
use crate::table::definitions_to_wire;
use afdg_catalog_machine::{
    BackedUp, ChangeDefinitions, ChangeProperties, Command, Reply, RestoreDefinitions,
};
use afdg_proto::{
    pb::internal::{
        BackedUpDefinitions, ChangeDefinitionsRequest, ChangeDefinitionsResponse, ChangeTopicsResponse,
    },
    topics::topics_from_wire,
};
use afdg_runtime::Clock;
use afdg_types::{
    GridError, Reason,
    definitions::{DefinitionChange, Definitions},
    topics::{Topic, Topics},
};
use std::collections::BTreeMap;

impl Core {
    pub(super) async fn change_definitions(
        &self,
        request: ChangeDefinitionsRequest,
    ) -> Result<ChangeDefinitionsResponse, GridError> {
        let ChangeDefinitionsRequest { actor, reason, change } = request;
        let change =
            DefinitionChange::decode(&change).map_err(|error| GridError::malformed("change", error))?;
        self.confirm_lead().await?;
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
        let mut definitions =
            Definitions::decode(&definitions).map_err(|error| GridError::malformed("definitions", error))?;
        let mut topics = topics_from_wire(topics.unwrap_or_default())?;
        self.confirm_lead().await?;
        let at_ms = self.clock.now_ms();
        let additions = take_additions(&mut topics, &mut definitions, (&actor, &reason), at_ms);
        let backup = BackedUp::new(backup, topics, definitions);
        if dry_run {
            backup.check(&self.state()).map_err(|refusal| self.refused(&refusal))?;
        } else {
            self.propose(&Command::RestoreDefinitions(RestoreDefinitions { actor, reason, backup, at_ms }))
                .await?;
            // The regions are still closed, and a repeated request makes up for a missing command.
            for command in additions {
                self.propose(&command).await?;
            }
        }
        Ok(ChangeTopicsResponse { topic: None, epoch: self.state().epoch.0 })
    }
}

/// Removes the parts of a backup that [`RestoreDefinitions`] can't encode. Returns the commands that restore them.
fn take_additions(
    topics: &mut Topics,
    definitions: &mut Definitions,
    (actor, reason): (&str, &str),
    at_ms: u64,
) -> Vec<Command> {
    let (mut commands, who_and_why) = (Vec::new(), || (actor.to_owned(), reason.to_owned()));
    let with_properties = topics.by_name.values_mut().filter(|topic| !topic.properties.is_empty());
    let set = |topic: &mut Topic| {
        (
            topic.id,
            std::mem::take(&mut topic.properties)
                .into_iter()
                .map(|(name, value)| (name, Some(value)))
                .collect(),
        )
    };
    let topics: BTreeMap<_, _> = with_properties.map(set).collect();
    if !topics.is_empty() {
        let (actor, reason) = who_and_why();
        commands.push(Command::ChangeProperties(ChangeProperties { actor, reason, topics, at_ms }));
    }
    let replayed = std::mem::take(&mut definitions.additions).replayed;
    if !replayed.is_empty() {
        let ((actor, reason), change) = (who_and_why(), DefinitionChange::SetReplayed(replayed));
        commands.push(Command::ChangeDefinitions(ChangeDefinitions { actor, reason, change, at_ms }));
    }
    commands
}
