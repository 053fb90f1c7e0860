//! Downloads small documents over HTTP/1.1, such as key sets and schemas.

use bytes::Bytes;
use http::{HeaderMap, StatusCode, Uri, header};
use http_body_util::{BodyExt, Limited};
use reqwest::{Body, Client, ClientBuilder, redirect::Policy};
use rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs};
use std::{error::Error, net::IpAddr, sync::Arc, time::Duration};

/// Timeout of a whole download.
const DOWNLOAD_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum size of a document. The key sets of large providers have some 10 KiB.
const DOCUMENT_BYTES_MAX: usize = 1024 * 1024;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{problem}")]
pub struct DownloadError {
    problem: String,
    /// The body of a response with another status than 200. Otherwise empty.
    pub body: Bytes,
}

impl DownloadError {
    fn of(error: &(dyn Error + 'static)) -> Self {
        let causes = std::iter::successors(Some(error), |error| (*error).source());
        Self { problem: causes.map(ToString::to_string).collect::<Vec<_>>().join(": "), body: Bytes::new() }
    }
}

pub struct Download(Result<Client, DownloadError>);

impl Download {
    /// Prepares downloads from the server of `url`. Trusts the system's certificate authorities. For HTTPS to another
    /// machine, uses the proxy that the environment names.
    pub fn new(url: &Uri) -> Self {
        let mut roots = RootCertStore::empty();
        if uses_tls(url) {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        let client = Client::builder();
        Self::with(if uses_tls(url) && !is_loopback(url) { client } else { client.no_proxy() }, roots)
    }

    /// Returns the body of a response with the status 200. Follows no redirect, so that the URL alone decides whom to trust.
    pub async fn get(&self, url: &Uri, headers: HeaderMap) -> Result<Bytes, DownloadError> {
        let request = self.0.as_ref().map_err(Clone::clone)?.get(url.to_string()).headers(headers);
        let response = request.send().await.map_err(|error| DownloadError::of(&error.without_url()))?;
        let (head, body) = http::Response::<Body>::from(response).into_parts();
        let body = Limited::new(body, DOCUMENT_BYTES_MAX).collect().await.map(|body| body.to_bytes());
        if head.status == StatusCode::OK {
            return body.map_err(|error| DownloadError::of(&*error));
        }
        let location = head.headers.get(header::LOCATION);
        let location =
            location.map(|to| format!(", to {to:?}; redirects are not followed")).unwrap_or_default();
        let problem = format!("the response has the status {}{location}", head.status);
        Err(DownloadError { problem, body: body.unwrap_or_default() })
    }

    /// reqwest's own verifier fails on a system without authorities, and ignores `SSL_CERT_FILE` on macOS.
    fn with(client: ClientBuilder, roots: RootCertStore) -> Self {
        let tls = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions();
        Self(tls.map_err(|error| DownloadError::of(&error)).and_then(|tls| {
            client
                .tls_backend_preconfigured(tls.with_root_certificates(roots).with_no_client_auth())
                .user_agent("afdg")
                .redirect(Policy::none())
                .timeout(DOWNLOAD_TIME_MAX)
                .pool_max_idle_per_host(0)
                .build()
                .map_err(|error| DownloadError::of(&error))
        }))
    }
}

/// Returns `true` if nobody on the network can read or replace what is downloaded from this URL.
pub fn is_protected(url: &Uri) -> bool {
    uses_tls(url) || is_loopback(url)
}

fn uses_tls(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

fn is_loopback(url: &Uri) -> bool {
    // An IPv6 address is in brackets.
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host.parse().map_or(host.eq_ignore_ascii_case("localhost"), |ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::{ServerConfig, pki_types::PrivateKeyDer};
    use tokio::{
        io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
        net::TcpListener,
    };
    use tokio_rustls::TlsAcceptor;

    async fn text(download: &Download, url: &Uri) -> Result<String, String> {
        let body = download.get(url, HeaderMap::new()).await.map_err(|error| error.to_string())?;
        Ok(String::from_utf8(body.to_vec()).unwrap())
    }

    /// Reads the head of a request, sends `response`, and returns the head.
    async fn respond(socket: &mut (impl AsyncRead + AsyncWrite + Unpin), response: &str) -> String {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(socket.read_u8().await.unwrap().into());
        }
        // The client stops reading a response that is too large.
        let _ = socket.write_all(response.as_bytes()).await;
        let _ = socket.flush().await;
        head
    }

    #[tokio::test]
    async fn only_a_whole_and_small_response_with_the_status_200_counts() {
        let large = format!("200 OK\r\n\r\n{}", " ".repeat(DOCUMENT_BYTES_MAX + 1));
        for (response, expected) in [
            ("200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n", Ok("{}")),
            ("503 Service Unavailable\r\n\r\n{}", Err("the status 503")),
            ("302 Found\r\nLocation: /login\r\n\r\n", Err("to \"/login\"; redirects are not followed")),
            ("200 OK\r\nContent-Length: 9\r\n\r\n{}", Err("end of file")),
            (large.as_str(), Err("length limit exceeded")),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}/keys?v=2", listener.local_addr().unwrap()).parse().unwrap();
            let download = Download::new(&url);
            let serve = async {
                respond(&mut listener.accept().await.unwrap().0, &format!("HTTP/1.1 {response}")).await
            };
            let (head, content) = tokio::join!(serve, text(&download, &url));
            assert!(
                head.starts_with("GET /keys?v=2 HTTP/1.1\r\n") && head.contains("host: 127.0.0.1:"),
                "{head}"
            );
            match expected {
                Ok(body) => assert_eq!(content.as_deref(), Ok(body)),
                Err(part) => assert!(content.as_ref().is_err_and(|text| text.contains(part)), "{content:?}"),
            }
        }
    }

    #[tokio::test]
    async fn https_verifies_the_provider_also_through_a_proxy() {
        let own = rcgen::generate_simple_self_signed(["login.test".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key);
        let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
        for (host, is_trusted, is_accepted) in
            [("login.test", true, true), ("login.test", false, false), ("other.test", true, false)]
        {
            // The listener is both the proxy and the provider.
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let proxy = reqwest::Proxy::https(format!("http://{}", listener.local_addr().unwrap())).unwrap();
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(is_trusted.then(|| own.cert.der().clone()));
            let download = Download::with(Client::builder().proxy(proxy), roots);
            let url = format!("https://{host}/keys").parse().unwrap();
            let serve = async {
                let mut socket = listener.accept().await.unwrap().0;
                let head = respond(&mut socket, "HTTP/1.1 200 OK\r\n\r\n").await;
                assert!(head.starts_with(&format!("CONNECT {host}:443 ")), "{head}");
                if let Ok(mut socket) = acceptor.accept(socket).await {
                    respond(&mut socket, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}").await;
                }
            };
            let ((), content) = tokio::join!(serve, text(&download, &url));
            match content {
                Ok(body) => assert!(is_accepted && body == "{}", "{host}: {body}"),
                Err(problem) => assert!(!is_accepted && problem.contains("certificate"), "{host}: {problem}"),
            }
        }
    }
}
