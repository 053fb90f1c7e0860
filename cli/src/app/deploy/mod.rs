//! `afdg deploy`: builds a release from a project, signs it, and uploads it.
//!
//! | module | job |
//! | --- | --- |
//! | `project` | reads `afdg.toml`, and checks the code on this machine |
//! | `source` | selects the project's files |
//! | `dependencies`, `python`, `npm` | install the packages for the nodes' platform |

mod dependencies;
mod npm;
mod project;
mod python;
mod source;

use super::{
    activation::{self, ActivationArgs},
    insist, key, show,
};
use crate::{
    admin::waiting::Waiting,
    client::Client,
    failure::{Usage, tell},
    output::{Output, bytes, counted},
};
use afdg_proto::pb::admin::{
    GetPlatformRequest, OpenDeploymentRequest, OpenDeploymentResponse, UploadPieceRequest,
};
use afdg_releases::{Archive, Dependencies, Manifest, Platform, SigningKey};
use afdg_types::apps::PIECE_BYTES;
use bytes::Bytes;
use clap::Args;
use dependencies::Plan;
use futures::{StreamExt, stream};
use project::Project;
use std::{collections::BTreeMap, path::PathBuf, time::Duration};

/// The pieces of one layer are stored one after another, so more would only wait.
const PIECES_IN_FLIGHT: usize = 3;

#[derive(Args, Debug)]
#[command(
    mut_arg("reason", |reason| reason.required(false).default_value("deployment")),
    after_help = "Checks the project that has afdg.toml, installs the packages of its lock file for
the nodes, and uploads both. Each node starts the code, and one of them checks it
against the stored data. Only then does it get messages. No node restarts.
Deploying equal content changes nothing, so an interrupted command can be
repeated.

Examples:
  afdg app key shop --out shop.key    # once; the nodes need the printed line
  afdg deploy --key shop.key --reason 'new prices'
  afdg deploy --key shop.key --dry-run"
)]
pub struct DeployArgs {
    /// Folder with afdg.toml
    #[arg(value_name = "DIR", default_value = ".")]
    folder: PathBuf,
    /// File with the key that signs the release; see 'afdg app key'
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Upload this site-packages or node_modules instead of installing the lock file
    #[arg(long, value_name = "DIR")]
    dependencies: Option<PathBuf>,
    /// Take over agent types that the nodes' own program hosts
    #[arg(long)]
    adopt: bool,
    #[command(flatten)]
    activation: ActivationArgs,
}

pub async fn run(args: DeployArgs, output: &mut Output) -> anyhow::Result<u8> {
    let DeployArgs { folder, key, dependencies, adopt, activation: args } = args;
    let (actor, reason) = args.change.clone().checked()?;
    let project = Project::read(&folder)?;
    let key = key::read(&key)?;
    let app = project.settings.app.clone();
    let client = Client::connect(&args.endpoint).await?;
    let files = source::select(&project, &key, dependencies.as_deref())?;
    let (source, content) = afdg_releases::pack(&files).map_err(Usage)?;
    let (types, platform) = tokio::try_join!(project.check(), platform(&client, &app, args.timeout))?;
    tell(format_args!(
        "source: {} with {}, {}",
        counted(files.len() as u64, "file"),
        counted(types.len() as u64, "agent type"),
        bytes(source.bytes)
    ));

    let plan = Plan::of(&project, dependencies, platform).await?;
    let mut layers = BTreeMap::from([(source.digest.to_vec(), Bytes::from(content))]);
    let mut kept = if args.force { None } else { kept_dependencies(&client, &app, &key, &plan).await? };
    let mut request = OpenDeploymentRequest {
        app: app.clone(),
        adopt,
        force: args.force,
        dry_run: args.dry_run,
        actor,
        reason,
        ..Default::default()
    };
    let opened = loop {
        let dependencies = match kept.take() {
            Some(kept) => Some(kept),
            None => plan.build(&project, &key).await?.map(|(built, content)| {
                layers.insert(built.archive.digest.to_vec(), content.into());
                built
            }),
        };
        let manifest = Manifest::new(project.settings.clone(), types.clone(), source, dependencies)
            .encode()
            .map_err(Usage)?;
        (request.signature, request.manifest) = (key.sign(&manifest).into(), manifest.into());
        let send = async |request| client.apps().open_deployment(request).await;
        let opened =
            insist(&client, &format!("deploy {app}"), &mut Waiting::begin(args.timeout), &request, send)
                .await?;
        // Otherwise, the grid has lost the kept layer, or its release has just been retired.
        if opened.missing_layers.iter().all(|digest| layers.contains_key(&digest[..])) {
            break opened;
        }
    };
    upload(&client, &app, &opened, &layers, args.timeout).await?;
    activation::finish(&client, &app, &opened, &args, output).await
}

async fn platform(client: &Client, app: &str, timeout: Duration) -> anyhow::Result<Platform> {
    let request = GetPlatformRequest { app: app.to_owned() };
    let send = async |request| client.apps().get_platform(request).await;
    let found =
        insist(client, &format!("deploy {app}"), &mut Waiting::begin(timeout), &request, send).await?;
    let afdg_proto::pb::admin::Platform { system, processor, libc, libc_version, python, node } =
        found.platform.unwrap_or_default();
    Ok(Platform { system, processor, libc, libc_version, python, node })
}

/// Returns the dependencies of a kept release that has the same inputs. The grid could name any layer, so only a manifest
/// that this key has signed counts.
async fn kept_dependencies(
    client: &Client,
    app: &str,
    key: &SigningKey,
    plan: &Plan,
) -> anyhow::Result<Option<Dependencies>> {
    let Some(inputs) = plan.inputs() else { return Ok(None) };
    let Some(mut known) = show::fetch(client, app).await?.pop() else { return Ok(None) };
    // The layers of an open deployment can't be shared.
    let is_new = known
        .releases
        .last()
        .is_some_and(|last| last.number == known.deploying && last.number > known.current);
    known.releases.truncate(known.releases.len() - usize::from(is_new));
    known.releases.sort_by_key(|release| release.number == known.current);
    let signed =
        known.releases.iter().rev().filter(|release| key.has_signed(&release.manifest, &release.signature));
    let mut all = signed.filter_map(|release| Manifest::decode(&release.manifest).ok()?.dependencies);
    let found = all.find(|dependencies| dependencies.inputs == inputs);
    Ok(found.inspect(|Dependencies { archive: Archive { bytes: size, .. }, .. }| {
        tell(format_args!("dependencies: unchanged, {}", bytes(*size)))
    }))
}

async fn upload(
    client: &Client,
    app: &str,
    opened: &OpenDeploymentResponse,
    layers: &BTreeMap<Vec<u8>, Bytes>,
    timeout: Duration,
) -> anyhow::Result<()> {
    let missing = opened.missing_layers.iter().filter_map(|digest| Some((digest, layers.get(&digest[..])?)));
    let pieces = missing.flat_map(|(digest, content)| {
        (0..).zip(content.chunks(PIECE_BYTES)).map(|(index, data)| UploadPieceRequest {
            app: app.to_owned(),
            deployment: opened.deployment,
            layer: digest.clone(),
            index,
            data: content.slice_ref(data),
        })
    });
    let pieces: Vec<_> = pieces.collect();
    let total = pieces.iter().map(|piece| piece.data.len() as u64).sum::<u64>();
    let mut done = 0;
    let send = async |request| client.apps().upload_piece(request).await;
    let put = async |piece: UploadPieceRequest| {
        insist(client, "upload the code", &mut Waiting::begin(timeout), &piece, send).await?;
        anyhow::Ok(piece.data.len() as u64)
    };
    let mut uploads = stream::iter(pieces).map(put).buffered(PIECES_IN_FLIGHT);
    let mut waiting = Waiting::begin(timeout);
    while let Some(size) = uploads.next().await {
        done += size?;
        waiting.show(&format!("uploaded {} of {}", bytes(done), bytes(total)));
    }
    Ok(())
}
