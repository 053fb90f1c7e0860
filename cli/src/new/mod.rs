//! `afdg new`: creates a project for an author's own agents, from the files in `cli/template*`.

mod folder;
mod installation;
mod language;
mod name;
mod packages;
mod source;
mod template;

use crate::output::Output;
use afdg_runtime::process;
use clap::{ArgGroup, Args};
use language::Language;
use name::Name;
use packages::Packages;
use source::SourceArgs;
use std::path::PathBuf;

const RUST_COMMANDS: &[&str] = &[
    "cargo test    # the handlers, in memory",
    "cargo run     # a grid and its console; the first build takes a few minutes",
];

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("language").conflicts_with_all(["path", "git", "rev"]))]
#[command(after_help = "The project contains an agent with its .proto and tests, a Dockerfile, a Compose
file and values for the Helm chart. It is in Rust unless you choose another
language.

Examples:
  afdg new shop
  afdg new . --name shop                # in the current folder
  afdg new shop --git URL --rev v0.2.0  # builds on other machines too
  afdg new --python shop
  afdg new --typescript shop --packages ~/Downloads")]
pub struct NewArgs {
    /// Folder for the project; must be new or empty
    #[arg(value_name = "NAME")]
    folder: PathBuf,
    /// Name of the project [default: the folder's name]
    #[arg(long)]
    name: Option<String>,
    /// Write the agent in Python
    #[arg(long, group = "language")]
    python: bool,
    /// Write the agent in TypeScript
    #[arg(long, group = "language")]
    typescript: bool,
    /// Folder with AFDG's wheels or npm archives [default: the one from which this program was installed, or the
    /// current one]
    #[arg(long, value_name = "DIR", requires = "language")]
    packages: Option<PathBuf>,
    #[command(flatten)]
    source: SourceArgs,
}

pub fn run(args: NewArgs, output: &mut Output) -> anyhow::Result<u8> {
    let language =
        args.python.then_some(Language::Python).or(args.typescript.then_some(Language::TypeScript));
    let name = match args.name {
        Some(text) => Name::new(text, language)?,
        None => Name::of_folder(&args.folder, language)?,
    };
    let (origin, commands) = if let Some(language) = language {
        let packages = Packages::find(language, args.packages)?;
        folder::create(&args.folder, &language.render(&name, &packages)?)?;
        let origin = format!("copies of the packages in {}", packages.folder().display());
        (origin, language.first_commands())
    } else {
        let source = args.source.resolve()?;
        folder::create(&args.folder, &template::render(&name, &source))?;
        (source.to_string(), RUST_COMMANDS)
    };
    output.line(format_args!(
        "Created {name}, with the agent type {}.Cart.\n\
         It uses AFDG from {origin}\n\n\
         \x20 cd {}\n\
         \x20 {}\n\n\
         README.md has the next steps.",
        name.package(),
        shell_word(&args.folder.to_string_lossy()),
        commands.join("\n  "),
    ))?;
    Ok(process::EXIT_OK)
}

/// Quotes a text for a POSIX shell, if it needs that.
fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "/._-:@".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
