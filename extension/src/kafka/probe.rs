//! Finds out whether another extension serves Kafka clients, by asking it for `ApiVersions` as a client does.
//!
//! An accepted connection would prove too little: proxies, frozen processes and extensions without routes accept too.

use afdg_kafka_wire::{
    Api, Header,
    messages::{ApiVersionsRequest, Broker},
};
use afdg_runtime::{Io, Net, TcpNet};
use afdg_types::Role;
use rustls::{
    ClientConfig, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, sleep, timeout},
};
use tokio_rustls::TlsConnector;

/// Pause between two requests, and before the next attempt to connect.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for connecting, and for each answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// No request is sent on an older connection. The broker would close it, because the probe has no identity.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: u32 = 16 * 1024;

pub(super) struct Probe {
    host: String,
    address: String,
    uses_tls: bool,
    is_alive: Arc<AtomicBool>,
    /// The state in the last line of the log.
    logged: Option<bool>,
}

impl Probe {
    pub(super) fn new(Broker { host, port, .. }: &Broker, uses_tls: bool, is_alive: Arc<AtomicBool>) -> Self {
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Self { host: host.clone(), address, uses_tls, is_alive, logged: None }
    }

    /// Keeps `is_alive` up to date. Never returns.
    pub(super) async fn run(mut self) {
        loop {
            let began = Instant::now();
            if let Err(error) = self.use_connection().await {
                self.set(Err(error));
                sleep(PROBE_INTERVAL).await;
            } else if began.elapsed() < PROBE_INTERVAL / 10 {
                // A broker that closes each connection after its answer must not cause a busy loop.
                sleep(PROBE_INTERVAL / 10).await;
            }
        }
    }

    /// Asks until the connection is old, or the broker closes it between two requests. The next connection shows why.
    async fn use_connection(&mut self) -> io::Result<()> {
        let mut socket = timeout(PROBE_TIMEOUT, self.connect()).await??;
        let end = Instant::now() + CONNECTION_AGE_MAX;
        loop {
            timeout(PROBE_TIMEOUT, ask(&mut socket)).await??;
            self.set(Ok(()));
            if timeout(PROBE_INTERVAL, socket.read_u8()).await.is_ok() || Instant::now() >= end {
                return Ok(());
            }
        }
    }

    async fn connect(&self) -> io::Result<Box<dyn Io>> {
        // The server's own network would expect the certificate for servers, and present this extension's.
        let socket = TcpNet.connect(&self.address, Role::Extension).await?;
        if !self.uses_tls {
            return Ok(Box::new(socket));
        }
        let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyCertificate))
            .with_no_client_auth();
        let name = ServerName::try_from(self.host.clone()).map_err(io::Error::other)?;
        Ok(Box::new(TlsConnector::from(Arc::new(config)).connect(name, socket).await?))
    }

    fn set(&mut self, result: io::Result<()>) {
        let (is_alive, broker) = (result.is_ok(), &self.address);
        self.is_alive.store(is_alive, Ordering::Relaxed);
        if self.logged.replace(is_alive) == Some(is_alive) {
            return;
        }
        match result {
            Ok(()) => tracing::info!(broker, "an extension in 'kafka_brokers' answers"),
            Err(error) => {
                tracing::warn!(broker, %error, "an extension in 'kafka_brokers' does not answer; clients are sent to the others")
            }
        }
    }
}

async fn ask(socket: &mut impl Io) -> io::Result<()> {
    let header =
        Header { api: Api::ApiVersions, version: 0, correlation_id: 0, client_id: "afdg-probe".to_owned() };
    let request = header.encode_request(&header.api.default_request()).concat();
    socket.write_all(&request).await?;
    socket.flush().await?;
    let size = socket.read_u32().await?;
    if size > RESPONSE_BYTES_MAX {
        return Err(io::Error::other("the answer is not one of a Kafka broker"));
    }
    let mut frame = vec![0; size as usize];
    socket.read_exact(&mut frame).await?;
    header.decode_response::<ApiVersionsRequest>(frame.into()).map(drop).map_err(io::Error::other)
}

/// Accepts every server, because an extension need not know the issuer of the certificates for clients.
///
/// The probe sends no identity, and takes nothing from the answer. Clients verify the broker themselves.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        aws_lc_rs::default_provider().signature_verification_algorithms.supported_schemes()
    }
}
