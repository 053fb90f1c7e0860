//! The last changes to the text of a status, before it leaves in the headers or the trailers of a response.

use crate::outsiders;
use http::{HeaderMap, HeaderName, HeaderValue};
use tonic::Status;

const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
/// The characters that tonic escapes without need.
const NEEDLESSLY_ESCAPED: [(&str, &str); 9] = [
    ("%20", " "),
    ("%22", "\""),
    ("%23", "#"),
    ("%3C", "<"),
    ("%3E", ">"),
    ("%3F", "?"),
    ("%60", "`"),
    ("%7B", "{"),
    ("%7D", "}"),
];

/// Prepares the status in `headers` for its client, if there is one with a text.
pub(super) fn finish(headers: &mut HeaderMap, is_for_outsider: bool) {
    if !headers.contains_key(GRPC_MESSAGE) {
        return;
    }
    if is_for_outsider && let Some(status) = Status::from_header_map(headers) {
        // Fails only for a text that is no valid header, and tonic escapes those.
        let _ = outsiders::screen(status).add_header(headers);
    }
    simplify(headers);
}

/// Removes the needless escapes from `grpc-message`.
///
/// gRPC's C core (Python, Ruby, C++, PHP) does not decode the header if the status arrives together with the client's own
/// deadline. `rpc_status.from_call` then raises an error, because the text differs from that in the details.
fn simplify(headers: &mut HeaderMap) {
    let Some(value) = headers.get_mut(GRPC_MESSAGE) else { return };
    let Ok(escaped) = value.to_str() else { return };
    let text = NEEDLESSLY_ESCAPED.iter().fold(escaped.to_owned(), |text, (from, to)| text.replace(from, to));
    // HTTP/2 forbids spaces at the ends of a value.
    if text.trim() == text
        && let Ok(simple) = HeaderValue::try_from(text)
    {
        *value = simple;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printable_ascii_needs_no_decoding_and_every_text_survives_it() {
        let printable: String =
            ('!'..='~').filter(|character| *character != '%').chain(" x".chars()).collect();
        for (text, sent) in [(&*printable, &*printable), ("é is %20", "%C3%A9 is %2520"), (" a ", "%20a%20")]
        {
            let mut headers = HeaderMap::new();
            Status::internal(text).add_header(&mut headers).unwrap();
            simplify(&mut headers);
            assert_eq!(headers[GRPC_MESSAGE], sent);
            assert_eq!(Status::from_header_map(&headers).unwrap().message(), text);
        }
    }
}
