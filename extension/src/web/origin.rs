//! An entry in the list of web sites that may use the HTTP port.

use http::uri::Authority;
use std::{fmt, str::FromStr};

const ANY: &str = "*";

/// An origin as browsers write it, such as `https://shop.example.com`, or `*` for all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpOrigin(String);

impl HttpOrigin {
    pub(super) fn is_any(&self) -> bool {
        self.0 == ANY
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for HttpOrigin {
    type Err = &'static str;

    /// Removes a final slash and the scheme's default port, and converts to lowercase.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const MALFORMED: &str =
            "an origin is scheme://host or scheme://host:port, such as http://localhost:5173";
        if text == ANY {
            return Ok(Self(ANY.to_owned()));
        }
        let text = text.to_ascii_lowercase();
        if text.contains('*') {
            return Err("an origin has no wildcards: list each origin, or use '*' alone for all");
        }
        if text == "null" || text.starts_with("file:") {
            return Err("any site can pose as a local file: serve the page over HTTP, and list its origin");
        }
        let (scheme, rest) = text.split_once("://").ok_or(MALFORMED)?;
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if rest.contains(['/', '?', '#', '@']) {
            return Err("an origin has no path, query or user: end it after the host and the port");
        }
        let authority: Authority = rest.parse().map_err(|_| MALFORMED)?;
        let is_scheme = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte);
        let (host, port) = (authority.host(), authority.port_u16());
        if scheme.is_empty() || !scheme.bytes().all(is_scheme) || host.is_empty() || host.contains(',') {
            return Err(MALFORMED);
        }
        match (scheme, port) {
            (_, None) if host != rest => Err(MALFORMED),
            (_, None) | ("http", Some(80)) | ("https", Some(443)) => Ok(Self(format!("{scheme}://{host}"))),
            (_, Some(port)) => Ok(Self(format!("{scheme}://{host}:{port}"))),
        }
    }
}

impl fmt::Display for HttpOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_written_as_browsers_send_them() {
        for (given, sent) in [
            ("HTTPS://Shop.Example.com/", "https://shop.example.com"),
            ("https://shop.example.com:443", "https://shop.example.com"),
            ("http://localhost:443", "http://localhost:443"),
            ("http://[::1]:5173/", "http://[::1]:5173"),
            ("capacitor://localhost", "capacitor://localhost"),
            ("*", "*"),
        ] {
            assert_eq!(given.parse::<HttpOrigin>().unwrap().as_str(), sent);
        }
    }

    #[test]
    fn what_no_browser_sends_is_refused() {
        for (given, advice) in [
            ("localhost:5173", "scheme://host"),
            ("http://", "scheme://host"),
            ("http://a:70000", "scheme://host"),
            ("http://bücher.example", "scheme://host"),
            ("https://*.example.com", "no wildcards"),
            ("https://example.com/app", "no path"),
            ("null", "local file"),
        ] {
            assert!(given.parse::<HttpOrigin>().unwrap_err().contains(advice), "{given}");
        }
    }
}
