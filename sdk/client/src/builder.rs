//! The settings of a client.

use crate::{
    Client,
    internal::{Endpoints, InvalidSetting, ShowToken, is_local, transport},
};
use afdg_types::limits::CALL_TIMEOUT_MS_DEFAULT;
use std::{fmt, path::PathBuf, time::Duration};

/// The settings of a [`Client`]. Created by [`Client::builder`].
#[derive(Clone)]
#[must_use]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    tls: Option<PathBuf>,
    token: Option<String>,
    allows_plaintext_token: bool,
}

/// An invalid address, certificate or token.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct ConfigError(InvalidSetting);

impl ClientBuilder {
    pub(crate) fn new(endpoints: Vec<String>) -> Self {
        Self { endpoints, tls: None, token: None, allows_plaintext_token: false }
    }

    /// Uses TLS for all endpoints, with the certificates in a folder such as those that `afdg tls` writes.
    ///
    /// `ca.crt` contains the trusted authorities. `tls.crt` and `tls.key` identify the client, and are optional.
    /// [`build`](Self::build) reads the files once. Without a folder, `https://` trusts the system's authorities.
    pub fn tls(self, folder: impl Into<PathBuf>) -> Self {
        Self { tls: Some(folder.into()), ..self }
    }

    /// Sends a bearer token with every request.
    ///
    /// The token leaves this machine only with TLS: other machines' addresses get the scheme `https://` by
    /// default, and `http://` is an error.
    pub fn token(self, token: impl Into<String>) -> Self {
        Self { token: Some(token.into()), ..self }
    }

    /// Allows the token to be sent to an `http://` address of another machine, for example in a service mesh.
    pub fn allow_plaintext_token(self) -> Self {
        Self { allows_plaintext_token: true, ..self }
    }

    /// Checks the settings and creates the client. The client connects at its first request.
    pub fn build(self) -> Result<Client, ConfigError> {
        let endpoints = self.endpoints().map_err(ConfigError)?;
        Ok(Client::of(endpoints, Duration::from_millis(CALL_TIMEOUT_MS_DEFAULT)))
    }

    fn endpoints(&self) -> Result<Endpoints, InvalidSetting> {
        if self.token.as_deref() == Some("") {
            return Err(InvalidSetting::Value("the token is empty".to_owned()));
        }
        let needs_tls = self.token.is_some() && !self.allows_plaintext_token;
        let transports = self.endpoints.iter().map(|address| {
            let transport = transport(address, self.tls.as_deref(), self.token.is_some())?;
            if needs_tls && transport.uri().scheme_str() == Some("http") && !is_local(transport.uri()) {
                return Err(InvalidSetting::Value(format!(
                    "the token would be sent to {address} unencrypted; use https://, or allow_plaintext_token"
                )));
            }
            Ok(transport)
        });
        Endpoints::new(transports.collect::<Result<_, _>>()?, ShowToken::new(self.token.as_deref())?)
    }
}

/// Omits the token.
impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder")
            .field("endpoints", &self.endpoints)
            .field("tls", &self.tls)
            .finish_non_exhaustive()
    }
}
