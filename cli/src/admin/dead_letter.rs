//! `afdg dead-letter`: dead letters. [`super::stuck_turn`] uses the same requests and tables.

use super::{
    bulk_command, check_names, failed_record,
    listing::{Found, Listing, limit_of},
};
use crate::{
    arguments::{DryRunArgs, EndpointArgs, Format, OutputArgs},
    call::{Types, fetch_types},
    client::{Client, response_of_change, response_of_read},
    failure::{Usage, tell, usage},
    output::{Output, Table, grouped, or_dash, utc},
};
use afdg_proto::pb::admin::{
    DeadLetter, DeadLetterFilter, ListDeadLettersRequest, SettleDeadLettersRequest,
    settle_dead_letters_request::Action,
};
use afdg_runtime::process;
use afdg_types::{AgentRef, limits::LIST_DEAD_LETTERS_MAX};
use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};

const LISTING: Listing<DeadLetter> = Listing::lines(&table, &as_json);

/// The entries that a command lists or changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    DeadLetter,
    StuckTurn,
}

impl Kind {
    fn noun(self) -> &'static str {
        match self {
            Self::DeadLetter => "dead letter",
            Self::StuckTurn => "stuck turn",
        }
    }

    fn command(self) -> &'static str {
        match self {
            Self::DeadLetter => "dead-letter",
            Self::StuckTurn => "stuck-turn",
        }
    }
}

#[derive(Args, Debug)]
pub struct DeadLetterArgs {
    #[command(subcommand)]
    command: DeadLetterCommand,
}

#[derive(Subcommand, Debug)]
enum DeadLetterCommand {
    /// List dead letters
    #[command(after_help = "Examples:
  afdg dead-letter list --type bank.v1.Account
  afdg dead-letter list --error HANDLER_PANICKED -o json

With -o json, prints one JSON object per line.")]
    List {
        /// Maximum number of dead letters; 0 lists all
        #[arg(long, default_value_t = 100)]
        limit: usize,
        #[command(flatten)]
        args: ListArgs,
    },
    /// Show a dead letter with its calls and its request as JSON
    #[command(after_help = "Example:\n  afdg dead-letter show 17@bank.v1.Account/alice")]
    Show {
        /// Name, as printed by 'afdg dead-letter list'
        name: String,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Deliver dead letters again, with their original message ids
    #[command(after_help = "Examples:
  afdg dead-letter retry 17@bank.v1.Account/alice --reason 'the bug is fixed'
  afdg dead-letter retry --type bank.v1.Account --method Deposit --dry-run")]
    Retry(SettleArgs),
    /// Delete dead letters
    #[command(after_help = "Examples:
  afdg dead-letter drop 17@bank.v1.Account/alice --reason 'a test message'
  afdg dead-letter drop --agent bank.v1.Account/alice --dry-run")]
    Drop(SettleArgs),
}

#[derive(Args, Debug)]
pub struct ListArgs {
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
struct FilterArgs {
    /// Only messages to this agent (TYPE/KEY)
    #[arg(long, default_value = "", hide_default_value = true)]
    agent: String,
    /// Only messages to agents of this type
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    agent_type: String,
    /// Only messages for this method
    #[arg(long, default_value = "", hide_default_value = true)]
    method: String,
    /// Only messages whose last error has this reason, such as HANDLER_PANICKED
    #[arg(long, default_value = "", hide_default_value = true, value_name = "REASON")]
    error: String,
}

impl FilterArgs {
    fn is_empty(&self) -> bool {
        [&self.agent, &self.agent_type, &self.method, &self.error].iter().all(|part| part.is_empty())
    }

    fn filter(&self) -> anyhow::Result<DeadLetterFilter> {
        if !self.agent.is_empty() {
            self.agent.parse::<AgentRef>().map_err(|error| Usage(format!("--agent: {error}")))?;
        }
        Ok(DeadLetterFilter {
            agent: self.agent.clone(),
            r#type: self.agent_type.clone(),
            method: self.method.clone(),
            reason: self.error.clone(),
        })
    }

    /// Fails if the filter contains an unknown name. Called if the filter matches nothing.
    async fn check_names(&self, client: &Client) -> anyhow::Result<()> {
        check_names(client, &self.agent, &self.agent_type, &self.method).await
    }
}

#[derive(Args, Debug)]
#[command(group(
    ArgGroup::new("which").args(["names", "agent", "agent_type", "method", "error", "all"]).required(true).multiple(true)
))]
pub struct SettleArgs {
    /// Names, as printed by 'list'
    names: Vec<String>,
    #[command(flatten)]
    filter: FilterArgs,
    /// Select all of them
    #[arg(long, conflicts_with_all = ["names", "agent", "agent_type", "method", "error"])]
    all: bool,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Returns `true` if the text looks like the reason of an error, such as `HANDLER_PANICKED`.
fn is_code(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_uppercase() || c == '_')
}

pub async fn run(args: DeadLetterArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        DeadLetterCommand::List { limit, args } => list(args, limit, Kind::DeadLetter, output).await,
        DeadLetterCommand::Show { name, endpoint, output: OutputArgs { output: format } } => {
            let client = Client::connect(&endpoint).await?;
            show(&client, Kind::DeadLetter, &name, format, output).await
        }
        DeadLetterCommand::Retry(args) => settle(args, Kind::DeadLetter, Action::Retry, output).await,
        DeadLetterCommand::Drop(args) => settle(args, Kind::DeadLetter, Action::Drop, output).await,
    }
}

/// Returns at most `limit` dead letters or stuck turns that match the filter and are `wanted`.
pub async fn fetch(
    client: &Client,
    kind: Kind,
    filter: DeadLetterFilter,
    limit: usize,
    wanted: impl Fn(&DeadLetter) -> bool,
) -> anyhow::Result<Found<DeadLetter>> {
    let request = ListDeadLettersRequest {
        filter: Some(filter),
        page_size: LIST_DEAD_LETTERS_MAX,
        stuck: kind == Kind::StuckTurn,
        ..Default::default()
    };
    let send = async |request| {
        let mut page = client.dead_letters().list_dead_letters(request).await?;
        page.get_mut().letters.retain(&wanted);
        Ok(page)
    };
    Found::fetch(client, &format!("list {}s", kind.noun()), request, limit, send).await
}

pub async fn list(args: ListArgs, limit: usize, kind: Kind, output: &mut Output) -> anyhow::Result<u8> {
    let client = Client::connect(&args.endpoint).await?;
    let found = fetch(&client, kind, args.filter.filter()?, limit_of(limit), |_| true).await?;
    if found.items.is_empty() {
        args.filter.check_names(&client).await?;
    }
    LISTING.print(found, args.output.output, output)
}

fn table(letters: &[DeadLetter]) -> Table {
    let record = |letter: &DeadLetter| or_dash(letter.record.as_ref().map(failed_record::position_shown));
    Table::of(letters)
        .column("NAME", |letter| &letter.name)
        .column_if(|letter| letter.record.is_some(), "RECORD", record)
        .column("TO?", |letter| &letter.agent)
        .column("METHOD", failed_record::method_shown)
        .column_if(|letter| letter.stuck, "#CALLS", |letter| letter.calls.len())
        .column_if(|letter| !letter.stuck, "#ATTEMPTS", |letter| letter.attempts)
        .column("REASON", |letter| &letter.reason)
        .column("ERROR", |letter| shortened(&letter.error))
        .build()
}

/// Maximum length of an error in a table. `show` prints the whole error.
const ERROR_CHARS_MAX: usize = 60;

pub(super) fn shortened(error: &str) -> String {
    if error.chars().count() <= ERROR_CHARS_MAX {
        return error.to_owned();
    }
    error.chars().take(ERROR_CHARS_MAX - 1).chain(['…']).collect()
}

fn as_json(letter: &DeadLetter) -> Value {
    let calls = letter.calls.iter().map(|call| {
        json!({"agent": call.callee, "method": call.method, "message_id": call.message_id, "end": call.end})
    });
    let calls: Vec<_> = calls.collect();
    let record = letter.record.as_ref().map(failed_record::position_as_json);
    if letter.stuck {
        return json!({
            "name": letter.name, "agent": letter.agent, "method": letter.method,
            "caller": (!letter.sender.is_empty()).then_some(&letter.sender),
            "message_id": letter.message_id, "started_ms": letter.sent_ms, "stuck_ms": letter.died_ms,
            "reason": letter.reason, "error": letter.error, "calls": calls, "more_calls": letter.more_calls,
            "record": record,
        });
    }
    json!({
        "name": letter.name, "agent": letter.agent, "method": letter.method,
        "sender": (!letter.sender.is_empty()).then_some(&letter.sender),
        "message_id": letter.message_id, "attempts": letter.attempts, "sent_ms": letter.sent_ms,
        "died_ms": letter.died_ms, "reason": letter.reason, "error": letter.error,
        "undelivered": letter.undelivered, "calls": calls, "more_calls": letter.more_calls, "record": record,
    })
}

pub async fn show(
    client: &Client,
    kind: Kind,
    name: &str,
    format: Format,
    output: &mut Output,
) -> anyhow::Result<u8> {
    if name.is_empty() {
        return usage("the name is empty; give a name printed by 'list', such as 17@bank.v1.Account/alice");
    }
    let request = ListDeadLettersRequest { name: name.to_owned(), ..ListDeadLettersRequest::default() };
    let found = client.dead_letters().list_dead_letters(request).await;
    let found = response_of_read(found, client, format_args!("read the {}", kind.noun()))?.letters.pop();
    let Some(letter) = found.filter(|letter| letter.stuck == (kind == Kind::StuckTurn)) else {
        check_names(client, name.split_once('@').map_or("", |(_, agent)| agent), "", "").await?;
        return usage(format!(
            "there is no {} '{}'; see 'afdg {} list'",
            kind.noun(),
            name.escape_debug(),
            kind.command()
        ));
    };
    let request = request_shown(&fetch_types(client).await?, &letter);
    let undecodable = failed_record::undecodable(&letter);
    match format {
        Format::Json => {
            let mut shown = as_json(&letter);
            let request = request.and_then(|text| serde_json::from_str::<Value>(&text).ok());
            shown["request"] =
                undecodable.as_ref().map(failed_record::as_json).or(request).unwrap_or_default();
            output.json(&shown)?;
        }
        Format::Table => {
            let mut fields = Table::fields();
            fields.field("name", &letter.name).field("to", &letter.agent);
            fields.field("method", failed_record::method_shown(&letter));
            let sender = if letter.sender.is_empty() { "a client" } else { &letter.sender };
            fields.field("from", sender).field("message id", &letter.message_id);
            if let Some(position) = &letter.record {
                fields.field("record", failed_record::position_shown(position));
            }
            if letter.stuck {
                fields.field("started", utc(letter.sent_ms)).field("stuck since", utc(letter.died_ms));
            } else {
                fields.field("sent", utc(letter.sent_ms)).field("failed", utc(letter.died_ms));
                let side = if letter.undelivered { "(delivery)" } else { "(turns)" };
                fields.field("attempts", format!("{} {side}", letter.attempts));
            }
            fields.field("reason", &letter.reason).error_field("error", &letter.reason, &letter.error);
            if let Some(record) = &undecodable {
                failed_record::add_fields(record, &mut fields);
                output.table(&fields)?;
                return Ok(process::EXIT_OK);
            }
            output.table(&fields)?;
            show_calls(&letter, output)?;
            let bytes = letter.request.len() as u64;
            output.line(request.unwrap_or_else(|| {
                format!("the request has {} bytes and can't be decoded", grouped(bytes))
            }))?;
        }
    }
    Ok(process::EXIT_OK)
}

/// Prints the calls that the message's turns have made. Their effects remain, whatever the operator decides.
fn show_calls(letter: &DeadLetter, output: &mut Output) -> anyhow::Result<()> {
    let calls = Table::of(&letter.calls)
        .column("CALLED", |call| &call.callee)
        .column("METHOD", |call| &call.method)
        .column("MESSAGE ID", |call| &call.message_id)
        .column("RESULT", |call| &call.end)
        .build();
    output.section(&calls)?;
    if letter.more_calls {
        output.line("more calls may have been made")?;
    }
    Ok(())
}

/// Returns the request as JSON, or `None` if it can't be decoded, for example because its method was removed.
fn request_shown(types: &Types, letter: &DeadLetter) -> Option<String> {
    let agent_type = letter.agent.split('/').next()?;
    types.method(agent_type, &letter.method).ok()?.decode_request(&letter.request).ok()
}

pub async fn settle(args: SettleArgs, kind: Kind, action: Action, output: &mut Output) -> anyhow::Result<u8> {
    if args.names.is_empty() && args.filter.is_empty() && !args.all {
        return usage("nothing is selected; give names, --agent, --type, --method, --error or --all");
    }
    if !args.names.is_empty() && !args.filter.is_empty() {
        return usage("names and filters can't be combined; give only one of them");
    }
    let dry_run = args.change.dry_run;
    let reason = &args.change.reason;
    // Taken as a text for the audit log, it would select more messages than intended.
    if args.filter.error.is_empty() && is_code(reason) {
        return usage(format!(
            "--reason is a text for the audit log; to select messages, use --error {reason}"
        ));
    }
    let (actor, reason) = args.change.checked()?;
    let filter = args.filter.filter()?;
    let client = Client::connect(&args.endpoint).await?;
    let wanted = |letter: &DeadLetter| args.names.is_empty() || args.names.contains(&letter.name);
    let letters = fetch(&client, kind, filter.clone(), usize::MAX, wanted).await?.without_gaps()?;
    let missing: Vec<_> =
        args.names.iter().filter(|name| !letters.iter().any(|letter| letter.name == **name)).collect();
    if let Some(name) = missing.first() {
        let text = format!("there is no {} '{}'; nothing was done", kind.noun(), name.escape_debug());
        return usage(text);
    }
    if letters.is_empty() {
        args.filter.check_names(&client).await?;
    }
    let verb = match (action, kind) {
        (Action::Retry, _) => "retried",
        (_, Kind::DeadLetter) => "dropped",
        (_, Kind::StuckTurn) => "abandoned",
    };
    if dry_run {
        let count = grouped(letters.len() as u64);
        LISTING.print(letters, args.output.output, output)?;
        tell(format_args!("{count} would be {verb}"));
        return Ok(process::EXIT_OK);
    }
    let names = letters.into_iter().map(|letter| letter.name).collect();
    let action = action.into();
    let filter = args.names.is_empty().then_some(filter);
    let request = SettleDeadLettersRequest { names, action, actor, reason, filter, command: None };
    let settled = settle_all(&client, kind, request).await?;
    match args.output.output {
        Format::Json => output.json(&json!({ verb: settled }))?,
        Format::Table => output.line(format_args!("{} {verb}", grouped(u64::from(settled))))?,
    }
    Ok(process::EXIT_OK)
}

/// Sends a request with any number of names in parts, as one command. Returns the number that were settled.
pub async fn settle_all(
    client: &Client,
    kind: Kind,
    mut request: SettleDeadLettersRequest,
) -> anyhow::Result<u32> {
    let names = std::mem::take(&mut request.names);
    let mut settled = 0;
    let command = Some(bulk_command(names.len()));
    for part in names.chunks(SETTLED_AT_ONCE) {
        let request = SettleDeadLettersRequest { names: part.to_vec(), command, ..request.clone() };
        let done = client.dead_letters().settle_dead_letters(request).await;
        settled += response_of_change(done, client, format_args!("change {}s", kind.noun()))?.settled;
    }
    Ok(settled)
}

/// Names per request. The maximum, since each request adds a record to the audit log.
const SETTLED_AT_ONCE: usize = LIST_DEAD_LETTERS_MAX as usize;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_errors_are_cut_at_a_character() {
        assert_eq!(shortened("short"), "short");
        let long = "ü".repeat(ERROR_CHARS_MAX + 1);
        assert_eq!(shortened(&long).chars().count(), ERROR_CHARS_MAX);
        assert_eq!(shortened(&long[2..]), long[2..]);
    }
}
