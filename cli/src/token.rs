//! `afdg token`: creates static tokens for clients.

use crate::{failure::usage, output::Output};
use afdg_runtime::process;
use clap::Args;
use data_encoding::HEXLOWER;

/// Length of a token in bytes, before it is written in hexadecimal form.
const TOKEN_BYTES: usize = 32;

#[derive(Args, Debug)]
#[command(after_help = "Prints a token, and the line for the extensions' file of tokens (setting
'tokens'). The line contains only a hash, so the token can't be shown again.

Examples:
  afdg token report
  afdg token admin --env >> .env

Clients send the token in the metadata 'authorization: Bearer TOKEN'. Commands
read it from AFDG_TOKEN. To replace a token, add a second line with the same
name, give the new token to the clients, and remove the first line.")]
pub struct TokenArgs {
    /// Name of the client. Access rules know it as token:NAME
    name: String,
    /// Print both as the variables AFDG_TOKEN and TOKEN_LINE, for a project's Compose file
    #[arg(long)]
    env: bool,
}

pub fn run(args: &TokenArgs, output: &mut Output) -> anyhow::Result<u8> {
    let name = &args.name;
    if name.is_empty()
        || name.chars().any(|letter| letter.is_whitespace() || letter.is_control())
        || name.starts_with('#')
    {
        return usage("a name has at least one character, no spaces, and no '#' at its start");
    }
    let bytes: [u8; TOKEN_BYTES] = rand::random();
    let token = HEXLOWER.encode(&bytes);
    let line = afdg_extension::token_line(name, &token);
    if args.env {
        if name.contains('\'') {
            return usage("with --env, a name can't contain a single quote");
        }
        output.line(format_args!("AFDG_TOKEN={token}\nTOKEN_LINE='{line}'"))?;
    } else {
        output.line(format_args!("Give this token to the client:\n{token}\n"))?;
        output.line(format_args!("Add this line to the file of tokens:\n{line}"))?;
    }
    Ok(process::EXIT_OK)
}
