//! The client request that has caused a message.

use crate::{
    GridError, TraceContext,
    access::{CLAIM_PREFIX, Claims},
    limits::{CLAIMS_BYTES_MAX, IDENTITY_BYTES_MAX, METADATA_BYTES_MAX, METADATA_ENTRIES_MAX},
    subscriptions::REPLAY_METADATA,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// The identity, metadata and trace of the client request that has caused a message. Cheap to clone.
///
/// The calls, sends and schedules of a turn inherit the origin of the turn's message. An origin is stored wherever its
/// message is stored, so a turn that runs again sees the same one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin(Option<Arc<Parts>>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Parts {
    caller: Option<Arc<str>>,
    metadata: BTreeMap<String, String>,
    trace: Option<TraceContext>,
}

impl Origin {
    /// The origin of an anonymous request without metadata that is not traced. Needs no memory and is not stored.
    pub const EMPTY: Self = Self(None);

    /// Creates an origin without a trace. Fails if the identity, the metadata or the claims among it exceed their limits.
    pub fn new(caller: Option<Arc<str>>, metadata: BTreeMap<String, String>) -> Result<Self, GridError> {
        if let Some(bytes) = caller.as_deref().map(str::len).filter(|bytes| *bytes > IDENTITY_BYTES_MAX) {
            let text =
                format!("the caller's identity has {bytes} bytes; at most {IDENTITY_BYTES_MAX} are allowed");
            return Err(GridError::malformed("caller", text));
        }
        let is_claim = |(name, _): &(&String, &String)| name.starts_with(CLAIM_PREFIX);
        let claim_bytes = bytes_of(metadata.iter().filter(is_claim));
        if claim_bytes > CLAIMS_BYTES_MAX {
            let text = format!(
                "the token's claims that 'jwt.claims' lists have {claim_bytes} bytes; at most {CLAIMS_BYTES_MAX} are \
                 allowed"
            );
            return Err(GridError::malformed("authorization", text));
        }
        let others = metadata.iter().filter(|entry| !is_claim(entry));
        let (entries, bytes) = (others.clone().count(), bytes_of(others));
        if entries > METADATA_ENTRIES_MAX || bytes > METADATA_BYTES_MAX {
            let text = format!(
                "the metadata for handlers has {entries} entries and {bytes} bytes; at most {METADATA_ENTRIES_MAX} \
                 entries and {METADATA_BYTES_MAX} bytes are allowed"
            );
            return Err(GridError::malformed("metadata", text));
        }
        Ok(Self::of(Parts { caller, metadata, trace: None }))
    }

    /// Returns the origin with these claims in place of its own. They are stored among the metadata, under names that no
    /// header can have.
    pub fn with_claims(&self, claims: &Claims) -> Result<Self, GridError> {
        let Parts { caller, mut metadata, trace } = self.0.as_deref().cloned().unwrap_or_default();
        metadata.retain(|name, _| !name.starts_with(CLAIM_PREFIX));
        metadata
            .extend(claims.iter().map(|(name, values)| ([CLAIM_PREFIX, name].concat(), values.join("\n"))));
        Ok(Self::new(caller, metadata)?.with_trace(trace))
    }

    /// Returns `true` if nodes without [`Feature::LargeClaims`](crate::Feature::LargeClaims) refuse the origin.
    pub fn has_large_claims(&self) -> bool {
        self.metadata().len() > METADATA_ENTRIES_MAX || bytes_of(self.metadata()) > METADATA_BYTES_MAX
    }

    fn of(parts: Parts) -> Self {
        Self((parts != Parts::default()).then(|| Arc::new(parts)))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the client's verified identity, such as `cert:alice`, or `None` if the client is anonymous.
    pub fn caller(&self) -> Option<&str> {
        self.0.as_ref()?.caller.as_deref()
    }

    /// Returns the client's metadata for handlers, by name.
    pub fn metadata(&self) -> &BTreeMap<String, String> {
        static NONE: BTreeMap<String, String> = BTreeMap::new();
        self.0.as_ref().map_or(&NONE, |parts| &parts.metadata)
    }

    /// Returns the name of each claim of the client's token, with its values.
    pub fn claims(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = &str>)> {
        let entries = self.metadata().iter();
        entries.filter_map(|(name, values)| Some((name.strip_prefix(CLAIM_PREFIX)?, values.lines())))
    }

    pub fn trace(&self) -> Option<TraceContext> {
        self.0.as_ref()?.trace
    }

    /// Returns the same origin at another position in a trace, or outside of any trace.
    pub fn with_trace(&self, trace: Option<TraceContext>) -> Self {
        if trace == self.trace() {
            return self.clone();
        }
        Self::of(Parts { trace, ..self.0.as_deref().cloned().unwrap_or_default() })
    }

    /// Returns the same origin for a message that begins a new trace, with a link to the current span.
    pub fn with_linked_trace(&self) -> Self {
        self.with_trace(self.trace().map(|trace| TraceContext { is_link: true, ..trace }))
    }

    /// Returns `true` if a rebuild of this agent type replays the record that has caused the message.
    pub fn is_replayed_for(&self, agent_type: &str) -> bool {
        self.metadata().get(REPLAY_METADATA).is_some_and(|rebuilt| rebuilt == agent_type)
    }

    /// Returns the origin of a timer, a schedule or a wait. It begins a new trace, and is no replay, because the rebuild
    /// may have deleted the original before it had any effect.
    pub fn for_later(&self) -> Self {
        let mut later = self.with_linked_trace();
        if let Some(parts) = later.0.as_mut().filter(|parts| parts.metadata.contains_key(REPLAY_METADATA)) {
            Arc::make_mut(parts).metadata.remove(REPLAY_METADATA);
        }
        later
    }

    /// Returns an upper bound of the encoded size, on the wire and on disk.
    pub fn bytes(&self) -> usize {
        const FIXED_BYTES: usize = 48;
        const ENTRY_BYTES: usize = 10;
        let Some(parts) = &self.0 else { return 0 };
        let metadata = parts.metadata.len() * ENTRY_BYTES + bytes_of(&parts.metadata);
        FIXED_BYTES + self.caller().map_or(0, str::len) + metadata
    }
}

fn bytes_of<'a>(metadata: impl IntoIterator<Item = (&'a String, &'a String)>) -> usize {
    metadata.into_iter().map(|(name, value)| name.len() + value.len()).sum()
}
