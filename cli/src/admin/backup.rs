//! `afdg backup`: creates, lists, verifies and prunes backups.

use super::listing::Listing;
use crate::{
    arguments::{EndpointArgs, Format, OutputArgs},
    client::Client,
    environment,
    failure::{tell, usage},
    output::{Output, Table, bytes, grouped, ids, utc},
};
use afdg_backup::{Error, Key, Manifest, Repository, Retention};
use afdg_runtime::{process, read_text};
use afdg_types::SlotSet;
use anyhow::Context;
use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};
use std::{fs::File, num::NonZeroUsize, path::PathBuf, time::UNIX_EPOCH};

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  afdg backup create backups/
  afdg backup create s3://bucket/grid --key-file backup.key
  afdg backup prune s3://bucket/grid --key-file backup.key --keep 30

For S3, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION. For other
stores with the same API, set AWS_ENDPOINT too. 'afdg restore' restores a
backup.")]
pub struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Subcommand, Debug)]
enum BackupCommand {
    /// Back up the whole grid as of one moment, while calls continue
    Create {
        #[command(flatten)]
        location: LocationArgs,
        /// Store all data again, not only what has changed
        #[arg(long)]
        full: bool,
        /// Leave out regions that are lost. The backup is then partial
        #[arg(long, value_name = "REGION", value_delimiter = ',')]
        without_region: Vec<u64>,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// List backups, oldest first
    #[command(after_help = "SIZE is what a restore reads. ADDED is the part that no earlier backup had.")]
    List {
        #[command(flatten)]
        location: LocationArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Read backups completely and check them; needs no grid
    Verify {
        #[command(flatten)]
        location: LocationArgs,
        /// Id of the backup [default: the newest]
        #[arg(long, value_name = "ID")]
        backup: Option<String>,
        /// Verify all backups
        #[arg(long, conflicts_with = "backup")]
        all: bool,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Delete backups, and the data that no other backup needs
    Prune(PruneArgs),
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("which").required(true).args(["keep", "backup"])))]
struct PruneArgs {
    #[command(flatten)]
    location: LocationArgs,
    /// Keep this number of the newest whole backups of each cluster, and as many partial ones
    #[arg(long, value_name = "NUMBER")]
    keep: Option<NonZeroUsize>,
    /// Delete this backup; can be repeated
    #[arg(long, value_name = "ID")]
    backup: Vec<String>,
    /// Only show what would be deleted
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
pub(super) struct LocationArgs {
    /// A folder, or s3://BUCKET/PREFIX
    #[arg(env = environment::BACKUPS)]
    location: String,
    #[command(flatten)]
    key: KeyArgs,
}

impl LocationArgs {
    pub fn open(&self) -> anyhow::Result<Repository> {
        Ok(Repository::open(&self.location, self.key.read()?)?)
    }
}

#[derive(Args, Debug)]
pub(super) struct KeyArgs {
    /// File with the key that encrypts the backups; 'openssl rand -hex 32' prints a new one
    #[arg(long, env = environment::BACKUP_KEY_FILE, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

impl KeyArgs {
    pub fn read(&self) -> anyhow::Result<Option<Key>> {
        let Some(file) = &self.key_file else { return Ok(None) };
        let text = File::open(file)
            .and_then(read_text)
            .or_else(|error| usage(format!("can't read {}: {error}", file.display())))?;
        text.parse().map(Some).with_context(|| format!("{} contains no key", file.display()))
    }
}

pub async fn run(args: BackupArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        BackupCommand::Create { location, full, without_region, endpoint, output: format } => {
            let key = location.key.read()?;
            let grid = Client::connect(&endpoint).await?.for_backups();
            let repository = Repository::open_or_create(&location.location, key)?;
            let created = afdg_backup::create_without(&grid, &repository, full, &without_region).await;
            let manifest = created.context("can't create a backup")?;
            warn_if_partial(&manifest);
            match format.output {
                Format::Json => output.json(&as_json(&manifest))?,
                Format::Table => output.table(&table(&[(manifest.id.clone(), Some(manifest))]))?,
            }
        }
        BackupCommand::List { location, output: format } => {
            let manifests = location.open()?.manifests().await?;
            let json = |(id, manifest): &Entry| {
                manifest.as_ref().map_or(json!({"id": id, "damaged": true}), as_json)
            };
            Listing::array(&table, &json).print(manifests, format.output, output)?;
        }
        BackupCommand::Verify { location, backup, all, output: format } => {
            let repository = location.open()?;
            let selected = select(&repository, backup).await?;
            let ids = if all { repository.ids().await? } else { vec![selected] };
            return verify(&repository, ids, format.output, output).await;
        }
        BackupCommand::Prune(args) => prune(args, output).await?,
    }
    Ok(process::EXIT_OK)
}

pub(super) fn warn_if_partial(manifest: &Manifest) {
    if manifest.is_partial() {
        tell(format_args!(
            "warning: the backup is partial. It lacks the agents, messages, records and groups of region {} (slots {}). \
             Transactions with these agents are split",
            ids(&manifest.missing_regions()),
            manifest.missing_slots()
        ));
    }
}

/// Returns the given id if the backup exists. Without one, returns the id of the newest backup.
pub(super) async fn select(repository: &Repository, given: Option<String>) -> anyhow::Result<String> {
    let mut ids = repository.ids().await?;
    match given {
        Some(id) if !ids.contains(&id) => {
            usage(format!("there is no backup {id}; 'afdg backup list' shows all"))
        }
        Some(id) => Ok(id),
        None => ids.pop().map_or_else(|| usage("there are no backups at this location"), Ok),
    }
}

/// Returns the manifest that [`select`] chooses. Requires an id if the location has backups of several clusters: the
/// newest one may be of the empty cluster that is about to be restored.
pub(super) async fn load(repository: &Repository, given: Option<String>) -> anyhow::Result<Manifest> {
    let others = if given.is_none() { repository.manifests().await? } else { Vec::new() };
    let manifest = repository.manifest(&select(repository, given).await?).await?;
    if others
        .iter()
        .flat_map(|(_, other)| other)
        .any(|other| other.snapshot.cluster_id != manifest.snapshot.cluster_id)
    {
        return usage(
            "there are backups of several clusters; choose one from 'afdg backup list' with --backup",
        );
    }
    Ok(manifest)
}

async fn verify(
    repository: &Repository,
    selected: Vec<String>,
    format: Format,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let mut code = process::EXIT_OK;
    let mut results = Vec::new();
    for id in selected {
        let mut missing = Vec::new();
        let check = async {
            let manifest = repository.manifest(&id).await?;
            missing = manifest.missing_regions();
            afdg_backup::verify(repository, &manifest).await
        };
        let damage = match check.await {
            Ok(()) => None,
            Err(damage @ Error::Damaged { .. }) => {
                code = process::EXIT_FAILED;
                Some(damage.to_string())
            }
            Err(error) => return Err(error.into()),
        };
        match format {
            Format::Json => results.push(json!({"id": id, "damage": damage, "missing_regions": missing})),
            Format::Table if damage.is_none() && !missing.is_empty() => {
                output.prose(format_args!("{id}: intact, but lacks region {}", ids(&missing)))?
            }
            Format::Table => output.line(format_args!("{id}: {}", damage.as_deref().unwrap_or("intact")))?,
        }
    }
    if format == Format::Json {
        output.json(&results)?;
    }
    Ok(code)
}

async fn prune(args: PruneArgs, output: &mut Output) -> anyhow::Result<()> {
    let retention =
        args.keep.map_or(Retention::Delete(args.backup), |count| Retention::KeepNewest(count.get()));
    let now_ms = UNIX_EPOCH.elapsed()?.as_millis() as u64;
    let pruned = afdg_backup::prune(&args.location.open()?, &retention, args.dry_run, now_ms).await?;
    if args.output.output == Format::Json {
        return Ok(output
            .json(&json!({"deleted": pruned.backups, "bytes": pruned.bytes, "dry_run": args.dry_run}))?);
    }
    let (deleted, freed) = if args.dry_run { ("Would delete", "Would free") } else { ("Deleted", "Freed") };
    pruned.backups.iter().try_for_each(|id| output.line(format_args!("{deleted} {id}")))?;
    Ok(output.line(format_args!("{freed} {}", bytes(pruned.bytes)))?)
}

/// The id of a backup, and its manifest unless that is damaged.
type Entry = (String, Option<Manifest>);

fn table(backups: &[Entry]) -> Table {
    let figure = |text: fn(&Manifest) -> String| {
        move |(_, manifest): &Entry| manifest.as_ref().map(text).unwrap_or_default()
    };
    let cluster = |manifest: &Manifest| format!("{:.8}", manifest.snapshot.cluster_id);
    Table::of(backups)
        .column("BACKUP", |(id, _)| id)
        .column("CLUSTER?", |(_, manifest)| manifest.as_ref().map_or("damaged".to_owned(), cluster))
        .column("#ROWS", figure(|manifest| grouped(manifest.rows())))
        .column("#SIZE", figure(|manifest| bytes(manifest.bytes())))
        .column("#ADDED", figure(|manifest| bytes(manifest.added_bytes())))
        .build()
}

fn as_json(manifest: &Manifest) -> Value {
    let missing_slots: Vec<_> =
        manifest.missing_slots().ranges().iter().map(|range| SlotSet::from(*range).to_string()).collect();
    json!({
        "id": manifest.id,
        "time": utc(manifest.snapshot.time_ms),
        "cluster": manifest.snapshot.cluster_id,
        "format_version": manifest.snapshot.format_version,
        "rows": manifest.rows(),
        "bytes": manifest.bytes(),
        "added_bytes": manifest.added_bytes(),
        "paused_ms": manifest.snapshot.paused_ms,
        "missing_regions": manifest.missing_regions(),
        "missing_slots": missing_slots,
    })
}
