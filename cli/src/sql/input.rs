//! A topic that a continuous query reads, and its copy in DuckDB.

use super::{
    SqlArgs,
    datum::Datum,
    duckdb::DuckDb,
    grid::Grid,
    inference::Typing,
    spool::Load,
    topic::TopicTable,
    warnings::{Findings, Warnings},
};
use crate::topic::options_of;
use anyhow::bail;
use std::time::{Duration, SystemTime};

pub struct Input {
    pub table: TopicTable,
    /// The columns of the table in DuckDB. `None` if the table has to be replaced.
    loaded: Option<Datum>,
    /// The spool has all records, and not only those of this round.
    has_all: bool,
    /// Present if DuckDB has the rows of the spool.
    findings: Option<Findings>,
    warnings: Warnings,
    /// The times of the last two lookups of the topic's ends, the later one last. They include the machine's sleep.
    looked_up: [SystemTime; 2],
}

impl Input {
    pub fn new(table: TopicTable) -> Self {
        let (loaded, findings, warnings) = Default::default();
        Self { table, loaded, has_all: true, findings, warnings, looked_up: [SystemTime::now(); 2] }
    }

    pub async fn refresh(&mut self, grid: &Grid) -> anyhow::Result<()> {
        self.looked_up[1] = SystemTime::now();
        self.table.reader.refresh(grid).await
    }

    /// Reads the new records, and returns their number. A table that may have missed a tombstone is read again.
    pub async fn read(&mut self, grid: &Grid) -> anyhow::Result<u64> {
        let (mut records, options) = (self.table.read(grid).await?, options_of(&self.table.reader.topic));
        let lifetime =
            Duration::from_millis(options.compact_after_ms.saturating_add(options.tombstone_retain_ms));
        let is_late = self.looked_up[0].elapsed().is_ok_and(|behind| behind >= lifetime);
        if is_late && records > 0 && options.cleanup.compacts() && !self.table.is_stream && !self.has_all {
            self.rewind()?;
            records += self.table.read(grid).await?;
        }
        self.looked_up[0] = self.looked_up[1];
        Ok(records)
    }

    /// Returns to the beginning of a table, or to the first record of a stream's round.
    pub fn rewind(&mut self) -> anyhow::Result<()> {
        (self.loaded, self.findings, self.has_all) = (None, None, true);
        self.table.rewind()
    }

    /// Copies the new records into DuckDB. A table whose columns change reads its topic again.
    pub async fn load(
        &mut self,
        args: &SqlArgs,
        grid: &Grid,
        duckdb: &mut DuckDb,
        typing: Typing,
    ) -> anyhow::Result<()> {
        let is_same = self.loaded.as_ref() == Some(&self.table.spool.structure(typing));
        let load = match (self.table.is_stream, is_same) {
            (true, _) => Load::Replace,
            (false, true) if self.findings.is_some() || self.table.spool.rows() == 0 => return Ok(()),
            (false, true) => Load::Append,
            (false, false) => {
                if !self.has_all {
                    self.rewind()?;
                    self.table.read(grid).await?;
                }
                if self.findings.is_none() {
                    check_complete(&self.table, args, grid)?;
                }
                self.warnings.begin_again();
                Load::Begin
            }
        };
        self.findings = Some(self.table.spool.load(duckdb, &self.table.name, load, typing).await?);
        self.loaded = Some(self.table.spool.structure(typing));
        Ok(())
    }

    /// Drops the rows that DuckDB has got, and prints the warnings that are due.
    pub fn end_round(&mut self, grid: &Grid) -> anyhow::Result<()> {
        self.warn(grid, false);
        self.has_all &= self.loaded.is_none();
        self.table.spool.clear()
    }

    pub fn warn(&mut self, grid: &Grid, is_urgent: bool) {
        self.warnings.report(grid, &self.table.name, self.findings.take().unwrap_or_default(), is_urgent);
    }
}

/// Fails if a table would silently lack deleted records, unless the user has accepted that.
fn check_complete(table: &TopicTable, args: &SqlArgs, grid: &Grid) -> anyhow::Result<()> {
    if !table.reader.has_missed_records || !options_of(&table.reader.topic).cleanup.deletes() {
        return Ok(());
    }
    let problem = format!("records of {} were deleted, so the result lacks them", table.name);
    if !args.skip_deleted {
        bail!("{problem}; add --skip-deleted to accept that");
    }
    grid.warn(problem);
    Ok(())
}
