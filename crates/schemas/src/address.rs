//! The URL of a schema registry.

use data_encoding::BASE64;
use http::{HeaderMap, HeaderValue, Uri, header};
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
        let basic =
            |credentials| HeaderValue::try_from(format!("Basic {}", BASE64.encode(&unescaped(credentials))));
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
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"-_.".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}

fn unescaped(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        match part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => bytes.extend([byte].into_iter().chain(part.bytes().skip(2))),
            None => bytes.extend(std::iter::once(b'%').chain(part.bytes())),
        }
    }
    bytes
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
