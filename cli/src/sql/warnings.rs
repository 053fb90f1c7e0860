//! Tells the user of the records that a table could not use, and of columns that are not what they seem.

use super::{grid::Grid, inference::Note, name::TableName};
use crate::output::counted;
use std::{
    collections::BTreeSet,
    fmt,
    time::{Duration, Instant},
};

/// A continuous query repeats a count that has changed at most this often.
const REPEAT_AFTER: Duration = Duration::from_secs(60);
/// Bounds the warnings about the columns of one table, whose names publishers choose.
const NOTES_MAX: usize = 16;

/// The source of a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Record { partition: u32, offset: u64 },
    Agent(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Record { partition, offset } => write!(f, "offset {offset} of partition {partition}"),
            Self::Agent(key) => write!(f, "the key '{key}'"),
        }
    }
}

/// The rows that have NULL in place of something in their source.
#[derive(Clone, Debug, Default)]
pub struct Misfits {
    count: u64,
    /// The lowest source, and its problem.
    first: Option<(Source, String)>,
}

impl Misfits {
    pub fn of(source: Source, problem: String) -> Self {
        Self { count: 1, first: Some((source, problem)) }
    }

    pub fn add(&mut self, other: Self) {
        self.count += other.count;
        self.first = self.first.take().into_iter().chain(other.first).min();
    }
}

/// The unusable records and the odd columns among the rows of one load into DuckDB.
#[derive(Debug, Default)]
pub struct Findings {
    pub misfits: Misfits,
    pub notes: Vec<Note>,
}

/// Decides when a count is worth another warning.
#[derive(Default)]
pub struct Repeats(Option<(Instant, u64)>);

impl Repeats {
    /// Returns `true` if the caller has to warn now. The last warning of a process `is_urgent`.
    pub fn start_warning(&mut self, count: u64, is_urgent: bool) -> bool {
        let is_due = count > 0
            && self.0.is_none_or(|(at, told)| told != count && (is_urgent || at.elapsed() >= REPEAT_AFTER));
        if is_due {
            self.0 = Some((Instant::now(), count));
        }
        is_due
    }
}

/// The warnings about one table.
#[derive(Default)]
pub struct Warnings {
    misfits: Misfits,
    repeats: Repeats,
    told: BTreeSet<Note>,
}

impl Warnings {
    /// Forgets the misfits, before all rows are loaded again.
    pub fn begin_again(&mut self) {
        self.misfits = Misfits::default();
    }

    /// Adds findings, and prints the warnings that are due.
    pub fn report(&mut self, grid: &Grid, table: &TableName, findings: Findings, is_urgent: bool) {
        self.take(table, findings, is_urgent).into_iter().for_each(|text| grid.warn(text));
    }

    fn take(
        &mut self,
        table: &TableName,
        Findings { misfits, mut notes }: Findings,
        is_urgent: bool,
    ) -> Vec<String> {
        self.misfits.add(misfits);
        notes.retain(|note| self.told.len() < NOTES_MAX && self.told.insert(note.clone()));
        let mut texts: Vec<_> = notes.iter().map(|note| describe(table, note)).collect();
        if let Some((source, problem)) = &self.misfits.first
            && self.repeats.start_warning(self.misfits.count, is_urgent)
        {
            let rows = counted(
                self.misfits.count,
                if matches!(source, Source::Agent(_)) { "agent" } else { "record" },
            );
            texts.push(format!("{table} has {rows} that the query can't use in full, first at {source}: {problem}. It sees NULL there"));
        }
        texts
    }
}

fn describe(table: &TableName, note: &Note) -> String {
    match note {
        Note::Mixed(path) => format!(
            "{table} has values of different kinds in {path}. Such a column is JSON, so its numbers are compared as texts; \
             convert it, as in try_cast({} as double)",
            path.replace("[]", "[-1]")
        ),
        Note::SpelledNumbers(path) => {
            format!("{table} has numbers in quotes in {path}. They count as numbers")
        }
        Note::Renamed(field, label) => {
            format!(
                "SQL ignores the case of names, and {table} has another one like {field}. So write {label} for that field"
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::name::Schema;

    #[test]
    fn misfits_are_counted_with_the_first_and_a_column_is_named_once() {
        let (table, mut warnings) = (TableName::new(Schema::Topics, "t"), Warnings::default());
        let mut after = |places: &[(u32, u64)], is_urgent| {
            let mut findings = Findings { notes: vec![Note::Mixed("d[].e".into())], ..Findings::default() };
            for &(partition, offset) in places {
                findings.misfits.add(Misfits::of(
                    Source::Record { partition, offset },
                    format!("v{offset} is no BIGINT"),
                ));
            }
            warnings.take(&table, findings, is_urgent).join("\n")
        };
        let first = after(&[(2, 1), (1, 7)], false);
        for part in ["try_cast(d[-1].e as", "2 records", "offset 7 of partition 1: v7 is no BIGINT"] {
            assert!(first.contains(part), "{first}");
        }
        assert_eq!(after(&[(2, 2)], false), "");
        assert!(after(&[], true).starts_with("topics.t has 3 records"));
        assert_eq!(after(&[], true), "");
    }
}
