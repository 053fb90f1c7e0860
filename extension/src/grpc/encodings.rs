//! Compression of requests and responses.
//!
//! Requests can be compressed with gzip or zstd. Size limits apply to the uncompressed message. A response is
//! compressed only if its request was, with the same encoding if the client accepts it. Many client libraries
//! announce the encodings that they accept even though their users have not asked for compression, which
//! costs processing time.

use http::{HeaderMap, HeaderName, HeaderValue};
use tonic::codec::CompressionEncoding;

pub(crate) const ENCODINGS: [CompressionEncoding; 2] = [CompressionEncoding::Gzip, CompressionEncoding::Zstd];

const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
pub(crate) const ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");

/// Returns `true` if the request names an encoding other than `identity`, whether or not it is supported.
pub(crate) fn has_encoding(headers: &HeaderMap) -> bool {
    encoding_of(headers).is_some()
}

fn encoding_of(headers: &HeaderMap) -> Option<&HeaderValue> {
    headers.get(&ENCODING).filter(|encoding| *encoding != "identity")
}

/// Reduces the accepted encodings in the request's headers to those for the response. tonic uses the first
/// one that it supports.
pub(crate) fn choose_for_answer(headers: &mut HeaderMap) {
    let Some(of_request) = encoding_of(headers).cloned() else {
        headers.remove(&ACCEPT_ENCODING);
        return;
    };
    let reads = |accepted: &HeaderValue| {
        let accepted = accepted.to_str().unwrap_or_default();
        accepted.split(',').any(|encoding| of_request == *encoding.trim())
    };
    if headers.get(&ACCEPT_ENCODING).is_some_and(reads) {
        headers.insert(ACCEPT_ENCODING, of_request);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_compressed_as_their_requests_were() {
        let chosen = |encoding: Option<&'static str>, accepted: Option<&'static str>| {
            let mut headers = HeaderMap::new();
            let given = [(ENCODING, encoding), (ACCEPT_ENCODING, accepted)];
            for (name, value) in given {
                value.map(|value| headers.insert(name, HeaderValue::from_static(value)));
            }
            choose_for_answer(&mut headers);
            headers.get(ACCEPT_ENCODING).map(|value| value.to_str().unwrap().to_owned())
        };
        let all = Some("identity, deflate, gzip, zstd");
        assert_eq!(chosen(None, all), None);
        assert_eq!(chosen(Some("identity"), all), None);
        assert_eq!(chosen(Some("zstd"), all).as_deref(), Some("zstd"));
        assert_eq!(chosen(Some("gzip"), all).as_deref(), Some("gzip"));
        assert_eq!(chosen(Some("zstd"), Some("gzip")).as_deref(), Some("gzip"));
        assert_eq!(chosen(Some("gzip"), None), None);
    }
}
