//! The width and the colours of an output stream.

use crate::environment;
use clap::builder::styling::{AnsiColor, Style};
use std::{io::IsTerminal, os::fd::AsFd};

/// The meaning of a colour. The text alone must convey the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    Plain,
    Heading,
    Faint,
    Good,
    Warning,
    Bad,
}

impl Tone {
    pub fn bad_if(is_bad: bool) -> Self {
        if is_bad { Self::Bad } else { Self::Plain }
    }
}

/// The abilities of an output stream. The default is that of a pipe: unlimited width and no colours.
#[derive(Clone, Copy, Debug, Default)]
pub struct Terminal {
    pub width: Option<usize>,
    pub has_colour: bool,
}

impl Terminal {
    pub fn of(stream: impl AsFd) -> Self {
        if !stream.as_fd().is_terminal() {
            return Self::default();
        }
        // Some terminals of containers report a width of 0.
        let width = rustix::termios::tcgetwinsize(stream).ok().map(|size| usize::from(size.ws_col));
        let is_dumb = environment::read(environment::TERM).is_some_and(|name| name == "dumb");
        let has_colour = !is_dumb && environment::read(environment::NO_COLOR).is_none();
        Self { width: width.filter(|width| *width > 0), has_colour }
    }

    pub fn paint(self, text: &str, tone: Tone) -> String {
        let style = match tone {
            _ if !self.has_colour || text.is_empty() => Style::new(),
            Tone::Plain => Style::new(),
            Tone::Heading => Style::new().bold(),
            Tone::Faint => Style::new().dimmed(),
            Tone::Good => AnsiColor::Green.on_default(),
            Tone::Warning => AnsiColor::Yellow.on_default(),
            Tone::Bad => AnsiColor::Red.on_default().bold(),
        };
        format!("{style}{text}{style:#}")
    }
}
