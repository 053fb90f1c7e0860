//! The position of a message in a distributed trace.

use serde::{Deserialize, Serialize};

/// The span that has caused a message. Only messages of sampled traces have one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceContext {
    pub trace_id: [u8; 16],
    pub span_id: [u8; 8],
    /// Number of spans between the client and the message. Tracing stops at 255, so agents that send each other
    /// messages forever are not traced forever.
    pub depth: u8,
    /// The next span begins a new trace, with a link to this span. Otherwise, it is a child of this span.
    pub is_link: bool,
}

impl TraceContext {
    /// Returns the value of the header `traceparent` for a request that this span causes.
    pub fn traceparent(&self) -> String {
        format!("00-{:032x}-{:016x}-01", u128::from_be_bytes(self.trace_id), u64::from_be_bytes(self.span_id))
    }
}

/// The sampling decision in a request's `traceparent` header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientTrace {
    /// The request has no valid `traceparent`.
    #[default]
    Undecided,
    NotSampled,
    Sampled(TraceContext),
}

impl ClientTrace {
    /// Parses a `traceparent` header (<https://www.w3.org/TR/trace-context/#traceparent-header>). An invalid header
    /// is ignored, as the standard requires.
    pub fn parse(traceparent: &str) -> Self {
        Self::parse_valid(traceparent).unwrap_or_default()
    }

    fn parse_valid(traceparent: &str) -> Option<Self> {
        let mut fields = traceparent.split('-');
        let mut next = |digits: usize| {
            let field = fields.next().filter(|field| field.len() == digits)?;
            let is_hexadecimal = field.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
            u128::from_str_radix(field, 16).ok().filter(|_| is_hexadecimal)
        };
        let (version, trace_id, span_id, flags) = (next(2)?, next(32)?, next(16)? as u64, next(2)?);
        // Later versions may have more fields.
        if version == 0xff || (version == 0 && fields.next().is_some()) || trace_id == 0 || span_id == 0 {
            return None;
        }
        if flags & 1 == 0 {
            return Some(Self::NotSampled);
        }
        let (trace_id, span_id) = (trace_id.to_be_bytes(), span_id.to_be_bytes());
        Some(Self::Sampled(TraceContext { trace_id, span_id, depth: 0, is_link: false }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: &str = "abababababababababababababababab-cdcdcdcdcdcdcdcd";

    #[test]
    fn the_last_flag_decides_whether_a_request_is_sampled() {
        let context = TraceContext { trace_id: [0xab; 16], span_id: [0xcd; 8], depth: 0, is_link: false };
        for header in ["00-IDS-01", "00-IDS-03", "01-IDS-01-more"] {
            assert_eq!(ClientTrace::parse(&header.replace("IDS", IDS)), ClientTrace::Sampled(context));
        }
        for header in ["00-IDS-00", "00-IDS-02"] {
            assert_eq!(ClientTrace::parse(&header.replace("IDS", IDS)), ClientTrace::NotSampled);
        }
    }

    #[test]
    fn invalid_headers_are_ignored() {
        let valid = format!("00-{IDS}-01");
        let wrong_ids = [valid.to_uppercase(), valid.replace("ab", "00"), valid.replace("cd", "00")];
        let others = ["", "00-IDS", "ff-IDS-01", "00-IDS-01-more", "00-IDS-+1", "00-IDS-ü", "00-aIDS-01"];
        for header in others.map(|header| header.replace("IDS", IDS)).into_iter().chain(wrong_ids) {
            assert_eq!(ClientTrace::parse(&header), ClientTrace::Undecided, "{header}");
        }
    }
}
