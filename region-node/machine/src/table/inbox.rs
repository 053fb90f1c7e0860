//! The inbox: accepted sends that have not taken effect yet. Key: `0x21`, the receiver, a number (u64 BE)
//! that the region has assigned. Value: [`AcceptedSend`].
//!
//! A second table finds a send by its message id. Key: `0x22`, the message id. Value: [`Place`].

use super::{
    ACCEPTED, Begun, INBOX, decode_value, decode_with_version, encode_value, encode_with_version,
    put_numbered, replies::TurnReply, take_numbered,
};
use crate::CallsMade;
use afdg_types::{AgentRef, MessageId, Origin, Rows, RowsError, RowsMut, Seed};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A send in the inbox, or in a dead letter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AcceptedSend {
    pub message_id: MessageId,
    pub method: String,
    pub request: Bytes,
    /// See [`super::replies::digest_of`].
    pub digest: u128,
    /// The agent whose turn made the send, or `None` for a client's send. Sends of one sender take effect in
    /// order.
    pub sender: Option<AgentRef>,
    /// Time at which the region accepted the send, milliseconds since the Unix epoch.
    pub accepted_ms: u64,
    /// Time at which the send's delay ended, or at which it was accepted without a delay. Milliseconds since the
    /// Unix epoch.
    pub ready_ms: u64,
    /// Earliest time of the send's next turn, milliseconds since the Unix epoch.
    pub due_ms: u64,
    /// Number of failed attempts. Starts again at 0 when an operator retries a dead letter.
    pub attempts: u32,
    /// Number of attempts that ended with a refusal by the handler. Never reset.
    pub refusals: u32,
    /// Result of the last failed attempt.
    pub last_failure: Option<TurnReply>,
    /// What the next attempt has to repeat. `None` if there are no calls to repeat.
    pub run: Option<Box<PastRun>>,
    /// Encoded separately, so that the layout of the other fields is the same with and without it.
    #[serde(skip)]
    pub origin: Origin,
}

impl AcceptedSend {
    /// See [`PastRun::version`].
    pub fn version(&self) -> Option<u32> {
        self.run.as_ref()?.version
    }

    pub(super) fn begun(&self) -> Begun {
        Begun { version: self.version(), overlaps: self.run.as_ref().is_some_and(|run| run.overlaps) }
    }

    /// Sets the fields that are encoded separately.
    pub(super) fn complete(&mut self, origin: Origin, Begun { version, overlaps }: Begun) {
        self.origin = origin;
        if let Some(run) = &mut self.run {
            (run.version, run.overlaps) = (version, overlaps);
        }
    }
}

/// The last attempt that called other agents. The next attempt gets the same time and random seed, and does
/// not repeat these calls.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PastRun {
    /// The id from which the ids of the next attempt's calls and sends are derived.
    pub parent: MessageId,
    /// The turn's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Seed of the turn's randomness.
    pub seed: Seed,
    pub calls: CallsMade,
    /// The version of the agent type that should make the next attempt, or `None` if any may. Encoded separately.
    #[serde(skip)]
    pub version: Option<u32>,
    /// See [`RecordedTurn::overlaps`](super::recorded_turns::RecordedTurn::overlaps). Encoded separately.
    #[serde(skip)]
    pub overlaps: bool,
}

impl PastRun {
    pub(crate) fn bounded(self) -> Self {
        Self { calls: self.calls.bounded(), ..self }
    }
}

/// The position of a send in the inbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub agent: AgentRef,
    pub number: u64,
}

impl Place {
    fn key(&self) -> Bytes {
        put_numbered(INBOX, &self.agent, self.number)
    }
}

fn id_key(id: MessageId) -> [u8; 17] {
    let mut key = [ACCEPTED; 17];
    key[1..].copy_from_slice(id.as_bytes());
    key
}

/// Returns the position of the send with this id, if it is in the inbox.
pub fn place(rows: &dyn Rows, id: MessageId) -> Result<Option<Place>, RowsError> {
    rows.get(&id_key(id))?.map(|value| decode_value("place of a send", &value)).transpose()
}

/// Returns the send at `place`.
pub fn get(rows: &dyn Rows, place: &Place) -> Result<AcceptedSend, RowsError> {
    let value = rows.get(&place.key())?;
    let value = value.ok_or_else(|| RowsError(format!("an accepted send is not there: {place:?}")))?;
    decode(&value)
}

/// Returns the send with this id and its receiver, if it is in the inbox.
///
/// Works on rows that change meanwhile: an entry may remove the send between the two reads.
pub fn find(rows: &dyn Rows, id: MessageId) -> Result<Option<(AgentRef, AcceptedSend)>, RowsError> {
    let Some(place) = place(rows, id)? else { return Ok(None) };
    let send = rows.get(&place.key())?.map(|value| decode(&value)).transpose()?;
    Ok(send.map(|send| (place.agent, send)))
}

pub(super) fn decode(value: &[u8]) -> Result<AcceptedSend, RowsError> {
    let (mut send, origin, begun): (AcceptedSend, _, _) = decode_with_version("accepted send", value)?;
    send.complete(origin, begun);
    Ok(send)
}

pub(crate) fn put(rows: &mut dyn RowsMut, place: &Place, send: &AcceptedSend) -> Result<(), RowsError> {
    rows.put(Bytes::copy_from_slice(&id_key(send.message_id)), encode_value(place)?);
    rows.put(place.key(), encode_with_version(send, &send.origin, send.begun())?);
    Ok(())
}

pub(crate) fn delete(rows: &mut dyn RowsMut, place: &Place, id: MessageId) {
    rows.delete(Bytes::copy_from_slice(&id_key(id)));
    rows.delete(place.key());
}

/// Returns the first sends to `agent` in the inbox, at most `limit`.
pub fn of_agent(rows: &dyn Rows, agent: &AgentRef, limit: usize) -> Result<Vec<AcceptedSend>, RowsError> {
    Ok(page_of_agent(rows, agent, 0, limit)?.0)
}

/// Like [`of_agent`], from the number `from` on. Also returns the number at which a full page ends.
pub fn page_of_agent(
    rows: &dyn Rows,
    agent: &AgentRef,
    from: u64,
    limit: usize,
) -> Result<(Vec<AcceptedSend>, Option<u64>), RowsError> {
    let [from, to] = [from, u64::MAX].map(|number| put_numbered(INBOX, agent, number));
    let found = rows.scan(&from, Some(&to), limit)?;
    let last = found.last().filter(|_| found.len() == limit).map(|(key, _)| take_numbered("inbox", key));
    let sends = found.iter().map(|(_, value)| decode(value)).collect::<Result<_, _>>()?;
    Ok((sends, last.transpose()?.map(|(_, number)| number + 1)))
}

/// Visits all sends in the inbox, for a new leader. They are grouped by receiver and ordered by number.
pub fn for_each(
    rows: &dyn Rows,
    mut visit: impl FnMut(Place, AcceptedSend) -> Result<(), RowsError>,
) -> Result<(), RowsError> {
    // A small number, because each row contains a request.
    const ROWS_AT_ONCE: usize = 32;
    let mut from = vec![INBOX];
    loop {
        let found = rows.scan(&from, Some(&[INBOX + 1]), ROWS_AT_ONCE)?;
        let Some((last, _)) = found.last() else { return Ok(()) };
        // The first key after `last`.
        from = [last.as_ref(), &[0]].concat();
        for (key, value) in found {
            let (agent, number) = take_numbered("inbox", &key)?;
            visit(Place { agent, number }, decode(&value)?)?;
        }
    }
}

/// Returns all sends in the inbox, in the order of [`for_each`].
pub fn all(rows: &dyn Rows) -> Result<Vec<(AgentRef, AcceptedSend)>, RowsError> {
    let mut all = Vec::new();
    for_each(rows, |place, send| {
        all.push((place.agent, send));
        Ok(())
    })?;
    Ok(all)
}

/// Checks that each send has its row by message id and vice versa. Describes the first mismatch.
pub(crate) fn unmatched(rows: &dyn Rows) -> Result<Option<String>, RowsError> {
    let places = rows.scan(&[ACCEPTED], Some(&[ACCEPTED + 1]), usize::MAX)?;
    let sends = rows.scan(&[INBOX], Some(&[INBOX + 1]), usize::MAX)?;
    if places.len() != sends.len() {
        return Ok(Some(format!("{} sends, {} places", sends.len(), places.len())));
    }
    for (key, value) in sends {
        let (agent, number) = take_numbered("inbox", &key)?;
        let send: AcceptedSend = decode(&value)?;
        let stands = place(rows, send.message_id)?;
        if stands != Some(Place { agent, number }) {
            return Ok(Some(format!("send {} at {number} beside {stands:?}", send.message_id)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn a_send_that_is_removed_between_two_reads_is_not_found() {
        let (id, agent) = (MessageId::from_router(1, 1), "t.T/a".parse().unwrap());
        let place = Place { agent, number: 0 };
        let mut rows = BTreeMap::new();
        rows.insert(Bytes::copy_from_slice(&id_key(id)), encode_value(&place).unwrap());
        assert_eq!(find(&rows, id), Ok(None));
        assert!(get(&rows, &place).is_err());
    }
}
