//! Turns an address and a folder of certificates into the settings of a connection.

use super::{read_certificates, read_key};
use std::{borrow::Cow, error::Error, net::IpAddr, path::Path, time::Duration};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity, Uri};

/// Timeout for opening a TCP connection, and again for its TLS handshake.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval and timeout of pings. A request to a server that has gone silent fails after twice this time.
const KEEPALIVE: Duration = Duration::from_secs(10);

// The files that `afdg tls` writes.
const CA: &str = "ca.crt";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";

/// An invalid setting of a client.
#[derive(Debug, thiserror::Error)]
pub enum InvalidSetting {
    /// An address or a token is malformed, or a file can't be read.
    #[error("{0}")]
    Value(String),
    #[error("the certificates can't be used")]
    Certificates(#[source] tonic::transport::Error),
}

/// Parses an address of the form `http://host:port`, `https://host:port` or `host:port`, without connecting. `tls` is
/// a folder with certificates, which requires TLS.
pub fn transport(address: &str, tls: Option<&Path>, has_token: bool) -> Result<Endpoint, InvalidSetting> {
    let address = with_scheme(address, has_token);
    let text = match address.split_once("://") {
        None if tls.is_some() => format!("https://{address}"),
        None => format!("http://{address}"),
        Some(("http", rest)) if tls.is_some() => format!("https://{rest}"),
        Some(_) => address.to_string(),
    };
    let Some(mut parsed) = Endpoint::from_shared(text.clone()).ok().filter(|_| is_address(&text)) else {
        let shown = address.escape_debug();
        let text = format!("'{shown}' is not the address of a grid, such as http://127.0.0.1:7400");
        return Err(InvalidSetting::Value(text));
    };
    if parsed.uri().scheme_str() == Some("https") {
        parsed = with_tls(parsed, tls)?;
    }
    Ok(parsed
        .tcp_nodelay(true)
        .initial_stream_window_size(8 * 1024 * 1024)
        .initial_connection_window_size(16 * 1024 * 1024)
        // With the default of 16 KiB, a page of records takes 64 system calls on each side.
        .max_frame_size(256 * 1024)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE))
}

/// Returns `true` if the address belongs to this machine.
pub fn is_local(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Adds `https://` to an address without a scheme if a token would otherwise leave this machine unencrypted.
fn with_scheme(address: &str, has_token: bool) -> Cow<'_, str> {
    if has_token && !address.contains("://") && !address.parse().is_ok_and(|uri| is_local(&uri)) {
        return format!("https://{address}").into();
    }
    address.into()
}

fn is_address(text: &str) -> bool {
    text.parse().is_ok_and(|uri: Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.host().is_some_and(|host| !host.is_empty())
            && uri.port_u16().is_some()
    })
}

/// Adds the certificates in a folder. Without a folder, trusts the system's certificate authorities.
fn with_tls(endpoint: Endpoint, folder: Option<&Path>) -> Result<Endpoint, InvalidSetting> {
    let config = ClientTlsConfig::new().timeout(CONNECT_TIMEOUT);
    let Some(folder) = folder else {
        return endpoint.tls_config(config.with_native_roots()).map_err(InvalidSetting::Certificates);
    };
    let [ca, certificate, key] = [CA, CERTIFICATE, KEY].map(|name| folder.join(name));
    // tonic's error names no file, so the authorities are tried alone first.
    let unusable = |files: String, error: tonic::transport::Error| {
        let cause = error.source().map_or_else(|| error.to_string(), ToString::to_string);
        InvalidSetting::Value(format!("{files} can't be used: {cause}"))
    };
    let config = config.ca_certificate(Certificate::from_pem(read_certificates(&ca)?));
    let anonymous =
        endpoint.tls_config(config.clone()).map_err(|error| unusable(ca.display().to_string(), error))?;
    if !certificate.exists() {
        return Ok(anonymous);
    }
    let config = config.identity(Identity::from_pem(read_certificates(&certificate)?, read_key(&key)?));
    anonymous
        .tls_config(config)
        .map_err(|error| unusable(format!("{} with its {KEY}", certificate.display()), error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_leaves_this_machine_encrypted() {
        assert_eq!(with_scheme("127.example.com:1", true), "https://127.example.com:1");
        for local in ["127.0.0.1:1", "localhost:1", "[::1]:1"] {
            assert_eq!(with_scheme(local, true), local);
        }
    }

    #[test]
    fn an_address_is_host_and_port() {
        for good in
            ["http://127.0.0.1:7400", "127.0.0.1:7400", "grid.example:80", "http://[::1]:1", "https://a:1"]
        {
            assert!(transport(good, None, false).is_ok(), "{good} was refused");
        }
        for bad in ["", "http://", "https://a", "localhost", "http://:7400", "a b:1", "ftp://a:1"] {
            assert!(transport(bad, None, false).is_err(), "{bad} was taken");
        }
    }
}
