//! `afdg completion`: completion of command lines in shells.
//!
//! A shell's script writes the line up to the cursor to standard input, since it may contain a token. The command
//! prints one candidate per line, or an empty line if the shell should complete a file name.
//!
//! `clap_complete` is not used: in bash, it splits addresses at colons and inserts candidates without quoting. Clients
//! choose the keys of agents, so an unquoted key could run a command in an operator's shell.

mod names;
mod position;
mod words;

use crate::output::{Output, plain};
use afdg_runtime::process;
use clap::{Args, Command, ValueEnum};
use position::Position;
use std::collections::BTreeSet;
use words::Words;

#[derive(Args, Debug)]
#[command(after_help = r#"Add a line to your shell's start-up file:
  ~/.bashrc                    eval "$(afdg completion bash)"
  ~/.zshrc, after compinit     eval "$(afdg completion zsh)"
  ~/.config/fish/config.fish   afdg completion fish | source

Tab then completes commands, flags, contexts and settings, and the grid's
agent types, agents, methods, messages, topics, groups, nodes and regions."#)]
pub struct CompletionArgs {
    /// Shell for which the script is printed
    shell: Shell,
    /// Print candidates instead of the script. Bash replaces only this end of the line with them
    #[arg(long, hide = true, value_name = "TEXT")]
    replacing: Option<String>,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

pub async fn run(args: CompletionArgs, mut root: Command, output: &mut Output) -> anyhow::Result<u8> {
    let Some(replaced) = args.replacing else {
        output.line(match args.shell {
            Shell::Bash => include_str!("afdg.bash"),
            Shell::Zsh => include_str!("afdg.zsh"),
            Shell::Fish => include_str!("afdg.fish"),
        })?;
        return Ok(process::EXIT_OK);
    };
    let line = std::io::read_to_string(std::io::stdin())?;
    let words = Words::of(&line);
    root.build();
    let position = Position::of(&root, &words);
    if position.wants_file() {
        output.line("")?;
    }
    let kept = Words::of(line.strip_suffix(&replaced).unwrap_or(&line));
    let candidates: BTreeSet<_> =
        position.fixed_words().into_iter().chain(names::at(&position).await).collect();
    for candidate in
        candidates.iter().filter(|name| name.starts_with(position.typed) && plain(name) == **name)
    {
        let word = format!("{}{candidate}", position.flag_prefix);
        let inserted = match args.shell {
            Shell::Bash => kept.continuation(&word),
            Shell::Zsh | Shell::Fish => Some(word),
        };
        if let Some(inserted) = inserted.filter(|inserted| !inserted.is_empty()) {
            output.line(inserted)?;
        }
    }
    Ok(process::EXIT_OK)
}
