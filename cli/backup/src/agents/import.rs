//! Checks lines, and writes them into agents. Each step reads the file again, and holds one line at a time in memory.

use super::{
    duplicates::{Duplicate, Duplicates},
    objects::{Objects, at_line},
    parse::{BYTES_TARGET, Parsed, parse},
};
use crate::{Actor, Error, Grid};
use afdg_proto::{
    pb::admin::{BulkCommand, ImportAgentsRequest},
    status::to_call_error,
};
use afdg_types::{AgentRef, import::ImportMode, limits::IMPORT_AGENTS_MAX};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, HashMap},
    io::Read,
};
use tonic::{Code, Status};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Imported {
    pub agents: u64,
    /// Errors by agent. An import ends with the first request that has failures.
    pub failures: BTreeMap<String, String>,
}

/// The agent types of a grid, as their `.proto` files declare them.
pub trait Schema {
    /// Returns an error if the grid lacks the type.
    fn check_type(&mut self, agent_type: &str) -> Result<(), String>;

    /// Returns an error if the grid lacks the method, or if the method can't decode the request.
    fn check_message(&mut self, agent_type: &str, method: &str, request: &[u8]) -> Result<(), String>;
}

/// The result of a check that has found no error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Checked {
    Completely,
    /// The grid could not check all items, for this reason.
    WithoutItems(&'static str),
}

/// Checks all lines as far as that needs no grid. Returns the number of agents.
pub fn check_lines(input: impl Read, line_bytes_max: usize) -> Result<u64, Error> {
    let (mut objects, mut duplicates) = (Objects::new(input, line_bytes_max), Duplicates::new());
    let (mut agents, mut previous) = (0, None);
    while let Some(Parsed { line, agent, continues, .. }) = next(&mut objects, ImportMode::Check)? {
        if !continues {
            duplicates.add(line, &agent)?;
            agents += 1;
        } else if previous.as_ref() != Some(&agent) {
            return Err(at_line(
                line,
                format_args!("it continues {agent}, but does not follow a line of that agent"),
            ));
        }
        previous = Some(agent);
    }
    match duplicates.first()? {
        Some(Duplicate { line, first_line, agent }) => Err(at_line(
            line,
            format_args!("there are two lines for {agent}; the first is line {first_line}"),
        )),
        None => Ok(agents),
    }
}

/// Checks lines against what their types declare, without changing anything.
///
/// Only the region nodes' program knows the types of items. Without a `grid`, items are not checked.
pub async fn check_with_grid(
    mut grid: Option<&Grid>,
    schema: &mut (dyn Schema + Send),
    input: impl Read,
    line_bytes_max: usize,
) -> Result<Checked, Error> {
    let (mut objects, mut checks) = (Objects::new(input, line_bytes_max), Checks::default());
    while let Some(Parsed { line, agent, schedules, messages, .. }) = next(&mut objects, ImportMode::Check)? {
        schema.check_type(agent.agent_type()).map_err(|why| at_line(line, why))?;
        for schedule in schedules {
            let checked = schema.check_message(schedule.to.agent_type(), &schedule.method, &schedule.request);
            checked.map_err(|why| at_line(line, format_args!("schedule '{}': {why}", schedule.name)))?;
        }
        for message in messages {
            let Some(checker) = grid else { break };
            if !checks.batch.has_room_for(&agent) && !checks.send(checker).await? {
                grid = None;
            }
            checks.batch.add(&agent, message);
            checks.lines.insert(agent.to_string(), line);
        }
    }
    if let Some(grid) = grid {
        checks.send(grid).await?;
    }
    Ok(checks.skipped.map_or(Checked::Completely, Checked::WithoutItems))
}

/// Imports lines that the checks have accepted. Unless `replace` is set, agents with entities are refused.
///
/// An agent of up to 2 MiB is written in one turn. A larger one takes several, between which it handles other messages.
pub async fn import(
    grid: &Grid,
    input: impl Read,
    line_bytes_max: usize,
    replace: bool,
    actor: &Actor,
    command: BulkCommand,
) -> Result<Imported, Error> {
    let mode = if replace { ImportMode::Replace } else { ImportMode::Create };
    let (mut objects, mut writes) =
        (Objects::new(input, line_bytes_max), Writes { command, ..Writes::default() });
    let mut previous = None;
    while let Some(Parsed { agent, continues, messages, .. }) = next(&mut objects, mode)? {
        writes.complete.extend(previous.replace(agent.clone()).filter(|_| !continues));
        for message in messages {
            if !writes.batch.has_room_for(&agent) && !writes.send(grid, actor).await? {
                return Ok(writes.imported);
            }
            writes.batch.add(&agent, message);
        }
    }
    writes.complete.extend(previous);
    writes.send(grid, actor).await?;
    Ok(writes.imported)
}

fn next(objects: &mut Objects<impl Read>, mode: ImportMode) -> Result<Option<Parsed>, Error> {
    objects.next()?.map(|object| parse(&object, mode)).transpose()
}

/// The messages of the next request.
#[derive(Default)]
struct Batch {
    messages: HashMap<String, Bytes>,
    bytes: usize,
}

impl Batch {
    fn has_room_for(&self, agent: &AgentRef) -> bool {
        self.bytes < BYTES_TARGET
            && self.messages.len() < IMPORT_AGENTS_MAX
            && !self.messages.contains_key(agent.as_str())
    }

    fn add(&mut self, agent: &AgentRef, message: Bytes) {
        self.bytes += message.len();
        self.messages.insert(agent.to_string(), message);
    }

    /// Sends and removes the messages. Returns the errors by agent.
    async fn send(
        &mut self,
        grid: &Grid,
        request: ImportAgentsRequest,
    ) -> Result<HashMap<String, String>, Status> {
        let request = ImportAgentsRequest { agents: std::mem::take(self).messages, ..request };
        Ok(grid.backups().import_agents(grid.request(request)).await?.into_inner().failures)
    }
}

/// The next request of a check.
#[derive(Default)]
struct Checks {
    batch: Batch,
    /// The line of each agent in the batch.
    lines: HashMap<String, u64>,
    /// Why some items were not checked.
    skipped: Option<&'static str>,
}

impl Checks {
    /// Returns `false` if further requests are pointless.
    async fn send(&mut self, grid: &Grid) -> Result<bool, Error> {
        let failures = match self.batch.send(grid, ImportAgentsRequest::default()).await {
            Ok(failures) => failures,
            Err(status) if status.code() == Code::PermissionDenied => {
                self.skipped = Some("that needs the permission to administer the cluster");
                return Ok(false);
            }
            Err(status) => return Err(to_call_error(&status).into()),
        };
        let lines = std::mem::take(&mut self.lines);
        let Some((line, agent, error)) =
            failures.iter().filter_map(|(agent, error)| Some((*lines.get(agent)?, agent, error))).min()
        else {
            return Ok(true);
        };
        Err(match error.strip_prefix(&format!("{}: ", afdg_types::Code::InvalidArgument)) {
            Some(why) => at_line(line, format_args!("{agent}: {why}")),
            None => {
                Error::Io(std::io::Error::other(format!("line {line}: {agent} can't be checked: {error}")))
            }
        })
    }
}

/// The next request of an import, and the result of earlier ones.
#[derive(Default)]
struct Writes {
    command: BulkCommand,
    batch: Batch,
    /// Agents whose last message is in the batch.
    complete: Vec<AgentRef>,
    imported: Imported,
}

impl Writes {
    /// Returns `false` if an agent has failed. The request is not repeated, because that could append items twice.
    async fn send(&mut self, grid: &Grid, actor: &Actor) -> Result<bool, Error> {
        let Actor { actor, reason } = actor.clone();
        let request =
            ImportAgentsRequest { actor, reason, command: Some(self.command), ..Default::default() };
        let failures = self.batch.send(grid, request).await.map_err(|status| to_call_error(&status))?;
        self.imported.agents +=
            self.complete.drain(..).filter(|agent| !failures.contains_key(agent.as_str())).count() as u64;
        self.imported.failures.extend(failures);
        Ok(self.imported.failures.is_empty())
    }
}
