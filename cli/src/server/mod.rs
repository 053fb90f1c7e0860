//! `afdg server`, which runs one server of a grid, and `afdg config show`.

pub mod agents;
mod health;
mod run;
mod show;

pub use show::{ConfigArgs, run as config};

use crate::output::Output;
use afdg_catalog::process as catalog;
use afdg_extension::process as extension;
use afdg_process::{ProcessSettings, Settings, SettingsError, Shown, read_file};
use afdg_program::{dev::stdin_closed, workers::WorkerArgs};
use afdg_region_node::process as region_node;
use afdg_runtime::process::EXIT_OK;
use agents::ExampleArgs;
use clap::{Args, Subcommand, ValueEnum};
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  afdg server catalog --config catalog.toml
  afdg server region-node --config region-node.toml --print-config
  afdg server region-node --config region-node.toml --worker wallet.py
  afdg config show --role extension --config extension.toml

After SIGTERM or ctrl-c, a server hands over leadership, finishes what is in
flight and exits. A second signal stops it immediately.")]
pub struct ServerArgs {
    #[command(subcommand)]
    role: RoleCommand,
}

impl ServerArgs {
    pub fn hosts_agents(&self) -> bool {
        matches!(self.role, RoleCommand::RegionNode { .. })
    }
}

#[derive(Subcommand, Debug)]
enum RoleCommand {
    /// Run a catalog server; a grid has 1, 3 or 5
    Catalog(ServeArgs),
    /// Run a region node with agents in Python or TypeScript, or with the examples
    RegionNode {
        #[command(flatten)]
        args: ServeArgs,
        #[command(flatten)]
        examples: ExampleArgs,
        #[command(flatten)]
        workers: WorkerArgs,
    },
    /// Run an extension, the gateway for clients
    Extension(ServeArgs),
}

#[derive(Args, Debug)]
struct ServeArgs {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Print all settings with their sources instead of starting the server
    #[arg(long)]
    print_config: bool,
    /// Stop when standard input is closed, so that the server ends with the program that has started it
    #[arg(long, hide = true)]
    until_stdin_closes: bool,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Catalog,
    RegionNode,
    Extension,
}

/// The resolved configuration of a server.
#[derive(Debug)]
enum Configuration {
    Catalog(afdg_catalog::CatalogConfig),
    RegionNode(afdg_region_node::RegionNodeConfig),
    Extension(afdg_extension::ExtensionConfig),
}

pub async fn run(args: ServerArgs, output: &mut Output) -> anyhow::Result<u8> {
    let (role, args, (examples, workers)) = match args.role {
        RoleCommand::Catalog(args) => (Role::Catalog, args, Default::default()),
        RoleCommand::RegionNode { args, examples, workers } => (Role::RegionNode, args, (examples, workers)),
        RoleCommand::Extension(args) => (Role::Extension, args, Default::default()),
    };
    if args.print_config {
        return show::print(role, &args.config, crate::arguments::Format::Table, output);
    }
    let (configuration, process, _) = load(role, &args.config)?;
    tokio::select! {
        served = run::serve(configuration, process, examples, workers) => served?,
        () = stdin_closed(), if args.until_stdin_closes => {}
    }
    Ok(EXIT_OK)
}

/// Resolves the configuration of a server. Also returns all settings with their sources, for display.
fn load(role: Role, file: &Path) -> Result<(Configuration, ProcessSettings, Vec<Shown>), SettingsError> {
    let environment = |name: &str| std::env::var(name).ok();
    let mut settings = Settings::new(file, &environment);
    let (configuration, process) = match role {
        Role::Catalog => {
            let (config, process) = catalog::resolve(read_file(file)?, &mut settings)?;
            (Configuration::Catalog(config), process)
        }
        Role::RegionNode => {
            let (config, process) = region_node::resolve(read_file(file)?, &mut settings)?;
            (Configuration::RegionNode(config), process)
        }
        Role::Extension => {
            let (config, process) = extension::resolve(read_file(file)?, &mut settings)?;
            (Configuration::Extension(config), process)
        }
    };
    Ok((configuration, process, settings.into_shown()))
}
