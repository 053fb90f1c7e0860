//! The command-line options of a development grid.

use crate::workers::WorkerArgs;
use afdg_agent::host::AgentHost;
use afdg_dev_grid::{DevGridOptions, HttpConfig, HttpOrigin, Size};
use afdg_process::{Collector, environment};
use afdg_proto::peer_auth::PeerToken;
use clap::{ArgGroup, Args};
use std::{
    net::{SocketAddr, TcpListener},
    path::PathBuf,
    sync::Arc,
};

pub(super) const LISTEN_DEFAULT: &str = "127.0.0.1:7400";
const CONSOLE_DEFAULT: &str = "127.0.0.1:7480";
const HTTP_DEFAULT: &str = "127.0.0.1:7470";
const KAFKA_DEFAULT: &str = "127.0.0.1:9092";
/// The extension starts before the catalog, so its warnings about a missing routing table are expected.
const LOG_DEFAULT: &str =
    "warn,afdg_handlers=info,afdg_worker::output=info,openraft=off,afdg_catalog_client::watch=error";

/// The options of a development grid.
#[derive(Args, Debug)]
#[group(skip)]
#[command(group(ArgGroup::new(DevArgs::HTTP_PORT).args(["http_listen", "worker"]).multiple(true)))]
pub struct DevArgs {
    /// Address for clients; port 0 selects a free port
    #[arg(long, default_value = LISTEN_DEFAULT, value_name = "HOST:PORT", value_parser = address)]
    listen: String,
    #[arg(
        long,
        help = format!("Address of the web console [default: {CONSOLE_DEFAULT}, or a free port]"),
        value_name = "HOST:PORT",
        value_parser = address,
    )]
    console_listen: Option<String>,
    #[arg(
        long,
        help = format!(
            "Address for JSON over HTTP, for browsers, webhooks and curl [default: none; with files in Python or \
             TypeScript {HTTP_DEFAULT}, or a free port]"
        ),
        value_name = "HOST:PORT",
        value_parser = address,
    )]
    http_listen: Option<String>,
    /// Origin of a web page that may use the HTTP port, such as http://localhost:5173; can be repeated
    #[arg(long, value_name = "ORIGIN", requires = DevArgs::HTTP_PORT)]
    http_origin: Vec<HttpOrigin>,
    /// Host name of the HTTP port besides localhost, such as that of a tunnel for webhooks; can be repeated
    #[arg(long, value_name = "NAME", requires = DevArgs::HTTP_PORT, value_parser = host_name)]
    http_host: Vec<String>,
    #[arg(
        long,
        help = format!("Address for Kafka clients [default: {KAFKA_DEFAULT}, or a free port]"),
        value_name = "HOST:PORT",
        value_parser = address,
    )]
    kafka_listen: Option<String>,
    /// Address to which Kafka clients are sent, such as host.docker.internal:9092; its port is the default of --kafka-listen
    #[arg(long, value_name = "HOST:PORT", value_parser = reachable_address)]
    pub(super) kafka_advertise: Option<String>,
    /// Schema registry with which subscriptions decode records, such as http://127.0.0.1:8081
    #[arg(long, env = environment::SCHEMA_REGISTRY, hide_env_values = true, value_name = "URL")]
    schema_registry: Option<String>,
    #[arg(
        long,
        help = format!("Number of region nodes, up to 16 [default: {}; with files in Python or TypeScript 1]", Size::NODES),
        value_parser = clap::value_parser!(u16).range(1..=16),
    )]
    nodes: Option<u16>,
    #[arg(
        long,
        help = format!("Number of catalog servers: 1, 3 or 5 [default: {}; with files in Python or TypeScript 1]", Size::CATALOGS),
        value_parser = catalogs,
    )]
    catalogs: Option<u16>,
    #[arg(
        long,
        help = "A fixed number of regions, up to 256 [default: one per node]",
        value_parser = clap::value_parser!(u16).range(1..=256),
    )]
    regions: Option<u16>,
    /// Folder in which the data is kept [default: a temporary folder]
    #[arg(long, value_name = "DIR")]
    pub(super) data: Option<PathBuf>,
    /// File to write when the grid is ready: JSON with the endpoint and the servers
    #[arg(long, value_name = "FILE")]
    pub(super) ready_file: Option<PathBuf>,
    /// Filter for the log on standard error, such as 'info,afdg_router=debug'
    #[arg(long, env = environment::LOG, default_value = LOG_DEFAULT, value_name = "FILTER")]
    pub(super) log: String,
    /// Send traces of all messages to this collector (OTLP over gRPC), such as http://127.0.0.1:4317
    #[arg(long, value_name = "URL")]
    pub(super) traces: Option<Collector>,
    /// The secret shared by the grid's servers, for tests that act as a server [default: random]
    #[arg(long, env = environment::PEER_TOKEN, hide = true, hide_env_values = true, value_parser = PeerToken::new)]
    peer_token: Option<PeerToken>,
    /// Stop when standard input is closed, so that the grid ends with the program that has started it
    #[arg(long, hide = true)]
    pub(super) until_stdin_closes: bool,
    #[command(flatten)]
    pub(super) workers: WorkerArgs,
}

impl DevArgs {
    /// The group of the arguments that open the HTTP port.
    pub const HTTP_PORT: &str = "http_port";

    /// Adds files with agents in Python or TypeScript, before those of `--worker`.
    pub fn with_files(self, files: Vec<PathBuf>) -> Self {
        Self { workers: self.workers.with_files(files), ..self }
    }

    /// Returns `true` if the grid hosts agents in Python or TypeScript.
    pub fn has_files(&self) -> bool {
        self.workers.has_files()
    }

    /// The URL is checked here, because an error of the argument would show its password.
    pub(super) fn check_schema_registry(&self) -> Result<(), String> {
        let address = self.schema_registry().map(str::parse::<afdg_schemas::Address>).transpose();
        address.map(drop).map_err(|error| format!("the schema registry {error}"))
    }

    /// An empty variable counts as not set.
    fn schema_registry(&self) -> Option<&str> {
        self.schema_registry.as_deref().filter(|url| !url.is_empty())
    }

    pub(super) fn options(&self, agents: Arc<dyn AgentHost>) -> DevGridOptions {
        // The SDKs' clients use the HTTP port.
        let http = self.http_listen.clone().or_else(|| self.has_files().then(|| self.if_free(HTTP_DEFAULT)));
        let options = DevGridOptions {
            listen: self.listen.clone(),
            console: Some(self.console_listen.clone().unwrap_or_else(|| self.if_free(CONSOLE_DEFAULT))),
            http: http.map(|listen| HttpConfig {
                listen,
                origins: self.http_origin.clone(),
                hosts: self.http_host.clone(),
                is_development: true,
            }),
            kafka: Some(self.kafka_listen.clone().unwrap_or_else(|| self.kafka_default())),
            kafka_advertise: self.kafka_advertise.clone(),
            schema_registry: self.schema_registry().map(str::to_owned),
            size: Size { catalogs: self.catalogs, nodes: self.nodes, regions: self.regions },
            data: self.data.clone(),
            peer_token: self.peer_token.clone(),
            // The author gets a warning instead.
            accept_incompatible_types: true,
            ..DevGridOptions::new(agents, None)
        };
        if self.has_files() { options.for_quick_restarts() } else { options }
    }

    /// Stays on the loopback interface. Only `--kafka-listen` opens the port to other machines.
    fn kafka_default(&self) -> String {
        match self.kafka_advertise.as_ref().and_then(|address| address.rsplit_once(':')) {
            Some((_, port)) => format!("127.0.0.1:{port}"),
            None => self.if_free(KAFKA_DEFAULT),
        }
    }

    /// Returns `default` if its port is free, or else an address that selects a free port.
    fn if_free(&self, default: &str) -> String {
        // Grids on port 0 may start at the same time, and would race for the default.
        let is_free = !self.listen.ends_with(":0") && TcpListener::bind(default).is_ok();
        if is_free { default } else { "127.0.0.1:0" }.to_owned()
    }
}

fn address(text: &str) -> Result<String, String> {
    match text.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() && is_host(host) => Ok(text.to_owned()),
        _ => Err("expected host:port, such as 127.0.0.1:7400".to_owned()),
    }
}

fn reachable_address(text: &str) -> Result<String, String> {
    let has_port = text.rsplit_once(':').is_some_and(|(_, port)| port.parse() != Ok(0_u16));
    let is_wildcard = text.parse().is_ok_and(|at: SocketAddr| at.ip().is_unspecified());
    let address = address(text).ok().filter(|_| has_port && !is_wildcard && !text.contains(['/', ',']));
    address.ok_or_else(|| "expected a host:port that clients can connect to, such as afdg:9092".to_owned())
}

fn host_name(text: &str) -> Result<String, String> {
    if HttpConfig::is_host_name(text) {
        return Ok(text.to_owned());
    }
    Err("expected a host name without scheme, port or wildcard, such as hooks.example.com".to_owned())
}

/// Returns `true` if the text can be a host. An IPv6 address needs brackets.
fn is_host(text: &str) -> bool {
    !text.is_empty() && (!text.contains(':') || text.starts_with('[') && text.ends_with(']'))
}

fn catalogs(text: &str) -> Result<u16, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("expected 1, 3 or 5".to_owned()),
    }
}
