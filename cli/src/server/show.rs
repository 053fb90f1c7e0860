//! `afdg config show`: the settings of a server with their sources.

use super::Role;
use crate::{
    arguments::{Format, OutputArgs},
    failure::{tell, tell_prose},
    output::{Output, Table},
};
use afdg_runtime::process;
use clap::{Args, Subcommand};
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Subcommand, Debug)]
enum ConfigCommand {
    /// Show all settings with their values and sources; secrets are hidden
    #[command(after_help = "Example:\n  afdg config show --role region-node --config region-node.toml")]
    Show {
        /// Kind of server
        #[arg(long, value_enum)]
        role: Role,
        /// Configuration file (TOML)
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        #[command(flatten)]
        output: OutputArgs,
    },
}

pub fn run(args: ConfigArgs, output: &mut Output) -> anyhow::Result<u8> {
    let ConfigCommand::Show { role, config, output: OutputArgs { output: format } } = args.command;
    print(role, &config, format, output)
}

pub fn print(role: Role, file: &Path, format: Format, output: &mut Output) -> anyhow::Result<u8> {
    let (_, settings, shown) = super::load(role, file)?;
    for variable in afdg_process::environment::unknown_here() {
        tell(format_args!("warning: {variable}"));
    }
    for warning in settings.traces.warnings() {
        tell_prose(format_args!("warning: {warning}"));
    }
    match format {
        Format::Json => output.json(&shown)?,
        Format::Table => {
            let table = Table::of(&shown)
                .column("SETTING", |setting| &setting.name)
                .column("VALUE", |setting| &setting.value)
                .column("SOURCE", |setting| &setting.from)
                .build();
            output.table(&table)?;
        }
    }
    Ok(process::EXIT_OK)
}
