//! Copies what workers log and print to the node's log.

use crate::errors::{lossy_text, shortened};
use afdg_runtime::handler_log::ReleaseLog;
use afdg_worker_api::wire::Reader;
use std::collections::VecDeque;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tracing::Level;

/// Longer texts are truncated.
const TEXT_BYTES_MAX: usize = 64 << 10;
/// The last one of this many lines of a trace has all further ones.
const TRACE_LINES_MAX: usize = 50;
/// Longer lines of a worker's output are split.
const LINE_BYTES_MAX: u64 = 16 << 10;
/// Number of lines of its output that the error of a failed start quotes.
const LAST_LINES_MAX: usize = 20;

/// Logs the level, the text and the trace of a `log` message.
pub(crate) fn message(message: &[u8]) {
    message_of(None, message);
}

/// Like [`message`]. Outside of turns, only `release` can tell to which app the lines belong.
pub(crate) fn message_of(release: Option<&ReleaseLog>, message: &[u8]) {
    let mut input = Reader::new(message);
    let (level, text) = (input.text().unwrap_or_default(), lossy_text(&mut input).unwrap_or_default());
    let trace = lossy_text(&mut input).unwrap_or_default();
    with_trace(level, &text, &trace);
    if let Some(release) = release.filter(|_| level != "debug") {
        let lines = [text.trim_end()].into_iter().chain(trace.lines().take(TRACE_LINES_MAX));
        lines.for_each(|line| release.push(level.parse().unwrap_or(Level::INFO), line));
    }
}

/// Logs a text as one line, so that users' text in it can't forge another one. Each frame of the stack trace gets a line of
/// its own. Within a turn, each line gets the names of its agent and its message.
pub(crate) fn with_trace(level: &str, text: &str, trace: &str) {
    let [text, trace] = [text, trace].map(|text| shortened(text.trim_end().to_owned(), TEXT_BYTES_MAX));
    let lines = [text.as_str()].into_iter().chain(trace.splitn(TRACE_LINES_MAX, '\n'));
    for line in lines.filter(|line| !line.is_empty()).map(printable) {
        match level {
            "debug" => tracing::debug!(target: "handler", "{line}"),
            "warn" => tracing::warn!(target: "handler", "{line}"),
            "error" => tracing::error!(target: "handler", "{line}"),
            _ => tracing::info!(target: "handler", "{line}"),
        }
    }
}

/// Logs a worker's standard output and error until they end. Returns their last lines.
pub(crate) async fn output(
    worker: u32,
    printed: impl AsyncRead + Unpin,
    release: Option<ReleaseLog>,
) -> String {
    let (mut printed, mut line, mut last_lines) = (BufReader::new(printed), Vec::new(), VecDeque::new());
    while (&mut printed).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await.is_ok_and(|read| read > 0) {
        let text = printable(&String::from_utf8_lossy(line.trim_ascii_end()));
        line.clear();
        let name = release.as_ref().map(ReleaseLog::name);
        let (app, number) = (name.map(|name| &*name.app), name.map(|name| name.number));
        tracing::info!(target: "afdg_worker::output", worker, app, release = number, "{text}");
        release.iter().for_each(|release| release.push(Level::INFO, &text));
        if last_lines.len() == LAST_LINES_MAX {
            last_lines.pop_front();
        }
        last_lines.push_back(text);
    }
    last_lines.make_contiguous().join("\n")
}

/// Escapes control characters, with which users' text could forge lines or steer a terminal.
fn printable(line: &str) -> String {
    let mut text = String::with_capacity(line.len());
    for character in line.chars() {
        match character.is_control() {
            true => text.extend(character.escape_default()),
            false => text.push(character),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_last_lines_of_any_output_are_printable() {
        let printed = ["x\n".repeat(100).as_bytes(), b"a\rb\x1b[2J\r\n\xff"].concat();
        let expected = "x\n".repeat(LAST_LINES_MAX - 2) + "a\\rb\\u{1b}[2J\n\u{fffd}";
        assert_eq!(output(1, &printed[..], None).await, expected);
    }
}
