//! Commits the effects of one turn: all or nothing.

use super::{Appended, OpOutcome, Publication, ScheduleChange};
use crate::table::{
    entities, garbage, inbox,
    numbers::Numbers,
    outbox::{self, OutgoingSend},
    recorded_turns, refusals,
    replies::{self, Reply, TurnReply},
};
use afdg_types::{
    AgentRef, MessageId, Origin, RowsError, RowsMut, Slot,
    planted::{Bug, planted},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The effects of a turn, with the reply.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CommitTurn {
    pub agent: AgentRef,
    pub message_id: MessageId,
    /// See [`replies::digest_of`].
    pub digest: u128,
    /// Time from which a lasting id may be forgotten, seconds since the Unix epoch. See [`replies`].
    pub expires_at_s: u64,
    pub changes: Vec<RowChange>,
    /// Ignored if the turn [has a batch](Self::has_batch).
    pub reply: TurnReply,
    /// The turn is recorded, and its record is deleted now.
    pub recorded: bool,
    /// The turn's message is in the inbox, and is removed from it now.
    pub accepted: bool,
    /// The turn's sends, in the order in which it made them.
    pub sends: Vec<OutgoingSend>,
    /// Changes of the agent's schedules, in the order in which the turn made them.
    pub schedules: Vec<ScheduleChange>,
    /// The origin of all sends and schedules. Encoded by [`crate::Command`].
    #[serde(skip)]
    pub origin: Origin,
    /// Records for partitions of this region, in order. Encoded by [`crate::Command`].
    #[serde(skip)]
    pub publications: Vec<Publication>,
}

/// One change of an agent's rows. Keys are relative to the agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RowChange {
    Put {
        key: Bytes,
        value: Bytes,
    },
    Delete {
        key: Bytes,
    },
    /// Rows under this prefix are never read again. Once they are deleted, the row `head` is deleted too, unless
    /// it has changed after this operation.
    DropPrefix {
        prefix: Bytes,
        head: Option<Bytes>,
    },
}

impl CommitTurn {
    /// Returns `true` if the turn appends a batch or deletes records, so that its outcome is [`OpOutcome::Appended`].
    pub fn has_batch(&self) -> bool {
        self.publications.first().is_some_and(|first| !first.is_event())
    }

    pub(crate) fn apply(
        &self,
        term: u64,
        has_refusals: bool,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        let place = if self.accepted { inbox::place(rows, self.message_id)? } else { None };
        let place = place.filter(|place| place.agent == self.agent && !planted(Bug::InboxNotLeft));
        if has_refusals && refusals::contains(rows, &self.agent, term)? {
            return Ok(OpOutcome::RefusedBase);
        }
        // A message that has been answered must not stay in the inbox, even if this turn is a duplicate.
        let leave_inbox = |rows: &mut dyn RowsMut| {
            if let Some(place) = &place {
                inbox::delete(rows, place, self.message_id);
            }
        };
        if let Some(known) = replies::get(rows, self.message_id)? {
            refusals::put(rows, &self.agent, term);
            leave_inbox(rows);
            return Ok(OpOutcome::Duplicate { digest: known.digest, reply: known.reply });
        }
        let appended = self.publications.first().map_or(Ok(None), |first| first.apply_request(rows))?;
        let reply = Reply {
            slot: Slot::of(&self.agent),
            digest: self.digest,
            expires_at_s: self.expires_at_s,
            reply: appended.as_ref().map_or_else(|| self.reply.clone(), Appended::to_reply),
            number: numbers.of_reply(),
        };
        replies::put(rows, self.message_id, reply)?;
        leave_inbox(rows);
        let first_send = self.put_effects(numbers, rows)?;
        Ok(appended.map_or(OpOutcome::Committed { first_send }, OpOutcome::Appended))
    }

    /// Writes everything but the reply and the publications, and returns the number of the first send.
    pub(super) fn put_effects(
        &self,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<Option<u64>, RowsError> {
        if self.recorded {
            recorded_turns::delete(rows, &self.agent);
        }
        let is_lost = planted(Bug::ReplyWithoutEffects) && self.message_id.as_bytes()[15].is_multiple_of(8);
        Effects { changes: if is_lost { &[] } else { &self.changes }, ..self.effects() }.put(numbers, rows)
    }

    pub(crate) fn effects(&self) -> Effects<'_> {
        let Self { agent, changes, sends, schedules, origin, publications, .. } = self;
        Effects { agent, changes, sends, schedules, origin, publications }
    }
}

/// A turn's changes of entities, and its sends, schedules and records. Its reply is not included.
pub(crate) struct Effects<'a> {
    pub agent: &'a AgentRef,
    pub changes: &'a [RowChange],
    pub sends: &'a [OutgoingSend],
    pub schedules: &'a [ScheduleChange],
    pub origin: &'a Origin,
    pub publications: &'a [Publication],
}

impl Effects<'_> {
    /// Writes everything but the publications, and returns the number of the first send.
    pub(super) fn put(
        &self,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<Option<u64>, RowsError> {
        self.change_entities(rows)?;
        let first_send = self.put_sends(numbers, rows)?;
        for change in self.schedules {
            change.apply(self.agent, self.origin, numbers, rows)?;
        }
        Ok(first_send)
    }

    fn change_entities(&self, rows: &mut dyn RowsMut) -> Result<(), RowsError> {
        for change in self.changes {
            match change {
                RowChange::Put { key, value } => rows.put(entities::key(self.agent, key), value.clone()),
                RowChange::Delete { key } => rows.delete(entities::key(self.agent, key)),
                RowChange::DropPrefix { .. } => {}
            }
        }
        // Last, because the heads are changed by the same turn.
        for change in self.changes {
            if let RowChange::DropPrefix { prefix, head } = change {
                let head = head.as_ref().map(|head| entities::key(self.agent, head));
                garbage::put(rows, &entities::key(self.agent, prefix), head)?;
            }
        }
        Ok(())
    }

    /// Adds the sends to the outbox, and returns the number of the first one.
    fn put_sends(&self, numbers: &mut Numbers, rows: &mut dyn RowsMut) -> Result<Option<u64>, RowsError> {
        if self.sends.is_empty() {
            return Ok(None);
        }
        let first = numbers.assign(self.sends.len() as u64, rows);
        for (number, send) in (first..).zip(self.sends) {
            outbox::put(rows, self.agent, number, send, self.origin)?;
        }
        Ok(Some(first))
    }
}
