//! Converts the origin of a message to and from its wire format.

use crate::pb::internal;
use afdg_types::{GridError, Origin, TraceContext};

pub fn to_wire(origin: &Origin) -> Option<internal::Origin> {
    (!origin.is_empty()).then(|| internal::Origin {
        caller: origin.caller().map(str::to_owned),
        metadata: origin.metadata().clone(),
        trace: origin.trace().map(|trace| internal::TraceContext {
            trace_id: trace.trace_id.to_vec().into(),
            span_id: u64::from_be_bytes(trace.span_id),
            depth: trace.depth.into(),
            is_link: trace.is_link,
        }),
    })
}

/// Fails if the identity or the metadata exceed their limits. Ignores an invalid trace context.
pub fn from_wire(origin: Option<internal::Origin>) -> Result<Origin, GridError> {
    let Some(internal::Origin { caller, metadata, trace }) = origin else { return Ok(Origin::EMPTY) };
    let trace = trace.and_then(|trace| {
        Some(TraceContext {
            trace_id: trace.trace_id[..].try_into().ok()?,
            span_id: trace.span_id.to_be_bytes(),
            depth: trace.depth.try_into().ok()?,
            is_link: trace.is_link,
        })
    });
    Ok(Origin::new(caller.map(Into::into), metadata)?.with_trace(trace))
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;

    #[test]
    fn an_origin_arrives_unchanged_unless_it_is_invalid() {
        let trace = TraceContext { trace_id: [1; 16], span_id: *b"12345678", depth: 255, is_link: true };
        let untraced = Origin::new(Some("cert:ann".into()), [("a".into(), "b".into())].into()).unwrap();
        let origin = untraced.with_trace(Some(trace));
        let wire = to_wire(&origin).unwrap();
        assert!(wire.encoded_len() <= origin.bytes());
        assert_eq!(from_wire(Some(wire.clone())), Ok(origin));
        assert_eq!(to_wire(&Origin::EMPTY), None);

        let without_ids = internal::Origin { trace: Some(Default::default()), ..wire.clone() };
        assert_eq!(from_wire(Some(without_ids)), Ok(untraced));
        assert!(from_wire(Some(internal::Origin { caller: Some("x".repeat(1_025)), ..wire })).is_err());
    }
}
