//! The frames on one worker's socket. Collects outgoing messages, and hands incoming ones to their runs.

use crate::{errors::lossy_text, items::storable, log, losses::Cause};
use afdg_agent::{AgentError, Attempt};
use afdg_runtime::handler_log::ReleaseLog;
use afdg_worker_api::{
    Hello,
    hello::speaks,
    wire::{Reader, WireError, Writer},
};
use bytes::{Buf, Bytes, BytesMut};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::HashMap,
    io,
    sync::atomic::{AtomicBool, Ordering},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::{Notify, mpsc, oneshot},
};

/// Why reading ends after a worker's last frame.
pub(crate) const CLOSED: &str = "it has closed its socket";
const FRAME_BYTES_MAX: usize = 512 << 20;
const READ_BYTES: usize = 64 << 10;
/// Room for the length, and for the head of a list with a 32-bit count.
const FRAME_HEAD: [u8; 9] = [0, 0, 0, 0, 0xdd, 0, 0, 0, 0];

/// An event of a run's worker. The bytes are the message's elements after the run's number.
#[derive(Debug)]
pub(crate) enum Event {
    Round(Bytes),
    /// The last message: `end` or `checked`.
    End(Bytes),
    Log(Bytes),
    /// The worker has become silent.
    Stalled,
}

/// Identifies an attempt: its run, its action and its number.
pub(crate) type AttemptId = (u64, u64, u32);

/// The outcome of an attempt, or the error of one of its chunks.
pub(crate) type Executed = Result<Bytes, AgentError>;

#[derive(Default)]
pub(crate) struct Link {
    state: Mutex<State>,
    has_output: Notify,
    has_written: Notify,
    has_ended: Notify,
    was_heard: AtomicBool,
    is_stalled: AtomicBool,
}

#[derive(Default)]
struct State {
    /// The next frame, or nothing.
    frame: Writer,
    messages: u32,
    is_writing: bool,
    last_run: u64,
    /// The last run before the ping, while that is unanswered.
    pinged_after: Option<u64>,
    runs: HashMap<u64, mpsc::UnboundedSender<Event>>,
    attempts: HashMap<AttemptId, (Attempt, oneshot::Sender<Executed>)>,
    end: Option<Cause>,
}

impl Link {
    /// Queues the message that `write` writes.
    pub fn send(&self, write: impl FnOnce(&mut Writer)) {
        let mut state = self.state();
        if state.end.is_some() {
            return;
        }
        if state.messages == 0 {
            state.frame.raw(&FRAME_HEAD);
            self.has_output.notify_one();
        }
        state.messages += 1;
        write(&mut state.frame);
    }

    /// Waits until all queued messages are written, or the link has ended.
    pub async fn flushed(&self) {
        loop {
            let written = self.has_written.notified();
            if self.is_flushed() {
                return;
            }
            written.await;
        }
    }

    fn is_flushed(&self) -> bool {
        let state = self.state();
        state.end.is_some() || (state.messages == 0 && !state.is_writing)
    }

    /// Returns the number of a new run, and its events. They end when the link does.
    pub fn open_run(&self) -> (u64, mpsc::UnboundedReceiver<Event>) {
        let (mut state, (sender, events)) = (self.state(), mpsc::unbounded_channel());
        state.last_run += 1;
        let run = state.last_run;
        if state.end.is_none() {
            state.runs.insert(run, sender);
        }
        (run, events)
    }

    /// Forgets a run, and drops it in the worker unless it has ended there.
    pub fn close_run(&self, run: u64) {
        let was_open = self.state().runs.remove(&run).is_some();
        if was_open {
            self.send(|out| _ = out.list(2).text("drop").unsigned(run));
        }
    }

    /// Returns a receiver for the outcome of an attempt, which fails when the link ends.
    pub fn open_attempt(&self, id: AttemptId, attempt: Attempt) -> oneshot::Receiver<Executed> {
        let (mut state, (sender, outcome)) = (self.state(), oneshot::channel());
        if state.end.is_none() {
            state.attempts.insert(id, (attempt, sender));
        }
        outcome
    }

    /// Forgets an attempt, and cancels it in the worker unless it has ended there. Returns its sender in that case.
    pub fn close_attempt(&self, id @ (run, action, attempt): AttemptId) -> Option<oneshot::Sender<Executed>> {
        let (_, outcome) = self.state().attempts.remove(&id)?;
        self.send(|out| {
            _ = out.list(4).text("cancel").unsigned(run).unsigned(action).unsigned(attempt.into())
        });
        Some(outcome)
    }

    pub fn has_runs(&self) -> bool {
        !self.state().runs.is_empty()
    }

    pub fn has_attempts(&self) -> bool {
        !self.state().attempts.is_empty()
    }

    /// Sends a ping, unless one is unanswered.
    pub fn ping(&self) {
        let mut state = self.state();
        if state.pinged_after.is_none() {
            state.pinged_after = Some(state.last_run);
            drop(state);
            self.send(|out| _ = out.list(1).text("ping"));
        }
    }

    /// Returns `true` if the worker has answered the ping, or a message before it, since the last call.
    pub fn take_heard(&self) -> bool {
        self.was_heard.swap(false, Ordering::Relaxed)
    }

    pub fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::SeqCst)
    }

    /// Notes that the worker is silent, and tells its runs. Its next answer ends that state.
    pub fn stall(&self) {
        self.is_stalled.store(true, Ordering::SeqCst);
        self.state().runs.values().for_each(|run| _ = run.send(Event::Stalled));
    }

    /// Returns why the link has ended.
    pub fn cause(&self) -> Option<Cause> {
        self.state().end.clone()
    }

    /// Waits until the link has ended.
    pub async fn ended(&self) {
        let ended = self.has_ended.notified();
        if self.state().end.is_none() {
            ended.await;
        }
    }

    /// Ends all runs and attempts.
    pub fn end(&self, cause: Cause) {
        *self.state() = State { end: Some(cause), ..State::default() };
        self.has_ended.notify_waiters();
        self.has_written.notify_waiters();
    }

    /// Writes frames until that fails.
    pub async fn write_frames(&self, mut output: impl AsyncWrite + Unpin) -> io::Error {
        let mut frame = Vec::new();
        loop {
            self.has_output.notified().await;
            // Lets the other turns that are ready add their messages.
            tokio::task::yield_now().await;
            let messages = {
                let mut state = self.state();
                std::mem::swap(&mut frame, &mut state.frame.0);
                state.is_writing = true;
                std::mem::take(&mut state.messages)
            };
            if messages > 0 {
                let length = (frame.len() - 4) as u32;
                frame[..4].copy_from_slice(&length.to_be_bytes());
                frame[5..FRAME_HEAD.len()].copy_from_slice(&messages.to_be_bytes());
                if let Err(error) = async { output.write_all(&frame).await.and(output.flush().await) }.await {
                    return error;
                }
            }
            frame.clear();
            frame.shrink_to(READ_BYTES);
            self.state().is_writing = false;
            self.has_written.notify_waiters();
        }
    }

    /// Reads messages until that fails, and returns the reason. `other` gets those that belong to no run, with their names.
    pub async fn read_frames(
        &self,
        frames: &mut Frames<impl AsyncRead + Unpin>,
        mut other: impl FnMut(&str, Bytes),
    ) -> String {
        loop {
            let delivered = match frames.next().await {
                Ok(message) => self.deliver(&message, frames.release.as_ref(), &mut other),
                Err(why) => return why,
            };
            if let Err(error) = delivered {
                return invalid(&error);
            }
        }
    }

    fn deliver(
        &self,
        message: &Bytes,
        release: Option<&ReleaseLog>,
        other: &mut impl FnMut(&str, Bytes),
    ) -> Result<(), WireError> {
        let mut input = Reader::new(message);
        input.list()?;
        let name = input.text()?;
        let rest = |input: &Reader<'_>| message.slice_ref(input.rest());
        match name {
            "round" | "end" | "checked" => {
                let (run, mut state) = (input.number()?, self.state());
                // A worker that answers later runs, but not the ping, is blocked in its actions.
                if state.pinged_after.is_none_or(|last| run <= last) {
                    self.hear();
                }
                match name {
                    "round" => _ = state.runs.get(&run).map(|run| run.send(Event::Round(rest(&input)))),
                    _ => _ = state.runs.remove(&run).map(|run| run.send(Event::End(rest(&input)))),
                }
            }
            "executed" => {
                let id = (input.number()?, input.number()?, input.number()?);
                let attempt = self.state().attempts.remove(&id);
                _ = attempt.map(|(_, outcome)| outcome.send(Ok(rest(&input))));
            }
            "chunk" => {
                self.emit((input.number()?, input.number()?, input.number()?), input.text()?, input.bytes()?)
            }
            "log" => match input.optional(Reader::number)? {
                Some(run) => _ = self.state().runs.get(&run).map(|run| run.send(Event::Log(rest(&input)))),
                None => log::message_of(release, input.rest()),
            },
            "pong" => {
                self.state().pinged_after = None;
                self.hear();
            }
            _ => other(name, message.clone()),
        }
        Ok(())
    }

    /// Passes on a chunk. An invalid one ends its attempt.
    fn emit(&self, id: AttemptId, output: &str, payload: &[u8]) {
        let Some(attempt) = self.state().attempts.get(&id).map(|(attempt, _)| attempt.clone()) else {
            return;
        };
        if let Err(error) = attempt.emit_encoded(output, storable(payload).map_err(|why| why.to_string())) {
            _ = self.close_attempt(id).map(|outcome| outcome.send(Err(error)));
        }
    }

    fn hear(&self) {
        self.was_heard.store(true, Ordering::Relaxed);
        self.is_stalled.store(false, Ordering::SeqCst);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Locked only for steps that can't panic.
        self.state.lock()
    }
}

fn invalid(error: &WireError) -> String {
    format!("it has sent an invalid message: {error}")
}

/// The messages in a worker's frames.
pub(crate) struct Frames<R> {
    input: R,
    buffer: BytesMut,
    /// The remaining messages of the current frame.
    frame: Bytes,
    /// Also gets what the worker logs outside of turns.
    pub release: Option<ReleaseLog>,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    pub fn new(input: R) -> Self {
        Self { input, buffer: BytesMut::new(), frame: Bytes::new(), release: None }
    }

    /// Reads up to the worker's first message that is not a line of its log.
    pub async fn hello(&mut self) -> Result<Hello, String> {
        loop {
            let message = self.next().await?;
            if let Some(hello) = read_hello(&message).map_err(|error| invalid(&error))? {
                return hello;
            }
        }
    }

    async fn next(&mut self) -> Result<Bytes, String> {
        while self.frame.is_empty() {
            self.fill(4).await?;
            let length = self.buffer.get_u32() as usize;
            if length > FRAME_BYTES_MAX {
                return Err(format!("it has sent a frame of {length} bytes; at most {FRAME_BYTES_MAX}"));
            }
            self.fill(length).await?;
            let frame = self.buffer.split_to(length).freeze();
            if length > READ_BYTES {
                // Otherwise, the buffer would keep its large allocation.
                self.buffer = BytesMut::from(&self.buffer[..]);
            }
            let mut messages = Reader::new(&frame);
            messages.list().map_err(|error| invalid(&error))?;
            self.frame = frame.slice_ref(messages.rest());
        }
        let length = Reader::new(&self.frame).value().map_err(|error| invalid(&error))?.len();
        Ok(self.frame.split_to(length))
    }

    async fn fill(&mut self, length: usize) -> Result<(), String> {
        while self.buffer.len() < length {
            if self.buffer.capacity() < length.max(READ_BYTES / 4) {
                self.buffer.reserve(length.max(READ_BYTES));
            }
            if self.input.read_buf(&mut self.buffer).await.unwrap_or(0) == 0 {
                return Err(CLOSED.to_owned());
            }
        }
        Ok(())
    }
}

/// Returns the hello, or the reason why there will be none. Returns `None` for other messages.
fn read_hello(message: &[u8]) -> Result<Option<Result<Hello, String>>, WireError> {
    let mut input = Reader::new(message);
    input.list()?;
    Ok(match input.text()? {
        "hello" => Some(decode_hello(input.value()?)),
        "failed" => Some(Err(lossy_text(&mut input)?)),
        "log" => input.value().map(|_| log::message(input.rest())).map(|()| None)?,
        _ => None,
    })
}

fn decode_hello(hello: &[u8]) -> Result<Hello, String> {
    #[derive(serde::Deserialize)]
    struct Version {
        protocol: u32,
        sdk: String,
        /// SDKs before 0.1.3 can't take results as they end, and lack this field.
        #[serde(default)]
        overlaps: bool,
    }
    let unreadable = |error| format!("its description can't be read: {error}");
    let Version { protocol, sdk, overlaps } = rmp_serde::from_slice(hello).map_err(unreadable)?;
    if !speaks(protocol) || !overlaps {
        let own = env!("CARGO_PKG_VERSION");
        return Err(format!(
            "its SDK ({sdk}) does not fit this program ({own}); install the same version of both"
        ));
    }
    rmp_serde::from_slice(hello).map_err(unreadable)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receive(link: &Link, name: &str, run: u64) {
        let mut message = Writer::default();
        message.list(3).text(name).unsigned(run).list(0);
        link.deliver(&message.0.into(), None, &mut |name, _| panic!("{name}")).unwrap();
    }

    #[test]
    fn a_backlog_is_a_sign_of_life_but_a_skipped_ping_is_not() {
        let link = Link::default();
        let (before, mut events) = link.open_run();
        link.ping();
        let (after, _events) = link.open_run();
        link.stall();
        receive(&link, "end", after);
        assert!(link.is_stalled() && !link.take_heard());
        receive(&link, "round", before);
        assert!(!link.is_stalled() && link.take_heard());
        assert!(matches!((events.try_recv(), events.try_recv()), (Ok(Event::Stalled), Ok(Event::Round(_)))));
        receive(&link, "pong", 0);
        assert!(link.take_heard() && !link.take_heard());
    }

    #[tokio::test]
    async fn frames_may_arrive_in_any_pieces_and_bad_ones_end_the_link() {
        let (mut worker, node) = tokio::io::duplex(1);
        tokio::spawn(async move {
            worker.write_all(b"\0\0\0\x01\x90\0\0\0\x07\x92\x91\xa1a\x91\xa1b\0\0\0\x01\x05").await
        });
        let mut names = String::new();
        let why = Link::default().read_frames(&mut Frames::new(node), |name, _| names += name).await;
        assert_eq!(names, "ab");
        assert_eq!(why, "it has sent an invalid message: expected a list, found an integer");
    }
}
