//! `afdg tls`: a certificate authority for clusters that have none.

mod authority;

use crate::{
    admin::listing::Listing,
    arguments::{Format, OutputArgs},
    failure::usage,
    output::{Output, Table},
};
use afdg_runtime::process;
use afdg_types::Role;
use authority::{Authority, Issued};
use clap::{Args, Subcommand};
use serde_json::json;
use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

/// Longest name of a cluster: a label of a DNS name.
const CLUSTER_BYTES_MAX: usize = 63;

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  afdg tls init certs --cluster prod --host grid.example.com
  afdg tls client certs alice
  afdg tls renew certs

Set 'tls' in each server's configuration file to the folder with its role,
such as certs/region-node. Servers read changed certificates within 5 s.
Only certs/clients/admin has access to a new cluster; see 'afdg rule --help'.

Keep ca.key secret and away from the servers. A company that has its own
certificate authority, or cert-manager, does not need these commands.")]
pub struct TlsArgs {
    #[command(subcommand)]
    command: TlsCommand,
}

#[derive(Subcommand, Debug)]
enum TlsCommand {
    /// Create a certificate authority, and certificates for all servers
    Init {
        /// New folder for the authority and the certificates
        folder: PathBuf,
        /// Name of the cluster. Servers accept only servers of the same cluster
        #[arg(long, default_value = "afdg", value_parser = cluster)]
        cluster: String,
        /// DNS name or address at which clients reach the extensions; can be repeated
        #[arg(long = "host", value_name = "HOST", value_parser = host, default_values = ["localhost", "127.0.0.1"])]
        hosts: Vec<String>,
        #[command(flatten)]
        validity: ValidityArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Create a certificate for a client. An earlier one of the same name stays valid
    Client {
        /// Folder of the authority
        folder: PathBuf,
        /// Name of the client
        #[arg(value_parser = client)]
        name: String,
        #[command(flatten)]
        validity: ValidityArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Replace all certificates by new ones with the same names
    Renew {
        /// Folder of the authority
        folder: PathBuf,
        #[command(flatten)]
        validity: ValidityArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Revoke all certificates of a client. Servers refuse its new connections
    Revoke {
        /// Folder of the authority
        folder: PathBuf,
        /// Name of the client
        #[arg(value_parser = client)]
        name: String,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// List all certificates
    List {
        /// Folder of the authority
        folder: PathBuf,
        #[command(flatten)]
        output: OutputArgs,
    },
}

#[derive(Args, Debug)]
struct ValidityArgs {
    /// Validity of the certificates
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3_650))]
    days: u32,
}

fn cluster(text: &str) -> Result<String, String> {
    let is_label = (1..=CLUSTER_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
        && !text.starts_with('-')
        && !text.ends_with('-');
    if is_label {
        return Ok(text.to_owned());
    }
    Err(format!("a cluster's name has 1 to {CLUSTER_BYTES_MAX} lower-case letters, digits or hyphens"))
}

fn host(text: &str) -> Result<String, String> {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
    };
    let name = text.strip_prefix("*.").unwrap_or(text);
    if text.parse::<IpAddr>().is_ok() || (text.len() <= 253 && name.split('.').all(is_label)) {
        return Ok(text.to_owned());
    }
    Err("a host is a DNS name such as grid.example.com or an address such as 10.0.0.1, without port"
        .to_owned())
}

/// Checks the name of a client, which is also the name of a folder.
fn client(text: &str) -> Result<String, String> {
    let is_name = (1..=64).contains(&text.len())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.@".contains(letter))
        && !text.starts_with('.');
    if is_name {
        return Ok(text.to_owned());
    }
    Err("a client's name has 1 to 64 letters, digits or '-', '_', '.' and '@'".to_owned())
}

pub fn run(args: TlsArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        TlsCommand::Init { folder, cluster, hosts, validity, output: format } => {
            if folder.exists() {
                let folder = folder.display();
                return usage(format!(
                    "{folder} exists already; 'afdg tls renew {folder}' renews its certificates"
                ));
            }
            let authority = Authority::create(&folder, &cluster)?;
            for role in Role::ALL {
                let hosts = if role == Role::Extension { &hosts[..] } else { &[] };
                authority.issue_server(role, &cluster, hosts, validity.days)?;
            }
            authority.issue_client("admin", validity.days)?;
            print(&folder, &authority.issued()?, format, output)
        }
        TlsCommand::Client { folder, name, validity, output: format } => {
            let authority = Authority::open(&folder)?;
            print(&folder, &[authority.issue_client(&name, validity.days)?], format, output)
        }
        TlsCommand::Renew { folder, validity, output: format } => {
            let authority = Authority::open(&folder)?;
            let renewed = authority
                .issued()?
                .iter()
                .map(|one| authority.renew(one, validity.days))
                .collect::<Result<Vec<_>, _>>()?;
            print(&folder, &renewed, format, output)
        }
        TlsCommand::Revoke { folder, name, output: format } => {
            let authority = Authority::open(&folder)?;
            authority.revoke(&name)?;
            match format.output {
                Format::Json => output.json(&json!({ "revoked": name }))?,
                Format::Table => output.line(format_args!(
                    "Revoked all certificates of {name}. Copy crl.pem from the folder of\neach role to its servers."
                ))?,
            }
            Ok(process::EXIT_OK)
        }
        TlsCommand::List { folder, output: format } => {
            print(&folder, &Authority::open(&folder)?.issued()?, format, output)
        }
    }
}

fn print(folder: &Path, issued: &[Issued], format: OutputArgs, output: &mut Output) -> anyhow::Result<u8> {
    Listing::array(&|issued| table(folder, issued), &|one| as_json(folder, one)).print(
        Vec::from_iter(issued),
        format.output,
        output,
    )
}

fn table(folder: &Path, issued: &[&Issued]) -> Table {
    let mut table = Table::new(&["FOLDER", "VALID UNTIL", "NAMES"]);
    for one in issued {
        let mut path = folder.join(&one.folder).display().to_string();
        let mut day = crate::output::utc(expires_at_ms(one));
        day.truncate("2026-01-01".len());
        // One name per line, because they are long.
        for name in names(one) {
            table.row([std::mem::take(&mut path), std::mem::take(&mut day), name]);
        }
    }
    table
}

fn names(one: &Issued) -> Vec<String> {
    let certificate = &one.certificate;
    let addresses = certificate.addresses.iter().map(ToString::to_string);
    let names: Vec<_> = certificate.dns_names.iter().cloned().chain(addresses).collect();
    if names.is_empty() { certificate.common_name.iter().cloned().collect() } else { names }
}

fn expires_at_ms(one: &Issued) -> u64 {
    u64::try_from(one.certificate.expires_at_s).unwrap_or(0) * 1_000
}

fn as_json(folder: &Path, one: &Issued) -> serde_json::Value {
    json!({
        "folder": folder.join(&one.folder), "names": names(one), "expires_at_ms": expires_at_ms(one),
        "expires_at": crate::output::utc(expires_at_ms(one)),
    })
}
