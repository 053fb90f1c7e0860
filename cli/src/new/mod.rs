//! `afdg new`: creates a project for an author's own agents, from the files in `cli/template`.

mod folder;
mod installation;
mod name;
mod source;
mod template;

use crate::output::Output;
use afdg_runtime::process;
use clap::Args;
use name::Name;
use source::SourceArgs;
use std::path::PathBuf;

#[derive(Args, Debug)]
#[command(after_help = "The project contains an agent with its .proto and tests, a Python client, a
Dockerfile and values for the Helm chart. `cargo run` in it starts a grid.

Examples:
  afdg new shop
  afdg new . --name shop                # in the current folder
  afdg new shop --git URL --rev v0.1.0  # builds on other machines too")]
pub struct NewArgs {
    /// Folder for the project; must be new or empty
    #[arg(value_name = "NAME")]
    folder: PathBuf,
    /// Name of the project [default: the folder's name]
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    source: SourceArgs,
}

pub fn run(args: NewArgs, output: &mut Output) -> anyhow::Result<u8> {
    let name = args.name.map_or_else(|| Name::of_folder(&args.folder), Name::new)?;
    let source = args.source.resolve()?;
    folder::create(&args.folder, &template::render(&name, &source))?;
    output.line(format_args!(
        "Created {name}, with the agent type {}.Cart.\n\
         It uses AFDG from {source}\n\n\
         \x20 cd {}\n\
         \x20 cargo test    # the handlers, in memory\n\
         \x20 cargo run     # a grid and its console; the first build takes a few minutes\n\n\
         README.md has the next steps.",
        name.package(),
        shell_word(&args.folder.to_string_lossy()),
    ))?;
    Ok(process::EXIT_OK)
}

/// Quotes a text for a POSIX shell, if it needs that.
fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "/._-:@".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
