//! Converts the rows of a snapshot or of a backup to lines.

use super::{
    item::Item,
    line::{Line, Schedule},
};
use crate::{
    Error, Grid, Manifest, Repository,
    parts::{Part, Rows},
    restore::missing::covers,
};
use afdg_agent::row::{Head, Row, RowError, RowKey};
use afdg_proto::pb::admin::MissingRegion;
use afdg_region_machine::table::{
    backup_row::{BackupRow, agent_prefixes},
    owned_rows::slot_of,
};
use afdg_types::{AgentRef, Slot, prefix_end};
use bytes::Bytes;
use data_encoding::BASE64;
use std::{collections::BTreeMap, io::Write};

/// The agents to export.
#[derive(Clone, Debug)]
pub enum Selection {
    Agents(Vec<AgentRef>),
    Type(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exported {
    /// Agents with entities or schedules. Others are left out.
    pub agents: u64,
    /// Unfinished turns, sends and parts of transactions of the selected agents. They are not exported.
    pub messages_omitted: u64,
    /// The regions that may have selected agents, and that the snapshot or the backup lacks.
    pub missing_regions: Vec<u64>,
}

/// Writes agents as they are at one moment. Holds one agent at a time in memory.
pub async fn export(
    grid: &Grid,
    selection: &Selection,
    without_regions: &[u64],
    output: &mut (dyn Write + Send),
) -> Result<Exported, Error> {
    let agents = if let Selection::Agents(agents) = selection { agents.as_slice() } else { &[] };
    let snapshot = grid.take_snapshot(agents, without_regions).await?;
    let read = async {
        let mut writer = LineWriter::new(selection, output);
        for &region in snapshot.nodes.keys() {
            for (from, to) in selection.ranges() {
                let mut next = Some(from);
                while let Some(from) = next {
                    let page = grid.read_snapshot(&snapshot, region, from, Some(to.clone())).await?;
                    page.rows.iter().try_for_each(|row| writer.push(&row.key, &row.value))?;
                    next = page.next;
                }
            }
            grid.release_region(&snapshot, region).await;
            writer.end_region()?;
        }
        Ok(Exported { missing_regions: selection.affected(&snapshot.missing_regions), ..writer.exported })
    };
    grid.keep_snapshot(&snapshot, Box::pin(read)).await
}

/// Writes agents as a backup contains them.
pub async fn export_backup(
    repository: &Repository,
    manifest: &Manifest,
    selection: &Selection,
    output: &mut (dyn Write + Send),
) -> Result<Exported, Error> {
    let mut writer = LineWriter::new(selection, output);
    let (mut loaded, mut rows): (Option<&Part>, _) = (None, Rows::new());
    for parts in manifest.regions.values() {
        for (from, to) in selection.ranges() {
            let [first, last] = [&from, &to].map(|key| parts.partition_point(|part| part.last_key < *key));
            for part in parts.iter().take(last + 1).skip(first) {
                if loaded.replace(part) != Some(part) {
                    rows = part.read(repository).await?;
                }
                for (key, value) in rows.range::<Bytes, _>(&from..&to) {
                    if !slot_of(key, value).is_some_and(|slot| manifest.hidden_slots.contains(slot)) {
                        writer.push(key, value)?;
                    }
                }
            }
        }
        writer.end_region()?;
    }
    Ok(Exported {
        missing_regions: selection.affected(&manifest.snapshot.missing_regions),
        ..writer.exported
    })
}

impl Selection {
    /// Returns those of the `missing` regions that may have selected agents.
    fn affected(&self, missing: &[MissingRegion]) -> Vec<u64> {
        let is_affected = |missing: &&MissingRegion| match self {
            Self::Agents(agents) => agents.iter().any(|agent| covers(missing, Slot::of(agent))),
            Self::Type(_) => true,
        };
        missing.iter().filter(is_affected).map(|missing| missing.region).collect()
    }

    /// Returns the ranges of keys to read from each region. Those of entities come last.
    fn ranges(&self) -> Vec<(Bytes, Bytes)> {
        let mut prefixes = match self {
            Self::Agents(agents) => agents.iter().map(Some).flat_map(agent_prefixes).collect(),
            Self::Type(_) => agent_prefixes(None),
        };
        prefixes.sort_by_cached_key(|prefix| {
            (prefix.starts_with(afdg_region_machine::table::entities::START), prefix.clone())
        });
        prefixes.dedup();
        prefixes
            .iter()
            .filter_map(|prefix| Some((prefix.clone().into(), prefix_end(prefix)?.into())))
            .collect()
    }
}

struct LineWriter<'a> {
    selection: &'a Selection,
    output: &'a mut (dyn Write + Send),
    /// The schedules of the region's agents that are not written yet.
    schedules: BTreeMap<AgentRef, BTreeMap<String, Schedule>>,
    /// The agent whose entities are being read.
    current: Option<Line>,
    /// The head of its last entity. The entity's pages follow.
    head: Head,
    exported: Exported,
}

impl<'a> LineWriter<'a> {
    fn new(selection: &'a Selection, output: &'a mut (dyn Write + Send)) -> Self {
        let (schedules, current, head, exported) = Default::default();
        Self { selection, output, schedules, current, head, exported }
    }

    fn push(&mut self, key: &Bytes, value: &Bytes) -> Result<(), Error> {
        let row = BackupRow::decode(key, value).map_err(|error| Error::damaged("a row", error))?;
        if let Selection::Type(name) = self.selection
            && row.agent().is_none_or(|agent| agent.agent_type() != name)
        {
            return Ok(());
        }
        match row {
            BackupRow::Entity { agent, key, value } => {
                if let Some(complete) = self.current.take_if(|line| line.agent != agent) {
                    self.write(complete)?;
                }
                self.push_items(&agent, &key, &value).map_err(|error| Error::damaged(agent, error))?;
            }
            BackupRow::Schedule { agent, name, schedule } => {
                let (when, missed, to, method) =
                    (schedule.when, schedule.missed, schedule.to, schedule.method);
                let schedule =
                    Schedule { when, missed, to, method, request: BASE64.encode(&schedule.request) };
                self.schedules.entry(agent).or_default().insert(name, schedule);
            }
            BackupRow::Progress { agent, name, progress } => {
                if let Some(schedule) =
                    self.schedules.get_mut(&agent).and_then(|schedules| schedules.get_mut(&name))
                {
                    schedule.keep_phase(progress.due_ms);
                }
            }
            BackupRow::RecordedTurn { .. } | BackupRow::Inbox { .. } | BackupRow::Outbox { .. } => {
                self.exported.messages_omitted += 1
            }
            // Its transaction may be committed, and then the exports of other agents have its effects.
            BackupRow::Part { part, .. } => {
                self.exported.messages_omitted += u64::from(part.effects.is_some())
            }
            BackupRow::Counter { .. }
            | BackupRow::Decision { .. }
            | BackupRow::DeadLetter { .. }
            | BackupRow::Reply { .. }
            | BackupRow::Step { .. }
            | BackupRow::Finished { .. }
            | BackupRow::Idle { .. }
            | BackupRow::Partition { .. }
            | BackupRow::Subscription { .. }
            | BackupRow::Segment { .. }
            | BackupRow::Chunk { .. }
            | BackupRow::Garbage { .. } => {}
        }
        Ok(())
    }

    fn push_items(&mut self, agent: &AgentRef, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        let entities = &mut self.current.get_or_insert_with(|| Line::new(agent.clone())).entities;
        match (RowKey::parse(key)?, Row::decode(value)?) {
            (RowKey::Head { entity }, Row::Head(head)) => {
                if head.length > 0 {
                    entities.insert(entity.to_string(), head.tail.iter().cloned().map(Item).collect());
                }
                self.head = head;
            }
            (RowKey::Page { entity, generation, .. }, Row::Page(page)) => {
                // Pages of other generations are deleted data.
                if let Some(items) =
                    entities.get_mut(entity.as_str()).filter(|_| generation == self.head.generation)
                {
                    let tail = items.len() - self.head.tail.len();
                    items.splice(tail..tail, page.items.into_iter().map(Item));
                }
            }
            (RowKey::Head { .. }, Row::Page(_)) | (RowKey::Page { .. }, Row::Head(_)) => {
                return Err(RowError::Key);
            }
        }
        Ok(())
    }

    /// Writes the last agent with entities, and those that have only schedules.
    fn end_region(&mut self) -> Result<(), Error> {
        while let Some(line) =
            self.current.take().or_else(|| self.schedules.keys().next().cloned().map(Line::new))
        {
            self.write(line)?;
        }
        Ok(self.output.flush()?)
    }

    fn write(&mut self, mut line: Line) -> std::io::Result<()> {
        line.schedules = self.schedules.remove(&line.agent).unwrap_or_default();
        if line.entities.is_empty() && line.schedules.is_empty() {
            return Ok(());
        }
        self.exported.agents += 1;
        line.write(self.output)
    }
}
