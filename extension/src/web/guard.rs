//! Decides which web sites may use the HTTP port, and tells their browsers (CORS).
//!
//! Browsers name the page's origin in each POST. So the list of origins also stops forged requests, and those of a site
//! that has pointed its own name at this server (DNS rebinding). Only a GET of such a site has no origin. The check of
//! the host stops it.

use super::origin::HttpOrigin;
use crate::{config::HttpConfig, metrics::Metrics};
use afdg_runtime::LogLimiter;
use afdg_types::{GridError, Reason};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header, request::Parts, uri::Authority};
use std::net::{IpAddr, SocketAddr};
use tonic::body::Body;

/// The response headers that a page can read, besides the basic ones.
const EXPOSED: &str = "afdg-message-id, retry-after, www-authenticate";
/// Seconds for which a browser may reuse a preflight. Chromium accepts no more.
const PREFLIGHT_SECONDS: &str = "7200";
/// Maximum length of a host or an origin in an error.
const SHOWN_CHARS_MAX: usize = 200;

pub(super) struct Guard {
    origins: Vec<HttpOrigin>,
    /// `None` allows all names: see [`HttpConfig::hosts`].
    hosts: Option<Vec<String>>,
    metrics: Metrics,
    refusals: LogLimiter,
}

/// What the page that has sent a request may do with the response.
pub(super) enum Cors {
    NoOrigin,
    /// The origin is listed, so the browser may also use its certificate.
    Listed(HeaderValue),
    Any,
}

impl Guard {
    pub(super) fn new(config: HttpConfig, address: SocketAddr, metrics: Metrics) -> Self {
        let checks_hosts = address.ip().is_loopback() || !config.hosts.is_empty();
        let hosts = checks_hosts.then_some(config.hosts);
        Self { origins: config.origins, hosts, metrics, refusals: LogLimiter::default() }
    }

    pub(super) fn admit(&self, head: &Parts) -> Result<Cors, GridError> {
        self.check_host(head)?;
        let Some(origin) = head.headers.get(header::ORIGIN) else { return Ok(Cors::NoOrigin) };
        if self.origins.iter().any(|listed| !listed.is_any() && origin == listed.as_str()) {
            return Ok(Cors::Listed(origin.clone()));
        }
        if self.origins.iter().any(HttpOrigin::is_any) {
            return Ok(Cors::Any);
        }
        Err(self.refuse(format!(
            "pages of the origin '{}' may not use this port: add it to the extension's setting 'http_origins', or \
             start the development grid with --http-origin",
            shown(origin.to_str().unwrap_or_default())
        )))
    }

    fn check_host(&self, head: &Parts) -> Result<(), GridError> {
        let Some(hosts) = &self.hosts else { return Ok(()) };
        let in_header = || head.headers.get(header::HOST)?.to_str().ok();
        // Every browser names a host.
        let Some(authority) = head.uri.authority().map(Authority::as_str).or_else(in_header) else {
            return Ok(());
        };
        let host = match authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => host,
            _ => authority,
        };
        let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        let mut names = hosts.iter().map(String::as_str).chain(["localhost"]);
        if is_address || names.any(|name| name.eq_ignore_ascii_case(host)) {
            return Ok(());
        }
        Err(self.refuse(format!(
            "this port is not served under the name '{}': use 'localhost' or an IP address, add the name to the \
             extension's setting 'http_hosts', or start the development grid with --http-host",
            shown(host)
        )))
    }

    /// Also logs the problem, because a browser hides the response from the page.
    fn refuse(&self, problem: String) -> GridError {
        self.metrics.refused(Reason::AccessDenied);
        if self.refusals.may_log() {
            tracing::warn!(%problem, "an HTTP request was refused");
        }
        GridError::new(Reason::AccessDenied, problem)
    }
}

impl Cors {
    pub(super) fn add_headers(self, headers: &mut HeaderMap) {
        headers.append(header::VARY, HeaderValue::from_static("origin"));
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        let origin = match self {
            Self::NoOrigin => return,
            Self::Any => HeaderValue::from_static("*"),
            Self::Listed(origin) => {
                headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
                origin
            }
        };
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED));
    }
}

pub(super) fn is_preflight(head: &Parts) -> bool {
    head.method == Method::OPTIONS && head.headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
}

/// Allows all headers that the page asks for, because the names of metadata for handlers are not known.
pub(super) fn preflight(request: &HeaderMap) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(
        header::ACCESS_CONTROL_ALLOW_METHODS,
        HeaderValue::from_static("GET, POST, PUT, PATCH, DELETE"),
    );
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static(PREFLIGHT_SECONDS));
    headers.insert(header::VARY, HeaderValue::from_static("access-control-request-headers"));
    for names in request.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.append(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    response
}

fn shown(text: &str) -> String {
    text.escape_debug().take(SHOWN_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guard(address: &str, origins: &[&str], hosts: &[&str]) -> Guard {
        let config = HttpConfig {
            listen: address.to_owned(),
            origins: origins.iter().map(|origin| origin.parse().unwrap()).collect(),
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            is_development: false,
        };
        Guard::new(config, address.parse().unwrap(), Metrics::new())
    }

    fn head(name: &str, value: &str) -> Parts {
        http::Request::builder().header(name, value).body(()).unwrap().into_parts().0
    }

    #[test]
    fn hosts_are_checked_on_loopback_and_where_they_are_listed() {
        let admits = |guard: &Guard, host: &str| guard.admit(&head("host", host)).is_ok();
        let (local, listed) = (guard("127.0.0.1:1", &[], &[]), guard("0.0.0.0:1", &[], &["api.example"]));
        for host in ["localhost", "LOCALHOST:1", "[::1]", "[::1]:1", "10.0.0.1:1"] {
            assert!(admits(&local, host) && admits(&listed, host), "{host}");
        }
        assert!(!admits(&local, "api.example") && !admits(&local, "localhost.other.example:1"));
        assert!(admits(&listed, "api.example:8") && !admits(&listed, "other.example"));
        assert!(admits(&guard("0.0.0.0:1", &[], &[]), "other.example"));
    }

    #[test]
    fn only_a_listed_origin_may_use_credentials() {
        let guard = guard("0.0.0.0:1", &["*", "https://shop.example"], &[]);
        for (origin, allowed, has_credentials) in [
            ("https://shop.example", "https://shop.example", true),
            ("https://other.example", "*", false),
            ("*", "*", false),
        ] {
            let mut headers = HeaderMap::new();
            guard.admit(&head("origin", origin)).unwrap().add_headers(&mut headers);
            assert_eq!(headers[header::ACCESS_CONTROL_ALLOW_ORIGIN], allowed);
            assert_eq!(headers.contains_key(header::ACCESS_CONTROL_ALLOW_CREDENTIALS), has_credentials);
        }
    }
}
