//! `afdg agent logs`: the last lines that handlers have logged.

use super::{
    check_names,
    gaps::is_unknown_type,
    listing::Listing,
    message::{agent_field, id_field},
};
use crate::{
    arguments::{EndpointArgs, OutputArgs},
    client::{Client, response_of_read},
    failure::tell,
    output::{Output, Table, Tone, utc},
};
use afdg_proto::pb::admin::{ListLogLinesRequest, LogLine};
use afdg_runtime::process;
use anyhow::bail;
use clap::Args;
use serde_json::json;

/// The limit of `ListLogLines`.
const LINES_MAX: u32 = 1_000;

const LISTING: Listing<LogLine> =
    Listing::lines(&table, &as_json).when_empty("no lines found; a node forgets its lines when it restarts");

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  afdg agent logs bank.v1.Account/alice
  afdg agent logs --type bank.v1.Account --limit 1000
  afdg agent logs --message 01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33

Shows what handlers have logged with the crate 'tracing' at the level info or above, oldest first. \
Each region node keeps its last 4,096 lines in memory, until it restarts. A line does not prove that its turn was committed.

The exit code is 1 if a node does not respond. With -o json, prints one JSON object per line.")]
pub struct LogsArgs {
    /// Agent type and key, such as bank.v1.Account/alice [default: all agents]
    #[arg(value_name = "TYPE/KEY")]
    agent: Option<String>,
    /// Only agents of this type
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    agent_type: String,
    /// Only lines of this message
    #[arg(long, value_name = "ID")]
    message: Option<String>,
    /// Maximum number of lines, up to 1000; 0 means 1000
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(0..=i64::from(LINES_MAX)))]
    limit: u32,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: LogsArgs, output: &mut Output) -> anyhow::Result<u8> {
    let request = ListLogLinesRequest {
        r#type: args.agent_type,
        agent: agent_field(args.agent.as_deref())?,
        message_id: args.message.as_deref().map(id_field).transpose()?.unwrap_or_default(),
        limit: if args.limit == 0 { LINES_MAX } else { args.limit },
        ..Default::default()
    };
    let client = Client::connect(&args.endpoint).await?;
    let found = client.messages().list_log_lines(request.clone()).await;
    if found.as_ref().map_or_else(is_unknown_type, |found| found.get_ref().lines.is_empty()) {
        check_names(&client, &request.agent, &request.r#type, "").await?;
    }
    let found = response_of_read(found, &client, "read the handlers' log")?;
    let is_full = found.lines.len() >= request.limit as usize;
    LISTING.print(found.lines, args.output.output, output)?;
    if is_full {
        let advice = if request.limit < LINES_MAX { "raise --limit" } else { "select fewer lines" };
        tell(format_args!("there may be older lines; {advice} to see them"));
    }
    if !found.silent_nodes.is_empty() {
        let nodes = found.silent_nodes.join(", ");
        bail!("the result is incomplete: {nodes} did not respond; see 'afdg node list'");
    }
    Ok(process::EXIT_OK)
}

fn table(lines: &[LogLine]) -> Table {
    Table::of(lines)
        .column("TIME", |line| utc(line.at_ms))
        .column("LEVEL", |line| &line.level)
        .tinted(|line| match line.level.as_str() {
            "error" => Tone::Bad,
            "warn" => Tone::Warning,
            _ => Tone::Plain,
        })
        .column("AGENT", |line| &line.agent)
        .column("METHOD", |line| &line.method)
        .column("ID?", |line| &line.message_id)
        .column("TEXT", |line| &line.text)
        .build()
}

fn as_json(LogLine { at_ms, level, agent, method, message_id, text, .. }: &LogLine) -> serde_json::Value {
    json!({"at_ms": at_ms, "level": level, "agent": agent, "method": method, "message_id": message_id, "text": text})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{arguments::Format, output::testing::printed};

    #[test]
    fn a_text_cannot_forge_a_line() {
        let lines =
            [LogLine { level: "info".to_owned(), text: "a\nb\u{1b}".to_owned(), ..Default::default() }];
        let table = printed(|output| LISTING.print(lines.to_vec(), Format::Table, output).map(drop));
        assert!(table.lines().count() == 2 && table.ends_with("a\\nb\\u{1b}\n"), "{table}");
        let json = printed(|output| LISTING.print(lines.to_vec(), Format::Json, output).map(drop));
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["text"], lines[0].text);
    }
}
