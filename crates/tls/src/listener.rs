//! Accepts TLS connections.

use crate::{certificate::Certificate, net::Certificates, plaintext, trust::while_trusted};
use afdg_runtime::{Audience, BoxIo, Listener, Refusals};
use afdg_types::{Identity, Remote, Standing};
use async_trait::async_trait;
use rustls::{pki_types::CertificateDer, server::Acceptor};
use std::{collections::VecDeque, io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::AsyncReadExt,
    sync::watch,
    task::{AbortHandle, JoinSet},
    time::timeout,
};
use tokio_rustls::LazyConfigAcceptor;

/// Maximum number of handshakes in progress on one port. One more ends the oldest, so that silent connections don't keep
/// out others.
const HANDSHAKES_MAX: usize = 1_024;
/// Timeout of a handshake.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// Interval at which the certificate of a connected client is verified again, to notice its expiry.
const VERIFY_EVERY: Duration = Duration::from_secs(60);

/// A port whose connections use TLS.
pub(crate) struct TlsListener {
    listener: Box<dyn Listener>,
    audience: Audience,
    certificates: watch::Receiver<Arc<Certificates>>,
    /// Handshakes in progress. They run side by side, so that a slow client delays no other.
    handshakes: JoinSet<Option<BoxIo>>,
    /// The same handshakes, oldest first. May contain finished ones.
    order: VecDeque<AbortHandle>,
    refusals: Refusals,
}

impl TlsListener {
    pub(crate) fn new(
        listener: Box<dyn Listener>,
        audience: Audience,
        certificates: watch::Receiver<Arc<Certificates>>,
        refusals: Refusals,
    ) -> Self {
        Self {
            listener,
            audience,
            certificates,
            handshakes: JoinSet::new(),
            order: VecDeque::new(),
            refusals,
        }
    }

    fn start_handshake(&mut self, connection: BoxIo) {
        if self.order.len() >= HANDSHAKES_MAX {
            self.order.retain(|handshake| !handshake.is_finished());
        }
        if self.order.len() >= HANDSHAKES_MAX {
            self.order.pop_front().iter().for_each(AbortHandle::abort);
        }

        let handshake =
            shake_hands(connection, self.audience, self.certificates.clone(), self.refusals.clone());
        self.order.push_back(self.handshakes.spawn(handshake));
    }
}

#[async_trait]
impl Listener for TlsListener {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.local_address()
    }

    async fn accept(&mut self) -> io::Result<BoxIo> {
        loop {
            tokio::select! {
                connection = self.listener.accept() => self.start_handshake(connection?),
                Some(finished) = self.handshakes.join_next() => if let Ok(Some(connection)) = finished {
                    return Ok(connection);
                },
            }
        }
    }
}

/// Returns `None` if the handshake fails. Records the reason.
async fn shake_hands(
    mut connection: BoxIo,
    audience: Audience,
    mut watched: watch::Receiver<Arc<Certificates>>,
    refusals: Refusals,
) -> Option<BoxIo> {
    let Remote { address, standing, .. } = connection.remote().clone();
    let certificates = Arc::clone(&watched.borrow_and_update());
    let handshake = async {
        let (first, mut acceptor) = (connection.read_u8().await?, Acceptor::default());
        if audience == Audience::Clients && plaintext::is_http(first) {
            // Whether the client reads the answer does not change the reason of the refusal.
            let _ = timeout(HANDSHAKE_TIME_MAX / 2, plaintext::refuse(first, connection)).await;
            return Err(io::Error::other("the client uses no TLS"));
        }
        acceptor.read_tls(&mut [first].as_slice())?;
        let started = LazyConfigAcceptor::new(acceptor, connection).await?;
        let name = started.client_hello().server_name().map(str::to_owned);
        let stream = started.into_stream(certificates.accepting(audience, name.as_deref())).await?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let Some(first) = chain.first() else {
            return Ok(BoxIo::new(stream, Remote { address, identity: Identity::Anonymous, standing }));
        };
        let certificate = Certificate::parse(first).map_err(io::Error::other)?;
        let identity = certificates.identify(audience, &certificate);
        let connection = BoxIo::new(stream, Remote { address, identity, standing: standing.clone() });
        io::Result::Ok(match audience {
            Audience::Clients => {
                connection.valid_until(Box::pin(until_invalid(chain, name, watched, standing)))
            }
            Audience::Servers => while_trusted(connection, chain, None, watched),
            Audience::Probes => connection,
        })
    };
    match timeout(HANDSHAKE_TIME_MAX, handshake).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(connection) => Some(connection),
        Err(error) => {
            // Port scanners and load balancers close connections without a handshake.
            if !matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) {
                refusals.record_handshake(address, error);
            }
            None
        }
    }
}

/// Waits until a client with this certificate chain could no longer connect to `name`, and records that in `standing`.
async fn until_invalid(
    chain: Vec<CertificateDer<'static>>,
    name: Option<String>,
    mut certificates: watch::Receiver<Arc<Certificates>>,
    standing: Standing,
) {
    loop {
        tokio::select! {
            Ok(()) = certificates.changed() => {}
            () = tokio::time::sleep(VERIFY_EVERY) => {}
        }
        let current = Arc::clone(&certificates.borrow_and_update());
        if !current.for_clients(name.as_deref()).accepts(&chain) {
            return standing.invalidate();
        }
    }
}
