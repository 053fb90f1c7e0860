//! Output of commands: lines, tables and JSON on standard output.
//!
//! Control characters are escaped in all output, because much of it comes from clients and agents. Only
//! [`Output::data`] leaves them in files and pipes.
//!
//! If the reader closes the pipe, as in `afdg agent list | head`, further output is discarded without an
//! error. Commands with much output check [`Output::is_closed`] and stop.

mod numbers;
mod table;
mod terminal;
mod text;

pub use numbers::{bytes, counted, entries, grouped, ids, or_dash, utc};
pub use table::Table;
pub use terminal::{Terminal, Tone};
pub use text::{PlainWriter, plain, plain_lines, prose};

use serde::Serialize;
use std::{
    fmt,
    io::{self, IsTerminal},
};

pub struct Output {
    out: Box<dyn io::Write + Send>,
    closed: bool,
    terminal: Terminal,
    is_terminal: bool,
}

impl Output {
    pub fn stdout() -> Self {
        let is_terminal = io::stdout().is_terminal();
        Self { terminal: Terminal::of(io::stdout()), is_terminal, ..Self::to(Box::new(io::stdout())) }
    }

    pub fn to(out: Box<dyn io::Write + Send>) -> Self {
        Self { out, closed: false, terminal: Terminal::default(), is_terminal: false }
    }

    /// Returns `true` if the reader has closed the pipe, so that further output is discarded.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    pub fn line(&mut self, text: impl fmt::Display) -> io::Result<()> {
        self.write(format!("{}\n", plain_lines(&text.to_string())))
    }

    /// Prints text unchanged, unless the output is a terminal. For formats such as CSV, which have no escapes.
    pub fn data(&mut self, text: &str) -> io::Result<()> {
        self.write(if self.is_terminal { plain_lines(text).into_owned() } else { text.to_owned() })
    }

    /// Prints sentences, wrapped to the terminal's width.
    pub fn prose(&mut self, text: impl fmt::Display) -> io::Result<()> {
        self.write(prose(&text.to_string(), self.terminal.width) + "\n")
    }

    /// Prints a value as indented JSON.
    pub fn json(&mut self, value: &impl Serialize) -> io::Result<()> {
        self.line(serde_json::to_string_pretty(value)?)
    }

    /// Prints a value as JSON on one line.
    pub fn json_line(&mut self, value: &impl Serialize) -> io::Result<()> {
        self.line(serde_json::to_string(value)?)
    }

    pub fn table(&mut self, table: &Table) -> io::Result<()> {
        self.write(table.render(self.terminal))
    }

    /// Prints an empty line and a table, unless the table has no rows.
    pub fn section(&mut self, table: &Table) -> io::Result<()> {
        if table.is_empty() {
            return Ok(());
        }
        self.line("")?;
        self.table(table)
    }

    fn write(&mut self, text: String) -> io::Result<()> {
        if self.closed {
            return Ok(());
        }
        match self.out.write_all(text.as_bytes()).and_then(|()| self.out.flush()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.closed = true;
                Ok(())
            }
            other => other,
        }
    }
}

#[cfg(test)]
pub mod testing {
    use super::*;
    use parking_lot::Mutex;
    use std::sync::Arc;

    struct Kept(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Kept {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns the output of `print`.
    pub fn printed(print: impl FnOnce(&mut Output) -> anyhow::Result<()>) -> String {
        let kept = Arc::default();
        print(&mut Output::to(Box::new(Kept(Arc::clone(&kept))))).unwrap();
        String::from_utf8(std::mem::take(&mut *kept.lock())).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Closed;

    impl io::Write for Closed {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_closed_pipe_is_no_error() {
        let mut output = Output::to(Box::new(Closed));
        assert!(!output.is_closed());
        output.line("one").unwrap();
        assert!(output.is_closed());
        output.json(&serde_json::json!({"a": 1})).unwrap();
    }
}
