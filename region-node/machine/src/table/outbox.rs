//! The outbox: sends of committed turns that the receivers' regions have not accepted yet. Key: `0x23`, the
//! sender, a number (u64 BE) that the region has assigned. Value: [`OutgoingSend`] and its [`Origin`].
//!
//! A row is deleted once the receiver's region has accepted the send, or the send has become a dead letter.

use super::{OUTBOX, decode_with_origin, encode_with_origin, put_numbered, take_numbered};
use afdg_types::{AgentRef, MessageId, Origin, Rows, RowsError, RowsMut};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::Range;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OutgoingSend {
    pub to: AgentRef,
    pub message_id: MessageId,
    pub method: String,
    pub request: Bytes,
    /// Time of the turn that made the send, milliseconds since the Unix epoch.
    pub sent_ms: u64,
    /// Earliest time of the send's turn, milliseconds since the Unix epoch.
    pub due_ms: u64,
}

pub fn get(rows: &dyn Rows, sender: &AgentRef, number: u64) -> Result<Option<OutgoingSend>, RowsError> {
    Ok(get_with_origin(rows, sender, number)?.map(|(send, _)| send))
}

pub fn get_with_origin(
    rows: &dyn Rows,
    sender: &AgentRef,
    number: u64,
) -> Result<Option<(OutgoingSend, Origin)>, RowsError> {
    let value = rows.get(&put_numbered(OUTBOX, sender, number))?;
    value.map(|value| decode_with_origin("outgoing send", &value)).transpose()
}

/// Returns an agent's first send with one of these numbers, and its number.
pub(crate) fn first_within(
    rows: &dyn Rows,
    sender: &AgentRef,
    numbers: Range<u64>,
) -> Result<Option<(u64, OutgoingSend)>, RowsError> {
    let [from, to] = [numbers.start, numbers.end].map(|number| put_numbered(OUTBOX, sender, number));
    let Some((key, value)) = rows.scan(&from, Some(&to), 1)?.pop() else { return Ok(None) };
    Ok(Some((take_numbered("outbox", &key)?.1, decode_with_origin("outgoing send", &value)?.0)))
}

pub(crate) fn put(
    rows: &mut dyn RowsMut,
    sender: &AgentRef,
    number: u64,
    send: &OutgoingSend,
    origin: &Origin,
) -> Result<(), RowsError> {
    rows.put(put_numbered(OUTBOX, sender, number), encode_with_origin(send, origin)?);
    Ok(())
}

pub(crate) fn delete(rows: &mut dyn RowsMut, sender: &AgentRef, number: u64) {
    rows.delete(put_numbered(OUTBOX, sender, number));
}

/// A send in the outbox, without its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSend {
    pub sender: AgentRef,
    pub to: AgentRef,
    pub number: u64,
    /// Size of the request.
    pub bytes: usize,
}

/// Rows per read. Their requests are released before the next rows are read.
const ROWS_AT_ONCE: usize = 256;

/// Returns all sends in the outbox, for a new leader. They are grouped by sender and ordered by number.
pub fn all(rows: &dyn Rows) -> Result<Vec<StoredSend>, RowsError> {
    let (mut stored, mut from) = (Vec::new(), vec![OUTBOX]);
    loop {
        let found = rows.scan(&from, Some(&[OUTBOX + 1]), ROWS_AT_ONCE)?;
        let Some((last, _)) = found.last() else { return Ok(stored) };
        // The first key after `last`.
        from = [last.as_ref(), &[0]].concat();
        for (key, value) in found {
            let (sender, number) = take_numbered("outbox", &key)?;
            let (send, _): (OutgoingSend, _) = decode_with_origin("outgoing send", &value)?;
            stored.push(StoredSend { sender, to: send.to, number, bytes: send.request.len() });
        }
    }
}
