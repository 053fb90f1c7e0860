//! The whole terminal, for a view that is redrawn. Restores the terminal when it is dropped, and while the process is
//! suspended.

use crate::{environment, output::Terminal};
use afdg_runtime::process::TerminationSignals;
use futures::{FutureExt, future::BoxFuture};
use rustix::{
    process::{self, getpid, kill_current_process_group, kill_process},
    termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr},
};
use std::io::{self, IsTerminal, Read, Write, stdin, stdout};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::mpsc,
};

/// Switches to the alternate screen, hides the cursor, and cuts long lines instead of wrapping them.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";
/// For terminals that report no size.
const HEIGHT_DEFAULT: usize = 24;
const QUIT_KEY: u8 = b'q';
/// Ctrl-Z.
const SUSPEND_KEY: u8 = 0x1a;

pub enum Event {
    Redraw,
    Quit,
}

pub struct Screen {
    /// The original modes, if standard input is a terminal.
    modes: Option<Termios>,
    keys: mpsc::Receiver<u8>,
    termination: BoxFuture<'static, &'static str>,
    quit: Signal,
    resize: Signal,
    suspend: Signal,
}

impl Screen {
    pub fn is_available() -> bool {
        stdout().is_terminal() && environment::read(environment::TERM).is_none_or(|name| name != "dumb")
    }

    pub fn open() -> io::Result<Self> {
        let (pressed, keys) = mpsc::channel(1);
        let screen = Self {
            modes: tcgetattr(stdin()).ok(),
            keys,
            termination: TerminationSignals::listen()?.first().boxed(),
            quit: signal(SignalKind::quit())?,
            resize: signal(SignalKind::window_change())?,
            suspend: signal(SignalKind::from_raw(process::Signal::TSTP.as_raw()))?,
        };
        screen.enter()?;
        if screen.modes.is_some() {
            // A read can't be cancelled, so this thread may last until the process ends.
            std::thread::Builder::new().spawn(move || {
                let keys = stdin().lock().bytes().map_while(Result::ok);
                for key in keys.filter(|key| [QUIT_KEY, SUSPEND_KEY].contains(key)) {
                    if pressed.blocking_send(key).is_err() || key == QUIT_KEY {
                        break;
                    }
                }
            })?;
        }
        Ok(screen)
    }

    /// Replaces the content. `render` gets the current width and height.
    pub fn draw(&self, render: impl FnOnce(Terminal, usize) -> String) -> io::Result<()> {
        let height = tcgetwinsize(stdout()).ok().map(|size| usize::from(size.ws_row));
        let height = height.filter(|height| *height > 0).unwrap_or(HEIGHT_DEFAULT);
        let text = render(Terminal::of(stdout()), height);
        // Erases line by line, because clearing the whole screen flickers.
        let lines = (1..=height).zip(text.lines().chain(std::iter::repeat("")));
        write(&lines.map(|(row, line)| format!("\x1b[{row};1H\x1b[K{line}")).collect::<String>())
    }

    /// Waits for a key or a signal. Can be cancelled. Must not be called again after [`Event::Quit`].
    pub async fn next_event(&mut self) -> io::Result<Event> {
        tokio::select! {
            Some(key) = self.keys.recv() => {
                if key == QUIT_KEY {
                    return Ok(Event::Quit);
                }
                self.leave();
                kill_current_process_group(process::Signal::STOP)?;
                self.enter().map(|()| Event::Redraw)
            }
            _ = &mut self.termination => Ok(Event::Quit),
            _ = self.quit.recv() => Ok(Event::Quit),
            _ = self.resize.recv() => Ok(Event::Redraw),
            _ = self.suspend.recv() => {
                self.leave();
                kill_process(getpid(), process::Signal::STOP)?;
                self.enter().map(|()| Event::Redraw)
            }
        }
    }

    fn enter(&self) -> io::Result<()> {
        if let Some(mut modes) = self.modes.clone() {
            modes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
            modes.special_codes[SpecialCodeIndex::VMIN] = 1;
            // Delivers Ctrl-Z as a key. As a signal, it would stop a calling script first, and the shell would take the
            // terminal before `leave` has restored it. This process would then stop itself only after `fg`.
            modes.special_codes[SpecialCodeIndex::VSUSP] = 0;
            tcsetattr(stdin(), OptionalActions::Now, &modes)?;
        }
        write(ENTER)
    }

    /// Ignores errors, because the terminal may be gone.
    fn leave(&self) {
        let _ = write(LEAVE);
        if let Some(modes) = &self.modes {
            let _ = tcsetattr(stdin(), OptionalActions::Now, modes);
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.leave();
    }
}

fn write(text: &str) -> io::Result<()> {
    stdout().write_all(text.as_bytes())?;
    stdout().flush()
}
