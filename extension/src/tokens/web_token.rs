//! The parts of a JSON web token (RFC 7519), and the checks of its registered claims.
//!
//! The library verifies the signature. It can't decode the token, because it doesn't know the algorithm `Ed25519`.

use super::JwtSettings;
use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::Algorithm;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};

/// Tolerance for the clock of the provider, after `exp` and before `nbf`.
const LEEWAY_S: f64 = 60.0;
/// Google writes its issuer with or without the scheme.
const GOOGLE: [&str; 2] = ["https://accounts.google.com", "accounts.google.com"];

/// A token whose signature is not verified yet.
pub(super) struct WebToken<'a> {
    pub header: Header,
    /// The encoded header and payload.
    pub signed: &'a str,
    pub signature: &'a str,
    payload: &'a str,
}

#[derive(Deserialize)]
pub(super) struct Header {
    pub alg: String,
    pub kid: Option<String>,
    /// Extensions that the receiver must understand. None is supported.
    crit: Option<Value>,
}

#[derive(Deserialize)]
pub(super) struct Payload {
    pub sub: String,
    /// May have a fraction.
    pub exp: f64,
    #[serde(flatten)]
    pub others: Map<String, Value>,
}

impl<'a> WebToken<'a> {
    pub fn parse(token: &'a str) -> Option<Self> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, payload) = signed.split_once('.')?;
        let header = decode::<Header>(header).filter(|header| header.crit.is_none())?;
        Some(Self { header, signed, signature, payload })
    }

    pub fn payload(&self) -> Option<Payload> {
        decode(self.payload)
    }
}

impl Payload {
    /// Checks the times, the issuer and the audience. The error says what is wrong with the token.
    pub fn check(&self, settings: &JwtSettings, now_s: u64) -> Result<(), &'static str> {
        let (claim, now_s) = (|name| self.others.get(name), now_s as f64);
        if self.exp + LEEWAY_S < now_s {
            return Err("it has expired");
        }
        if claim("nbf").is_some_and(|nbf| nbf.as_f64().is_none_or(|nbf| nbf > now_s + LEEWAY_S)) {
            return Err("it is not valid yet");
        }
        let has_issuer = |issuer| has(claim("iss"), issuer);
        let is_of_google = GOOGLE.contains(&&*settings.issuer) && GOOGLE.into_iter().any(has_issuer);
        if !has_issuer(&settings.issuer) && !is_of_google {
            return Err("its 'iss' is not the setting 'jwt.issuer'");
        }
        // The access tokens of Amazon Cognito name only their client.
        if !has(claim("aud").filter(|aud| !aud.is_null()).or(claim("client_id")), &settings.audience) {
            return Err("its 'aud' lacks the setting 'jwt.audience'");
        }
        Ok(())
    }
}

/// Returns the algorithm with this name, if it is supported. `Ed25519` is the name of `EdDSA` since RFC 9864.
pub(super) fn algorithm(name: &str) -> Option<Algorithm> {
    if name == "Ed25519" { Some(Algorithm::EdDSA) } else { name.parse().ok() }
}

/// Returns `true` if the claim is this text, or a list with it.
fn has(claim: Option<&Value>, wanted: &str) -> bool {
    match claim {
        Some(Value::Array(values)) => values.iter().any(|value| value == wanted),
        other => other.is_some_and(|value| value == wanted),
    }
}

fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&BASE64URL_NOPAD.decode(part.as_bytes()).ok()?).ok()
}
