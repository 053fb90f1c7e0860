//! `afdg deploy` and `afdg app`: code that is stored in the grid.

mod activation;
mod change;
pub mod deploy;
mod key;
mod logs;
mod show;

pub use show::fetch;

use crate::{
    admin::waiting::Waiting,
    arguments::ListArgs,
    client::{Client, Purpose, response_of},
    output::Output,
};
use clap::{Args, Subcommand};
use std::time::Duration;
use tonic::{Request, Response, Status};

/// Timeout of one request. A check may start a worker, and read a sample of the data.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
#[command(after_help = "An app is a set of agent types in Python or TypeScript. Each 'afdg deploy' makes
a numbered release of it, which the region nodes run without a restart.")]
pub struct AppArgs {
    #[command(subcommand)]
    command: AppCommand,
}

#[derive(Subcommand, Debug)]
enum AppCommand {
    /// Create the key that signs an app's releases
    Key(key::KeyArgs),
    /// List the apps with their current releases
    #[command(after_help = "With -o json, prints one JSON object per line.")]
    List(ListArgs),
    /// Show an app's releases, and their states on the nodes
    Releases(show::ReleasesArgs),
    /// Show what an app's code has logged and printed
    Logs(logs::LogsArgs),
    /// Make a kept release current again
    Rollback(change::RollbackArgs),
    /// Delete a release; its messages continue with the current one
    Retire(change::RetireArgs),
    /// Delete all releases of an app, and keep its data
    Remove(change::RemoveArgs),
    /// Check that this machine or image can run all kept releases
    Check(show::CheckArgs),
}

pub async fn run(args: AppArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        AppCommand::Key(args) => key::create(&args, output),
        AppCommand::List(args) => show::list(args, output).await,
        AppCommand::Releases(args) => show::releases(args, output).await,
        AppCommand::Logs(args) => logs::run(args, output).await,
        AppCommand::Rollback(args) => change::rollback(args, output).await,
        AppCommand::Retire(args) => change::retire(args, output).await,
        AppCommand::Remove(args) => change::remove(args, output).await,
        AppCommand::Check(args) => show::check(args, output).await,
    }
}

/// Checks the name of an app on the command line.
fn app_name(text: &str) -> Result<String, String> {
    afdg_types::apps::check_app_name(text).map(|()| text.to_owned()).map_err(|error| error.message)
}

/// Makes one attempt of a request.
async fn ask<M, T>(
    client: &Client,
    action: &str,
    purpose: Purpose,
    message: M,
    send: impl AsyncFnOnce(Request<M>) -> Result<Response<T>, Status>,
) -> anyhow::Result<T> {
    let mut request = Request::new(message);
    request.set_timeout(REQUEST_TIMEOUT);
    response_of(send(request).await, purpose, client, action)
}

/// Repeats a request that can be repeated, while its errors are temporary.
async fn insist<M: Clone, T>(
    client: &Client,
    action: &str,
    waiting: &mut Waiting,
    message: &M,
    send: impl AsyncFn(Request<M>) -> Result<Response<T>, Status>,
) -> anyhow::Result<T> {
    loop {
        let answer = ask(client, action, Purpose::Read, message.clone(), &send).await;
        if let Some(response) = waiting.tolerate(answer).await? {
            return Ok(response);
        }
    }
}
