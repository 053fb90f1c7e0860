//! The effects of an ended turn, and their conversion to the types of the log.

use crate::input::RunFailure;
use afdg_agent::host::{RowWrite, Suspension, TurnFailure, TurnOutput, TurnRecord, TurnSchedule, TurnSend};
use afdg_region_machine::{
    op::{Publication, RowChange},
    table::{outbox::OutgoingSend, parts::PostponedRecord, replies::TurnReply},
};
use afdg_types::{GridError, MessageId, Reason};

/// The effects of a turn. A turn that refuses or fails has only a reply.
pub(super) struct Output {
    pub reply: TurnReply,
    pub writes: Vec<RowWrite>,
    pub sends: Vec<TurnSend>,
    pub schedules: Vec<TurnSchedule>,
    /// The handler's records, until they have become publications or sends.
    pub records: Vec<TurnRecord>,
    pub publications: Vec<Publication>,
    /// The records of a call in a transaction, which become neither before it is committed.
    pub postponed: Vec<PostponedRecord>,
    pub suspension: Option<Box<Suspension>>,
}

impl Output {
    /// Fails if this node's storage can't be read.
    pub fn of(result: Result<TurnOutput, RunFailure>) -> Result<Self, String> {
        let failure = match result {
            Ok(TurnOutput { reply: Ok(response), writes, sends, schedules, records, suspension }) => {
                return Ok(Self {
                    reply: TurnReply::Response(response),
                    writes,
                    sends,
                    schedules,
                    records,
                    publications: Vec::new(),
                    postponed: Vec::new(),
                    suspension,
                });
            }
            Ok(TurnOutput { reply: Err(error), .. }) => return Ok(Self::only(TurnReply::Refused(error))),
            Err(failure) => failure,
        };
        failure.into_error().map(Self::failed)
    }

    fn only(reply: TurnReply) -> Self {
        Self {
            reply,
            writes: Vec::new(),
            sends: Vec::new(),
            schedules: Vec::new(),
            records: Vec::new(),
            publications: Vec::new(),
            postponed: Vec::new(),
            suspension: None,
        }
    }

    pub fn failed(error: GridError) -> Self {
        Self::only(TurnReply::failed(error.reason, error.message))
    }

    /// Returns `true` if the handler has neither responded nor refused.
    pub fn is_unfinished(&self) -> bool {
        matches!(self.reply, TurnReply::Failed { .. }) || self.suspension.is_some()
    }

    pub fn bytes(&self) -> usize {
        let rows = self.writes.iter().map(RowWrite::bytes);
        let sends = self.sends.iter().map(TurnSend::bytes);
        let schedules = self.schedules.iter().map(TurnSchedule::bytes);
        let journal = self.suspension.as_ref().map(|suspension| suspension.journal.len());
        let publications = self.publications.iter().map(Publication::bytes);
        let postponed =
            self.postponed.iter().map(|record| size_of::<PostponedRecord>() + record.content.bytes());
        rows.chain(sends).chain(schedules).chain(publications).chain(postponed).chain(journal).sum::<usize>()
            + self.reply.bytes()
    }
}

impl RunFailure {
    /// Returns the error for the turn's caller. Fails if this node's storage can't be read.
    pub fn into_error(self) -> Result<GridError, String> {
        match self {
            Self::Turn(TurnFailure::Storage(why)) => Err(why),
            Self::Turn(failure) => Ok(GridError::from(&failure)),
            Self::TimedOut { limit_ms } => {
                let text = format!(
                    "the handler ran for more than {limit_ms} ms without waiting for a call; its changes are discarded"
                );
                Ok(GridError::new(Reason::HandlerTimedOut, text))
            }
            Self::Stopped(error) | Self::NoCode(error) => Ok(error),
        }
    }
}

pub(super) fn to_change(write: RowWrite) -> RowChange {
    match write {
        RowWrite::Put(key, row) => RowChange::Put { key, value: row.encode() },
        RowWrite::Delete(key) => RowChange::Delete { key },
        RowWrite::DropPrefix { prefix, head } => RowChange::DropPrefix { prefix, head },
    }
}

/// `turn_ms` is the turn's time, from which delays count. The turn may have waited for a long time until `now_ms`, from
/// which the time limit for the delivery counts.
pub(super) fn to_outgoing(send: TurnSend, parent: MessageId, turn_ms: u64, now_ms: u64) -> OutgoingSend {
    let TurnSend { ordinal, agent, method, request, delay_ms } = send;
    OutgoingSend {
        to: agent,
        message_id: MessageId::of_send(parent, ordinal),
        method,
        request,
        sent_ms: now_ms,
        due_ms: if delay_ms == 0 { 0 } else { turn_ms.saturating_add(delay_ms) },
    }
}
