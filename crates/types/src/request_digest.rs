//! A digest that distinguishes different requests with the same message id.

use xxhash_rust::xxh3::xxh3_64;

/// Hash (xxh3-64) of a request's canonical form: equal for equal messages, however they were encoded.
///
/// `afdg_proto::canonical` computes the digest when a message enters the grid. For a request without a
/// digest, the hash of its bytes counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestDigest(pub u64);

impl RequestDigest {
    /// Hashes a request that is in its canonical form.
    pub fn of(canonical: &[u8]) -> Self {
        Self(xxh3_64(canonical))
    }
}
