//! The command line: its commands, and the exit code of the process.

use crate::{
    admin, app, arguments::Format, bench, call, completion, context, demo, dev, doctor, failure,
    failure::Usage, help, migrate, new, output::Output, server, sql, tls, token, topic,
};
use afdg_runtime::process;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::{ffi::OsString, process::ExitCode};

#[derive(Parser, Debug)]
#[command(
    name = "afdg",
    version,
    about = "AFDG, the agent-framework data grid: runs agents, each with its own data",
    after_help = include_str!("help.txt")
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run a development grid in one process
    Dev(Box<dev::DevArgs>),
    /// Create a project for your own agents
    New(new::NewArgs),
    /// Write or check the .proto files of Python or TypeScript agents
    Proto(crate::proto::ProtoArgs),
    /// Declare the agents of .proto files for Python or TypeScript
    Generate(crate::generate::GenerateArgs),
    /// Deploy Python or TypeScript agents, without restarting nodes
    Deploy(app::deploy::DeployArgs),
    /// Show the releases and logs of deployed code, or roll it back
    App(app::AppArgs),
    /// Call one or many agents and print the responses
    Call(call::CallArgs),
    /// Send a message without waiting for its result
    Send(call::send::SendArgs),
    /// Wait for the result of an earlier call or send
    Attach(call::attach::AttachArgs),
    /// Give a result to a handler that waits for a promise
    Complete(call::complete::CompleteArgs),
    /// Create topics, publish records and read them
    Topic(topic::TopicArgs),
    /// Show, seek or pause the consumer groups of topics
    Group(admin::group::GroupArgs),
    /// Show, pause, seek or rebuild the subscriptions of agent types
    Subscription(admin::subscription::SubscriptionArgs),
    /// Create, list or drop indexes, which find agents by value
    Index(admin::index::IndexArgs),
    /// Query agents and topics in SQL, once or continuously
    Sql(sql::SqlArgs),
    /// Show the grid's health and problems
    Status(admin::status::StatusArgs),
    /// Watch the busiest regions and agents, live
    Top(admin::top::TopArgs),
    /// Show recent errors of messages to agents
    Errors(admin::history::ErrorsArgs),
    /// Check DNS, connections, certificates, clocks, lag and disks
    Doctor(doctor::DoctorArgs),
    /// List all servers, change cluster settings, or finish an upgrade
    Cluster(admin::cluster::ClusterArgs),
    /// Show or remove catalog servers
    Catalog(admin::catalog::CatalogArgs),
    /// Show, drain or forget region nodes
    Node(admin::node::NodeArgs),
    /// Show regions, move their replicas or transfer their leadership
    Region(admin::region::RegionArgs),
    /// Show agent types, change their limits or check a new program
    Type(admin::agent_type::TypeArgs),
    /// Show, export, import or delete agents
    Agent(admin::agent::AgentArgs),
    /// Show unfinished messages and their timelines, or retry them
    Message(admin::message::MessageArgs),
    /// Show, retry or drop dead letters, which are failed sends
    DeadLetter(admin::dead_letter::DeadLetterArgs),
    /// Show, retry or abandon stuck turns, which block their agents
    StuckTurn(admin::stuck_turn::StuckTurnArgs),
    /// Show or cancel schedules of agents
    Schedule(admin::schedule::ScheduleArgs),
    /// Set the named limits of actions, or show their queues
    Limit(admin::limit::LimitArgs),
    /// Show or change the access rules: who may do what
    Rule(admin::rule::RuleArgs),
    /// Show the audit log: who changed what, and why
    Audit(admin::audit::AuditArgs),
    /// Create, list, verify or prune backups
    Backup(admin::backup::BackupArgs),
    /// Restore a backup into a new cluster
    Restore(admin::restore::RestoreArgs),
    /// Convert a data folder of format version 0 that no server uses
    Migrate(migrate::MigrateArgs),
    /// Record purchases with thousands of agents and check every total
    Demo(demo::DemoArgs),
    /// Measure calls per second, latency and CPU time
    Bench(bench::BenchArgs),
    /// Save the addresses and credentials of grids, and switch grids
    Context(context::ContextArgs),
    /// Set up tab completion for bash, zsh or fish
    Completion(completion::CompletionArgs),
    /// Create and renew TLS certificates
    Tls(tls::TlsArgs),
    /// Create a token for a client
    Token(token::TokenArgs),
    /// Run one server of a grid
    Server(server::ServerArgs),
    /// Show the settings of a server and their sources
    Config(server::ConfigArgs),
    /// Serve a grid in memory to a test in Python or TypeScript
    #[command(hide = true)]
    TestGrid(crate::test_grid::TestGridArgs),
}

impl Command {
    /// Returns `true` if agents run in this process.
    fn hosts_agents(&self) -> bool {
        match self {
            Self::Dev(_) | Self::Demo(_) => true,
            Self::Server(server) => server.hosts_agents(),
            _ => false,
        }
    }

    /// Returns `true` if the command can write the grid's data into files.
    fn stores_data(&self) -> bool {
        matches!(self, Self::Backup(_) | Self::Migrate(_) | Self::Sql(_) | Self::Topic(_))
    }
}

/// Parses the command line, runs the command and returns its exit code.
pub fn main() -> ExitCode {
    let (format, cli) = match read(std::env::args_os()) {
        Ok(read) => read,
        Err(error) if error.use_stderr() && asks_for_json(std::env::args_os()) => {
            let text = error.render().to_string();
            let text = text.trim().trim_start_matches("error: ");
            failure::tell_error(&Usage(text.to_owned()).into(), Format::Json);
            return process::exit(process::EXIT_USAGE);
        }
        Err(error) => error.exit(),
    };
    if cli.command.stores_data() {
        afdg_runtime::create_only_private_files();
    }
    let runtime = match afdg_process::runtime(cli.command.hosts_agents()) {
        Ok(runtime) => runtime,
        Err(error) => {
            failure::tell(format_args!("error: can't start threads: {error}"));
            return process::exit(process::EXIT_SERVER_FAILED);
        }
    };
    let code = runtime.block_on(async {
        // Boxed, because the largest command's future is much larger than the others.
        Box::pin(run(cli.command, &mut Output::stdout())).await.unwrap_or_else(|error| {
            failure::tell_error(&error, format);
            failure::exit_code(&error)
        })
    });
    runtime.shutdown_background();
    process::exit(code)
}

fn read(line: impl Iterator<Item = OsString>) -> Result<(Format, Cli), clap::Error> {
    let matches = help::grouped(Cli::command()).try_get_matches_from(line)?;
    Ok((format(&matches), Cli::from_arg_matches(&matches)?))
}

/// Returns `true` if a command line that can't be parsed requests JSON output.
fn asks_for_json(line: impl Iterator<Item = OsString>) -> bool {
    let line: Vec<_> = line.collect();
    let is_pair = |pair: &[OsString]| (pair[0] == "-o" || pair[0] == "--output") && pair[1] == "json";
    line.windows(2).any(is_pair)
        || line.iter().any(|text| ["--output=json", "-ojson", "-o=json"].iter().any(|form| text == form))
}

/// Returns the output format of the selected command.
fn format(matches: &ArgMatches) -> Format {
    match matches.subcommand() {
        Some((_, inner)) => format(inner),
        None => matches.try_get_one("output").ok().flatten().copied().unwrap_or(Format::Table),
    }
}

async fn run(command: Command, output: &mut Output) -> anyhow::Result<u8> {
    match command {
        Command::Dev(args) => {
            context::tell_current();
            dev::run(*args).await
        }
        Command::New(args) => new::run(args, output),
        Command::Proto(args) => crate::proto::run(args, output).await,
        Command::Generate(args) => crate::generate::run(args, output),
        Command::Deploy(args) => Box::pin(app::deploy::run(args, output)).await,
        Command::App(args) => app::run(args, output).await,
        Command::Server(args) => server::run(args, output).await,
        Command::Config(args) => server::config(args, output),
        Command::Call(args) => call::run(args, output).await,
        Command::Send(args) => call::send::run(args, output).await,
        Command::Attach(args) => call::attach::run(args, output).await,
        Command::Complete(args) => call::complete::run(args, output).await,
        Command::Topic(args) => topic::run(args, output).await,
        Command::Group(args) => admin::group::run(args, output).await,
        Command::Subscription(args) => admin::subscription::run(args, output).await,
        Command::Index(args) => admin::index::run(args, output).await,
        Command::Sql(args) => Box::pin(sql::run(args, output)).await,
        Command::Message(args) => admin::message::run(args, output).await,
        Command::DeadLetter(args) => admin::dead_letter::run(args, output).await,
        Command::StuckTurn(args) => admin::stuck_turn::run(args, output).await,
        Command::Schedule(args) => admin::schedule::run(args, output).await,
        Command::Limit(args) => admin::limit::run(args, output).await,
        Command::Status(args) => admin::status::run(args, output).await,
        Command::Top(args) => admin::top::run(args, output).await,
        Command::Errors(args) => admin::history::errors(args, output).await,
        Command::Cluster(args) => admin::cluster::run(args, output).await,
        Command::Catalog(args) => admin::catalog::run(args, output).await,
        Command::Node(args) => admin::node::run(args, output).await,
        Command::Region(args) => admin::region::run(args, output).await,
        Command::Type(args) => admin::agent_type::run(args, output).await,
        Command::Agent(args) => admin::agent::run(args, output).await,
        Command::Rule(args) => admin::rule::run(args, output).await,
        Command::Audit(args) => admin::audit::run(args, output).await,
        Command::Backup(args) => admin::backup::run(args, output).await,
        Command::Restore(args) => admin::restore::run(args, output).await,
        Command::Migrate(args) => migrate::run(args, output).await,
        Command::Demo(args) => demo::run(args, output).await,
        Command::Doctor(args) => doctor::run(args, output).await,
        Command::Context(args) => context::run(args, output),
        Command::Completion(args) => completion::run(args, Cli::command(), output).await,
        Command::Token(args) => token::run(&args, output),
        Command::Tls(args) => tls::run(args, output),
        Command::TestGrid(args) => crate::test_grid::run(args).await,
        Command::Bench(args) => bench::run(args, output).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_help_lists_each_command_once_within_80_columns() {
        let help = help::grouped(Cli::command()).render_help().to_string();
        let commands = help.split("Options:").next().unwrap();
        for command in Cli::command().get_subcommands() {
            let listed = commands.matches(&format!("\n  {} ", command.get_name())).count();
            assert_eq!(listed, usize::from(!command.is_hide_set()), "{}", command.get_name());
        }
        assert!(commands.lines().all(|line| line.len() <= 80), "{commands}");
    }

    fn with_descendants(command: &clap::Command) -> Vec<&clap::Command> {
        command.get_subcommands().flat_map(with_descendants).chain([command]).collect()
    }

    #[test]
    fn a_flag_has_one_name_and_a_name_has_one_meaning() {
        let root = Cli::command();
        let mut meanings = BTreeMap::new();
        let mut names = BTreeMap::new();
        for flag in with_descendants(&root).into_iter().flat_map(clap::Command::get_arguments) {
            let Some(name) = flag.get_long() else { continue };
            assert_eq!(flag.get_all_aliases().unwrap_or_default(), [""; 0], "--{name}");
            let help = flag.get_help().unwrap().to_string();
            assert_eq!(name == "reason", help.starts_with("Reason"), "--{name}: {help}");
            assert_eq!(*names.entry(help).or_insert(name), name, "two flags have the same help");
            // For records, `--from` and `--to` take a position instead of a node, and `--wait` takes a duration.
            let value = flag.get_value_names().and_then(<[_]>::first).map(|value| value.as_str());
            if matches!((name, value), ("from" | "to", Some("POSITION")) | ("wait", Some("DURATION"))) {
                continue;
            }
            // The target of an export.
            if (name, value) == ("to", Some("LOCATION")) {
                continue;
            }
            // The key that signs a release.
            if (name, value) == ("key", Some("FILE")) {
                continue;
            }
            // The target of a continuous query.
            if (name, value) == ("into", Some("TOPIC")) {
                continue;
            }
            // Both take the last server that stays. Catalog servers have only ids.
            if name != "above" {
                let meaning = (flag.get_short(), flag.get_value_names(), flag.get_action().takes_values());
                assert_eq!(*meanings.entry(name).or_insert(meaning), meaning, "--{name}");
            }
        }
    }

    #[test]
    fn examples_fit_80_columns() {
        let root = Cli::command();
        let notes = with_descendants(&root).into_iter().filter_map(clap::Command::get_after_help);
        let notes = notes.map(ToString::to_string).collect::<Vec<_>>().join("\n");
        assert_eq!(
            notes.lines().filter(|line| line.starts_with(' ') && line.len() > 80).collect::<Vec<_>>(),
            [""; 0]
        );
    }

    #[test]
    fn a_line_that_cant_be_read_may_ask_for_json() {
        let asks = |line: &str| asks_for_json(line.split(' ').map(OsString::from));
        for line in ["afdg status -o json", "afdg x --output json", "afdg --output=json", "afdg x -o=json"] {
            assert!(asks(line), "{line}");
        }
        for line in ["afdg status", "afdg status -o table", "afdg call a.B/c json -o", "afdg"] {
            assert!(!asks(line), "{line}");
        }
    }

    #[test]
    fn commands_read_as_written() {
        for line in [
            "afdg call bank.v1.Account/alice Deposit {\"cents\":500} --endpoint http://a:1 --timeout 5s",
            "afdg call bank.v1.Account/alice GetBalance -o json",
            "afdg call bank.v1.Account/* GetBalance --parallel 8 -o json",
            "afdg send bank.v1.Account/de-* Deposit {} --exact",
            "afdg send bank.v1.Account/alice Deposit {\"cents\":500} --delay 5s --idempotency-key k",
            "afdg attach bank.v1.Account/alice Deposit 01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33",
            "afdg attach bank.v1.Account/alice Deposit --idempotency-key k --timeout 5s",
            "afdg attach 01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33",
            "afdg attach 01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33 --as bank.v1.Account/Deposit -o json",
            "afdg dead-letter list --type bank.v1.Account --error X --limit 0 -o json",
            "afdg dead-letter show 17@bank.v1.Account/alice",
            "afdg dead-letter retry 17@bank.v1.Account/alice 18@bank.v1.Account/bob --reason fixed",
            "afdg dead-letter drop --agent bank.v1.Account/alice --dry-run",
            "afdg dead-letter drop --all --reason tests --actor me",
            "afdg schedule list --type bank.v1.Account --name-prefix rent --limit 0 -o json",
            "afdg schedule cancel bank.v1.Account/alice rent --reason moved --actor me",
            "afdg schedule cancel --agent bank.v1.Account/alice --dry-run",
            "afdg schedule cancel --all --reason x",
            "afdg subscription list --type a.B --topic orders -o json",
            "afdg subscription describe a.B",
            "afdg subscription pause a.B orders --reason x",
            "afdg subscription seek a.B --partition 2 --to beginning --dry-run",
            "afdg subscription rebuild a.B --reason x --yes --no-wait",
            "afdg subscription delete a.B orders --reason x",
            "afdg index create a.B order.status",
            "afdg index drop a.B order.status --reason x",
            "afdg agent events a.B/c --from 1h --limit 0",
            "afdg deploy --key shop.key",
            "afdg deploy shop --key shop.key --reason x --adopt --force --dependencies built --dry-run -o json",
            "afdg app rollback shop",
            "afdg app retire shop 7 --reason x",
            "afdg app logs shop -f",
            "afdg dev --example retail",
            "afdg server region-node --config c.toml --example retail",
            "afdg dev a.py b.ts --proto api --workers 2 --http-origin http://a --with-examples",
            "afdg server region-node --worker a.py --config c.toml --worker=b.ts --worker-hang-ms 500",
            "afdg type check --worker a.py --worker b.ts --proto api a.B",
            "afdg type check --program node --worker a.py",
            "afdg bench --worker a.py --worker b.ts --seconds 2 --transport unary",
            "afdg status -o json",
            "afdg cluster settings -o json",
            "afdg cluster set ids_kept_s=172800 router_ids_kept_s=default --reason x --actor me",
            "afdg node list",
            "afdg node describe node-1",
            "afdg region list -o json",
            "afdg region transfer-leader 3 node-2 --reason disks --actor me",
            "afdg region move 3 --from node-1 --to id:4 --reason x --wait --timeout 5m",
            "afdg region move 3 --from node-1 --to id:4 --dry-run",
            "afdg node drain node-1 node-2 --reason x --wait",
            "afdg node drain --above node-2 --reason x",
            "afdg node undrain node-1 --reason x",
            "afdg region recover 3 --from node-1 --reason x --yes",
            "afdg catalog list -o json",
            "afdg catalog remove 4 --reason x --wait",
            "afdg catalog remove --above 3 --reason x",
            "afdg node forget node-1 --reason x --actor me",
            "afdg type describe bank.v1.Account",
            "afdg agent list --type bank.v1.Account --limit 0",
            "afdg agent describe bank.v1.Account/alice",
            "afdg agent inspect bank.v1.Account/alice --items 5",
            "afdg agent blocked --type bank.v1.Account --min 500ms --limit 5 -o json",
            "afdg agent logs a.B/c --message id --limit 5",
            "afdg message list --type a.B --state waiting,retrying --limit 0 -o json",
            "afdg message describe id --agent a.B/c",
            "afdg message describe --agent a.B/c --idempotency-key k",
            "afdg message retry id --dry-run",
            "afdg audit list --limit 5",
            "afdg demo --customers 10 --purchases 30 --seed 7 --in-flight 8 -o json",
            "afdg demo --file purchases.csv --endpoint http://a:1 --key-prefix x",
            "afdg dev --listen 127.0.0.1:0 --nodes 1 --catalogs 1 --regions 2 --data d --ready-file r",
            "afdg server catalog --config c.toml",
            "afdg server region-node --config c.toml --print-config",
            "afdg config show --role extension --config c.toml -o json",
            "afdg bench --workload update --transport pipe --in-flight 64 --seconds 5 -o json",
            "afdg bench --processes --calibrate --regions 3",
            "afdg bench --baseline file --seconds 3",
        ] {
            Cli::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
        for line in [
            "afdg",
            "afdg call bank.v1.Account/alice",
            "afdg call a.B/c M {} --timeout 5",
            "afdg call a.B/* M {} --parallel 0",
            "afdg region transfer-leader 3 node-2",
            "afdg node drain --reason x",
            "afdg node drain node-1",
            "afdg node drain node-1 --above node-2 --reason x",
            "afdg region move 3 --to node-1 --reason x",
            "afdg agent inspect a.B/c --items 0",
            "afdg agent blocked --min 5",
            "afdg agent logs --limit 1001",
            "afdg message list --state dead",
            "afdg message describe --agent a.B/c",
            "afdg message describe --idempotency-key k",
            "afdg message describe id --agent a.B/c --idempotency-key k",
            "afdg message retry id",
            "afdg bench --in-flight 0",
            "afdg bench --seconds 0",
            "afdg bench --calibrate",
            "afdg bench --baseline file --workload update",
            "afdg bench --baseline file --regions 3",
            "afdg bench --baseline file --agents 5",
            "afdg demo --file x.csv --seed 7",
            "afdg status -o xml",
            "afdg cluster set ids_kept_s=1 --reason x",
            "afdg cluster set ids_kept_s=86400",
            "afdg dev --catalogs 2",
            "afdg dev --listen nope",
            "afdg server catalog",
            "afdg server catalog --config c.toml --example retail",
            "afdg dev --example nope",
            "afdg dev --http-origin http://a",
            "afdg dev a.py --workers 0",
            "afdg server extension --config c.toml --worker a.py",
            "afdg type check --program node --with-examples",
            "afdg bench --worker a.py --topics",
            "afdg subscription pause a.B",
            "afdg subscription seek a.B --reason x",
            "afdg subscription rebuild a.B --yes",
            "afdg subscription delete a.B --reason x",
            "afdg deploy",
            "afdg app rollback shop 0",
            "afdg app retire shop 7",
            "afdg app remove shop",
            "afdg app key ../shop --out shop.key",
            "afdg index create a.B",
            "afdg index drop a.B order.status",
            "afdg attach bank.v1.Account/alice Deposit",
            "afdg attach bank.v1.Account/alice Deposit id --idempotency-key k",
            "afdg attach bank.v1.Account/alice --idempotency-key k",
            "afdg attach bank.v1.Account/alice Deposit id --as bank.v1.Account/Deposit",
            "afdg dead-letter drop --all --method M --reason x",
            "afdg dead-letter drop --all",
            "afdg schedule cancel bank.v1.Account/alice --reason x",
            "afdg schedule cancel bank.v1.Account/alice rent",
            "afdg schedule cancel bank.v1.Account/alice rent --all --reason x",
            "afdg schedule cancel --all --type T --reason x",
        ] {
            assert!(Cli::try_parse_from(line.split(' ')).is_err(), "{line} was taken");
        }
    }
}
