//! Encrypts the page tokens of listings that hide some items from the caller.
//!
//! A page token contains the name of the last item that was read, which may be one of the hidden ones. All extensions
//! use the same key, derived from the peer token. After a change of the peer token, clients have to start a listing again.

use super::position::Position;
use afdg_proto::peer_auth::PeerToken;
use afdg_types::{GridError, Reason};
use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey},
    digest::{Context, SHA256},
};
use data_encoding::HEXLOWER;

pub(crate) struct PageTokens(RandomizedNonceKey);

impl PageTokens {
    pub(crate) fn new(peer_token: &PeerToken) -> Self {
        let mut key = Context::new(&SHA256);
        key.update(b"afdg page tokens\0");
        key.update(peer_token.as_bytes());
        let key = RandomizedNonceKey::new(&AES_256_GCM, key.finish().as_ref());
        Self(key.expect("a SHA-256 hash has the length of a key"))
    }

    /// Encrypts a token. An empty token, which marks the last page, stays empty.
    pub(crate) fn seal(&self, token: String) -> Result<String, GridError> {
        if token.is_empty() {
            return Ok(token);
        }
        let mut bytes = token.into_bytes();
        let nonce = self.0.seal_in_place_append_tag(Aad::empty(), &mut bytes);
        let nonce =
            nonce.map_err(|_| GridError::malformed("page_token", "the page token can't be encrypted"))?;
        Ok(HEXLOWER.encode(&[&nonce.as_ref()[..], &bytes].concat()))
    }

    /// Fails if the token is not from [`Self::seal`] with the same key. A token for the start of a slot names no item, and
    /// is valid as it is: errors contain one, so that a listing can continue after a silent region.
    pub(crate) fn open(&self, sealed: &str) -> Result<String, GridError> {
        if sealed.is_empty() || Position::parse(sealed).is_ok_and(|token| token.after.is_empty()) {
            return Ok(sealed.to_owned());
        }
        let open = || {
            let bytes = HEXLOWER.decode(sealed.as_bytes()).ok()?;
            let (nonce, text) = bytes.split_at_checked(NONCE_LEN)?;
            let mut text = text.to_vec();
            let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
            let text = self.0.open_in_place(nonce, Aad::empty(), &mut text).ok()?;
            String::from_utf8(text.to_vec()).ok()
        };
        open().ok_or_else(|| {
            let text = "page_token is none that this service has given out recently; start again without it";
            GridError::new(Reason::InvalidRequest, text).with("field", "page_token")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_extensions_of_the_cluster_read_a_token() {
        let tokens = |peer_token: &str| PageTokens::new(&PeerToken::new(peer_token).unwrap());
        let sealed = tokens("a").seal("7-00ff".to_owned()).unwrap();
        assert!(!sealed.contains("00ff"));
        assert_eq!(tokens("a").open(&sealed), Ok("7-00ff".to_owned()));
        assert!(tokens("b").open(&sealed).is_err());
        assert_eq!(tokens("b").open("s7-"), Ok("s7-".to_owned()));
        for bad in ["7-00ff", "s7-00ff", "0", "zz", &sealed[2..], &sealed[..20], "ü"] {
            assert!(tokens("a").open(bad).is_err(), "{bad}");
        }
        assert_eq!(
            (tokens("a").seal(String::new()), tokens("a").open("")),
            (Ok(String::new()), Ok(String::new()))
        );
    }
}
