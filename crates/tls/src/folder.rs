//! Reads certificates from a folder and turns them into the configurations of connections.

use crate::certificate::{Certificate, server_name};
use afdg_types::Role;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    client::{Resumption, WebPkiServerVerifier},
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, UnixTime, pem::PemObject},
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// The server's certificate, followed by its intermediate certificates.
pub const CERTIFICATE: &str = "tls.crt";
/// The private key of [`CERTIFICATE`].
pub const KEY: &str = "tls.key";
/// The certificate authorities that sign the certificates of servers and clients.
pub const CA: &str = "ca.crt";
/// Revoked certificates. Optional.
pub const REVOKED: &str = "crl.pem";

/// The protocols on the ports of servers. HTTP/1 requests get a response that explains gRPC.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// Why certificates can't be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", file.display())]
pub struct TlsError {
    pub file: PathBuf,
    pub problem: String,
}

impl TlsError {
    fn new(file: &Path, problem: impl ToString) -> Self {
        Self { file: file.to_owned(), problem: problem.to_string() }
    }
}

/// The content of a folder.
#[derive(PartialEq, Eq)]
pub(crate) struct Files {
    folder: PathBuf,
    certificate: Vec<u8>,
    key: Vec<u8>,
    ca: Option<Vec<u8>>,
    revoked: Option<Vec<u8>>,
}

impl Files {
    pub(crate) fn read(folder: &Path) -> Result<Self, TlsError> {
        let read = |name: &str| std::fs::read(folder.join(name));
        let needed = |name: &str| read(name).map_err(|error| TlsError::new(&folder.join(name), error));
        let optional = |name: &str| match read(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(TlsError::new(&folder.join(name), error)),
            Ok(text) => Ok(Some(text)),
        };
        Ok(Self {
            folder: folder.to_owned(),
            certificate: needed(CERTIFICATE)?,
            key: needed(KEY)?,
            ca: optional(CA)?,
            revoked: optional(REVOKED)?,
        })
    }

    fn error(&self, name: &str, problem: impl ToString) -> TlsError {
        TlsError::new(&self.folder.join(name), problem)
    }

    /// Returns the certificate chain, and what the server's own certificate says.
    fn chain(&self) -> Result<(Vec<CertificateDer<'static>>, Certificate), TlsError> {
        let chain = certificates(&self.certificate).map_err(|problem| self.error(CERTIFICATE, problem))?;
        let own = chain.first().map_or(&[][..], |first| first.as_ref());
        let own = Certificate::parse(own).map_err(|problem| self.error(CERTIFICATE, problem))?;
        Ok((chain, own))
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        // The parser's errors don't quote the file, but nobody has to rely on that.
        PrivateKeyDer::from_pem_slice(&self.key)
            .map_err(|_| self.error(KEY, "contains no private key in PEM format"))
    }

    fn roots(&self) -> Result<Option<Arc<RootCertStore>>, TlsError> {
        let Some(ca) = &self.ca else { return Ok(None) };
        let mut roots = RootCertStore::empty();
        for certificate in certificates(ca).map_err(|problem| self.error(CA, problem))? {
            roots.add(certificate).map_err(|error| self.error(CA, error))?;
        }
        Ok(Some(Arc::new(roots)))
    }

    fn revoked(&self) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
        let Some(revoked) = &self.revoked else { return Ok(Vec::new()) };
        let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(revoked).collect();
        match lists {
            // Otherwise, a damaged file would make revoked certificates valid again.
            Ok(lists) if lists.is_empty() => Err(self.error(REVOKED, "contains no list in PEM format")),
            lists => lists.map_err(|error| self.error(REVOKED, error)),
        }
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Err(error) => Err(error.to_string()),
        Ok(found) if found.is_empty() => Err("contains no certificate in PEM format".to_owned()),
        Ok(found) => Ok(found),
    }
}

/// The configurations of connections between servers.
pub(crate) struct ServerTls {
    pub(crate) cluster: String,
    pub(crate) accept: Arc<ServerConfig>,
    pub(crate) connect: Arc<ClientConfig>,
    pub(crate) certificate: Certificate,
}

/// The configuration of connections that clients open.
pub(crate) struct ClientTls {
    /// `None` if clients can't present certificates.
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    pub(crate) accept: Arc<ServerConfig>,
    pub(crate) certificate: Certificate,
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

impl ServerTls {
    /// Creates the configurations of a server with the given role.
    pub(crate) fn new(files: &Files, role: Role) -> Result<Self, TlsError> {
        let (chain, certificate) = files.chain()?;
        let Some(cluster) = certificate.cluster(role) else {
            let name = server_name(role, "CLUSTER");
            let problem = format!(
                "the certificate is not for this server: it needs the DNS name {name}. 'afdg tls init' creates such certificates"
            );
            return Err(files.error(CERTIFICATE, problem));
        };
        let Some(roots) = files.roots()? else {
            return Err(
                files.error(CA, "is missing: it contains the certificate authority of the cluster's servers")
            );
        };
        let revoked = files.revoked()?;
        let ca = |error: &dyn std::fmt::Display| files.error(CA, error);
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider())
            .with_crls(revoked.clone())
            .allow_unknown_revocation_status()
            .build()
            .map_err(|error| ca(&error))?;
        let servers = WebPkiServerVerifier::builder_with_provider(roots, provider())
            .with_crls(revoked)
            .allow_unknown_revocation_status()
            .build()
            .map_err(|error| ca(&error))?;
        let mut connect = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| files.error(CERTIFICATE, error))?
            .with_webpki_verifier(servers)
            .with_client_auth_cert(chain.clone(), files.key()?)
            .map_err(|error| files.error(KEY, error))?;
        connect.alpn_protocols = vec![PROTOCOLS[0].to_vec()];
        connect.resumption = Resumption::disabled();
        let accept = accepting(files, chain, Some(clients))?;
        Ok(Self { cluster, accept, connect: Arc::new(connect), certificate })
    }
}

impl ClientTls {
    /// Creates the configuration of a port for clients. If the folder contains certificate authorities, clients may
    /// present a certificate.
    pub(crate) fn new(files: &Files) -> Result<Self, TlsError> {
        let (chain, certificate) = files.chain()?;
        let clients = match files.roots()? {
            None => None,
            Some(roots) => {
                let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider())
                    .with_crls(files.revoked()?)
                    .allow_unknown_revocation_status()
                    .allow_unauthenticated();
                Some(verifier.build().map_err(|error| files.error(CA, error))?)
            }
        };
        Ok(Self { accept: accepting(files, chain, clients.clone())?, verifier: clients, certificate })
    }

    /// Returns `true` if a client's certificate chain is valid now.
    pub(crate) fn accepts(&self, chain: &[CertificateDer<'_>]) -> bool {
        let (Some(verifier), [own, intermediates @ ..]) = (&self.verifier, chain) else { return false };
        verifier.verify_client_cert(own, intermediates, UnixTime::now()).is_ok()
    }
}

fn accepting(
    files: &Files,
    chain: Vec<CertificateDer<'static>>,
    clients: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<Arc<ServerConfig>, TlsError> {
    let clients = clients.unwrap_or_else(WebPkiClientVerifier::no_client_auth);
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| files.error(CERTIFICATE, error))?
        .with_client_cert_verifier(clients)
        .with_single_cert(chain, files.key()?)
        .map_err(|error| files.error(KEY, error))?;
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    // A resumed session would keep the identity of a certificate that has expired meanwhile. Connections last long, so
    // resumption would save little.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}
