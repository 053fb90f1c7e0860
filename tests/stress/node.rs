//! The region nodes under test. They are processes of this program, because they host agents of the tests in addition
//! to the example agents.

use crate::python::Python;
use afdg_agent::NativeHost;
use afdg_dev_grid::{PortClaims, free_addresses};
use afdg_example_bank::account;
use afdg_example_counter::{counter, fanout, feed};
use afdg_example_shop::customer;
use afdg_runtime::World;
use afdg_tests::{
    alarm::alarm,
    errand::errand,
    hazard::hazard,
    lists,
    mail::mail_box,
    meter::meter,
    processes::{Options, Place, Server},
    register::register,
};
use std::{collections::BTreeMap, ffi::OsString, path::Path, process::ExitCode};

/// The variable with the versions of the account that a node hosts, one digit each.
pub const ACCOUNT_VERSIONS: &str = "CHAOS_ACCOUNT_VERSIONS";
/// The variable that names the [`Tool`] of a node. The nodes of tests/e2e have none.
const TOOL: &str = "STRESS_TOOL";

/// Selects the further agent types of a node.
#[derive(Clone, Copy)]
pub enum Tool {
    Chaos,
    Soak,
}

impl Tool {
    fn name(self) -> &'static str {
        match self {
            Self::Chaos => "chaos",
            Self::Soak => "soak",
        }
    }
}

/// Returns `true` if this process was started as a region node, or by `afdg type check`.
pub fn is_region_node() -> bool {
    std::env::args_os()
        .nth(1)
        .is_some_and(|argument| argument == "--config" || argument == afdg_region_node::type_check::ARGUMENT)
        || std::env::var_os(TOOL).is_some()
}

pub async fn run() -> ExitCode {
    let versions = std::env::var(ACCOUNT_VERSIONS).unwrap_or_else(|_| "1".to_owned());
    let accounts = versions.chars().filter_map(|digit| Some(account().with_version(digit.to_digit(10)?)));
    let further = match std::env::var(TOOL) {
        Ok(name) if name == Tool::Chaos.name() => vec![meter(), errand(), lists::left(), lists::right()],
        Ok(name) if name == Tool::Soak.name() => vec![feed::counter(), errand(), mail_box(), alarm()],
        _ => Vec::new(),
    };
    let types = accounts.chain([counter(), fanout(), customer(), register(), hazard()]).chain(further);
    afdg_program::serve(types.fold(NativeHost::new(), NativeHost::with)).await
}

/// The programs of a grid's servers.
#[derive(Clone, Copy)]
pub struct Programs<'a> {
    pub tool: Tool,
    /// The program `afdg`, for catalog servers and extensions.
    pub afdg: &'a Path,
    pub python: Option<&'a Python>,
}

impl Programs<'_> {
    /// Returns a place on the loopback interface for each server, and the claims on their ports.
    pub async fn places(self, options: &Options) -> anyhow::Result<(BTreeMap<String, Place>, PortClaims)> {
        let (world, servers, this) = (World::real(), options.servers(), std::env::current_exe()?);
        let (addresses, ports) = free_addresses(servers.len(), &*world.net, &*world.entropy).await?;
        let place = |(Server { role, name, .. }, listen)| {
            if role != "region-node" {
                let command = vec![self.afdg.into(), "server".into(), role.into()];
                return (name, Place { listen, command, environment: Vec::new() });
            }
            let mut command: Vec<OsString> = vec![this.clone().into()];
            command
                .extend(self.python.into_iter().flat_map(|python| ["--worker".into(), python.file().into()]));
            (name, Place { listen, command, environment: vec![(TOOL.to_owned(), self.tool.name().into())] })
        };
        Ok((servers.into_iter().zip(addresses).map(place).collect(), ports))
    }
}
