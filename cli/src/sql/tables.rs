//! Finds the tables of a query on the grid, and explains why a query fails.

use super::{
    agents,
    changes::RepeatedKey,
    duckdb::StatementError,
    grid::{Grid, has_reason},
    name::{Schema, TableName, suggestion},
    query::Query,
    reader::Reader,
    spool::Spool,
    system,
};
use crate::failure::{Usage, usage};
use afdg_types::Reason;

/// The last one is for a name that no topic can have.
const NO_SUCH_TABLE: [Reason; 3] = [Reason::UnknownType, Reason::UnknownTopic, Reason::RequestMalformed];

/// Checks that a table exists, before any is read. Returns the reader of a topic.
pub async fn open(grid: &Grid, table: &TableName) -> anyhow::Result<Option<Reader>> {
    let opened = match table.schema {
        Schema::Agents => agents::check(grid, table).await.map(|()| None),
        Schema::Topics => Reader::open(grid, &table.name).await.map(Some),
        Schema::System if system::TABLES.contains(&table.name.as_str()) => Ok(None),
        Schema::System => return usage(unknown(grid, table, &table.name).await),
    };
    match opened {
        Err(error) if NO_SUCH_TABLE.into_iter().any(|reason| has_reason(&error, reason)) => {
            usage(unknown(grid, table, &table.name).await)
        }
        other => other,
    }
}

/// Returns `true` if the query does not fit the columns of its tables.
pub fn is_about_columns(error: &anyhow::Error) -> bool {
    error.downcast_ref::<StatementError>().is_some_and(|error| error.0.starts_with("Binder Error"))
}

/// Returns `true` if the query has failed on a value in one of its tables.
pub fn is_about_values(error: &anyhow::Error) -> bool {
    let kinds = ["Conversion Error", "Invalid Input Error", "Out of Range Error"];
    error
        .downcast_ref::<StatementError>()
        .is_some_and(|error| kinds.iter().any(|kind| error.0.starts_with(kind)))
}

/// Returns `true` if the query may work with other types of its columns.
pub fn is_about_types(error: &anyhow::Error) -> bool {
    is_about_columns(error) || is_about_values(error) || error.is::<RepeatedKey>()
}

/// Refuses a query that spells two fields which differ only in case, because both would be the same column.
///
/// With several tables, the spellings may be meant for different ones. A warning then has to do.
pub fn check_spellings<'a>(query: &Query, mut spools: impl Iterator<Item = &'a Spool>) -> anyhow::Result<()> {
    match spools.next().filter(|_| query.tables.len() == 1).and_then(|spool| spool.confusions().pop()) {
        Some((name, label)) => usage(format!(
            "the query names two fields that differ only in case, which SQL ignores; write {label} for '{name}'"
        )),
        None => Ok(()),
    }
}

/// Adds advice to an error of DuckDB. `bare` are the tables without any values.
pub async fn explain(grid: &Grid, error: anyhow::Error, bare: &[TableName]) -> anyhow::Error {
    let Some(StatementError(message)) = error.downcast_ref::<StatementError>() else { return error };
    let table = message.strip_prefix("Catalog Error: Table with name ");
    if let Some((name, _)) = table.and_then(|rest| rest.split_once(" does not exist")) {
        return Usage(unknown(grid, name, name).await).into();
    }
    match (message.split_once(" Error: ").map(|(kind, _)| kind), bare.first()) {
        (Some("Binder"), Some(table)) => Usage(format!(
            "{message}\n{table} is empty, or has no value with fields, so its columns are unknown"
        ))
        .into(),
        (Some("Binder" | "Catalog" | "Parser"), _) => Usage(message.clone()).into(),
        (Some("Out of Memory"), _) => {
            let cause = message.lines().next().unwrap_or_default();
            anyhow::anyhow!("{cause}; raise --memory")
        }
        _ => error,
    }
}

async fn unknown(grid: &Grid, table: impl std::fmt::Display, name: &str) -> String {
    // The suggestion is optional, so a failure to list the tables does not hide the first error.
    let tables = system::all_tables(grid).await.unwrap_or_default();
    format!("there is no table {table}; {}", suggestion(name, &tables))
}
