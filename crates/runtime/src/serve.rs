//! Serving gRPC until the drain.
//!
//! A graceful shutdown waits until every request has finished, but the streams between servers never finish
//! by themselves. So all connections are closed after a short grace period. The other side notices this and
//! turns to another server.

use crate::{BoxIo, Incoming, Listener};
use async_trait::async_trait;
use futures::{FutureExt, future::BoxFuture};
use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Router;

/// Grace period for requests in flight after the drain has begun.
const GRACE: Duration = Duration::from_millis(500);

/// Serves `router` on `listener` until `draining` is cancelled and all connections are closed.
pub fn serve(
    router: Router,
    listener: Box<dyn Listener>,
    draining: CancellationToken,
) -> BoxFuture<'static, Result<(), String>> {
    serve_until_cut(router, listener, draining, CancellationToken::new())
}

/// Like [`serve`]. The caller can skip the grace period by cancelling `cut`, which closes all connections.
pub fn serve_until_cut(
    router: Router,
    listener: Box<dyn Listener>,
    draining: CancellationToken,
    cut: CancellationToken,
) -> BoxFuture<'static, Result<(), String>> {
    async move {
        let incoming = Incoming::new(Box::new(CutListener { listener, cut: cut.clone() }));
        let serving = router.serve_with_incoming_shutdown(incoming, draining.clone().cancelled_owned());
        tokio::pin!(serving);
        let result = tokio::select! {
            result = &mut serving => result,
            () = async {
                draining.cancelled().await;
                tokio::time::sleep(GRACE).await;
            } => {
                cut.cancel();
                serving.await
            }
        };
        result.map_err(|error| error.to_string())
    }
    .boxed()
}

struct CutListener {
    listener: Box<dyn Listener>,
    cut: CancellationToken,
}

#[async_trait]
impl Listener for CutListener {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.local_address()
    }

    async fn accept(&mut self) -> io::Result<BoxIo> {
        let io = self.listener.accept().await?;
        Ok(cut_when(io, self.cut.clone().cancelled_owned().boxed()))
    }
}

/// Returns a connection that appears closed by the other side once `cut` resolves.
pub fn cut_when(io: BoxIo, cut: BoxFuture<'static, ()>) -> BoxIo {
    let remote = io.remote().clone();
    BoxIo::new(CutIo { io, cut: Some(cut) }, remote)
}

struct CutIo {
    io: BoxIo,
    /// `None` after the cut.
    cut: Option<BoxFuture<'static, ()>>,
}

impl AsyncRead for CutIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.cut.as_mut().is_none_or(|cut| cut.as_mut().poll(cx).is_ready()) {
            self.cut = None;
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for CutIo {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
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
