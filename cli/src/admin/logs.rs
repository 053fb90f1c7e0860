//! `afdg agent logs`: the last lines that handlers have logged.

use super::{
    check_names,
    gaps::is_unknown_type,
    message::{agent_field, id_field},
};
use crate::{
    arguments::{EndpointArgs, Format, OutputArgs},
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
    print(&found.lines, args.output.output, output)?;
    if found.lines.len() >= request.limit as usize {
        let advice = if request.limit < LINES_MAX { "raise --limit" } else { "select fewer lines" };
        tell(format_args!("there may be older lines; {advice} to see them"));
    }
    if !found.silent_nodes.is_empty() {
        let nodes = found.silent_nodes.join(", ");
        bail!("the result is incomplete: {nodes} did not respond; see 'afdg node list'");
    }
    Ok(process::EXIT_OK)
}

fn print(lines: &[LogLine], format: Format, output: &mut Output) -> std::io::Result<()> {
    if format == Format::Json {
        return lines.iter().try_for_each(|line| {
            output.json_line(&json!({
                "at_ms": line.at_ms, "level": line.level, "agent": line.agent, "method": line.method,
                "message_id": line.message_id, "text": line.text,
            }))
        });
    }
    if lines.is_empty() {
        return output.line("no lines found; a node forgets its lines when it restarts");
    }
    let mut table = Table::new(&["TIME", "LEVEL", "AGENT", "METHOD", "ID?", "TEXT"]);
    for line in lines {
        table.row([&utc(line.at_ms), &line.level, &line.agent, &line.method, &line.message_id, &line.text]);
        let tone = match line.level.as_str() {
            "error" => Tone::Bad,
            "warn" => Tone::Warning,
            _ => Tone::Plain,
        };
        table.tint("LEVEL", tone);
    }
    output.table(&table)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::testing::printed;

    #[test]
    fn a_text_cannot_forge_a_line() {
        let lines =
            [LogLine { level: "info".to_owned(), text: "a\nb\u{1b}".to_owned(), ..Default::default() }];
        let table = printed(|output| Ok(print(&lines, Format::Table, output)?));
        assert!(table.lines().count() == 2 && table.ends_with("a\\nb\\u{1b}\n"), "{table}");
        let json = printed(|output| Ok(print(&lines, Format::Json, output)?));
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["text"], lines[0].text);
    }
}
