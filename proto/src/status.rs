//! Conversion between [`CallError`]s and gRPC statuses.
//!
//! Every status has a `google.rpc.ErrorInfo`. Its domain is `afdg` for errors of the grid, and the name of
//! the agent type for errors of a handler. Some errors also have `RetryInfo`, `BadRequest` or `ResourceInfo`.
//!
//! A status is sent in the response's trailers, and gRPC's C core (Python, Ruby, C++, PHP) randomly drops
//! trailers above 8 KiB: the client then receives `RESOURCE_EXHAUSTED` without details. So all statuses stay
//! below [`STATUS_BYTES_MAX`]. If necessary, the text and the largest metadata values are truncated, which
//! `…` marks. The reason is kept.

use crate::pb::internal;
use afdg_types::{AgentError, CallError, Code, GridError, Reason};
use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};
use tonic::Status;
use tonic_types::{ErrorDetails, StatusExt};

/// `ErrorInfo.domain` of the grid's own errors.
pub const GRID_DOMAIN: &str = "afdg";

/// Maximum size of a status in the response's trailers, counted as in HTTP/2: names, encoded values and 32
/// bytes per header. This is the C core's limit less 1 KiB for headers that servers and proxies add.
pub const STATUS_BYTES_MAX: usize = 7 * 1024;
/// Size of the headers `grpc-status`, `grpc-message` and `grpc-status-details-bin` without the values of the
/// last two.
const HEADERS_BYTES: usize = 3 * 32 + 11 + 2 + 12 + 23;
/// Encoded bytes that are reserved for the text when metadata is truncated.
const TEXT_BYTES_MIN: usize = 512;
/// Maximum length of a reason, domain or name in a truncated status.
const NAME_BYTES_MAX: usize = 512;
/// Upper bound for the tags and lengths of a metadata entry.
const ENTRY_BYTES: usize = 12;
/// Marks the place where a text was truncated.
const CUT: &str = "…";

/// Converts an error into a status for a client. `agent_type` is the domain of a handler's error.
pub fn of_call_error(error: &CallError, agent_type: &str) -> Status {
    match error {
        CallError::Agent(error) => of_agent_error(error, agent_type),
        CallError::Grid(error) => of_grid_error(error),
    }
}

fn of_agent_error(error: &AgentError, agent_type: &str) -> Status {
    let parts = Parts {
        code: error.code,
        text: &error.message,
        reason: &error.reason,
        domain: agent_type,
        metadata: &error.metadata,
        retry_after_ms: None,
        subject: Subject::None,
    };
    parts.status()
}

/// Converts a grid error into a status for a client.
pub fn of_grid_error(error: &GridError) -> Status {
    let parts = Parts {
        code: error.reason.code(),
        text: &error.message,
        reason: error.reason.as_str(),
        domain: GRID_DOMAIN,
        metadata: &error.metadata,
        retry_after_ms: error.retry_after_ms,
        subject: match error.reason {
            Reason::KeyMissing | Reason::KeyMalformed | Reason::RequestMalformed | Reason::InvalidRequest => {
                Subject::Field
            }
            Reason::UnknownType | Reason::UnknownMethod | Reason::NotFound => Subject::Resource,
            _ => Subject::None,
        },
    };
    parts.status()
}

/// Returns a short form of a status: its code, reason, message id and text, each truncated to
/// `text_bytes_max` bytes, and the suggested backoff.
pub fn in_short(status: &Status, text_bytes_max: usize) -> Status {
    let short = |text: &str| cut(text, text_bytes_max, char::len_utf8);
    let details = status.get_error_details();
    let mut kept = ErrorDetails::new();
    if let Some(info) = details.error_info() {
        let id = info.metadata.get_key_value("message_id").map(|(key, id)| (key.clone(), short(id)));
        kept.set_error_info(
            short(&info.reason),
            short(&info.domain),
            id.into_iter().collect::<HashMap<_, _>>(),
        );
    }
    if let Some(delay) = details.retry_info().and_then(|info| info.retry_delay) {
        kept.set_retry_info(Some(delay));
    }
    Status::with_error_details(status.code(), short(status.message()), kept)
}

/// Returns a status without details, whose text is truncated if necessary. For errors of the gRPC framework.
pub fn without_details(code: tonic::Code, text: &str) -> Status {
    Status::new(code, cut(text, STATUS_BYTES_MAX - HEADERS_BYTES, percent_encoded_bytes))
}

/// The content of a status.
struct Parts<'a> {
    code: Code,
    text: &'a str,
    reason: &'a str,
    domain: &'a str,
    metadata: &'a BTreeMap<String, String>,
    retry_after_ms: Option<u64>,
    subject: Subject,
}

/// The additional details of a status, which are taken from its metadata.
#[derive(Clone, Copy)]
enum Subject {
    None,
    Field,
    Resource,
}

impl Parts<'_> {
    fn status(&self) -> Status {
        let whole = self.with(self.metadata.clone().into_iter().collect(), self.text, self.text);
        if bytes_of(&whole) <= STATUS_BYTES_MAX { whole } else { self.shortened() }
    }

    /// Returns the status with truncated texts. The message is sent in a header and in the details, and a
    /// description would repeat it once more, so the description is left empty.
    fn shortened(&self) -> Status {
        let parts = Parts {
            reason: &cut(self.reason, NAME_BYTES_MAX, char::len_utf8),
            domain: &cut(self.domain, NAME_BYTES_MAX, char::len_utf8),
            ..*self
        };
        let left = |status: &Status| STATUS_BYTES_MAX.saturating_sub(bytes_of(status));
        // Details are sent in base64, which encodes three bytes as four.
        let room = left(&parts.with(HashMap::new(), "", "")).saturating_sub(TEXT_BYTES_MIN) * 3 / 4;
        let metadata = metadata_within(self.metadata, room);
        let room = left(&parts.with(metadata.clone(), "", "")).saturating_sub(ENTRY_BYTES);
        let text = cut(self.text, room, |character| {
            percent_encoded_bytes(character) + (character.len_utf8() * 4).div_ceil(3)
        });
        parts.with(metadata, &text, "")
    }

    /// Builds the status with the given metadata, message and description.
    fn with(&self, metadata: HashMap<String, String>, text: &str, description: &str) -> Status {
        let mut details = ErrorDetails::new();
        let of = |key: &str| self.metadata.get(key).map(|value| cut(value, NAME_BYTES_MAX, char::len_utf8));
        match self.subject {
            Subject::None => {}
            Subject::Field => {
                let field = of("field").unwrap_or_else(|| "request".to_owned());
                details.add_bad_request_violation(field, description);
            }
            Subject::Resource => {
                let (kind, name) = (of("resource_type"), of("resource_name"));
                details.set_resource_info(
                    kind.unwrap_or_default(),
                    name.unwrap_or_default(),
                    "",
                    description,
                );
            }
        }
        if let Some(delay) = self.retry_after_ms {
            details.set_retry_info(Some(Duration::from_millis(delay)));
        }
        details.set_error_info(self.reason, self.domain, metadata);
        Status::with_error_details(code(self.code), text, details)
    }
}

/// Returns the size of the status in the trailers.
fn bytes_of(status: &Status) -> usize {
    let text: usize = status.message().chars().map(percent_encoded_bytes).sum();
    HEADERS_BYTES + text + (status.details().len() * 4).div_ceil(3)
}

/// Returns the encoded size of a character in `grpc-message`. gRPC sends printable ASCII characters
/// unencoded, but tonic encodes some of them too.
fn percent_encoded_bytes(character: char) -> usize {
    match character {
        ' ' | '"' | '#' | '%' | '<' | '>' | '`' | '?' | '{' | '}' => 3,
        character if character.is_ascii_graphic() => 1,
        character => 3 * character.len_utf8(),
    }
}

/// Truncates `text` to `room` bytes, as counted by `bytes`. Keeps the beginning and the end, since the end
/// often says what to do.
fn cut(text: &str, room: usize, bytes: impl Fn(char) -> usize) -> String {
    if text.chars().map(&bytes).sum::<usize>() <= room {
        return text.to_owned();
    }
    let room = room.saturating_sub(CUT.chars().map(&bytes).sum());
    let fitting = |characters: &mut dyn Iterator<Item = char>, room: usize| {
        let mut used = 0;
        let fits = |character: &char| {
            used += bytes(*character);
            used <= room
        };
        characters.take_while(fits).map(char::len_utf8).sum::<usize>()
    };
    let end = fitting(&mut text.chars().rev(), room / 3);
    let beginning = fitting(&mut text.chars(), room - room / 3);
    format!("{}{CUT}{}", &text[..beginning], &text[text.len() - end..])
}

/// Returns the part of the metadata that fits into `room` bytes: the smallest entries, and the truncated next
/// one.
fn metadata_within(metadata: &BTreeMap<String, String>, mut room: usize) -> HashMap<String, String> {
    let mut entries: Vec<_> = metadata.iter().collect();
    entries.sort_by_key(|(key, value)| key.len() + value.len());
    let mut kept = HashMap::new();
    for (key, value) in entries {
        let Some(left) = room.checked_sub(key.len() + ENTRY_BYTES).filter(|left| *left >= CUT.len()) else {
            break;
        };
        let value = cut(value, left, char::len_utf8);
        room = left - value.len();
        kept.insert(key.clone(), value);
    }
    kept
}

/// Converts a status into the error from which it was created. The domain of its `ErrorInfo` tells errors of
/// the grid from errors of a handler.
///
/// Two kinds of statuses become the grid error that matches their gRPC code: those without `ErrorInfo`, for
/// example from a proxy or a broken connection, and those with an unknown reason of the grid, which come from
/// a newer server.
pub fn to_call_error(status: &Status) -> CallError {
    let details = status.get_error_details();
    let retry_after_ms =
        details.retry_info().and_then(|info| info.retry_delay).map(|delay| delay.as_millis() as u64);
    let Some(info) = details.error_info() else {
        return CallError::Grid(grid_error_of_code(status));
    };
    let metadata = info.metadata.clone().into_iter().collect();
    if info.domain == GRID_DOMAIN {
        let Some(reason) = Reason::from_text(&info.reason) else {
            return CallError::Grid(grid_error_of_code(status));
        };
        return CallError::Grid(GridError {
            reason,
            message: status.message().to_owned(),
            metadata,
            retry_after_ms,
        });
    }
    CallError::Agent(AgentError {
        code: Code::from_number(status.code() as i32).unwrap_or(Code::Unknown),
        reason: info.reason.clone(),
        message: status.message().to_owned(),
        metadata,
    })
}

/// Returns the grid error that matches the status's gRPC code, for a status without a known reason.
fn grid_error_of_code(status: &Status) -> GridError {
    let reason = match status.code() {
        tonic::Code::DeadlineExceeded => Reason::DeadlineOutcomeUnknown,
        tonic::Code::ResourceExhausted | tonic::Code::OutOfRange => Reason::MessageTooLarge,
        tonic::Code::Unimplemented => Reason::UnknownMethod,
        tonic::Code::InvalidArgument => Reason::RequestMalformed,
        tonic::Code::PermissionDenied => Reason::NotAPeer,
        tonic::Code::Unauthenticated => Reason::NotAuthenticated,
        _ => Reason::OutcomeUnknown,
    };
    GridError::new(reason, format!("{:?}: {}", status.code(), status.message()))
}

fn code(code: Code) -> tonic::Code {
    tonic::Code::from_i32(code as i32)
}

/// Encodes an error for the internal protocol, which sends errors in frames instead of gRPC statuses.
pub fn to_wire(error: CallError, leader_hint: u64) -> internal::outcome::Result {
    match error {
        CallError::Agent(error) => internal::outcome::Result::AgentError(internal::AgentError {
            code: error.code as i32,
            reason: error.reason,
            message: error.message,
            metadata: error.metadata.into_iter().collect(),
        }),
        CallError::Grid(error) => {
            internal::outcome::Result::GridError(grid_error_to_wire(error, leader_hint))
        }
    }
}

/// The inverse of [`grid_error_from_wire`].
pub fn grid_error_to_wire(error: GridError, leader_hint: u64) -> internal::GridError {
    internal::GridError {
        reason: error.reason.as_str().to_owned(),
        message: error.message,
        metadata: error.metadata.into_iter().collect(),
        retry_after_ms: error.retry_after_ms.unwrap_or(0),
        leader_hint,
    }
}

/// Decodes an error of a handler in the internal protocol.
pub fn agent_error_from_wire(error: internal::AgentError) -> AgentError {
    AgentError {
        code: Code::from_number(error.code).unwrap_or(Code::Unknown),
        reason: error.reason,
        message: error.message,
        metadata: error.metadata.into_iter().collect(),
    }
}

/// Decodes a grid error of the internal protocol. An unknown reason comes from a newer server and becomes
/// [`Reason::OutcomeUnknown`].
pub fn grid_error_from_wire(error: internal::GridError) -> GridError {
    GridError {
        reason: Reason::from_text(&error.reason).unwrap_or(Reason::OutcomeUnknown),
        message: error.message,
        metadata: error.metadata.into_iter().collect(),
        retry_after_ms: (error.retry_after_ms > 0).then_some(error.retry_after_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_grid_error_survives_the_status_and_the_frame() {
        for reason in Reason::ALL {
            let error =
                GridError::new(*reason, "what was wrong").with("resource_name", "x").retry_after_ms(250);
            let status = of_grid_error(&error);
            assert_eq!(status.code() as i32, reason.code() as i32);
            assert_eq!(to_call_error(&status), CallError::Grid(error.clone()));
            let internal::outcome::Result::GridError(wire) = to_wire(error.clone().into(), 7) else {
                panic!()
            };
            assert_eq!(wire.leader_hint, 7);
            assert_eq!(grid_error_from_wire(wire), error);
        }
    }

    #[test]
    fn every_agent_error_survives_the_status_and_the_frame() {
        for code in Code::ALL {
            let error = AgentError::new(code, "BALANCE_SHORT", "short by 3").with("cents", 3);
            let status = of_call_error(&error.clone().into(), "bank.v1.Account");
            assert_eq!(to_call_error(&status), CallError::Agent(error.clone()));
            let internal::outcome::Result::AgentError(wire) = to_wire(error.clone().into(), 0) else {
                panic!()
            };
            assert_eq!(agent_error_from_wire(wire), error);
        }
    }

    #[test]
    fn a_status_from_elsewhere_is_never_taken_for_a_refusal() {
        let CallError::Grid(error) = to_call_error(&Status::unavailable("connection reset")) else {
            panic!()
        };
        assert_eq!(error.reason, Reason::OutcomeUnknown);
    }

    /// A deterministic random number generator (xorshift64*).
    struct Seeded(u64);

    impl Seeded {
        fn below(&mut self, bound: usize) -> usize {
            self.0 ^= self.0 >> 12;
            self.0 ^= self.0 << 25;
            self.0 ^= self.0 >> 27;
            (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 16) as usize % bound
        }

        /// Returns a text of at most `bytes_max` bytes, with characters of one random set.
        fn text(&mut self, bytes_max: usize) -> String {
            const SCRIPTS: [&[char]; 5] = [
                &['a', '7', '-'],
                &['ж', 'щ'],
                &['カ', '鍵'],
                &[' ', '%', '\n'],
                &['a', 'ж', 'カ', '😀', ' '],
            ];
            let (script, bytes) = (SCRIPTS[self.below(SCRIPTS.len())], self.below(bytes_max + 1));
            let mut text = String::new();
            loop {
                let character = script[self.below(script.len())];
                if text.len() + character.len_utf8() > bytes {
                    return text;
                }
                text.push(character);
            }
        }
    }

    /// Returns the size of the trailers as they are sent, counted as in HTTP/2.
    fn trailers_bytes(status: &Status) -> usize {
        let headers = status.clone().into_http::<()>().into_parts().0.headers;
        let sent = headers.iter().filter(|(name, _)| name.as_str().starts_with("grpc-"));
        sent.map(|(name, value)| name.as_str().len() + value.len() + 32).sum()
    }

    /// Encodes `error` as for a client, and returns the error that the client decodes.
    fn received(error: &CallError, agent_type: &str) -> CallError {
        let status = of_call_error(error, agent_type);
        assert!(trailers_bytes(&status) <= bytes_of(&status), "{error:?}");
        assert!(bytes_of(&status) <= STATUS_BYTES_MAX, "{} bytes: {error:?}", bytes_of(&status));
        let headers = status.into_http::<()>().into_parts().0.headers;
        to_call_error(&Status::from_header_map(&headers).unwrap())
    }

    #[test]
    fn any_error_within_the_limits_fits_the_trailers_and_keeps_its_reason() {
        let mut seeded = Seeded(0x5eed);
        for _ in 0..300 {
            let mut metadata = BTreeMap::new();
            let (mut left, entry_max) = (4_096, 1 + seeded.below(4_096));
            while left > 0 && seeded.below(50) > 0 {
                let (key, value) = (seeded.text(left.min(64)), seeded.text(left.min(entry_max)));
                left = left.saturating_sub(key.len() + value.len());
                metadata.insert(key, value);
            }
            let text = seeded.text(2_048);
            let (code, agent_type) =
                (Code::ALL[seeded.below(Code::ALL.len())], "t".repeat(seeded.below(256)));
            let reason = format!("R{}", seeded.below(1_000));
            let error = AgentError { code, reason, message: text.clone(), metadata: metadata.clone() };
            let CallError::Agent(read) = received(&error.clone().into(), &agent_type) else { panic!() };
            assert_eq!((read.code, &read.reason), (code, &error.reason));
            assert!(read.message == text || read.message.contains(CUT), "{}", read.message);

            let reason = Reason::ALL[seeded.below(Reason::ALL.len())];
            let message = text.repeat(1 + seeded.below(20));
            let error = GridError { reason, message, metadata, retry_after_ms: Some(250) };
            let CallError::Grid(read) = received(&error.into(), "") else { panic!() };
            assert_eq!((read.reason, read.retry_after_ms), (reason, Some(250)));
        }
    }

    #[test]
    fn a_ring_of_long_names_is_told_with_its_reason_and_what_to_do() {
        let agents: Vec<_> = (0..32).map(|n| format!("bank.v1.Account/{n:0>512}")).collect();
        let ring = agents.join(" -> ");
        let text = format!("agents wait for one another: {ring}. Send instead of calling");
        let error = GridError::new(Reason::CallCycle, text).with("chain", ring).with("ordinal", 7);
        let CallError::Grid(read) = received(&error.into(), "") else { panic!() };
        assert_eq!((read.reason, read.metadata["ordinal"].as_str()), (Reason::CallCycle, "7"));
        assert!(read.message.starts_with("agents wait for one another: bank.v1.Account/000"));
        assert!(read.message.contains(CUT) && read.message.ends_with("Send instead of calling"));
        assert!(read.metadata["chain"].contains(CUT));
    }

    #[test]
    fn a_text_of_the_frameworks_fits_too() {
        let status = without_details(tonic::Code::Unimplemented, &"é".repeat(10_000));
        assert!(trailers_bytes(&status) <= STATUS_BYTES_MAX && status.message().contains(CUT));
        assert_eq!(without_details(tonic::Code::Unimplemented, "short").message(), "short");
    }
}
