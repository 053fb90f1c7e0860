//! The URL of a schema registry.

use data_encoding::BASE64;
use http::{HeaderMap, HeaderValue, Uri, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::{fmt, str::FromStr};

/// An HTTP or HTTPS URL. Its user and password are sent by basic authentication, and never shown.
#[derive(Clone)]
pub struct Address {
    /// Without credentials.
    pub(crate) base: Uri,
    authorization: Option<HeaderValue>,
}

#[derive(Debug, thiserror::Error)]
#[error("must be a URL such as http://registry:8081 or https://USER:PASSWORD@registry.example.com")]
pub struct InvalidAddress;

impl Address {
    pub(crate) fn headers(&self) -> HeaderMap {
        let accept = HeaderValue::from_static("application/vnd.schemaregistry.v1+json, application/json");
        let authorization = self.authorization.clone().map(|value| (header::AUTHORIZATION, value));
        [(header::ACCEPT, accept)].into_iter().chain(authorization).collect()
    }
}

impl FromStr for Address {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let split = text.trim().split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme));
        let (scheme, rest) = split.ok_or(InvalidAddress)?;
        // Generated passwords often contain a slash, and people don't escape it.
        let (credentials, rest) =
            rest.rsplit_once('@').map_or((None, rest), |(user, rest)| (Some(user), rest));
        let base: Uri = format!("{scheme}://{rest}").parse().map_err(|_| InvalidAddress)?;
        if base.host().is_none_or(str::is_empty) || base.query().is_some() || rest.contains(',') {
            return Err(InvalidAddress);
        }
        let basic = |credentials| {
            let credentials = Vec::from_iter(percent_decode_str(credentials));
            HeaderValue::try_from(format!("Basic {}", BASE64.encode(&credentials)))
        };
        Ok(Self { base, authorization: credentials.map(basic).transpose().map_err(|_| InvalidAddress)? })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.base.to_string().trim_end_matches('/'))
    }
}

/// Escapes a part of a path.
pub(crate) fn escaped(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_sent_and_not_shown() {
        let address: Address = "https://ann:a/b%40c%@registry.test/apis/v7/".parse().unwrap();
        assert_eq!(address.to_string(), "https://registry.test/apis/v7");
        assert_eq!(
            address.headers()[header::AUTHORIZATION],
            format!("Basic {}", BASE64.encode(b"ann:a/b@c%"))
        );
        for text in ["", "registry:8081", "ftp://registry", "http://", "http://a?b", "http://a:1,http://b:1"]
        {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
    }
}
