//! Checks the certificates of this client, of its authority and of the extension.

use super::report::{Check, Report};
use crate::output::utc;
use afdg_client::internal::{read_certificates, read_key};
use afdg_tls::{CA, CERTIFICATE, Certificate, KEY};
use anyhow::Context;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, Error, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
};
use std::{io, path::Path, sync::Arc};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// A shorter remaining validity causes a warning, as in the alert `AfdgCertificateExpires`.
const VALID_S_MIN: u64 = 7 * 86_400;

const RENEW: &str =
    "Check this machine's clock. If it is right, renew the certificate, for example with 'afdg tls renew'.";

/// Reads and checks the certificates in a folder. Without a folder, trusts the system's authorities.
pub fn load(folder: Option<&Path>, report: &mut Report) -> Option<TlsConnector> {
    let config = config(folder, report);
    let advice = "Copy the folder again, or create one with 'afdg tls client'.";
    let mut config = report.require(Check::Certificates, config, advice)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Some(Arc::new(config).into())
}

pub async fn handshake(
    tls: &TlsConnector,
    host: &str,
    stream: TcpStream,
    report: &mut Report,
) -> io::Result<TlsStream<TcpStream>> {
    let stream =
        tls.connect(ServerName::try_from(host.to_owned()).map_err(io::Error::other)?, stream).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    check_expiry("the extension's certificate", expiries(chain).next(), report);
    Ok(stream)
}

/// Returns the advice for a failed handshake.
pub fn advice(error: &Error) -> &'static str {
    match error {
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }) => {
            "Use a name that the certificate lists, or give the extension a certificate for this name."
        }
        Error::InvalidCertificate(
            CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. },
        )
        | Error::AlertReceived(AlertDescription::CertificateExpired) => RENEW,
        // An authority with the same name and another key causes a bad signature.
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "You don't trust the server's authority. Give the folder with this grid's ca.crt with --tls."
        }
        Error::InvalidCertificate(_) => {
            "The server's certificate can't be used. Its operator has to replace it."
        }
        Error::AlertReceived(AlertDescription::CertificateRevoked) => {
            "Your certificate is revoked. The grid's operator creates another one with 'afdg tls client'."
        }
        Error::AlertReceived(_) => {
            "The server needs a valid certificate from you. Its operator creates one with 'afdg tls client'."
        }
        _ => "The server may not use TLS. If that is intended, connect with http:// and without --tls.",
    }
}

fn config(folder: Option<&Path>, report: &mut Report) -> anyhow::Result<ClientConfig> {
    let authorities = match folder {
        Some(folder) => read(&folder.join(CA))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    if folder.is_some() {
        // While an authority is being replaced, the file also contains the old one.
        check_expiry(CA, expiries(&authorities).max(), report);
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities);
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let config = config.with_safe_default_protocol_versions()?.with_root_certificates(roots);
    let Some(folder) = folder.filter(|folder| folder.join(CERTIFICATE).exists()) else {
        return Ok(config.with_no_client_auth());
    };
    let chain = read(&folder.join(CERTIFICATE))?;
    check_expiry("your certificate", expiries(&chain).next(), report);
    let file = folder.join(KEY);
    let unusable = || format!("{} can't be used", file.display());
    let key = PrivateKeyDer::from_pem_slice(read_key(&file)?.as_bytes()).with_context(unusable)?;
    config.with_client_auth_cert(chain, key).with_context(unusable)
}

fn read(file: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let text = read_certificates(file)?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    certificates.with_context(|| format!("can't read {}", file.display()))
}

fn expiries(certificates: &[CertificateDer<'_>]) -> impl Iterator<Item = u64> {
    certificates.iter().filter_map(|der| Certificate::parse(der).ok()?.expires_at_s.try_into().ok())
}

fn check_expiry(what: &str, expires_at_s: Option<u64>, report: &mut Report) {
    let Some(expires_at_s) = expires_at_s else { return };
    let at = utc(expires_at_s.saturating_mul(1_000));
    match expires_at_s.saturating_sub(UnixTime::now().as_secs()) {
        0 => report.problem(Check::Certificates, format!("{what} expired at {at}"), RENEW),
        1..VALID_S_MIN => report.warning(Check::Certificates, format!("{what} expires at {at}"), RENEW),
        _ => report.ok(Check::Certificates, format!("{what} is valid until {at}")),
    }
}
