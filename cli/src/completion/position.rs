//! Finds the command and the argument at the cursor.

use super::words::Words;
use clap::{Arg, ArgAction, Command, ValueHint};

pub struct Position<'a> {
    command: &'a Command,
    /// The name of the first command after `afdg`.
    group: Option<&'a str>,
    /// The argument whose value is being typed.
    argument: Option<&'a Arg>,
    /// The values before the cursor.
    given: Vec<(&'a Arg, &'a str)>,
    /// The start of a word such as `--type=bank`, including the `=`.
    pub flag_prefix: &'a str,
    /// The rest of the word.
    pub typed: &'a str,
}

impl<'a> Position<'a> {
    pub fn of(root: &'a Command, words: &'a Words) -> Self {
        let mut position = Self {
            command: root,
            group: None,
            argument: None,
            given: Vec::new(),
            flag_prefix: "",
            typed: "",
        };
        for word in words.finished.iter().skip(1) {
            position.enter(word);
            if let Some(command) = position.command.find_subcommand(word) {
                position.command = command;
                position.group.get_or_insert(command.get_name());
            } else if let Some(argument) = position.argument.take() {
                position.given.push((argument, position.typed));
            } else {
                position.argument = position.flag_with_value(word);
            }
        }
        position.enter(&words.last);
        position
    }

    /// Returns the name of the expected value as the help shows it, such as `NODE`.
    pub fn value_name(&self) -> Option<&str> {
        self.argument.and_then(value_name)
    }

    /// Returns the name of the first command, such as `agent` in `afdg agent list`.
    pub fn group(&self) -> Option<&str> {
        self.group
    }

    /// Returns the value of an earlier flag.
    pub fn flag(&self, long: &str) -> Option<String> {
        let given = self.given.iter().find(|(argument, _)| argument.get_long() == Some(long));
        given.map(|(_, value)| (*value).to_owned())
    }

    /// Returns the agent type that an earlier argument names.
    pub fn agent_type(&self) -> Option<&str> {
        let has_type = |name: &str| name.starts_with("TYPE") || name.starts_with("AGENT");
        self.given
            .iter()
            .find(|(argument, _)| value_name(argument).is_some_and(has_type))?
            .1
            .split('/')
            .next()
    }

    pub fn wants_file(&self) -> bool {
        self.argument.is_some_and(|argument| argument.get_value_hint() == ValueHint::AnyPath)
            || matches!(self.value_name(), Some("FILE" | "LOCATION"))
    }

    /// Returns the commands, flags or enumerated values that may stand here.
    pub fn fixed_words(&self) -> Vec<String> {
        if let Some(argument) = self.argument {
            return argument.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect();
        }
        if self.command.has_subcommands() && !self.typed.starts_with('-') {
            let commands = self.command.get_subcommands().filter(|command| !command.is_hide_set());
            return commands.map(|command| command.get_name().to_owned()).collect();
        }
        let flags = self.command.get_arguments().filter(|flag| !flag.is_hide_set());
        flags.filter_map(|flag| Some(format!("--{}", flag.get_long()?))).collect()
    }

    /// Moves to the next word.
    fn enter(&mut self, word: &'a str) {
        (self.flag_prefix, self.typed) = ("", word);
        if self.argument.is_some() {
            return;
        }
        if !word.starts_with('-') {
            let is_given =
                |argument: &Arg| self.given.iter().any(|(given, _)| given.get_id() == argument.get_id());
            let is_open =
                |argument: &&Arg| !is_given(argument) || matches!(argument.get_action(), ArgAction::Append);
            self.argument = self.command.get_positionals().find(is_open);
        } else if let Some((flag, _)) = word.split_once('=') {
            self.argument = self.flag_with_value(flag);
            (self.flag_prefix, self.typed) = word.split_at(flag.len() + 1);
        }
    }

    fn flag_with_value(&self, word: &str) -> Option<&'a Arg> {
        self.command.get_opts().find(|flag| {
            flag.get_long().is_some_and(|long| word == format!("--{long}"))
                || flag.get_short().is_some_and(|short| word == format!("-{short}"))
        })
    }
}

fn value_name(argument: &Arg) -> Option<&str> {
    Some(argument.get_value_names()?.first()?.as_str())
}
