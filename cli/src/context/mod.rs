//! `afdg context`: connection profiles.

mod file;
mod target;

pub use file::Contexts;
pub use target::{Source, Target};

use crate::{
    admin::listing::Listing,
    arguments::{EndpointArgs, Format, IdentityArgs, OutputArgs},
    client::transport_for,
    environment,
    failure::tell,
    output::{Output, Table},
};
use afdg_runtime::process;
use clap::{Args, Subcommand};
use file::Context;
use serde_json::json;
use std::{
    io::IsTerminal,
    path::{PathBuf, absolute},
};

const NAME_BYTES_MAX: usize = 64;

#[derive(Args, Debug)]
#[command(after_help = "A command uses the first of these:
  1. --endpoint or --context
  2. AFDG_ENDPOINT or AFDG_CONTEXT
  3. the current context
  4. http://127.0.0.1:7400

The certificates and the token of a context go only to its own address.
Contexts are stored in ~/.config/afdg/contexts.toml.

Examples:
  afdg context set prod --endpoint grid.example.com:7400 --tls certs/admin
  afdg status --context prod
  afdg context use prod")]
pub struct ContextArgs {
    #[command(subcommand)]
    command: ContextCommand,
}

#[derive(Subcommand, Debug)]
enum ContextCommand {
    /// List the contexts
    List(OutputArgs),
    /// Show which grid commands connect to, and why
    Show {
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Create a context, or replace all of its settings
    Set(SetArgs),
    /// Make a context the current one, in all terminals
    Use {
        /// Name of the context
        #[arg(required_unless_present = "none")]
        context: Option<String>,
        /// Use no context, so that commands reach the grid of 'afdg dev'
        #[arg(long, conflicts_with = "context")]
        none: bool,
    },
    /// Remove a context
    Remove {
        /// Name of the context
        context: String,
    },
}

#[derive(Args, Debug)]
struct SetArgs {
    /// Name of the context, such as prod
    #[arg(value_parser = name)]
    context: String,
    /// Address of the grid's gateway
    #[arg(long, value_name = "URL")]
    endpoint: String,
    /// Folder with certificates for TLS: ca.crt, and tls.crt and tls.key if you have a certificate
    #[arg(long, value_name = "FOLDER")]
    tls: Option<PathBuf>,
    /// File with the token that identifies you; each command reads it again
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

pub fn run(args: ContextArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        ContextCommand::List(format) => return list(&Contexts::load()?, format.output, output),
        ContextCommand::Show { endpoint, output: format } => {
            show(&Target::of(&endpoint)?, format.output, output)?
        }
        ContextCommand::Set(args) => set(args, output)?,
        ContextCommand::Use { context, none: _ } => select(context, output)?,
        ContextCommand::Remove { context } => {
            Contexts::update(|contexts| {
                contexts.named(&context)?;
                contexts.by_name.remove(&context);
                contexts.current.take_if(|current| *current == context);
                Ok(())
            })?;
            output.line(format_args!("context {context} removed"))?;
        }
    }
    Ok(process::EXIT_OK)
}

/// Warns a person who starts a development grid that commands will go to another one.
pub fn tell_current() {
    if std::io::stderr().is_terminal()
        && let Ok(Contexts { current: Some(name), .. }) = Contexts::load()
    {
        tell(format_args!("note: commands use the context {name} until 'afdg context use --none'"));
    }
}

fn set(args: SetArgs, output: &mut Output) -> anyhow::Result<()> {
    let SetArgs { context: name, endpoint, tls, token_file } = args;
    // Links stay unresolved, because tools renew certificates and tokens by changing links.
    let tls = tls.map(absolute).transpose()?;
    let token_file = token_file.map(absolute).transpose()?;
    let token = token_file.as_deref().map(target::read_token).transpose()?;
    transport_for(&endpoint, &IdentityArgs { tls: tls.clone(), token })?;
    Contexts::update(|contexts| {
        contexts.by_name.insert(name.clone(), Context { endpoint, tls, token_file });
        Ok(())
    })?;
    Ok(output
        .prose(format_args!("context {name} saved; select it with --context or 'afdg context use {name}'"))?)
}

fn select(name: Option<String>, output: &mut Output) -> anyhow::Result<()> {
    Contexts::update(|contexts| {
        name.as_deref().map(|name| contexts.named(name)).transpose()?;
        contexts.current.clone_from(&name);
        Ok(())
    })?;
    output
        .line(name.map_or("no context is current".to_owned(), |name| format!("context {name} is current")))?;
    for variable in [environment::ENDPOINT, environment::CONTEXT] {
        if environment::read(variable).is_some() {
            tell(format_args!("{variable} takes precedence in this shell until you unset it"));
        }
    }
    Ok(())
}

fn list(contexts: &Contexts, format: Format, output: &mut Output) -> anyhow::Result<u8> {
    let is_current = |name: &String| contexts.current.as_ref() == Some(name);
    let table = |named: &[(&String, &Context)]| {
        Table::of(named)
            .column("NAME", |(name, _)| name)
            .column("CURRENT", |(name, _)| if is_current(name) { "yes" } else { "" })
            .column("ENDPOINT", |(_, context)| &context.endpoint)
            .column("TLS?", |(_, context)| shown(&context.tls))
            .column("TOKEN FILE?", |(_, context)| shown(&context.token_file))
            .build()
    };
    let json = |(name, Context { endpoint, tls, token_file }): &(&String, &Context)| json!({"name": name, "current": is_current(name), "endpoint": endpoint, "tls": tls, "token_file": token_file});
    let listing =
        Listing::array(&table, &json).when_empty("there are no contexts; see 'afdg context --help'");
    listing.print(Vec::from_iter(&contexts.by_name), format, output)
}

fn show(target: &Target, format: Format, output: &mut Output) -> std::io::Result<()> {
    let Target { endpoint, identity: IdentityArgs { tls, token }, source } = target;
    if format == Format::Json {
        return output.json(&json!({
            "endpoint": endpoint, "source": source.to_string(), "has_token": token.is_some(),
            "tls": tls.as_ref().map(|folder| folder.to_string_lossy()),
        }));
    }
    let mut fields = Table::fields();
    fields.field("endpoint", endpoint).field("source", source).field("tls", shown(tls));
    output.table(fields.field("token", if token.is_some() { "(hidden)" } else { "-" }))
}

fn shown(path: &Option<PathBuf>) -> String {
    path.as_ref().map_or("-".to_owned(), |path| path.display().to_string())
}

fn name(text: &str) -> Result<String, String> {
    let is_word = text.starts_with(char::is_alphanumeric)
        && text.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
    match is_word && text.len() <= NAME_BYTES_MAX {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "expected up to {NAME_BYTES_MAX} bytes of letters, digits, '-', '_' and '.', such as prod-eu"
        )),
    }
}
