//! The last deletion of each agent, as long as the region may have earlier replies of the agent.
//!
//! Replies are stored by id, so a deletion can't find them. It hides them instead: a reply is *erased* if its
//! [number](Reply::number) is less than that of its agent's deletion. A deletion is itself stored as a reply, under an id that
//! follows from the agent's slot and hash. So it expires, shifts and is backed up with the replies that it hides.

use super::{
    decode_value, encode_value,
    numbers::Numbers,
    owned_rows,
    replies::{self, Reply, TurnReply},
};
use afdg_types::{AgentRef, MessageId, Rows, RowsError, RowsMut, Slot, SlotSet};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum number of replies that [`erasable`] reads, and the size after which it stops.
const PAGE_REPLIES_MAX: usize = 2_048;
const PAGE_BYTES_TARGET: usize = 8 * 1024 * 1024;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Deletion {
    /// The message whose turn has deleted the agent. Its reply is kept for its caller. `None` for a call in a transaction.
    pub by: Option<MessageId>,
    /// The suspended messages that the deletion ends. A new leader finishes that.
    pub suspended: Vec<MessageId>,
}

/// Returns an agent's deletion and its number.
pub fn get(rows: &dyn Rows, agent: &AgentRef) -> Result<Option<(Deletion, u64)>, RowsError> {
    let digest = digest_of(agent);
    let stored = replies::get(rows, id_of(Slot::of(agent), digest))?.filter(|stored| stored.digest == digest);
    stored.map(|stored| Ok((decode(&stored)?, stored.number))).transpose()
}

/// Stores a deletion until `expires_at_s`, or for as long as the region keeps any of its present ids.
pub(crate) fn put(
    rows: &mut dyn RowsMut,
    numbers: &mut Numbers,
    agent: &AgentRef,
    deletion: &Deletion,
    expires_at_s: u64,
) -> Result<(), RowsError> {
    let (slot, digest) = (Slot::of(agent), digest_of(agent));
    let stored = Reply {
        slot,
        digest,
        expires_at_s: expires_at_s.max(replies::last_expiry_s(rows)?),
        reply: TurnReply::Response(encode_value(deletion)?),
        number: numbers.assign_to_deletion(rows),
    };
    let id = id_of(slot, digest);
    replies::forget(rows, id)?;
    replies::put(rows, id, stored)
}

/// Returns the id of the deletion that has erased the reply to the message `id`, if there is one.
pub fn erasing(rows: &dyn Rows, id: MessageId, reply: &Reply) -> Result<Option<MessageId>, RowsError> {
    let own = id_of(reply.slot, reply.digest);
    let Some(stored) = replies::get(rows, own)?.filter(|stored| reply.number < stored.number) else {
        return Ok(None);
    };
    Ok((decode(&stored)?.by != Some(id)).then_some(own))
}

/// Returns a message's reply as clients and operators may see it.
pub fn visible_reply(rows: &dyn Rows, id: MessageId) -> Result<Option<Reply>, RowsError> {
    let Some(reply) = replies::get(rows, id)? else { return Ok(None) };
    Ok(Some(if erasing(rows, id, &reply)?.is_some() { reply.erased() } else { reply }))
}

/// Returns the ids of erased replies whose rows still have their content, and the key at which the next page begins. `from` is
/// that key, or empty for the first page.
pub fn erasable(rows: &dyn Rows, from: &[u8]) -> Result<(Vec<MessageId>, Option<Bytes>), RowsError> {
    let from = from.max(replies::START);
    let page = owned_rows::walk(rows, &SlotSet::all(), from, PAGE_REPLIES_MAX, PAGE_BYTES_TARGET)?;
    let mut ids = Vec::new();
    for (key, value) in &page.rows {
        let Some(id) = replies::id_of(key) else { continue };
        let reply = replies::decode(value)?;
        if reply.erased() != reply && erasing(rows, id, &reply)?.is_some() {
            ids.push(id);
        }
    }
    Ok((ids, page.next.filter(|next| owned_rows::is_reply(next))))
}

/// Its first 32 bits are those of the agent's replies, and 64 others tell agents with the same id apart.
fn digest_of(agent: &AgentRef) -> u128 {
    replies::digest(agent, "", agent.as_str().as_bytes())
}

/// No router has created an id at the time 0.
fn id_of(slot: Slot, digest: u128) -> MessageId {
    MessageId::derived(MessageId::from_router(0, slot.0.into()), (digest >> 96) as u32)
}

fn decode(stored: &Reply) -> Result<Deletion, RowsError> {
    match &stored.reply {
        TurnReply::Response(deletion) => decode_value("deletion", deletion),
        TurnReply::Refused(_) | TurnReply::Failed { .. } => Ok(Deletion::default()),
    }
}
