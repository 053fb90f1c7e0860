//! The choice between a development grid and a region node.

use crate::{dev::DevArgs, workers::WorkerArgs};
use afdg_process::environment;
use afdg_region_node::type_check;
use clap::{Parser, error::ErrorKind};
use std::{ffi::OsString, path::PathBuf};

/// Variables that only the servers of a cluster have. An image may start such a server with `cargo run`.
const SERVER_VARIABLES: [&str; 3] = [environment::NAME, environment::ADVERTISE, environment::CATALOG];

/// Runs this program's agents in a development grid, or in a region node
#[derive(Parser)]
#[command(override_usage = "cargo run -- [OPTIONS]     a development grid
       PROGRAM --dev [OPTIONS]    the same without cargo
       PROGRAM --config FILE      a region node of a cluster")]
struct CommandLine {
    /// Run a development grid; the default under `cargo run`
    #[arg(long)]
    dev: bool,
    #[command(flatten)]
    grid: DevArgs,
}

/// Runs this program's agents, and those of files in Python or TypeScript, in a region node
#[derive(Parser, Debug)]
pub(crate) struct NodeLine {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE", required_unless_present = "check_types")]
    pub(crate) config: Option<PathBuf>,
    /// Answer `afdg type check --program` instead
    #[arg(long, hide = true, conflicts_with = "config")]
    check_types: bool,
    #[command(flatten)]
    pub(crate) workers: WorkerArgs,
}

#[derive(Debug)]
pub(crate) enum Mode {
    Dev(Box<DevArgs>),
    /// The region node reads the command line itself.
    RegionNode,
    /// A region node with workers, or its type check if the line has no configuration file.
    WithWorkers(NodeLine),
}

impl Mode {
    /// Selects the mode. `is_set` tells whether an environment variable has a value.
    pub(crate) fn select(line: Vec<OsString>, is_set: impl Fn(&str) -> bool) -> Result<Self, clap::Error> {
        let mut flags = line.iter().skip(1).filter_map(|argument| argument.to_str()?.split('=').next());
        if flags.clone().any(|flag| flag == "--config" || flag == type_check::ARGUMENT) {
            if flags.any(|flag| flag.starts_with("--worker") || flag == "--proto") {
                return NodeLine::try_parse_from(line).map(Self::WithWorkers);
            }
            return Ok(Self::RegionNode);
        }
        let CommandLine { dev, grid } = CommandLine::try_parse_from(line)?;
        let of_server = SERVER_VARIABLES.into_iter().find(|name| is_set(name));
        if dev || (is_set(environment::CARGO_MANIFEST_DIR) && of_server.is_none()) {
            return Ok(Self::Dev(Box::new(grid)));
        }
        let why = of_server.map(|name| format!("{name} is set, as for a server: ")).unwrap_or_default();
        let text = format!("{why}pass --config FILE for a region node, or --dev for a development grid\n");
        Err(clap::Error::raw(ErrorKind::MissingRequiredArgument, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CARGO: &str = environment::CARGO_MANIFEST_DIR;

    #[test]
    fn only_cargo_or_a_flag_starts_a_development_grid() {
        let cases: &[(&str, &[&str], &str)] = &[
            ("shop", &[CARGO], "grid"),
            ("shop --data grid", &[CARGO], "grid"),
            ("shop --dev", &["AFDG_NAME"], "grid"),
            ("shop --config n.toml", &[CARGO], "node"),
            ("shop --dev --config=n.toml", &[], "node"),
            ("shop --check-types", &[CARGO], "node"),
            ("shop", &[], "error: pass --config FILE"),
            ("shop --data /data", &[], "error: pass --config FILE"),
            ("shop", &[CARGO, "AFDG_NAME"], "error: AFDG_NAME is set"),
            ("shop --http-listen h:1 --http-origin http://a --http-origin http://b", &[CARGO], "grid"),
            ("shop --http-listen h:1 --http-origin localhost:5173", &[CARGO], "error: invalid value"),
            ("shop --http-origin http://a", &[CARGO], "error: the following required"),
            ("shop --worker a.py --http-origin http://a", &[CARGO], "grid"),
            ("shop --worker a.py --worker=b.ts --workers 2 --config n.toml", &[], "node with workers"),
            ("shop --check-types --worker a.py --proto api", &[], "check with workers"),
            ("shop --worker a.py", &[], "error: pass --config FILE"),
            ("shop --worker a.py --config n.toml --data d", &[], "error: unexpected argument"),
            ("shop --confg n.toml", &[CARGO], "error: unexpected argument"),
        ];
        for (line, variables, expected) in cases {
            let arguments = line.split(' ').map(OsString::from).collect();
            let found = match Mode::select(arguments, |name| variables.contains(&name)) {
                Ok(Mode::Dev(_)) => "grid".to_owned(),
                Ok(Mode::RegionNode) => "node".to_owned(),
                Ok(Mode::WithWorkers(NodeLine { config: Some(_), .. })) => "node with workers".to_owned(),
                Ok(Mode::WithWorkers(_)) => "check with workers".to_owned(),
                Err(error) => error.to_string(),
            };
            assert!(found.starts_with(expected), "{line} with {variables:?}: {found}");
        }
    }
}
