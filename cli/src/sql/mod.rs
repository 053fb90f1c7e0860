//! `afdg sql`: copies the tables that a query names into DuckDB's program, which runs the query.
//!
//! | step | files |
//! | --- | --- |
//! | understand the query | `query`, `syntax`, `stream`, `name`, `tables` |
//! | read its tables | `agents`, `topic`, `reader`, `system`, `grid` |
//! | decode their values | `decoder`, `json`, `protobuf`, `stored`, `datum` |
//! | choose the columns | `tally`, `inference`, `declared`, `shape` |
//! | load the rows | `spool`, `cells`, `warnings` |
//! | run the query | `once`, `follow`, `input`, `duckdb`, `workspace` |
//! | emit the result | `column`, `printer`, `changes`, `target` |

mod agents;
mod cells;
mod changes;
mod column;
mod datum;
mod declared;
mod decoder;
mod duckdb;
mod follow;
mod grid;
mod inference;
mod input;
mod json;
mod name;
mod once;
mod printer;
mod protobuf;
mod query;
mod reader;
mod shape;
mod spool;
mod stored;
mod stream;
mod syntax;
mod system;
mod tables;
mod tally;
mod target;
mod topic;
mod warnings;
mod workspace;

pub use grid::Grid;
pub use reader::{Extent, Reader};

use crate::{
    arguments::{self, EndpointArgs, Format, Start},
    client::Client,
    failure::{exit_code, tell_error, usage},
    output::Output,
    topic::{RegistryArgs, parse_size},
};
use afdg_runtime::process::{self, TerminationSignals};
use clap::Args;
use declared::Declared;
use duckdb::DuckDb;
use name::Schema;
use printer::ResultFormat;
use std::path::PathBuf;

/// DuckDB can't read JSON with less.
const MEMORY_BYTES_MIN: u64 = 128 * 1024 * 1024;

#[derive(Args, Debug)]
#[command(after_help = r#"Needs DuckDB's program 'duckdb' on PATH, and speaks its SQL. The tables are:

  agents."TYPE"  key, and a list for each entity; total[-1] is the last item
  topics."NAME"  _key, _partition, _offset, _time, _message, _headers, and the
                 fields of the values; of a compacted topic, the newest value
                 of each key
  system.NAME    groups, dead_letters, subscriptions, indexes, topics and more;
                 system.tables lists all tables

Agents are read while they change, so a result is no snapshot. With -o json,
each line is one row.

Examples:
  afdg sql 'from system.tables'
  afdg sql 'describe topics.orders'
  afdg sql 'select key, total[-1].cents from agents."shop.v1.Customer"'
  afdg sql @report.sql --from 1d -o csv
  afdg sql --follow --into totals \
    --columns 'orders(customer varchar, cents bigint)' \
    'select customer as key, sum(cents) as cents from topics.orders group by 1'
  afdg sql --follow --append --group large --into large \
    'select * from topics.orders where cents > 10000'"#)]
pub struct SqlArgs {
    /// The query, or @FILE [default: standard input]
    query: Option<String>,
    /// First record of topics that are not compacted: beginning, end, an offset, an age such as 10m, or a time such as 2026-12-17T09:00Z
    #[arg(long, value_name = "POSITION", default_value = "beginning", value_parser = arguments::start, allow_negative_numbers = true)]
    from: Start,
    /// Full name of the message of records without the header afdg-message [default: a subscriber's request]
    #[arg(long, value_name = "MESSAGE")]
    decode: Option<String>,
    /// Columns of a topic, instead of those that its records suggest, such as 'orders(id varchar, cents bigint)'; can be repeated
    #[arg(long, value_name = "DECLARATION")]
    columns: Vec<Declared>,
    #[command(flatten)]
    registry: RegistryArgs,
    /// Keep the query's tables in this database of DuckDB, such as shop.duckdb
    #[arg(long, value_name = "FILE", conflicts_with = "follow")]
    database: Option<PathBuf>,
    /// Memory of DuckDB, which uses temporary files for the rest
    #[arg(long, value_name = "SIZE", default_value = "512MiB", value_parser = parse_memory)]
    memory: u64,
    /// Keep the result up to date until Ctrl-C, and print the rows that change; the column 'key' identifies them
    #[arg(short, long)]
    follow: bool,
    /// Publish the rows to this topic; a table needs a compacted one, and deletes all other keys from it
    #[arg(long, value_name = "TOPIC", requires = "follow")]
    into: Option<String>,
    /// Follow as a stream: the query sees only new records, and the whole of compacted topics that it joins; all of its rows are emitted
    #[arg(long, requires = "follow")]
    append: bool,
    /// Continue a stream at the positions of this consumer group, and commit them after emitting the rows
    #[arg(long, requires = "append", conflicts_with = "from")]
    group: Option<String>,
    /// Follow a table even if retention has deleted some of its records
    #[arg(long, requires = "follow")]
    skip_deleted: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = ResultFormat::Table, value_name = "FORMAT")]
    output: ResultFormat,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

fn parse_memory(text: &str) -> Result<u64, &'static str> {
    parse_size(text).ok().filter(|size| *size >= MEMORY_BYTES_MIN).ok_or("give a size of at least 128MiB")
}

pub async fn run(args: SqlArgs, output: &mut Output) -> anyhow::Result<u8> {
    match Box::pin(execute(&args, output)).await {
        Ok(()) => Ok(process::EXIT_OK),
        // The caller knows only the formats that all commands share.
        Err(error) if args.output == ResultFormat::Json => {
            tell_error(&error, Format::Json);
            Ok(exit_code(&error))
        }
        Err(error) => Err(error),
    }
}

async fn execute(args: &SqlArgs, output: &mut Output) -> anyhow::Result<()> {
    if args.append && args.into.is_some() && args.group.is_none() {
        return usage(
            "a stream with --into needs --group, so that a restart does not publish all rows again",
        );
    }
    let text = query::read(args.query.as_deref())?;
    let mut duckdb = DuckDb::start(args.database.as_deref(), args.memory).await?;
    let query = query::prepare(&mut duckdb, &text).await?;
    check_declarations(&args.columns, &query)?;
    let registry = args.registry.open()?;
    let grid = Grid::new(Box::pin(Client::connect(&args.endpoint)).await?, registry, args.follow);
    let result = if args.follow {
        // In a task, so that a second signal is handled while the output blocks.
        let signal = tokio::spawn(TerminationSignals::listen()?.first());
        Box::pin(follow::run(args, &grid, (&mut duckdb, &query), output, signal)).await
    } else {
        Box::pin(once::run(args, &grid, &mut duckdb, &query, output)).await
    };
    grid.end_progress();
    let closed = if args.database.is_some() { duckdb.close().await } else { Ok(()) };
    result.and(closed)
}

/// A misspelt topic would silently keep its inferred columns.
fn check_declarations(declared: &[Declared], query: &query::Query) -> anyhow::Result<()> {
    let mut topics: Vec<_> = query.tables.iter().filter(|table| table.schema == Schema::Topics).collect();
    for one in declared {
        match topics.iter().position(|table| one.is_of(&table.name)) {
            Some(index) => _ = topics.remove(index),
            None => {
                return usage(format!(
                    "--columns names '{}' twice, or the query does not read that topic",
                    one.topic
                ));
            }
        }
    }
    Ok(())
}
