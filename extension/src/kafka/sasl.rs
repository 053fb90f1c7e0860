//! SASL, by which a client presents one of the grid's tokens. It is optional, as tokens are for gRPC.
//!
//! A client learns when its token expires, and can present a new one on the same connection (KIP-368).

use super::errors::{Closed, Refusal};
use crate::access::{Access, Who};
use afdg_kafka_wire::{
    ErrorCode,
    messages::{SaslAuthenticateResponse, SaslHandshakeResponse},
};
use http::{HeaderMap, HeaderValue, header::AUTHORIZATION};
use std::time::Duration;

/// The shortest lifetime that is reported. A token is accepted for a while after its expiry, and 0 would mean never.
const LIFETIME_MIN: Duration = Duration::from_secs(1);
/// The longest one. Clients overflow when they convert large values to their own units (KAFKA-14604).
const LIFETIME_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Separates the answer to a later handshake from the responses before it. While the Java client authenticates again, it
/// handles one response each time that its socket is readable. So if it decrypts all of them at once, it stalls until its
/// request timeout.
const RENEWAL_DELAY: Duration = Duration::from_millis(200);

/// Extracts the token from a client's message.
type Mechanism = fn(&str) -> Option<&str>;

const MECHANISMS: [(&str, Mechanism); 2] = [("PLAIN", plain), ("OAUTHBEARER", oauth_bearer)];

#[derive(Default)]
pub(super) enum Sasl {
    #[default]
    Idle,
    Begun {
        mechanism: Mechanism,
        version: i16,
    },
    Failed,
}

impl Sasl {
    pub(super) async fn begin(&mut self, who: &Who, name: &str, version: i16) -> SaslHandshakeResponse {
        if who.has_token() {
            tokio::time::sleep(RENEWAL_DELAY).await;
        }
        let known = MECHANISMS.into_iter().find(|(known, _)| *known == name);
        *self = known.map_or(Self::Failed, |(_, mechanism)| Self::Begun { mechanism, version });
        SaslHandshakeResponse {
            error: if self.has_failed() { ErrorCode::UNSUPPORTED_SASL_MECHANISM } else { ErrorCode::NONE },
            mechanisms: MECHANISMS.map(|(name, _)| name.to_owned()).into(),
        }
    }

    /// Waits for the key of the token in `message`, if it has to be fetched. Closes the connection if the provider's keys
    /// are unknown, because clients take a failed authentication as final.
    pub(super) async fn fetch_key(&self, access: &Access, message: &[u8]) -> Result<(), Closed> {
        let Ok(headers) = self.headers(message) else { return Ok(()) };
        access.fetch_key(&headers).await.map_err(|_| Closed::Unavailable)
    }

    /// Replaces `who` by the holder of the token in `message`.
    pub(super) fn authenticate(
        &mut self,
        access: &Access,
        who: &mut Who,
        message: &[u8],
    ) -> SaslAuthenticateResponse {
        let result = self.identify(access, who, message).map(|holder| *who = holder);
        *self = if result.is_ok() { Self::Idle } else { Self::Failed };
        match result {
            Ok(()) => {
                SaslAuthenticateResponse { session_lifetime_ms: lifetime_ms(who), ..Default::default() }
            }
            Err(Refusal { code, message }) => {
                SaslAuthenticateResponse { error: code, error_message: message, ..Default::default() }
            }
        }
    }

    pub(super) fn expects_bare_token(&self) -> bool {
        matches!(self, Self::Begun { version: 0, .. })
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self, Self::Failed)
    }

    fn identify(&self, access: &Access, who: &Who, message: &[u8]) -> Result<Who, Refusal> {
        let holder = access.identify(who, &self.headers(message)?).map_err(|error| failed(&error.message))?;
        if who.has_token() && holder.identity() != who.identity() {
            return Err(failed(&format!(
                "this connection belongs to '{who}'; open another one for '{holder}'"
            )));
        }
        Ok(holder)
    }

    /// Returns the metadata in which a gRPC client would send the token.
    fn headers(&self, message: &[u8]) -> Result<HeaderMap, Refusal> {
        let Self::Begun { mechanism, .. } = self else {
            return Err(Refusal::new(ErrorCode::ILLEGAL_SASL_STATE, "send SaslHandshake first"));
        };
        let token = str::from_utf8(message).ok().and_then(mechanism);
        let value = token.and_then(|token| HeaderValue::try_from(format!("Bearer {}", token.trim())).ok());
        let value = value.ok_or_else(|| failed("the SASL message contains no token"))?;
        Ok(HeaderMap::from_iter([(AUTHORIZATION, value)]))
    }
}

/// Returns the time within which the client has to authenticate again, or 0 if it need not.
fn lifetime_ms(who: &Who) -> i64 {
    who.token_time_left().map_or(0, |left| left.clamp(LIFETIME_MIN, LIFETIME_MAX).as_millis() as i64)
}

fn failed(text: &str) -> Refusal {
    Refusal::new(ErrorCode::SASL_AUTHENTICATION_FAILED, text)
}

/// Returns the password (RFC 4616). The two names before it are ignored, since the token determines the identity.
fn plain(message: &str) -> Option<&str> {
    message.splitn(3, '\0').nth(2)
}

/// Returns the bearer token (RFC 7628).
fn oauth_bearer(message: &str) -> Option<&str> {
    let (scheme, token) =
        message.split('\x01').find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token)
}
