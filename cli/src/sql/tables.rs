//! Finds the tables of a query on the grid, and explains why a query fails.

use super::{
    agents,
    duckdb::StatementError,
    grid::{Grid, has_reason},
    name::{Schema, TableName, suggestion},
    reader::Reader,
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

/// Adds advice to an error of DuckDB. `bare` are the tables without any values.
pub async fn explain(grid: &Grid, error: anyhow::Error, bare: &[TableName]) -> anyhow::Error {
    let Some(StatementError(message)) = error.downcast_ref::<StatementError>() else { return error };
    let table = message.strip_prefix("Catalog Error: Table with name ");
    if let Some((name, _)) = table.and_then(|rest| rest.split_once(" does not exist")) {
        return Usage(unknown(grid, name, name).await).into();
    }
    match (message.split_once(" Error: ").map(|(kind, _)| kind), bare.first()) {
        (Some("Binder"), Some(table)) => {
            Usage(format!("{message}\n{table} is empty, so the columns of its values are unknown")).into()
        }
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
