//! The bytes of a stored object.
//!
//! | bytes | content |
//! | --- | --- |
//! | 1 | version |
//! | 8 | fingerprint of the key, or zeros without encryption |
//! | any | the content, compressed with zstd. With a key: encrypted with AES-256-GCM, then the tag and a random nonce |
//! | 32 | SHA-256 of the object's name and all bytes before |
//!
//! The name is authenticated too, so that one object can't replace another.

use crate::Error;
use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey},
    digest::{Context, Digest, SHA256, SHA256_OUTPUT_LEN},
};
use data_encoding::HEXLOWER_PERMISSIVE;
use std::{
    io::{self, Read},
    str::FromStr,
};

const VERSION: u8 = 1;
const NO_KEY: Fingerprint = [0; 8];
/// Limits the memory that a forged object can claim.
const CONTENT_BYTES_MAX: u64 = 256 * 1024 * 1024;

type Fingerprint = [u8; 8];

/// The secret with which backups are encrypted. Parsed from 64 hexadecimal digits.
pub struct Key {
    cipher: RandomizedNonceKey,
    fingerprint: Fingerprint,
}

impl FromStr for Key {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let secret = HEXLOWER_PERMISSIVE.decode(text.trim().as_bytes()).unwrap_or_default();
        let cipher = RandomizedNonceKey::new(&AES_256_GCM, &secret).map_err(|_| {
            Error::Invalid("a key has 64 hexadecimal digits; 'openssl rand -hex 32' creates one".to_owned())
        })?;
        let digest = checksum("fingerprint", &secret);
        Ok(Self { cipher, fingerprint: std::array::from_fn(|index| digest.as_ref()[index]) })
    }
}

pub(crate) fn seal(name: &str, content: &[u8], key: Option<&Key>) -> io::Result<Vec<u8>> {
    let mut body = zstd::bulk::compress(content, zstd::DEFAULT_COMPRESSION_LEVEL)?;
    if let Some(key) = key {
        let nonce =
            key.cipher.seal_in_place_append_tag(Aad::from(name), &mut body).map_err(io::Error::other)?;
        body.extend(nonce.as_ref());
    }
    let mut object = [&[VERSION][..], &key.map_or(NO_KEY, |key| key.fingerprint), &body].concat();
    object.extend(checksum(name, &object).as_ref());
    Ok(object)
}

pub(crate) fn open(name: &str, object: &[u8], key: Option<&Key>) -> Result<Vec<u8>, Error> {
    let checked = object
        .split_last_chunk::<SHA256_OUTPUT_LEN>()
        .filter(|(bytes, sum)| checksum(name, bytes).as_ref() == *sum);
    let Some(([version, fingerprint @ ..], body)) =
        checked.and_then(|(bytes, _)| bytes.split_first_chunk::<9>())
    else {
        return Err(Error::damaged(name, "its checksum is wrong"));
    };
    let invalid = |what: &str| Err(Error::Invalid(format!("{name} {what}")));
    let compressed = match key {
        _ if *version != VERSION => return invalid("needs a newer version of afdg"),
        None if *fingerprint == NO_KEY => body.to_vec(),
        None => return invalid("is encrypted; give its key with --key-file"),
        Some(_) if *fingerprint == NO_KEY => {
            return invalid("is not encrypted; encrypted backups need a location of their own");
        }
        Some(key) if *fingerprint != key.fingerprint => return invalid("is encrypted with another key"),
        Some(key) => decrypt(name, body, key).ok_or_else(|| Error::damaged(name, "it can't be decrypted"))?,
    };
    let mut content = Vec::new();
    let read = zstd::Decoder::with_buffer(&*compressed)?.take(CONTENT_BYTES_MAX).read_to_end(&mut content);
    read.map(|_| content).map_err(|error| Error::damaged(name, error))
}

fn decrypt(name: &str, body: &[u8], key: &Key) -> Option<Vec<u8>> {
    let (encrypted, nonce) = body.split_last_chunk::<NONCE_LEN>()?;
    let mut bytes = encrypted.to_vec();
    let length = key.cipher.open_in_place(Nonce::from(nonce), Aad::from(name), &mut bytes).ok()?.len();
    bytes.truncate(length);
    Some(bytes)
}

fn checksum(name: &str, bytes: &[u8]) -> Digest {
    let mut sum = Context::new(&SHA256);
    sum.update(name.as_bytes());
    sum.update(bytes);
    sum.finish()
}
