//! Network sockets.

use crate::OpenFiles;
use afdg_types::{Remote, Role};
use async_trait::async_trait;
use futures::{Stream, future::BoxFuture};
use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpSocket},
};
use tonic::transport::{Channel, Endpoint, server::Connected};

/// Maximum number of connections that the system holds until the server accepts them. With the usual 128, a burst of
/// connections makes clients wait a second for their next attempt.
const BACKLOG_MAX: u32 = 1_024;
/// Number of attempts to bind a port that is in use. A stopped server's last tasks, or a starting child process, can keep
/// its socket open for a moment.
const BIND_ATTEMPTS: u32 = 20;
const BIND_PAUSE: Duration = Duration::from_millis(50);

pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// A connected socket of any kind.
pub struct BoxIo {
    io: Box<dyn Io>,
    remote: Remote,
    invalidated: Option<BoxFuture<'static, ()>>,
}

impl BoxIo {
    pub fn new(io: impl Io, remote: Remote) -> Self {
        Self { io: Box::new(io), remote, invalidated: None }
    }

    /// Limits the validity of the other end's identity to the time until `invalidated` resolves.
    pub fn valid_until(self, invalidated: BoxFuture<'static, ()>) -> Self {
        Self { invalidated: Some(invalidated), ..self }
    }

    /// Takes a future that resolves when the other end's certificate has expired, was revoked or is no longer trusted.
    pub fn take_invalidated(&mut self) -> BoxFuture<'static, ()> {
        self.invalidated.take().unwrap_or_else(|| Box::pin(std::future::pending()))
    }

    /// Returns what is known about the other end.
    pub fn remote(&self) -> &Remote {
        &self.remote
    }
}

/// Who connects to a port. Determines how its connections are protected, if TLS is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Other servers of the cluster. They need a certificate.
    Servers,
    /// Clients, with or without a certificate.
    Clients,
    /// Health checks, which never use TLS.
    Probes,
}

#[async_trait]
pub trait Net: Send + Sync + 'static {
    /// Listens on `address`, written `host:port`. Port 0 selects a free port.
    async fn bind(&self, address: &str, audience: Audience) -> io::Result<Box<dyn Listener>>;
    /// Connects to a server. Fails if TLS is on and the server's certificate does not state this role.
    async fn connect(&self, address: &str, role: Role) -> io::Result<BoxIo>;
    /// Returns the end of the validity of this server's certificate, in seconds since the Unix epoch. `None` without TLS.
    fn certificate_expires_at_s(&self) -> Option<i64> {
        None
    }
    /// Returns the limits of accepted connections, if there are any.
    fn open_files(&self) -> Option<&OpenFiles> {
        None
    }
}

#[async_trait]
pub trait Listener: Send + 'static {
    fn local_address(&self) -> io::Result<SocketAddr>;
    async fn accept(&mut self) -> io::Result<BoxIo>;
}

/// The operating system's TCP sockets.
#[derive(Debug)]
pub struct TcpNet;

#[async_trait]
impl Net for TcpNet {
    async fn bind(&self, address: &str, _: Audience) -> io::Result<Box<dyn Listener>> {
        let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the name has no address");
        for address in tokio::net::lookup_host(address).await? {
            match listen_patiently(address).await {
                Ok(listener) => return Ok(Box::new(listener)),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    async fn connect(&self, address: &str, _: Role) -> io::Result<BoxIo> {
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let remote = Remote { address: stream.peer_addr().ok(), ..Remote::default() };
        Ok(BoxIo::new(stream, remote))
    }
}

async fn listen_patiently(address: SocketAddr) -> io::Result<TcpListener> {
    for _ in 1..BIND_ATTEMPTS {
        match listen(address) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => tokio::time::sleep(BIND_PAUSE).await,
            result => return result,
        }
    }
    listen(address)
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG_MAX)
}

#[async_trait]
impl Listener for tokio::net::TcpListener {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }

    async fn accept(&mut self) -> io::Result<BoxIo> {
        let (stream, address) = tokio::net::TcpListener::accept(self).await?;
        stream.set_nodelay(true)?;
        Ok(BoxIo::new(stream, Remote { address: Some(address), ..Remote::default() }))
    }
}

impl Connected for BoxIo {
    type ConnectInfo = Remote;

    fn connect_info(&self) -> Remote {
        self.remote.clone()
    }
}

impl AsyncRead for BoxIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for BoxIo {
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

/// A stream of accepted connections, in the form that tonic serves.
///
/// The stream never ends: if accepting fails, for example because no file descriptor is free, it retries
/// after a pause. It logs only the first failure, and the number of failures once connections are accepted
/// again.
pub struct Incoming {
    connections: Pin<Box<dyn Stream<Item = io::Result<BoxIo>> + Send>>,
}

impl Incoming {
    pub fn new(listener: Box<dyn Listener>) -> Self {
        let connections = futures::stream::unfold(listener, |mut listener| async move {
            let mut failures = 0_u64;
            loop {
                match listener.accept().await {
                    Ok(connection) => {
                        if failures > 0 {
                            tracing::info!(failures, "accepting connections again");
                        }
                        return Some((Ok(connection), listener));
                    }
                    Err(error) => {
                        if failures == 0 {
                            tracing::warn!(%error, "can't accept connections; retrying");
                        }
                        failures += 1;
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                }
            }
        });
        Self { connections: Box::pin(connections) }
    }
}

impl Stream for Incoming {
    type Item = io::Result<BoxIo>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.connections.as_mut().poll_next(cx)
    }
}

/// Returns a gRPC channel to the server with this role at `address`, written `host:port`. The channel connects on
/// first use and reconnects after a failure. `connect_timeout` limits each attempt to connect.
pub fn channel_to(
    net: &Arc<dyn Net>,
    role: Role,
    address: &str,
    connect_timeout: Duration,
) -> Result<Channel, InvalidAddress> {
    let invalid = |_| InvalidAddress { address: address.escape_debug().to_string() };
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|_| invalid(()))?
        .connect_timeout(connect_timeout)
        .initial_stream_window_size(8 * 1024 * 1024)
        .initial_connection_window_size(16 * 1024 * 1024)
        // With the default of 16 KiB, a large response costs many system calls.
        .max_frame_size(256 * 1024)
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(4))
        .keep_alive_while_idle(true);
    if endpoint.uri().port().is_none() || endpoint.uri().host().is_none_or(str::is_empty) {
        return Err(invalid(()));
    }
    let net = Arc::clone(net);
    let target = address.to_owned();
    let connector = tower::service_fn(move |_: http::Uri| {
        let net = Arc::clone(&net);
        let target = target.clone();
        async move { net.connect(&target, role).await.map(hyper_util::rt::TokioIo::new) }
    });
    Ok(endpoint.connect_with_connector_lazy(connector))
}

/// The error for a text that does not have the form `host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidAddress {
    pub address: String,
}

impl std::fmt::Display for InvalidAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "'{}' is not an address; use host:port, such as 127.0.0.1:7000", self.address)
    }
}

impl std::error::Error for InvalidAddress {}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_port_is_awaited_briefly() {
        let first = TcpNet.bind("127.0.0.1:0", Audience::Probes).await.unwrap();
        let address = first.local_address().unwrap().to_string();
        let refused = TcpNet.bind(&address, Audience::Probes).await;
        assert_eq!(refused.err().map(|error| error.kind()), Some(io::ErrorKind::AddrInUse));
        let close = async {
            tokio::time::sleep(3 * BIND_PAUSE).await;
            drop(first);
        };
        let (second, ()) = tokio::join!(TcpNet.bind(&address, Audience::Probes), close);
        assert_eq!(second.unwrap().local_address().unwrap().to_string(), address);
    }
}
