//! `afdg schedule`: schedules of agents.

use super::{
    check_names,
    listing::{Found, Listing, limit_of},
};
use crate::{
    arguments::{DryRunArgs, EndpointArgs, Format, OutputArgs},
    client::{Client, response_of_change},
    failure::{Usage, tell, usage},
    output::{Output, Table, grouped, utc},
};
use afdg_proto::pb::admin::{
    Calendar, CancelSchedulesRequest, ListSchedulesRequest, Schedule, ScheduleFilter, ScheduleName,
    schedule::Timing,
};
use afdg_runtime::process;
use afdg_types::{AgentRef, limits::LIST_SCHEDULES_MAX};
use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};

const LISTING: Listing<Schedule> = Listing::lines(&table, &as_json);

#[derive(Args, Debug)]
pub struct ScheduleArgs {
    #[command(subcommand)]
    command: ScheduleCommand,
}

#[derive(Subcommand, Debug)]
enum ScheduleCommand {
    /// List schedules
    #[command(after_help = "Examples:
  afdg schedule list --type bank.v1.Account
  afdg schedule list --agent bank.v1.Account/alice
  afdg schedule list --name-prefix rent -o json

With -o json, prints one JSON object per line.")]
    List {
        /// Maximum number of schedules; 0 lists all
        #[arg(long, default_value_t = 100)]
        limit: usize,
        #[command(flatten)]
        filter: FilterArgs,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Cancel schedules, and their messages that wait for a turn of the same agent
    #[command(after_help = "Examples:
  afdg schedule cancel bank.v1.Account/alice rent --reason 'she moved out'
  afdg schedule cancel --type bank.v1.Account --name-prefix rent --dry-run
  afdg schedule cancel --agent bank.v1.Account/alice --reason 'account closed'

An agent can set a cancelled schedule again.")]
    Cancel(CancelArgs),
}

#[derive(Args, Debug)]
struct FilterArgs {
    /// Only schedules of this agent (TYPE/KEY)
    #[arg(long, default_value = "", hide_default_value = true)]
    agent: String,
    /// Only schedules of agents of this type
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    agent_type: String,
    /// Only schedules whose names start with this text
    #[arg(long, default_value = "", hide_default_value = true)]
    name_prefix: String,
}

impl FilterArgs {
    fn is_empty(&self) -> bool {
        [&self.agent, &self.agent_type, &self.name_prefix].iter().all(|part| part.is_empty())
    }

    fn filter(&self) -> anyhow::Result<ScheduleFilter> {
        if !self.agent.is_empty() {
            self.agent.parse::<AgentRef>().map_err(|error| Usage(format!("--agent: {error}")))?;
        }
        Ok(ScheduleFilter {
            agent: self.agent.clone(),
            r#type: self.agent_type.clone(),
            name_prefix: self.name_prefix.clone(),
        })
    }
}

#[derive(Args, Debug)]
#[command(group(
    ArgGroup::new("which").args(["of", "agent", "agent_type", "name_prefix", "all"]).required(true).multiple(true)
))]
struct CancelArgs {
    /// Agent that has set the schedule (TYPE/KEY)
    #[arg(value_name = "TYPE/KEY", requires = "name", conflicts_with_all = ["agent", "agent_type", "name_prefix", "all"])]
    of: Option<String>,
    /// Name of the schedule
    name: Option<String>,
    #[command(flatten)]
    filter: FilterArgs,
    /// Select all schedules
    #[arg(long, conflicts_with_all = ["agent", "agent_type", "name_prefix"])]
    all: bool,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: ScheduleArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        ScheduleCommand::List { limit, filter, endpoint, output: OutputArgs { output: format } } => {
            let filter = filter.filter()?;
            let client = Client::connect(&endpoint).await?;
            LISTING.print(fetch(&client, filter, limit_of(limit)).await?, format, output)
        }
        ScheduleCommand::Cancel(args) => cancel(args, output).await,
    }
}

/// Returns at most `limit` matching schedules.
pub async fn fetch(client: &Client, filter: ScheduleFilter, limit: usize) -> anyhow::Result<Found<Schedule>> {
    let request = ListSchedulesRequest {
        filter: Some(filter.clone()),
        page_size: LIST_SCHEDULES_MAX,
        ..Default::default()
    };
    let send = async |request| client.schedules().list_schedules(request).await;
    let found = Found::fetch(client, "list schedules", request, limit, send).await?;
    if found.items.is_empty() {
        check_names(client, &filter.agent, &filter.r#type, "").await?;
    }
    Ok(found)
}

fn table(schedules: &[Schedule]) -> Table {
    Table::of(schedules)
        .column("AGENT", |schedule| &schedule.agent)
        .column("NAME", |schedule| &schedule.name)
        .column("WHEN", when)
        .column("NEXT", |schedule| utc(schedule.next_due_ms))
        .column("MISSED", |schedule| &schedule.missed)
        .column("TO", |schedule| if schedule.to == schedule.agent { "itself" } else { &schedule.to })
        .column("METHOD", |schedule| &schedule.method)
        .column("#SENT", |schedule| grouped(schedule.fired))
        .build()
}

/// Returns `true` for a schedule that is due only once, such as a named send.
fn is_once(schedule: &Schedule) -> bool {
    schedule.start_ms != 0 && schedule.start_ms == schedule.until_ms
}

fn when(schedule: &Schedule) -> String {
    if is_once(schedule) {
        return "once".to_owned();
    }
    let mut text = match &schedule.timing {
        Some(Timing::PeriodMs(period_ms)) => format!("every {}", period(*period_ms)),
        Some(Timing::Calendar(Calendar { cron, zone })) => format!("{cron} {zone}"),
        None => "unknown".to_owned(),
    };
    if schedule.until_ms > 0 {
        text += &format!(" until {}", utc(schedule.until_ms));
    }
    text
}

/// Formats a period in the largest unit that gives a whole number, such as `90s`.
fn period(period_ms: u64) -> String {
    const UNITS: [(u64, &str); 4] = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let unit = UNITS.iter().find(|(ms, _)| period_ms.is_multiple_of(*ms));
    unit.map_or_else(|| format!("{period_ms}ms"), |(ms, unit)| format!("{}{unit}", period_ms / ms))
}

fn as_json(schedule: &Schedule) -> Value {
    let (period_ms, calendar) = match &schedule.timing {
        Some(Timing::PeriodMs(period_ms)) => (Some(period_ms), None),
        Some(Timing::Calendar(calendar)) => (None, Some(calendar)),
        None => (None, None),
    };
    let some = |ms: u64| (ms != 0).then_some(ms);
    json!({
        "agent": schedule.agent, "name": schedule.name, "to": schedule.to, "method": schedule.method,
        "period_ms": period_ms, "cron": calendar.map(|calendar| &calendar.cron),
        "zone": calendar.map(|calendar| &calendar.zone), "start_ms": some(schedule.start_ms),
        "until_ms": some(schedule.until_ms), "missed": schedule.missed,
        "next_due_ms": schedule.next_due_ms, "sent": schedule.fired, "set_ms": schedule.set_ms,
        "once": is_once(schedule),
    })
}

/// Schedules per request: few enough that the request ends before its deadline.
const CANCELLED_AT_ONCE: usize = 100;

async fn cancel(args: CancelArgs, output: &mut Output) -> anyhow::Result<u8> {
    if args.of.is_none() && args.filter.is_empty() && !args.all {
        return usage("nothing is selected; give OF and NAME, --agent, --type, --name-prefix or --all");
    }
    let mut filter = args.filter.filter()?;
    if let (Some(agent), Some(name)) = (&args.of, &args.name) {
        agent.parse::<AgentRef>().map_err(|error| Usage(error.to_string()))?;
        filter.agent = agent.clone();
        filter.name_prefix = name.clone();
    }
    let dry_run = args.change.dry_run;
    let (actor, reason) = args.change.checked()?;
    let client = Client::connect(&args.endpoint).await?;
    let mut found = fetch(&client, filter.clone(), usize::MAX).await?.without_gaps()?;
    if let (Some(agent), Some(name)) = (&args.of, &args.name) {
        found.retain(|schedule| schedule.name == *name);
        if found.is_empty() {
            let name = name.escape_debug();
            return usage(format!("{agent} has no schedule '{name}'; see 'afdg schedule list'"));
        }
    }
    if dry_run {
        let count = grouped(found.len() as u64);
        LISTING.print(found, args.output.output, output)?;
        tell(format_args!("{count} would be cancelled"));
        return Ok(process::EXIT_OK);
    }
    let mut cancelled = 0;
    let command = Some(super::bulk_command(found.len()));
    for part in found.chunks(CANCELLED_AT_ONCE) {
        let name =
            |schedule: &Schedule| ScheduleName { agent: schedule.agent.clone(), name: schedule.name.clone() };
        let schedules = part.iter().map(name).collect();
        let filter = args.of.is_none().then(|| filter.clone());
        let request = CancelSchedulesRequest {
            schedules,
            actor: actor.clone(),
            reason: reason.clone(),
            filter,
            command,
        };
        let done = client.schedules().cancel_schedules(request).await;
        cancelled += u64::from(response_of_change(done, &client, "cancel schedules")?.cancelled);
    }
    match args.output.output {
        Format::Json => output.json(&json!({"cancelled": cancelled}))?,
        Format::Table => output.line(format_args!("{} cancelled", grouped(cancelled)))?,
    }
    Ok(process::EXIT_OK)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(timing: Timing) -> Schedule {
        Schedule {
            agent: "bank.v1.Account/alice".to_owned(),
            name: "rent".to_owned(),
            to: "bank.v1.Account/alice".to_owned(),
            method: "Pay".to_owned(),
            timing: Some(timing),
            missed: "once".to_owned(),
            next_due_ms: 951_827_696_000,
            ..Schedule::default()
        }
    }

    #[test]
    fn a_period_is_told_in_the_unit_that_suits_it() {
        let told = [250, 1_000, 90_000, 3_600_000, 172_800_000].map(period);
        assert_eq!(told, ["250ms", "1s", "90s", "1h", "2d"]);
    }

    #[test]
    fn a_named_send_is_due_once() {
        let named = Schedule { start_ms: 5, until_ms: 5, ..schedule(Timing::PeriodMs(1_000)) };
        assert_eq!([when(&named), when(&schedule(Timing::PeriodMs(1_000)))], ["once", "every 1s"]);
    }

    #[test]
    fn a_calendar_is_told_with_its_zone() {
        let calendar = Calendar { cron: "0 9 1 * *".to_owned(), zone: "Europe/Berlin".to_owned() };
        let rent = Schedule { until_ms: 951_827_696_000, ..schedule(Timing::Calendar(calendar)) };
        assert_eq!(when(&rent), "0 9 1 * * Europe/Berlin until 2000-02-29T12:34:56Z");
        let shown = as_json(&rent);
        assert_eq!((&shown["zone"], &shown["period_ms"]), (&json!("Europe/Berlin"), &Value::Null));
        assert_eq!(as_json(&schedule(Timing::PeriodMs(5)))["period_ms"], 5);
    }
}
