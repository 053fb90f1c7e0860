//! Runs a query once: loads the tables that it names, and prints its result.

use super::{
    SqlArgs, agents,
    duckdb::DuckDb,
    grid::Grid,
    inference::Typing,
    name::{Schema, TableName},
    printer::Printer,
    query::{self, Query},
    spool::{Load, Spool, next_typing},
    system, tables,
    topic::TopicTable,
    warnings::Warnings,
};
use crate::output::Output;
use anyhow::Context;

pub async fn run(
    args: &SqlArgs,
    grid: &Grid,
    duckdb: &mut DuckDb,
    query: &Query,
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut spools = Box::pin(read(args, grid, duckdb, query)).await?;
    tables::check_spellings(query, spools.iter().map(|(_, spool)| spool))?;
    let mut typing = Typing::default();
    let (result, findings) = loop {
        let mut findings = Vec::new();
        for (name, spool) in &mut spools {
            grid.show_progress(format_args!("loading {name}"));
            match spool.load(duckdb, name, Load::Replace, typing).await {
                Ok(found) => findings.push(found),
                Err(error) => return Err(Box::pin(tables::explain(grid, error, &[])).await),
            }
        }
        grid.show_progress("running the query");
        let result = async {
            let columns = query::columns(duckdb).await?;
            anyhow::Ok((query::rows(duckdb, &columns).await?, columns))
        };
        let result = result.await;
        let may_retry = result.as_ref().is_err_and(tables::is_about_types);
        match may_retry.then(|| next_typing(spools.iter().map(|(_, spool)| spool), typing)).flatten() {
            Some(next) => typing = next,
            None => break (result, findings),
        }
    };
    for ((name, _), findings) in spools.iter().zip(findings) {
        Warnings::default().report(grid, name, findings, true);
    }
    let bare: Vec<_> =
        spools.into_iter().filter(|(_, spool)| spool.lacks_fields()).map(|(name, _)| name).collect();
    match result {
        Ok((mut rows, columns)) => {
            grid.end_progress();
            Ok(Printer::new(output, args.output).print(&columns, &mut rows)?)
        }
        Err(error) => Err(Box::pin(tables::explain(grid, error, &bare)).await),
    }
}

async fn read(
    args: &SqlArgs,
    grid: &Grid,
    duckdb: &DuckDb,
    query: &Query,
) -> anyhow::Result<Vec<(TableName, Spool)>> {
    let (mut readers, mut spools) = (Vec::new(), Vec::new());
    for name in &query.tables {
        readers.push(Box::pin(tables::open(grid, name)).await?);
    }
    let needs_types = query.tables.iter().any(|name| name.schema != Schema::System);
    let types = if needs_types { grid.types().await? } else { Vec::new() };
    for (name, reader) in query.tables.iter().zip(readers) {
        grid.show_progress(format_args!("reading {name}"));
        let spool = match (reader, name.schema) {
            (Some(reader), _) => {
                let mut table =
                    TopicTable::new(name.clone(), (reader, false), &types, (args, query), duckdb.folder())?;
                table.read(grid).await?;
                let doubts = table.decoder.take_doubts();
                table.warn_of_doubts(grid, &doubts);
                table.spool
            }
            (None, Schema::Agents) => agents::read(grid, name, &types, duckdb.folder(), &query.names).await?,
            (None, _) => {
                let spool = Box::pin(system::read(grid, &name.name, duckdb.folder())).await;
                spool.with_context(|| format!("can't read {name}"))?
            }
        };
        spools.push((name.clone(), spool));
    }
    Ok(spools)
}
