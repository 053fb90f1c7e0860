//! A JSON web key set (RFC 7517), and the verification of JSON web tokens (RFC 7519) with its keys.

use super::{
    Content, Hash, JwtSettings, KeySource, TokenFileError, Verified, claims,
    web_token::{Payload, WebToken, algorithm},
};
use afdg_runtime::Loaded;
use jsonwebtoken::{
    Algorithm, DecodingKey, crypto,
    jwk::{Jwk, KeyOperations, PublicKeyUse},
};
use moka::sync::Cache;
use serde::Deserialize;
use serde_json::Value;
use std::{
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// Maximum number of verified JSON web tokens that are remembered, and the time for which they are.
const VERIFIED_MAX: u64 = 10_000;
const VERIFIED_TIME_MAX: Duration = Duration::from_secs(60);

pub(super) struct KeySet {
    keys: Vec<Key>,
    settings: JwtSettings,
    /// Identity and expiry, in seconds since the Unix epoch, by the hash of the token. Belongs to the keys, so that a
    /// token is verified again after they have changed.
    verified: Cache<Hash, (Arc<Verified>, u64)>,
}

struct Key {
    id: Option<String>,
    key: DecodingKey,
    /// They come from the key and not from the token, which an attacker writes.
    algorithms: Vec<Algorithm>,
}

struct Damaged;

#[derive(Deserialize)]
struct Document {
    keys: Vec<Value>,
}

impl KeySet {
    /// Returns the keys of a file. If it is no key set, that is an error at the start. Later, it leaves no keys, because
    /// the change may have removed any of them.
    pub(super) fn load(
        file: &Path,
        content: &Content,
        settings: &JwtSettings,
        is_start: bool,
    ) -> Result<Loaded<Self>, TokenFileError> {
        let error = |problem| TokenFileError::new(file, problem);
        match content.clone().and_then(|text| Self::parse(&text, settings)) {
            Ok(Loaded { value, problem }) => {
                Ok(Loaded { value, problem: problem.map(|problem| error(problem).to_string()) })
            }
            Err(problem) if is_start => Err(error(problem)),
            Err(problem) => {
                let problem = format!("{}. All JSON web tokens are refused", error(problem));
                Ok(Loaded { value: Self::new(Vec::new(), settings), problem: Some(problem) })
            }
        }
    }

    /// Parses each key by itself, so that a damaged one does not affect the others.
    pub(super) fn parse(text: &str, settings: &JwtSettings) -> Result<Loaded<Self>, String> {
        // The error is not quoted, because it could contain a part of a secret key.
        let document: Document = serde_json::from_str(text).map_err(|error| {
            let (line, column) = (error.line(), error.column());
            format!("is not a JSON web key set, {{\"keys\": [...]}}: see line {line}, column {column}")
        })?;
        let (mut keys, mut problem) = (Vec::new(), None);
        for (number, key) in (1_usize..).zip(document.keys) {
            match Key::parse(key, settings) {
                Ok(key) => keys.extend(key),
                Err(Damaged) => {
                    problem =
                        problem.or(Some(format!("key {number} is damaged. Only the other keys are in use")))
                }
            }
        }
        Ok(Loaded { value: Self::new(keys, settings), problem })
    }

    fn new(keys: Vec<Key>, settings: &JwtSettings) -> Self {
        Self {
            keys,
            settings: settings.clone(),
            verified: Cache::builder().max_capacity(VERIFIED_MAX).time_to_live(VERIFIED_TIME_MAX).build(),
        }
    }

    /// Returns `jwt:SUBJECT`. The error says what is wrong with the token.
    pub(super) fn verify(&self, token: &str, hash: Hash) -> Result<Arc<Verified>, String> {
        let now_s = SystemTime::now().duration_since(UNIX_EPOCH).map_or(u64::MAX, |since| since.as_secs());
        if let Some((identity, expires_at_s)) = self.verified.get(&hash)
            && expires_at_s > now_s
        {
            return Ok(identity);
        }
        let token = WebToken::parse(token).ok_or("it is neither known nor a JSON web token")?;
        let algorithm = algorithm(&token.header.alg).ok_or("its algorithm is not supported")?;
        let mut fitting = self.fitting(&token).peekable();
        if fitting.peek().is_none() {
            return Err("it is signed with an unknown key, or with one that is not for signatures".to_owned());
        }
        if !fitting.any(|key| key.has_signed(&token, algorithm)) {
            return Err("its signature is wrong, or its algorithm is not that of the key".to_owned());
        }
        let payload = token.payload().ok_or("it lacks the text 'sub' or the number 'exp'")?;
        payload.check(&self.settings, now_s)?;
        let Payload { sub, exp, mut others } = payload;
        let name = format!("jwt:{sub}");
        others.insert("sub".to_owned(), sub.into());
        let identity = Verified::new(name, claims::choose(&self.settings.claims, &others));
        self.verified.insert(hash, (Arc::clone(&identity), exp as u64));
        Ok(identity)
    }

    /// Returns `true` for a JSON web token that none of the keys fits.
    pub(super) fn lacks_key_of(&self, token: &str, hash: Hash) -> bool {
        !self.verified.contains_key(&hash)
            && WebToken::parse(token).is_some_and(|token| self.fitting(&token).next().is_none())
    }

    /// If the token or a key has no id, the key may be the right one.
    fn fitting(&self, token: &WebToken<'_>) -> impl Iterator<Item = &Key> {
        let id = &token.header.kid;
        self.keys.iter().filter(move |key| id.is_none() || key.id.is_none() || key.id == *id)
    }
}

/// Returns the time until a JSON web token expires. The token must have been verified.
pub(crate) fn time_left(token: &str) -> Option<Duration> {
    let Payload { exp, .. } = WebToken::parse(token)?.payload()?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    Some(Duration::from_millis((exp * 1_000.0) as u64).saturating_sub(now))
}

impl Key {
    /// Returns `None` for a key that is not meant for signatures, or whose kind is not supported. Providers publish such
    /// keys beside the others.
    fn parse(json: Value, settings: &JwtSettings) -> Result<Option<Self>, Damaged> {
        let is_supported = match (json["kty"].as_str().ok_or(Damaged)?, json["crv"].as_str()) {
            ("RSA", _) | ("EC", None | Some("P-256" | "P-384")) | ("OKP", None | Some("Ed25519")) => true,
            // Everyone who can fetch a secret key could sign with it.
            ("oct", _) => matches!(settings.keys, KeySource::File(_)),
            _ => false,
        };
        let named = json["alg"].as_str().map(algorithm);
        let jwk: Jwk = serde_json::from_value(json).map_err(|_| Damaged)?;
        let common = &jwk.common;
        let verifies = common.public_key_use.as_ref().is_none_or(|usage| *usage == PublicKeyUse::Signature)
            && common.key_operations.as_ref().is_none_or(|all| all.contains(&KeyOperations::Verify));
        if !is_supported || !verifies || named == Some(None) {
            return Ok(None);
        }
        let key = DecodingKey::from_jwk(&jwk).map_err(|_| Damaged)?;
        let mut algorithms = key.family().algorithms().to_vec();
        algorithms.retain(|algorithm| named.is_none_or(|named| named == Some(*algorithm)));
        Ok(Some(Self { id: jwk.common.key_id, key, algorithms }))
    }

    fn has_signed(&self, token: &WebToken<'_>, algorithm: Algorithm) -> bool {
        self.algorithms.contains(&algorithm)
            && crypto::verify(token.signature, token.signed.as_bytes(), &self.key, algorithm).unwrap_or(false)
    }
}
