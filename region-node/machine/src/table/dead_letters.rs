//! Dead letters: sends that failed too often or could not be delivered. Key: `0x24`, the agent on whose side
//! this happened, a number (u64 BE) that the region has assigned. Value: [`DeadLetter`].
//!
//! Dead letters are kept until an operator retries or drops them. The deletion of their receiver erases their content.

use super::{
    DEAD_LETTERS, decode_with_version, encode_with_version, inbox::AcceptedSend, put_numbered,
    replies::TurnReply, take_numbered,
};
use afdg_types::{AgentRef, Origin, Reason, Rows, RowsError, RowsMut, steps::Resumed};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// Receiver of the message.
    pub to: AgentRef,
    pub side: Side,
    pub send: AcceptedSend,
    /// Time at which the send became a dead letter, milliseconds since the Unix epoch.
    pub died_ms: u64,
}

impl DeadLetter {
    /// Returns `true` if the request is gone, so that the letter can't be retried.
    pub fn is_erased(&self) -> bool {
        matches!(&self.send.last_failure, Some(TurnReply::Failed { reason: Reason::ReplyErased, .. }))
            && self.send.request.is_empty()
    }

    /// Returns the letter without anything that its sender or its handler has written.
    pub(crate) fn erased(self) -> Self {
        let message =
            "the send has failed, and its request was erased when the agent was deleted; drop it".to_owned();
        let send = AcceptedSend {
            method: Resumed::original(&self.send.method).to_owned(),
            request: Bytes::new(),
            last_failure: Some(TurnReply::failed(Reason::ReplyErased, message)),
            run: None,
            origin: Origin::EMPTY,
            ..self.send
        };
        Self { send, ..self }
    }
}

/// The side on which a send has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Side {
    /// The receiver's turns failed.
    Receiver,
    /// The receiver's region did not accept the send.
    Sender,
}

pub fn get(rows: &dyn Rows, agent: &AgentRef, number: u64) -> Result<Option<DeadLetter>, RowsError> {
    let value = rows.get(&put_numbered(DEAD_LETTERS, agent, number))?;
    value.map(|value| decode(&value)).transpose()
}

/// Returns an agent's first dead letter whose number is at least `from`, with that number.
pub(crate) fn first_from(
    rows: &dyn Rows,
    agent: &AgentRef,
    from: u64,
) -> Result<Option<(u64, DeadLetter)>, RowsError> {
    let [from, to] = [from, u64::MAX].map(|number| put_numbered(DEAD_LETTERS, agent, number));
    let first = rows.scan(&from, Some(&to), 1)?.pop();
    first.map(|(key, value)| Ok((take_numbered("dead letter", &key)?.1, decode(&value)?))).transpose()
}

pub(super) fn decode(value: &[u8]) -> Result<DeadLetter, RowsError> {
    let (mut letter, origin, begun): (DeadLetter, _, _) = decode_with_version("dead letter", value)?;
    letter.send.complete(origin, begun);
    Ok(letter)
}

pub(crate) fn put(
    rows: &mut dyn RowsMut,
    agent: &AgentRef,
    number: u64,
    letter: &DeadLetter,
) -> Result<(), RowsError> {
    rows.put(
        put_numbered(DEAD_LETTERS, agent, number),
        encode_with_version(letter, &letter.send.origin, letter.send.begun())?,
    );
    Ok(())
}

pub(crate) fn delete(rows: &mut dyn RowsMut, agent: &AgentRef, number: u64) {
    rows.delete(put_numbered(DEAD_LETTERS, agent, number));
}

/// Returns the number of dead letters in the region.
pub fn count(rows: &dyn Rows) -> Result<usize, RowsError> {
    // Read a few rows at a time, because each contains a request.
    const AT_ONCE: usize = 16;
    let (mut from, mut count) = (vec![DEAD_LETTERS], 0);
    loop {
        let found = rows.scan(&from, Some(&[DEAD_LETTERS + 1]), AT_ONCE)?;
        count += found.len();
        let Some((last, _)) = found.last().filter(|_| found.len() == AT_ONCE) else { return Ok(count) };
        from = last.to_vec();
        from.push(0);
    }
}

/// One page of the region's dead letters, in the order of their keys.
pub struct Page {
    pub letters: Vec<(AgentRef, u64, DeadLetter)>,
    /// Key at which the next page begins, or `None` at the end.
    pub next: Option<Vec<u8>>,
}

/// Returns at most `limit` dead letters. `from` is the `next` key of the previous page, or `None` for the
/// first page.
pub fn page(rows: &dyn Rows, from: Option<&[u8]>, limit: usize) -> Result<Page, RowsError> {
    let from = from.filter(|from| from.first() == Some(&DEAD_LETTERS)).unwrap_or(&[DEAD_LETTERS]);
    let mut found = rows.scan(from, Some(&[DEAD_LETTERS + 1]), limit.saturating_add(1))?;
    let next = (found.len() > limit).then(|| found.pop()).flatten().map(|(key, _)| key.to_vec());
    let letters = found.into_iter().map(|(key, value)| {
        let (agent, number) = take_numbered("dead letter", &key)?;
        Ok((agent, number, decode(&value)?))
    });
    Ok(Page { letters: letters.collect::<Result<_, RowsError>>()?, next })
}
