//! `afdg proto`: writes or checks the `.proto` files of agents in Python and TypeScript.

use crate::{
    failure::{Usage, usage},
    output::Output,
};
use afdg_runtime::process;
use afdg_worker::{WorkerError, WorkerOptions};
use afdg_worker_api::{Api, ApiError, Hello, ProtoFile, Protos, Strictness, generate};
use clap::Args;
use futures::future::try_join_all;
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
#[command(after_help = "\
Commit the .proto files: they record the numbers of the fields, and servers
don't start without them. Hand-written files are only checked. Name all files
that host a version of a type. `afdg dev FILE` also writes the .proto files.

Examples:
  afdg proto wallet.py
  afdg proto wallet.py shop.ts --proto api
  afdg proto wallet.py --check   # in CI; exits with 1 if a file is outdated")]
pub struct ProtoArgs {
    /// Python or TypeScript files with agents
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Folder of the .proto files [default: 'proto' beside the first file]
    #[arg(long, value_name = "DIR")]
    proto: Option<PathBuf>,
    /// Write nothing, and fail if a .proto file would change
    #[arg(long)]
    check: bool,
}

pub async fn run(args: ProtoArgs, output: &mut Output) -> anyhow::Result<u8> {
    let folder = args.proto.unwrap_or_else(|| WorkerOptions::new(args.files.clone()).proto);
    let hellos = try_join_all(args.files.iter().map(|file| describe(file))).await?;
    let mut files = match args.check {
        true => outdated(hellos, &folder)?,
        false => changed_files(hellos, &folder).map_err(|error| Usage(error.to_string()))?,
    };
    if !args.check {
        generate::write(&folder, &files)?;
        // An upgrade of `afdg` outdates this copy without changing the API, so `--check` ignores it.
        let options = Vec::from_iter(generate::outdated_options(&folder)?);
        generate::write(&folder, &options)?;
        files.extend(options);
    }
    if files.is_empty() {
        output.line(format_args!("The .proto files in {} fit the code.", folder.display()))?;
        return Ok(process::EXIT_OK);
    }
    for file in &files {
        let verb = if args.check { "Outdated:" } else { "Wrote" };
        output.line(format_args!("{verb} {}", folder.join(&file.name).display()))?;
    }
    if args.check {
        output.prose("Run this command without --check, and commit the files.")?;
        return Ok(process::EXIT_FAILED);
    }
    Ok(process::EXIT_OK)
}

async fn describe(file: &Path) -> anyhow::Result<Hello> {
    if file.extension().is_some_and(|extension| extension == "proto") {
        return usage(format!(
            "{} is a .proto file; name the Python or TypeScript file, or use `afdg generate` for declarations",
            file.display()
        ));
    }
    with_agents(file, afdg_worker::describe(file).await)
}

/// Returns the description of a file, if it has loaded and has agents.
pub fn with_agents(file: &Path, described: Result<Hello, WorkerError>) -> anyhow::Result<Hello> {
    let hello = described.map_err(|error| Usage(error.to_string()))?;
    if !hello.types.iter().any(|shape| shape.hosted) {
        return usage(format!("{} has no agents; name the file that you pass to `afdg dev`", file.display()));
    }
    Ok(hello)
}

/// Returns the files whose API does not fit the code.
pub fn outdated(hellos: Vec<Hello>, folder: &Path) -> anyhow::Result<Vec<ProtoFile>> {
    let files = changed_files(hellos, folder).map_err(|error| Usage(error.to_string()))?;
    Ok(if generate::only_declare_marks(&files, folder)? { Vec::new() } else { files })
}

/// Returns the files to write, if a server would accept the code with them.
fn changed_files(hellos: Vec<Hello>, folder: &Path) -> Result<Vec<ProtoFile>, ApiError> {
    let files = generate::generate(&Vec::from_iter(&hellos), folder)?;
    let protos = Protos::load_with(folder, &files)?;
    let errors = hellos.into_iter().filter_map(|hello| Api::bind(hello, &protos, Strictness::Server).err());
    ApiError::check(errors.flat_map(|error| error.findings().to_vec()))?;
    Ok(files)
}
