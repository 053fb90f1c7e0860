//! The URL of a key set.

use http::Uri;
use std::{fmt, str::FromStr};

/// An HTTP or HTTPS URL with a host and without credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyUrl(Uri);

impl KeyUrl {
    /// Returns `true` if nobody on the network can replace the keys.
    pub(crate) fn is_protected(&self) -> bool {
        afdg_tls::is_protected(&self.0)
    }

    pub(super) fn uri(&self) -> &Uri {
        &self.0
    }
}

impl FromStr for KeyUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_valid = |url: &Self| {
            matches!(url.0.scheme_str(), Some("http" | "https"))
                && url.0.host().is_some_and(|host| !host.is_empty())
        };
        let url = text.parse().ok().map(Self).filter(is_valid);
        let url = url.ok_or("must be a file, or a URL such as https://login.example.com/jwks.json")?;
        if url.0.authority().is_some_and(|authority| authority.as_str().contains('@')) {
            return Err("must not contain credentials");
        }
        Ok(url)
    }
}

impl fmt::Display for KeyUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_https_and_loopback_are_protected() {
        let is_protected = |text: &str| text.parse().map(|url: KeyUrl| url.is_protected());
        for text in
            ["https://login.test/keys?v=2", "http://localhost:80", "http://127.0.0.1/k", "http://[::1]:8/k"]
        {
            assert_eq!(is_protected(text), Ok(true), "{text}");
        }
        for text in ["http://login.test/keys", "http://localhost.test/keys"] {
            assert_eq!(is_protected(text), Ok(false), "{text}");
        }
        for text in
            ["ftp://login.test/keys", "https://", "https://a b/", "https://ann:s3cret@login.test/keys"]
        {
            assert!(is_protected(text).is_err(), "{text}");
        }
    }
}
