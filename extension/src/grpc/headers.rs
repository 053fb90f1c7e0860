//! Parses and validates the metadata of a request, and writes that of a response.

use afdg_types::{
    ClientTrace, GridError, MessageId, Purpose, Reason, Sending,
    limits::{
        CALL_TIMEOUT_MS_DEFAULT, CALL_TIMEOUT_MS_MAX, IDEMPOTENCY_KEY_BYTES_MAX, SEND_DELAY_MS_MAX,
        STALENESS_MS_MAX,
    },
    parse_duration_ms,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use std::{borrow::Cow, collections::BTreeMap, time::Duration};
use tokio::time::Instant;

const KEY: &str = "afdg-key";
pub(crate) const IDEMPOTENCY_KEY: &str = "afdg-idempotency-key";
const MODE: &str = "afdg-mode";
const DELAY: &str = "afdg-delay";
const MAX_STALENESS: &str = "afdg-max-staleness";
/// Has no meaning for unary methods.
const CURSOR: &str = "afdg-cursor";
const TIMEOUT: &str = "grpc-timeout";
/// All request metadata that AFDG defines. `grpc-timeout` and others belong to the transport.
const KNOWN: [&str; 6] = [KEY, IDEMPOTENCY_KEY, MODE, DELAY, MAX_STALENESS, CURSOR];
const PREFIX: &str = "afdg-";
/// Prefix of the metadata that handlers can read.
const FOR_HANDLERS: &str = "afdg-meta-";
const TRACE_PARENT: &str = "traceparent";
/// Response metadata: the id under which the message took effect.
const MESSAGE_ID: HeaderName = HeaderName::from_static("afdg-message-id");
pub(crate) const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Returns the deadline of a call with this timeout. A missing timeout means the default, and longer ones are
/// limited to the maximum.
pub(crate) fn deadline_after(timeout: Option<Duration>) -> Instant {
    let longest = Duration::from_millis(CALL_TIMEOUT_MS_MAX);
    Instant::now() + timeout.unwrap_or(Duration::from_millis(CALL_TIMEOUT_MS_DEFAULT)).min(longest)
}

/// Maximum margin by which a response is sent before the client's own deadline.
const ANSWER_AHEAD_MAX: Duration = Duration::from_millis(20);

/// Returns the timeout that the transport carries, if any, minus a margin for sending the response. A
/// client gives up at its own deadline. Without the margin, it would not learn whether its message may
/// have taken effect.
pub(crate) fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, GridError> {
    let timeout = written_timeout(headers)?;
    Ok(timeout.map(|timeout| timeout - (timeout / 10).min(ANSWER_AHEAD_MAX)))
}

fn written_timeout(headers: &HeaderMap) -> Result<Option<Duration>, GridError> {
    let Some(text) = single(headers, TIMEOUT)? else { return Ok(None) };
    let malformed = || {
        GridError::new(
            Reason::RequestMalformed,
            format!(
                "grpc-timeout '{}' is no 1 to 8 digits and one of H M S m u n, as in 500m",
                text.chars().take(20).collect::<String>().escape_debug()
            ),
        )
        .with("field", TIMEOUT)
    };
    let (digits, unit) = text.split_at_checked(text.len().saturating_sub(1)).ok_or_else(malformed)?;
    if !(1..=8).contains(&digits.len()) || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(malformed());
    }
    let count: u64 = digits.parse().map_err(|_| malformed())?;
    match unit {
        "H" => Ok(Some(Duration::from_secs(count * 3_600))),
        "M" => Ok(Some(Duration::from_secs(count * 60))),
        "S" => Ok(Some(Duration::from_secs(count))),
        "m" => Ok(Some(Duration::from_millis(count))),
        "u" => Ok(Some(Duration::from_micros(count))),
        "n" => Ok(Some(Duration::from_nanos(count))),
        _ => Err(malformed()),
    }
}

/// Refuses unknown metadata with AFDG's prefix. If a misspelt idempotency key were ignored, for example, a
/// repeated message would take effect twice.
fn check_names(headers: &HeaderMap) -> Result<(), GridError> {
    let is_unknown = |name: &&HeaderName| {
        name.as_str().starts_with(PREFIX)
            && !KNOWN.contains(&name.as_str())
            && !name.as_str().starts_with(FOR_HANDLERS)
    };
    headers.keys().find(is_unknown).map_or(Ok(()), |name| {
        let text = format!(
            "the metadata '{name}' is not known; there are: {}, {FOR_HANDLERS}NAME",
            KNOWN.join(", ")
        );
        Err(GridError::new(Reason::RequestMalformed, text).with("field", name.as_str()))
    })
}

/// Returns the metadata for handlers, without its prefix. Other metadata may contain secrets, and is never passed on.
pub(crate) fn for_handlers(headers: &HeaderMap) -> Result<BTreeMap<String, String>, GridError> {
    let mut metadata = BTreeMap::new();
    for header in headers.keys() {
        if let Some(name) = header.as_str().strip_prefix(FOR_HANDLERS) {
            let value = only_value(headers.get_all(header).iter(), header.as_str())?;
            metadata.insert(name.to_owned(), value.unwrap_or_default().to_owned());
        }
    }
    Ok(metadata)
}

/// Returns the client's decision about tracing. Ignores a header that is invalid or repeated.
pub(crate) fn client_trace(headers: &HeaderMap) -> ClientTrace {
    single(headers, TRACE_PARENT).ok().flatten().map(ClientTrace::parse).unwrap_or_default()
}

/// Returns whether the message is a call or a send, and the due time of a send.
pub(crate) fn purpose(headers: &HeaderMap, now_ms: impl FnOnce() -> u64) -> Result<Purpose, GridError> {
    check_names(headers)?;
    let delay = single(headers, DELAY)?;
    let max_staleness =
        single(headers, MAX_STALENESS)?.map(|text| duration_ms(MAX_STALENESS, text)).transpose()?;
    match single(headers, MODE)? {
        None | Some("call") if delay.is_none() => reading(max_staleness, MAX_STALENESS),
        Some("send") if max_staleness.is_some() => {
            Err(GridError::malformed(MAX_STALENESS, "only a call can accept older data, not a send"))
        }
        None | Some("call") => Err(GridError::malformed(
            DELAY,
            "only a send can be held back: afdg-delay goes with 'afdg-mode: send'",
        )),
        Some("send") => {
            let delay_ms = delay.map(|text| duration_ms(DELAY, text)).transpose()?.unwrap_or(0);
            sending(delay_ms, now_ms()).map_err(|error| error.with("field", DELAY))
        }
        Some(_) => Err(GridError::malformed(MODE, "afdg-mode is 'call', 'send' or absent")),
    }
}

/// Returns the cursor after which a stream begins. Refuses metadata that would make the request anything but a call.
pub(crate) fn stream_cursor(headers: &HeaderMap) -> Result<Option<String>, GridError> {
    let field = match purpose(headers, || 0)? {
        Purpose::Call => return Ok(single(headers, CURSOR)?.map(str::to_owned)),
        Purpose::Read { .. } => MAX_STALENESS,
        Purpose::Send(_) | Purpose::Control(_) | Purpose::Join(_) => MODE,
    };
    Err(GridError::malformed(field, format!("this method returns a stream; leave out {field}")))
}

/// Refuses metadata that is meant for the agents' own services. `afdg.v1.Grid` has request fields instead.
/// Ignoring the metadata would silently break a guarantee that the client expects.
pub(crate) fn refuse_messaging(headers: &HeaderMap) -> Result<(), GridError> {
    check_names(headers)?;
    for (name, instead) in [
        (KEY, "the field 'agent'"),
        (IDEMPOTENCY_KEY, "the field 'idempotency_key'"),
        (MODE, "Send in place of Call"),
        (DELAY, "the field 'delay_ms' of Send"),
        (MAX_STALENESS, "the field 'max_staleness_ms' of Call"),
    ] {
        if headers.contains_key(name) {
            let text = format!("{name} is for an agent's own service; here it is {instead}");
            return Err(GridError::new(Reason::RequestMalformed, text).with("field", name));
        }
    }
    Ok(())
}

/// Returns the purpose of a client's call. Fails if the maximum staleness exceeds the limit. `field` names its source.
pub(crate) fn reading(max_staleness_ms: Option<u64>, field: &str) -> Result<Purpose, GridError> {
    match max_staleness_ms {
        None => Ok(Purpose::Call),
        Some(ms) if ms <= STALENESS_MS_MAX => Ok(Purpose::Read { max_staleness: Duration::from_millis(ms) }),
        Some(ms) => {
            let text = format!("data can be {STALENESS_MS_MAX} ms old at most; this call accepts {ms}");
            Err(GridError::malformed(field, text))
        }
    }
}

/// Returns the purpose of a client's send with a delay. Fails if the delay exceeds the limit.
pub(crate) fn sending(delay_ms: u64, now_ms: u64) -> Result<Purpose, GridError> {
    if delay_ms > SEND_DELAY_MS_MAX {
        let text =
            format!("a message is held back for {SEND_DELAY_MS_MAX} ms at most; this one for {delay_ms}");
        return Err(GridError::new(Reason::RequestMalformed, text));
    }
    let due_ms = if delay_ms == 0 { 0 } else { now_ms + delay_ms };
    Ok(Purpose::Send(Sending { due_ms, ..Sending::default() }))
}

/// Parses a duration such as `500ms`, `5s`, `10m`, `2h` or `1d`. Returns milliseconds. `header` names its source.
fn duration_ms(header: &'static str, text: &str) -> Result<u64, GridError> {
    parse_duration_ms(text).ok_or_else(|| {
        let shown = text.chars().take(20).collect::<String>().escape_debug().to_string();
        let text = format!("{header} '{shown}' is no number with one of ms s m h d, as in 500ms");
        GridError::new(Reason::RequestMalformed, text).with("field", header)
    })
}

/// Returns the agent's key from the metadata. A value with a `%` is percent-decoded, so that a key can
/// contain any text.
pub(crate) fn key(headers: &HeaderMap) -> Result<Option<Cow<'_, str>>, GridError> {
    let malformed =
        |what: &str| GridError::new(Reason::KeyMalformed, format!("afdg-key {what}")).with("field", KEY);
    let Some(text) = single(headers, KEY)? else { return Ok(None) };
    if !text.contains('%') {
        return Ok(Some(Cow::Borrowed(text)));
    }
    let bytes = percent_decoded(text.as_bytes())
        .ok_or_else(|| malformed("has a '%' without two hexadecimal digits; write '%' itself as %25"))?;
    let text = String::from_utf8(bytes).map_err(|_| malformed("is not UTF-8 once percent-decoded"))?;
    Ok(Some(Cow::Owned(text)))
}

pub(crate) fn percent_decoded(text: &[u8]) -> Option<Vec<u8>> {
    let hex = |byte: &u8| char::from(*byte).to_digit(16);
    let mut decoded = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        if *byte != b'%' {
            decoded.push(*byte);
            continue;
        }
        let [high, low, after @ ..] = rest else { return None };
        decoded.push((hex(high)? * 16 + hex(low)?) as u8);
        rest = after;
    }
    Some(decoded)
}

pub(crate) fn idempotency_key(headers: &HeaderMap) -> Result<Option<&str>, GridError> {
    let key = single(headers, IDEMPOTENCY_KEY)?;
    key.map(check_idempotency_key).transpose()
}

pub(crate) fn check_idempotency_key(key: &str) -> Result<&str, GridError> {
    if (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) {
        return Ok(key);
    }
    let message =
        format!("an idempotency key has 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes; this one has {}", key.len());
    Err(GridError::new(Reason::RequestMalformed, message).with("field", "idempotency_key"))
}

/// Adds the id of a message to the metadata of its response.
pub(crate) fn put_message_id(headers: &mut HeaderMap, id: MessageId) {
    if let Ok(mut value) = HeaderValue::from_bytes(&id.to_ascii()) {
        // Keeps it out of HPACK's table, where each later id would be compared with it.
        value.set_sensitive(true);
        headers.insert(MESSAGE_ID, value);
    }
}

pub(crate) fn message_id(headers: &HeaderMap) -> Option<&str> {
    headers.get(MESSAGE_ID)?.to_str().ok()
}

/// Returns the value of a header that must be visible ASCII and can occur only once.
fn single<'a>(headers: &'a HeaderMap, name: &'static str) -> Result<Option<&'a str>, GridError> {
    // A request has few headers. Comparing their names costs less than a lookup, which validates and hashes `name`.
    let named = headers.iter().filter(|(header, _)| header.as_str() == name);
    only_value(named.map(|(_, value)| value), name)
}

fn only_value<'a>(
    mut values: impl Iterator<Item = &'a HeaderValue>,
    name: &str,
) -> Result<Option<&'a str>, GridError> {
    let Some(value) = values.next() else { return Ok(None) };
    let malformed = |what: &str| {
        let reason = if name == KEY { Reason::KeyMalformed } else { Reason::RequestMalformed };
        GridError::new(reason, format!("{name} {what}")).with("field", name)
    };
    if values.next().is_some() {
        return Err(malformed("is given more than once"));
    }
    let text = value.to_str().map_err(|_| malformed("holds other than visible ASCII; percent-encode it"))?;
    Ok(Some(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, http::HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        headers
    }

    #[test]
    fn timeouts_are_read_as_grpc_writes_them() {
        let of = |text| written_timeout(&headers(&[(TIMEOUT, text)]));
        for (text, ms) in
            [("3H", 10_800_000), ("2M", 120_000), ("1S", 1_000), ("500m", 500), ("7000u", 7), ("1000000n", 1)]
        {
            assert_eq!(of(text), Ok(Some(Duration::from_millis(ms))));
        }
        for bad in ["", "5", "S", "-1S", "+1S", "123456789m", "1s", "1 S", "1.5S", "ü", "1ü"] {
            assert_eq!(of(bad).unwrap_err().reason, Reason::RequestMalformed, "{bad}");
        }
        assert_eq!(timeout(&headers(&[])), Ok(None));
        assert_eq!(timeout(&headers(&[(TIMEOUT, "100m")])), Ok(Some(Duration::from_millis(90))));
        assert_eq!(timeout(&headers(&[(TIMEOUT, "9S")])), Ok(Some(Duration::from_millis(8_980))));
        let longest = Instant::now() + Duration::from_millis(CALL_TIMEOUT_MS_MAX + 1_000);
        assert!(deadline_after(of("99999999H").unwrap()) < longest);
    }

    #[test]
    fn the_generic_service_takes_no_metadata_of_messages() {
        assert_eq!(refuse_messaging(&headers(&[(TIMEOUT, "5S"), ("traceparent", "x")])), Ok(()));
        for name in [KEY, IDEMPOTENCY_KEY, MODE, DELAY, MAX_STALENESS] {
            let refused = refuse_messaging(&headers(&[(name, "x")])).unwrap_err();
            assert_eq!(refused.reason, Reason::RequestMalformed, "{name}");
            assert!(refused.message.starts_with(name), "{}", refused.message);
        }
    }

    #[test]
    fn metadata_with_a_misspelt_name_is_refused() {
        for name in ["afdg-idempotencykey", "afdg-idempotency-key-bin", "afdg-keys"] {
            let headers = headers(&[(name, "x")]);
            for refused in [purpose(&headers, || 1_000).map(drop), refuse_messaging(&headers)] {
                let refused = refused.unwrap_err();
                assert_eq!(
                    (refused.reason, refused.metadata["field"].as_str()),
                    (Reason::RequestMalformed, name)
                );
            }
        }
    }

    #[test]
    fn keys_are_percent_decoded() {
        let of = |text| key(&headers(&[(KEY, text)])).map(|key| key.unwrap().into_owned());
        assert_eq!(of("alice"), Ok("alice".to_owned()));
        assert_eq!(of("100%25%20%C3%bc"), Ok("100% ü".to_owned()));
        for bad in ["%", "%4", "%zz", "%+1", "%ff", "ü"] {
            assert_eq!(of(bad).unwrap_err().reason, Reason::KeyMalformed, "{bad}");
        }
        let twice = headers(&[(KEY, "a"), (KEY, "b")]);
        assert_eq!(key(&twice).unwrap_err().reason, Reason::KeyMalformed);
    }

    #[test]
    fn a_message_is_a_call_or_a_send_that_may_be_held_back() {
        let of =
            |pairs: &[(&'static str, &str)]| purpose(&headers(pairs), || 1_000).map_err(|error| error.reason);
        let send = |due_ms| Ok(Purpose::Send(Sending { due_ms, ..Sending::default() }));
        assert_eq!(of(&[]), Ok(Purpose::Call));
        assert_eq!(of(&[(MODE, "call")]), Ok(Purpose::Call));
        assert_eq!(of(&[(MODE, "send")]), send(0));
        assert_eq!(of(&[(MODE, "shout")]), Err(Reason::RequestMalformed));
        for (delay, ms) in [("0s", 0), ("500ms", 1_500), ("5s", 6_000), ("2m", 121_000), ("1h", 3_601_000)] {
            assert_eq!(of(&[(MODE, "send"), (DELAY, delay)]), send(ms));
        }
        for bad in ["", "5", "s", "5 s", "-5s", "5w", "1.5s", "99999999999999999999s", "367d"] {
            assert_eq!(of(&[(MODE, "send"), (DELAY, bad)]), Err(Reason::RequestMalformed), "{bad}");
        }
        assert_eq!(of(&[(DELAY, "5s")]), Err(Reason::RequestMalformed));
        let read = |ms| Ok(Purpose::Read { max_staleness: Duration::from_millis(ms) });
        assert_eq!(of(&[(MAX_STALENESS, "5s")]), read(5_000));
        assert_eq!(of(&[(MODE, "call"), (MAX_STALENESS, "1d")]), read(86_400_000));
        for bad in ["", "5", "25h"] {
            assert_eq!(of(&[(MAX_STALENESS, bad)]), Err(Reason::RequestMalformed), "{bad}");
        }
        assert_eq!(of(&[(MODE, "send"), (MAX_STALENESS, "5s")]), Err(Reason::RequestMalformed));
    }

    #[test]
    fn a_stream_has_a_cursor_and_is_neither_sent_nor_stale() {
        assert_eq!(stream_cursor(&headers(&[(KEY, "a"), (CURSOR, "17")])), Ok(Some("17".to_owned())));
        assert_eq!(stream_cursor(&headers(&[])), Ok(None));
        for bad in [(MODE, "send"), (MAX_STALENESS, "5s"), ("afdg-cursors", "17")] {
            assert_eq!(stream_cursor(&headers(&[bad])).unwrap_err().metadata["field"], bad.0);
        }
    }

    #[test]
    fn idempotency_keys_have_bounds() {
        let of = |text: &str| idempotency_key(&headers(&[(IDEMPOTENCY_KEY, text)])).map(drop);
        assert!(of("x").is_ok() && of(&"x".repeat(256)).is_ok());
        assert!(of("").is_err() && of(&"x".repeat(257)).is_err());
    }
}
