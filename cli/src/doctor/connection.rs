//! Checks the way to an extension step by step, because a gRPC client reports all failures alike.

use super::{
    certificates,
    report::{Check, Report},
};
use crate::{
    client::{is_local, transport_for},
    context::Target,
};
use afdg_tls::TLS_REQUIRED;
use anyhow::Context;
use futures::future::join_all;
use std::{io, net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpStream, lookup_host},
};

/// Addresses of one DNS name that are tried.
const ADDRESSES_MAX: usize = 16;
/// The connection preface of HTTP/2 with an empty SETTINGS frame (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const SETTINGS_FRAME: u8 = 4;
/// The first byte of an alert in TLS.
const TLS_ALERT: u8 = 21;

const WRONG_SERVER: &str = "Check that this is the port on which an extension listens for clients, 7400 by default, \
                            that the extension is not frozen, and that proxies forward HTTP/2.";

/// Returns `None` if no request can reach the grid.
pub async fn check(target: &Target, timeout: Duration, report: &mut Report) -> Option<()> {
    let Target { endpoint, identity, source } = target;
    let advice = "Give the address as HOST:PORT. The folder of --tls needs ca.crt, and may have a tls.crt with its tls.key.";
    let uri = report.require(Check::Settings, transport_for(endpoint, identity), advice)?.uri().clone();
    report.ok(Check::Settings, format!("{endpoint} ({source})"));
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let tls = match uri.scheme_str() {
        Some("https") => Some(certificates::load(identity.tls.as_deref(), report)?),
        _ => None,
    };
    let addresses = resolve(host, uri.port_u16().unwrap_or_default(), timeout, report).await?;
    let stream = connect(&addresses, timeout, report).await?;
    let greeting = async {
        match &tls {
            Some(tls) => greet(certificates::handshake(tls, host, stream, report).await?).await,
            None => greet(stream).await,
        }
    };
    match within(timeout, greeting).await {
        Ok([_, _, _, SETTINGS_FRAME]) => {
            if tls.is_none() && is_local(&uri) {
                report.ok(Check::Certificates, "none are needed on this machine");
            } else if tls.is_none() {
                let advice = "Others can read requests and tokens. See 'afdg tls --help'.";
                report.warning(Check::Certificates, "the connection is not encrypted", advice);
            }
            return Some(());
        }
        Ok([TLS_ALERT, ..]) => {
            let advice = "Give the folder with ca.crt with --tls, or use an address with https://.";
            report.problem(Check::Certificates, "the server requires TLS", advice);
        }
        Ok(_) => report.problem(Check::Connection, "the server does not speak gRPC", WRONG_SERVER),
        Err(error) => match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(cause) => report.problem(
                Check::Certificates,
                format!("TLS failed: {cause}"),
                certificates::advice(cause),
            ),
            None => report.problem(Check::Connection, format!("connected, but then: {error}"), WRONG_SERVER),
        },
    }
    None
}

async fn resolve(host: &str, port: u16, timeout: Duration, report: &mut Report) -> Option<Vec<SocketAddr>> {
    let resolved =
        within(timeout, lookup_host((host, port))).await.with_context(|| format!("can't resolve {host}"));
    let advice = "Check the spelling, and this machine's DNS or VPN. Names of Kubernetes services resolve only inside \
                  their cluster; from outside, use 'kubectl port-forward'.";
    let addresses: Vec<_> = report.require(Check::Dns, resolved, advice)?.take(ADDRESSES_MAX).collect();
    let shown = addresses.iter().map(|address| address.ip().to_string()).collect::<Vec<_>>().join(", ");
    report.ok(
        Check::Dns,
        if shown == host { "not needed for an IP address".to_owned() } else { format!("{host} is {shown}") },
    );
    Some(addresses)
}

/// Tries all addresses, and returns the first connection.
async fn connect(addresses: &[SocketAddr], timeout: Duration, report: &mut Report) -> Option<TcpStream> {
    let results =
        join_all(addresses.iter().map(|address| within(timeout, TcpStream::connect(address)))).await;
    let is_reachable = results.iter().any(Result::is_ok);
    for (address, result) in addresses.iter().zip(&results) {
        let Err(error) = result else {
            report.ok(Check::Connection, format!("{address} accepts connections"));
            continue;
        };
        let advice = match error.kind() {
            io::ErrorKind::ConnectionRefused => {
                "Nothing listens there. Start the extension or 'afdg dev', or select another grid with --endpoint or --context."
            }
            _ => "Check that the machine runs, and that firewalls and network policies allow this port.",
        };
        if !is_reachable {
            report.problem(Check::Connection, format!("{address}: {error}"), advice);
        } else if !address.ip().is_loopback() {
            // Servers usually listen on only one of the two addresses of `localhost`.
            report.warning(Check::Connection, format!("{address}: {error}"), advice);
        }
    }
    results.into_iter().find_map(Result::ok)
}

/// Returns the server's first bytes. In TLS 1.3, only this read reveals that the client's certificate was refused.
async fn greet(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<[u8; 4]> {
    // If the server has closed the connection, its last bytes tell more than the failed write.
    let _ = stream.write_all(PREFACE).await;
    let mut start = [0; 4];
    stream.read_exact(&mut start).await?;
    // An extension says in HTTP/2 what other servers say with an alert.
    if TLS_REQUIRED.starts_with(&start) {
        let mut rest = [0; TLS_REQUIRED.len() - 4];
        stream.read_exact(&mut rest).await?;
        if TLS_REQUIRED.ends_with(&rest) {
            return Ok([TLS_ALERT, 0, 0, 0]);
        }
    }
    Ok(start)
}

async fn within<T>(timeout: Duration, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {timeout:?}"));
    tokio::time::timeout(timeout, step).await.map_err(late)?
}
