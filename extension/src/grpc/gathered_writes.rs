//! Combines the responses of one moment into one write.

use futures::{FutureExt, future::BoxFuture, stream::FuturesUnordered};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Writes of at least this size don't wait.
const LARGE_BYTES: usize = 8 * 1024;

/// A connection whose writes wait until all other ready tasks have run: see [`afdg_runtime::gather`].
///
/// HTTP/2 tries to write as soon as one response is ready. While a write waits, it collects further responses.
pub(crate) struct GatheredWrites<I> {
    io: I,
    /// Contains at most one future. Unlike the future alone, the set ignores wake-ups of its task by others.
    gathering: FuturesUnordered<BoxFuture<'static, ()>>,
    has_gathered: bool,
}

impl<I> GatheredWrites<I> {
    pub(crate) fn new(io: I) -> Self {
        Self { io, gathering: FuturesUnordered::new(), has_gathered: false }
    }

    fn poll_gathered(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<()> {
        if !self.has_gathered && bytes < LARGE_BYTES {
            if self.gathering.is_empty() {
                self.gathering.push(afdg_runtime::gather().boxed());
            }
            ready!(afdg_runtime::poll_next_of(&mut self.gathering, cx));
            self.has_gathered = true;
        }
        Poll::Ready(())
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for GatheredWrites<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for GatheredWrites<I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_gathered(cx, bytes.len()));
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_gathered(cx, slices.iter().map(|slice| slice.len()).sum()));
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Everything that was ready is written. The next response gathers again.
        self.has_gathered = false;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::poll;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    #[tokio::test]
    async fn a_small_write_waits_for_one_round_and_a_large_one_does_not() {
        let (ours, mut theirs) = duplex(64 * 1024);
        let mut writes = GatheredWrites::new(ours);
        let mut buffer = [0; 4];
        for _ in 0..3 {
            assert!(poll!(Box::pin(writes.write(b"some"))).is_pending());
            // Another wake-up of the task does not end the wait.
            assert!(poll!(Box::pin(writes.write(b"some"))).is_pending());
            writes.write_all(b"some").await.unwrap();
            // Until the flush, nothing waits again.
            assert!(poll!(Box::pin(writes.write(b"more"))).is_ready());
            writes.flush().await.unwrap();
            theirs.read_exact(&mut buffer).await.unwrap();
            theirs.read_exact(&mut buffer).await.unwrap();
        }
        assert!(poll!(Box::pin(writes.write(&[0; LARGE_BYTES]))).is_ready());
    }
}
