//! Committed transactions whose [parts](super::parts) may not have taken effect yet. Key: `0x2d`, the root, the attempt's id.
//! Value: the participants.
//!
//! An attempt without a row is aborted, or all its participants have acknowledged it. So a row never expires.

use super::{DECISIONS, decode_value, encode_value, put_agent, take_agent};
use afdg_types::{AgentRef, MessageId, Rows, RowsError, RowsMut, transactions::PartId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Decision {
    pub attempt: MessageId,
    /// The agents of other leaderships, each with its parts that take effect.
    pub participants: Vec<(AgentRef, Vec<PartId>)>,
}

fn key(root: &AgentRef, attempt: MessageId) -> Bytes {
    let mut key = Vec::new();
    put_agent(DECISIONS, root, &mut key);
    key.extend_from_slice(attempt.as_bytes());
    key.into()
}

pub(crate) fn put(rows: &mut dyn RowsMut, root: &AgentRef, decision: &Decision) -> Result<(), RowsError> {
    rows.put(key(root, decision.attempt), encode_value(&decision.participants)?);
    Ok(())
}

pub(crate) fn delete(rows: &mut dyn RowsMut, root: &AgentRef, attempt: MessageId) {
    rows.delete(key(root, attempt));
}

/// Returns all decisions with their roots, for a new leader.
pub fn all(rows: &dyn Rows) -> Result<Vec<(AgentRef, Decision)>, RowsError> {
    let found = rows.scan(&[DECISIONS], Some(&[DECISIONS + 1]), usize::MAX)?;
    found.iter().map(|(key, value)| read(key, value)).collect()
}

pub(super) fn read(key: &Bytes, value: &Bytes) -> Result<(AgentRef, Decision), RowsError> {
    let parsed =
        take_agent(key).and_then(|(root, end)| Some((root, MessageId::from_bytes(&key[end..]).ok()?)));
    let (root, attempt) =
        parsed.ok_or_else(|| RowsError(format!("the key of a decision can't be read: {key:?}")))?;
    Ok((root, Decision { attempt, participants: decode_value("decision", value)? }))
}
