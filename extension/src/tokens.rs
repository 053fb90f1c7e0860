//! Bearer tokens of clients: static tokens, and JSON web tokens (RFC 7519).

mod claims;
mod key_set;
mod key_url;
mod names;
mod provider_keys;
#[cfg(test)]
mod tests;
mod web_token;

pub use claims::ChosenClaim;
pub(crate) use key_set::time_left;
pub use key_url::KeyUrl;
pub use names::token_line;

use afdg_runtime::{FromFiles, Reloads, TEXT_BYTES_MAX};
use afdg_tls::Download;
use afdg_types::access::Claims;
use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use http::{HeaderMap, HeaderValue, header::ACCEPT};
use key_set::KeySet;
use names::Names;
use provider_keys::{Fetch, ProviderKeys};
use std::{
    fmt,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Where the extension finds the tokens that it accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenFiles {
    /// File with the hashes of static tokens. Each line has a name and the SHA-256 hash of a token in hexadecimal form.
    pub tokens: Option<PathBuf>,
    pub jwt: Option<JwtSettings>,
}

/// How JSON web tokens are verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtSettings {
    pub keys: KeySource,
    /// Required value of `iss`.
    pub issuer: String,
    /// Required value of `aud`.
    pub audience: String,
    /// The claims that rules and handlers get.
    pub claims: Vec<ChosenClaim>,
}

/// An identity that a token or a certificate has proved, with the token's claims.
#[derive(Debug)]
pub(crate) struct Verified {
    /// The identity, such as `jwt:alice`.
    pub(crate) name: Arc<str>,
    /// See [`afdg_types::access::Principal::former_name`].
    pub(crate) former_name: Option<String>,
    pub(crate) claims: Claims,
}

impl Verified {
    pub(crate) fn new(name: String, claims: Claims) -> Arc<Self> {
        Arc::new(Self { former_name: afdg_types::access::former_name(&name), name: name.into(), claims })
    }
}

/// Where the public keys are, as a JSON web key set (RFC 7517).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    File(PathBuf),
    Url(KeyUrl),
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(file) => write!(f, "{}", file.display()),
            Self::Url(url) => url.fmt(f),
        }
    }
}

/// Why a file with tokens or keys can't be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenFileError {
    file: PathBuf,
    problem: String,
}

impl TokenFileError {
    fn new(file: &Path, problem: String) -> Self {
        Self { file: file.to_owned(), problem }
    }
}

impl fmt::Display for TokenFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.file.display(), self.problem)
    }
}

impl std::error::Error for TokenFileError {}

type Hash = [u8; SHA256_OUTPUT_LEN];
/// The text of a file or a response, or why it can't be read.
type Content = Result<String, String>;

/// The tokens that the extension accepts.
pub(crate) struct Tokens {
    names: Option<FromFiles<Names>>,
    keys: Option<Keys>,
}

enum Keys {
    File(FromFiles<KeySet>),
    Provider(ProviderKeys),
}

impl Tokens {
    /// Reads the files, and keeps them up to date.
    pub(crate) fn open(files: TokenFiles, reloads: &Reloads) -> Result<Self, TokenFileError> {
        let names = files.tokens.map(|file| {
            FromFiles::open(reloads.register("tokens"), reader(&file), move |content, last| {
                names::load(&file, content, last.is_none())
            })
        });
        let keys = files.jwt.map(|settings| Keys::open(settings, reloads));
        Ok(Self { names: names.transpose()?, keys: keys.transpose()? })
    }

    /// Returns `true` if there are no files, so that no token is valid.
    pub(crate) fn are_off(&self) -> bool {
        self.names.is_none() && self.keys.is_none()
    }

    /// Returns the identity of the holder: `token:NAME` or `jwt:SUBJECT`. The error says what is wrong with the token.
    pub(crate) fn verify(&self, token: &str) -> Result<Arc<Verified>, String> {
        let hash = hash(token.as_bytes());
        if let Some(name) = self.names.as_ref().and_then(|names| names.get().get(&hash).cloned()) {
            return Ok(name);
        }
        match &self.keys {
            Some(Keys::File(keys)) => keys.get().verify(token, hash),
            Some(Keys::Provider(keys)) => keys.get().ok_or("it is not known")?.verify(token, hash),
            None => Err("it is not known".to_owned()),
        }
    }

    /// Returns `true` if keys come from a provider, and the token's key is not among them.
    pub(crate) fn lacks_key_of(&self, token: &str) -> bool {
        matches!(&self.keys, Some(Keys::Provider(keys)) if keys.lacks_key_of(token, hash(token.as_bytes())))
    }

    /// Fetches the provider's keys, if the limit on fetches allows it. Returns `false` if there are still no keys at all.
    pub(crate) async fn refresh_keys(&self) -> bool {
        let Some(Keys::Provider(keys)) = &self.keys else { return true };
        keys.refresh().await;
        keys.get().is_some()
    }
}

impl Keys {
    fn open(settings: JwtSettings, reloads: &Reloads) -> Result<Self, TokenFileError> {
        let reload = reloads.register("JWT keys");
        match settings.keys.clone() {
            KeySource::File(file) => {
                let keys = FromFiles::open(reload, reader(&file), move |content, last| {
                    KeySet::load(&file, content, &settings, last.is_none())
                });
                keys.map(Self::File)
            }
            KeySource::Url(url) => {
                let download = Arc::new(Download::new(url.uri()));
                let fetch: Fetch = Box::new(move || {
                    let (download, url) = (Arc::clone(&download), url.clone());
                    let accept = HeaderValue::from_static("application/jwk-set+json, application/json");
                    Box::pin(async move {
                        let body = download.get(url.uri(), HeaderMap::from_iter([(ACCEPT, accept)])).await;
                        Ok(text(&body.map_err(|error| error.to_string())?))
                    })
                });
                Ok(Self::Provider(ProviderKeys::start(fetch, settings, reload)))
            }
        }
    }
}

fn hash(token: &[u8]) -> Hash {
    let mut hash = Hash::default();
    hash.copy_from_slice(digest(&SHA256, token).as_ref());
    hash
}

/// Returns a function that reads the file.
fn reader(file: &Path) -> impl Fn() -> Content + use<> {
    let file = file.to_owned();
    move || {
        let mut bytes = Vec::new();
        let read =
            File::open(&file).and_then(|file| file.take(TEXT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
        if read.map_err(|error| error.to_string())? > TEXT_BYTES_MAX {
            return Err(format!("it has more than {TEXT_BYTES_MAX} bytes"));
        }
        Ok(text(&bytes))
    }
}

/// Replaces invalid bytes, so that they make only their own line invalid, and not the tokens of all lines.
fn text(bytes: &[u8]) -> String {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{FEFF}", "\n")
}
