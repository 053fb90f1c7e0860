//! Validates a scatter request.

use super::progress::{Layout, Progress};
use crate::{
    admin::region_questions::bounded,
    caller::deadline_of,
    config::{SCATTER_PARALLEL_DEFAULT, SCATTER_PARALLEL_MAX, SCATTER_REGIONS_MAX},
    grpc::{headers, key_field},
};
use afdg_catalog_client::Routes;
use afdg_proto::pb::{internal::ScatterStart, v1::ScatterRequest};
use afdg_router::{Router, too_large, unknown_method};
use afdg_types::{
    AgentRef, CallError, GridError, Reason, RequestDigest, Slot, SlotSet,
    limits::{AGENT_KEY_BYTES_MAX, MESSAGE_BYTES_MAX},
};
use tokio::time::Instant;
use xxhash_rust::xxh3::Xxh3;

/// Maximum number of bytes that the key field adds to a request besides the key.
const KEY_FIELD_BYTES_MAX: usize = 16;

pub(super) struct Plan {
    /// The request to each region, without the fields that differ between regions.
    pub(super) start: ScatterStart,
    pub(super) progress: Progress,
    pub(super) deadline: Instant,
    /// Maximum number of parts that run at the same time.
    pub(super) parts_max: usize,
    pub(super) read_only: bool,
}

impl Plan {
    pub(super) async fn new(
        router: &Router,
        request: ScatterRequest,
        conditions: Vec<String>,
        transport_deadline: Option<Instant>,
    ) -> Result<Self, CallError> {
        let deadline = deadline_of(request.timeout_ms, transport_deadline);
        let parallel =
            bounded("parallel_max", request.parallel_max, SCATTER_PARALLEL_DEFAULT, SCATTER_PARALLEL_MAX)?;
        check_prefix(&request.key_prefix)?;
        if !request.idempotency_key.is_empty() {
            headers::check_idempotency_key(&request.idempotency_key)?;
        }
        let info = router.agent_type(&request.r#type, deadline).await?;
        let method = info.methods.get(&request.method);
        let method = method.ok_or_else(|| unknown_method(&info, &request.method))?;
        let bytes = request.request.len();
        if bytes + AGENT_KEY_BYTES_MAX + KEY_FIELD_BYTES_MAX > MESSAGE_BYTES_MAX {
            return Err(too_large(bytes).into());
        }
        if let Some(number) = method.key_field
            && key_field::find(&request.request, number)?.is_some()
        {
            let text =
                "the request holds the key of one agent; leave that field empty, it is filled in for each";
            return Err(GridError::new(Reason::RequestMalformed, text).with("field", "request").into());
        }
        let routes = router.routes();
        let layout = layout_of(&routes, &request)?;
        let message = router.request_digest(&info.name, &request.method, &request.request);
        let digest = digest(&request, &conditions, message);
        let progress = match &*request.resume_token {
            [] => {
                let key = Some(request.idempotency_key).filter(|key| !key.is_empty());
                // A scatter without an idempotency key gets a generated one, so that a resumed stream
                // repeats no call.
                let key = key.unwrap_or_else(|| format!("scatter-{}", router.new_message_id()));
                Progress::new(digest, key, layout)
            }
            token => Progress::resume(token, digest, &request.idempotency_key, layout)?,
        };
        let parts_max = SCATTER_REGIONS_MAX.min(parallel as usize).min(progress.parts_left()).max(1);
        let start = ScatterStart {
            region: 0,
            r#type: request.r#type,
            key_prefix: request.key_prefix,
            method: request.method,
            request: request.request,
            key_field: method.key_field.unwrap_or(0),
            idempotency_key: progress.idempotency_key().to_owned(),
            timeout_ms: 0,
            // The node also applies its region's limit.
            parallel_max: (parallel / parts_max as u32).max(1),
            after: String::new(),
            send: request.send,
            origin: None,
            slots: Vec::new(),
            conditions,
        };
        Ok(Self { start, progress, deadline, parts_max, read_only: method.read_only })
    }
}

/// Fails if no key can begin with `prefix`.
pub(crate) fn check_prefix(prefix: &str) -> Result<(), GridError> {
    let wrong = |text: String| Err(GridError::new(Reason::InvalidRequest, text).with("field", "key_prefix"));
    if prefix.len() > AGENT_KEY_BYTES_MAX {
        return wrong(format!("no key begins so: a key has at most {AGENT_KEY_BYTES_MAX} bytes"));
    }
    match prefix.chars().find(|c| c.is_control()) {
        Some(control) => {
            let code = u32::from(control);
            wrong(format!("no key begins so: keys hold no control characters, and this one U+{code:04X}"))
        }
        None => Ok(()),
    }
}

/// Returns the slots that can contain matching agents.
fn layout_of(routes: &Routes, request: &ScatterRequest) -> Result<Layout, GridError> {
    let wanted = match Slot::of_prefix(&request.r#type, &request.key_prefix) {
        None => SlotSet::all(),
        // The prefix contains a whole tag, so all matching keys are in the prefix's own slot.
        Some(slot) => {
            AgentRef::new(&request.r#type, &request.key_prefix)
                .map_err(|error| key_field::refusal(&error))?;
            slot.into()
        }
    };
    if routes.regions.is_empty() {
        return Err(GridError::new(Reason::NoLeader, "the slots are in no region yet"));
    }
    let all = routes
        .regions
        .values()
        .map(|region| (region.id, wanted.intersection(&region.slots.as_slice().into())));
    Ok(all.filter(|(_, slots)| !slots.is_empty()).collect())
}

/// Returns a digest of the parts of a request that must not change when it is resumed with a token.
fn digest(request: &ScatterRequest, conditions: &[String], message: RequestDigest) -> u64 {
    let mut hasher = Xxh3::new();
    let parts = [request.r#type.as_bytes(), request.key_prefix.as_bytes(), request.method.as_bytes()];
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    hasher.update(&message.0.to_be_bytes());
    hasher.update(&[u8::from(request.send)]);
    for condition in conditions {
        hasher.update(&(condition.len() as u64).to_be_bytes());
        hasher.update(condition.as_bytes());
    }
    hasher.digest()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_is_of_all_that_decides_who_gets_what() {
        let request = ScatterRequest {
            r#type: "a.B".to_owned(),
            key_prefix: "k".to_owned(),
            method: "M".to_owned(),
            request: "r".into(),
            ..ScatterRequest::default()
        };
        let others = [
            ScatterRequest { r#type: "a.Bk".to_owned(), key_prefix: String::new(), ..request.clone() },
            ScatterRequest { method: "Mr".to_owned(), request: "".into(), ..request.clone() },
            ScatterRequest { request: "s".into(), ..request.clone() },
            ScatterRequest { send: true, ..request.clone() },
        ];
        let digest = |request: &ScatterRequest| digest(request, &[], RequestDigest::of(&request.request));
        let same = ScatterRequest { timeout_ms: 5, parallel_max: 7, ..request.clone() };
        assert_eq!(digest(&same), digest(&request));
        // The digest must never change, since other servers and later versions read the tokens.
        assert_eq!(digest(&request), 17_864_729_742_658_879_209);
        assert!(others.iter().all(|other| digest(other) != digest(&request)));
    }

    #[test]
    fn a_digest_covers_the_conditions() {
        let lists: [&[&str]; 4] = [&[], &["a=1"], &["a=1", "1=2"], &["a=11", "=2"]];
        let digests = lists.map(|conditions| {
            let conditions: Vec<_> = conditions.iter().map(|text| (*text).to_owned()).collect();
            digest(&ScatterRequest::default(), &conditions, RequestDigest(0))
        });
        assert_eq!(std::collections::BTreeSet::from(digests).len(), lists.len());
    }

    #[test]
    fn a_prefix_with_which_no_key_begins_is_refused() {
        assert!(check_prefix("").is_ok() && check_prefix("de-*").is_ok());
        for prefix in ["a\nb".to_owned(), "x".repeat(AGENT_KEY_BYTES_MAX + 1)] {
            assert_eq!(check_prefix(&prefix).unwrap_err().reason, Reason::InvalidRequest);
        }
    }
}
