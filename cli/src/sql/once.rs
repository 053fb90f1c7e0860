//! Runs a query once: loads the tables that it names, and prints its result.

use super::{
    SqlArgs, agents,
    duckdb::DuckDb,
    grid::Grid,
    name::{Schema, TableName},
    printer::Printer,
    query,
    reader::Extent,
    spool::Load,
    system, tables,
    topic::TopicTable,
};
use crate::output::Output;
use anyhow::Context;

pub async fn run(
    args: &SqlArgs,
    grid: &Grid,
    duckdb: &mut DuckDb,
    names: Vec<TableName>,
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut bare = Vec::new();
    let result = async {
        Box::pin(load(args, grid, duckdb, names, &mut bare)).await?;
        grid.show_progress("running the query");
        let columns = query::columns(duckdb).await?;
        let mut rows = query::rows(duckdb, &columns).await?;
        grid.end_progress();
        Printer::new(output, args.output).print(&columns, &mut rows)?;
        anyhow::Ok(())
    }
    .await;
    match result {
        Err(error) => Err(Box::pin(tables::explain(grid, error, &bare)).await),
        Ok(()) => Ok(()),
    }
}

/// Adds the tables without any values to `bare`.
async fn load(
    args: &SqlArgs,
    grid: &Grid,
    duckdb: &mut DuckDb,
    names: Vec<TableName>,
    bare: &mut Vec<TableName>,
) -> anyhow::Result<()> {
    let mut readers = Vec::new();
    for name in &names {
        readers.push(Box::pin(tables::open(grid, name)).await?);
    }
    let types =
        if names.iter().any(|name| name.schema != Schema::System) { grid.types().await? } else { Vec::new() };
    for (name, reader) in names.into_iter().zip(readers) {
        grid.show_progress(format_args!("reading {name}"));
        let mut spool = match (reader, name.schema) {
            (Some(reader), _) => {
                let mut table = TopicTable::new(name.clone(), reader, &types, args, duckdb.folder())?;
                table.read(grid, Extent::All).await?;
                let doubts = table.decoder.take_doubts();
                table.warn_of_doubts(grid, &doubts);
                table.warn_of_values(grid);
                table.spool
            }
            (None, Schema::Agents) => agents::read(grid, &name, &types, duckdb.folder()).await?,
            (None, _) => {
                let spool = Box::pin(system::read(grid, &name.name, duckdb.folder())).await;
                spool.with_context(|| format!("can't read {name}"))?
            }
        };
        grid.show_progress(format_args!("loading {name}"));
        spool.load(duckdb, &name, Load::Replace).await?;
        if spool.lacks_fields() {
            bare.push(name);
        }
    }
    Ok(())
}
