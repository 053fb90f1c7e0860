//! Reads the first bytes of a connection, which tell HTTP/2 from HTTP/1.
//!
//! hyper can do that too. But its short first read doubles the read buffer of each HTTP/1 connection.

use afdg_runtime::BoxIo;
use std::{
    io,
    ops::Range,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A connection whose version of HTTP is known. Reads start again at its first byte.
pub(crate) struct Greeted {
    io: BoxIo,
    greeting: [u8; PREFACE.len()],
    /// The part of the greeting that no read has returned yet.
    unread: Range<usize>,
}

impl Greeted {
    /// Reads until the preface of HTTP/2 is complete, or a byte differs from it.
    pub(crate) async fn read(mut io: BoxIo) -> io::Result<Self> {
        let (mut greeting, mut length) = ([0; PREFACE.len()], 0);
        while length < PREFACE.len() && PREFACE.starts_with(&greeting[..length]) {
            match io.read(&mut greeting[length..]).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => length += read,
            }
        }
        Ok(Self { io, greeting, unread: 0..length })
    }

    pub(crate) fn is_http2(&self) -> bool {
        self.greeting == *PREFACE
    }
}

impl AsyncRead for Greeted {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unread.is_empty() {
            return Pin::new(&mut this.io).poll_read(cx, buffer);
        }
        let length = this.unread.len().min(buffer.remaining());
        buffer.put_slice(&this.greeting[this.unread.start..][..length]);
        this.unread.start += length;
        if buffer.remaining() > 0
            && let Poll::Ready(Err(error)) = Pin::new(&mut this.io).poll_read(cx, buffer)
        {
            return Poll::Ready(Err(error));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Greeted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
