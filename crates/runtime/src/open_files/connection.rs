//! An accepted connection that its pool can close.

use super::pool::Permit;
use crate::BoxIo;
use parking_lot::{Mutex, MutexGuard};
use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

/// Length of the HTTP/2 preface. A TLS handshake and a request for `/metrics` are longer.
const GREETING_BYTES: usize = 24;
/// Time limit for receiving [`GREETING_BYTES`]. The keepalive pings of HTTP/2 begin only after the preface.
pub(super) const GREETING_TIME_MAX: Duration = Duration::from_secs(10);

/// A socket that a connection shares with its pool. The pool closes the socket itself, because the task of the connection
/// may be busy with something else.
#[derive(Clone)]
pub(super) struct Socket(Arc<Mutex<SocketState>>);

struct SocketState {
    /// `None` after an eviction.
    io: Option<BoxIo>,
    /// The tasks that wait, by [`Direction`].
    wakers: [Waker; 2],
}

#[derive(Clone, Copy)]
enum Direction {
    Read,
    Write,
}

impl Socket {
    pub(super) fn new(io: BoxIo) -> Self {
        let wakers = [Waker::noop().clone(), Waker::noop().clone()];
        Self(Arc::new(Mutex::new(SocketState { io: Some(io), wakers })))
    }

    /// Releases the file descriptor. Pending and later operations fail as if the other end had reset the connection.
    pub(super) fn close(&self) {
        let mut state = self.state();
        state.io = None;
        state.wakers.iter().for_each(Waker::wake_by_ref);
    }

    fn poll<T>(
        &self,
        direction: Direction,
        cx: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut BoxIo>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut state = self.state();
        let Some(io) = &mut state.io else { return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())) };
        let polled = operation(Pin::new(io), cx);
        if polled.is_pending() {
            state.wakers[direction as usize].clone_from(cx.waker());
        }
        polled
    }

    fn state(&self) -> MutexGuard<'_, SocketState> {
        self.0.lock()
    }
}

pub(super) struct Connection {
    socket: Socket,
    /// `None` once the greeting is complete, or if none is required.
    greeting: Option<Greeting>,
    _permit: Permit,
    _port: Arc<()>,
}

struct Greeting {
    missing_bytes: usize,
    deadline: Pin<Box<Sleep>>,
}

impl Connection {
    pub(super) fn new(socket: Socket, permit: Permit, port: Arc<()>, must_greet: bool) -> Self {
        let greeting = must_greet.then(|| Greeting {
            missing_bytes: GREETING_BYTES,
            deadline: Box::pin(sleep(GREETING_TIME_MAX)),
        });
        Self { socket, greeting, _permit: permit, _port: port }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let polled = self.socket.poll(Direction::Read, cx, |io, cx| io.poll_read(cx, buf));
        if let Some(greeting) = &mut self.greeting {
            greeting.missing_bytes = greeting.missing_bytes.saturating_sub(buf.filled().len() - before);
            if greeting.missing_bytes == 0 {
                self.greeting = None;
            } else if polled.is_pending() && greeting.deadline.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        polled
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.socket.poll(Direction::Write, cx, |io, cx| io.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.socket.poll(Direction::Write, cx, |io, cx| io.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.state().io.as_ref().is_some_and(BoxIo::is_write_vectored)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll(Direction::Write, cx, |io, cx| io.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll(Direction::Write, cx, |io, cx| io.poll_shutdown(cx))
    }
}
