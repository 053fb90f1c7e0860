//! `afdg agent export` and `afdg agent import`.

use super::{
    backup::{KeyArgs, load},
    bulk_command,
};
use crate::{
    arguments::{DryRunArgs, EndpointArgs, Format, OutputArgs},
    call::{Types, fetch_types},
    client::Client,
    failure::{tell, tell_prose, usage},
    output::{Output, PlainWriter, grouped, ids, plain},
};
use afdg_backup::{
    Actor, Error, Repository,
    agents::{self, Checked, Imported, Schema, Selection},
};
use afdg_runtime::process;
use afdg_types::{AgentRef, SLOTS, Slot, SlotRange};
use anyhow::Context;
use clap::{ArgGroup, Args};
use prost_reflect::{DescriptorPool, DynamicMessage};
use serde_json::json;
use std::{
    collections::HashMap,
    fs::File,
    io::{self, BufWriter, Read, Seek, Write},
    path::{Path, PathBuf},
};

/// Number of failed agents that are printed as text.
const FAILURES_SHOWN_MAX: usize = 10;
const MIB: usize = 1024 * 1024;

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("which").required(true).args(["agents", "agent_type"])))]
#[command(after_help = "All agents are exported as of the same moment, each on one line.

Examples:
  afdg agent export bank.v1.Account/alice > alice.jsonl
  afdg agent export --type bank.v1.Account --location s3://bucket/grid")]
pub struct ExportArgs {
    /// Agents, such as bank.v1.Account/alice
    #[arg(value_name = "AGENT")]
    agents: Vec<AgentRef>,
    /// All agents of this type
    #[arg(long = "type", value_name = "TYPE")]
    agent_type: Option<String>,
    /// Read a backup at this location instead of the grid
    #[arg(long, value_name = "LOCATION")]
    location: Option<String>,
    /// Id of that backup [default: the newest]
    #[arg(long, value_name = "ID", requires = "location")]
    backup: Option<String>,
    /// Only the agents that these regions have in that backup
    #[arg(
        long,
        value_name = "REGION",
        value_delimiter = ',',
        requires = "location",
        conflicts_with = "agents"
    )]
    only_region: Vec<u64>,
    /// Only the agents in these slots, such as 0-255,512-767. Unlike regions, slots are the same in all backups
    #[arg(
        long,
        value_name = "SLOTS",
        value_delimiter = ',',
        value_parser = parse_slots,
        requires = "location",
        conflicts_with_all = ["agents", "only_region"]
    )]
    only_slots: Vec<SlotRange>,
    /// Continue without regions that are lost, or that the backup lacks
    #[arg(long, value_name = "REGION", value_delimiter = ',', conflicts_with = "only_region")]
    without_region: Vec<u64>,
    #[command(flatten)]
    key: KeyArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "The whole file is checked first: items against the entities that their type
declares, and schedules against their methods. If an import is interrupted,
repeat it with --replace.

Example:
  afdg agent import alice.jsonl --replace --reason 'deleted by mistake'")]
pub struct ImportArgs {
    /// Output of 'afdg agent export', or - for standard input
    file: PathBuf,
    /// Overwrite agents that have data
    #[arg(long)]
    replace: bool,
    /// Also write items that the running program can't read or does not declare
    #[arg(long)]
    unchecked: bool,
    /// Size limit of a line, for exports of earlier versions. Needs several times as much memory
    #[arg(long, value_name = "MIB", default_value_t = (agents::LINE_BYTES_MAX / MIB) as u16)]
    line_mib_max: u16,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

fn parse_slots(text: &str) -> Result<SlotRange, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first), Ok(last)) if first <= last && last < SLOTS => {
            Ok(SlotRange { first: Slot(first), last: Slot(last) })
        }
        _ => Err(format!("expected a range of slots within 0-{}, such as 256-511", SLOTS - 1)),
    }
}

pub async fn export(mut args: ExportArgs) -> anyhow::Result<u8> {
    args.agents.sort();
    args.agents.dedup();
    let named = args.agents.len() as u64;
    let selection = args.agent_type.map_or(Selection::Agents(args.agents), Selection::Type);
    let mut lines = PlainWriter(BufWriter::new(io::stdout()));
    let exported = match args.location {
        Some(location) => {
            let repository = Repository::open(&location, args.key.read()?)?;
            let mut manifest = load(&repository, args.backup).await?;
            if !args.only_region.is_empty() {
                manifest = manifest.only_regions(&args.only_region)?;
            }
            if !args.only_slots.is_empty() {
                manifest = manifest.only_slots(&args.only_slots.into());
            }
            agents::export_backup(&repository, &manifest, &selection, &mut lines).await
        }
        None => {
            let grid = Client::connect(&args.endpoint).await?.for_backups();
            agents::export(&grid, &selection, &args.without_region, &mut lines).await
        }
    };
    let exported = match exported {
        Err(Error::Io(error)) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(process::EXIT_OK),
        exported => exported.context("can't export")?,
    };
    if exported.messages_omitted > 0 {
        tell(format_args!(
            "warning: unfinished turns, sends and transactions are not exported; these agents have {}",
            grouped(exported.messages_omitted)
        ));
    }
    if !exported.missing_regions.is_empty() {
        let regions = ids(&exported.missing_regions);
        anyhow::ensure!(
            exported.missing_regions.iter().all(|region| args.without_region.contains(region)),
            "the export is incomplete: the backup lacks region {regions}. Choose a whole one with --backup, or accept \
             this with --without-region {regions}"
        );
        tell(format_args!("warning: the export lacks the agents of region {regions}"));
        return Ok(process::EXIT_OK);
    }
    anyhow::ensure!(exported.agents > 0, "no such agent has data; check the names");
    anyhow::ensure!(
        exported.agents >= named,
        "only {} of the {named} agents have data; check the names",
        exported.agents
    );
    Ok(process::EXIT_OK)
}

pub async fn import(args: ImportArgs, output: &mut Output) -> anyhow::Result<u8> {
    let (dry_run, (actor, reason)) = (args.change.dry_run, args.change.checked()?);
    let mut input = Input::open(&args.file)
        .or_else(|error| usage(format!("can't read {}: {error}", args.file.display())))?;
    let line_bytes_max = usize::from(args.line_mib_max) * MIB;
    let total = agents::check_lines(&mut input, line_bytes_max).context("nothing was imported")?;
    let mut file = input.into_file()?;
    let client = Client::connect(&args.endpoint).await?;
    let mut schema = GridSchema { types: fetch_types(&client).await?, pools: HashMap::new() };
    let grid = client.for_backups();
    let checked =
        agents::check_with_grid((!args.unchecked).then_some(&grid), &mut schema, &file, line_bytes_max).await;
    if let Checked::WithoutItems(why) = checked.context("nothing was imported")? {
        tell_prose(format_args!("warning: items are not checked against their types: {why}"));
    }
    file.rewind()?;
    let Imported { agents, failures } = match dry_run {
        true => Imported::default(),
        false => agents::import(
            &grid,
            file,
            line_bytes_max,
            args.replace,
            &Actor { actor, reason },
            bulk_command(total as usize),
        )
        .await
        .context("the import has stopped")?,
    };
    match args.output.output {
        Format::Json => output.json(&json!({"agents": total, "imported": agents, "failures": failures}))?,
        Format::Table if dry_run => {
            output.line(format_args!("The file is valid. Agents in it: {}", grouped(total)))?
        }
        Format::Table => {
            for (agent, error) in failures.iter().take(FAILURES_SHOWN_MAX) {
                tell(plain(&format!("error: {agent}: {error}")));
            }
            output.line(format_args!("Imported agents: {} of {}", grouped(agents), grouped(total)))?;
        }
    }
    Ok(if failures.is_empty() { process::EXIT_OK } else { process::EXIT_FAILED })
}

struct GridSchema {
    types: Types,
    /// The descriptors by agent type, once a schedule has needed them.
    pools: HashMap<String, DescriptorPool>,
}

impl Schema for GridSchema {
    fn check_type(&mut self, agent_type: &str) -> Result<(), String> {
        self.types.named(agent_type).map(drop).map_err(|error| error.to_string())
    }

    fn check_message(&mut self, agent_type: &str, method: &str, request: &[u8]) -> Result<(), String> {
        let known = self.types.named(agent_type).map_err(|error| error.to_string())?;
        let Some(name) = known.methods.iter().find(|known| known.name == method).map(|known| &known.request)
        else {
            return Err(format!("{agent_type} has no method '{}'", method.escape_debug()));
        };
        if !self.pools.contains_key(agent_type) {
            let pool =
                DescriptorPool::decode(known.descriptors.as_ref()).map_err(|error| error.to_string())?;
            self.pools.insert(agent_type.to_owned(), pool);
        }
        let message = self.pools[agent_type].get_message_by_name(name);
        let message = message.ok_or_else(|| format!("the grid's descriptors of {agent_type} lack {name}"))?;
        DynamicMessage::decode(message, request)
            .map(drop)
            .map_err(|error| format!("the request is no {name}: {error}"))
    }
}

/// An input that can be read again.
enum Input {
    File(File),
    /// Standard input or a pipe. It is copied while it is read, so that a wrong input is refused before its end.
    Stream {
        source: Box<dyn Read + Send>,
        copy: File,
    },
}

impl Input {
    fn open(path: &Path) -> io::Result<Self> {
        let source: Box<dyn Read + Send> = match path.to_str() {
            Some("-") => Box::new(io::stdin()),
            _ if path.is_file() => return File::open(path).map(Self::File),
            _ if path.is_dir() => return Err(io::ErrorKind::IsADirectory.into()),
            _ => Box::new(File::open(path)?),
        };
        Ok(Self::Stream { source, copy: tempfile::tempfile()? })
    }

    /// Returns what has been read, from its start.
    fn into_file(self) -> io::Result<File> {
        let (Self::File(mut file) | Self::Stream { copy: mut file, .. }) = self;
        file.rewind()?;
        Ok(file)
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::File(file) => file.read(buffer),
            Self::Stream { source, copy } => {
                let count = source.read(buffer)?;
                copy.write_all(&buffer[..count]).map(|()| count)
            }
        }
    }
}
