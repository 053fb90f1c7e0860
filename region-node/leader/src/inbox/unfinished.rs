//! The sends that a new leader finds in the inbox.
//!
//! Their requests together may not fit into memory. So only the first ones are kept, and the others are read again once there
//! is room for their turns.

use crate::suspensions::Outline;
use afdg_region_machine::table::{
    deletions,
    inbox::{self, AcceptedSend, Place},
};
use afdg_types::{AgentRef, Rows, RowsError, limits, planted::simulating};
use bytes::Bytes;

/// Total size of the requests that are kept: as much as stored sends may have in flight in the smallest region.
const KEPT_BYTES_MAX: usize = limits::REGION_IN_FLIGHT_BYTES_MAX / 2;
/// The same in a simulator.
const SIMULATED_BYTES_MAX: usize = 64;

/// A send that an earlier leader has accepted.
#[derive(Debug)]
pub struct UnfinishedSend {
    pub(crate) receiver: AgentRef,
    /// Its request may have been dropped: see [`UnfinishedSend::has_request`].
    pub(crate) send: AcceptedSend,
    /// Size of the request.
    pub(crate) bytes: usize,
    /// `None` if the message was never suspended.
    pub(crate) suspended: Option<Box<Outline>>,
    /// Set if the deletion of its receiver concerns the message.
    pub(crate) deleted: Option<Deleted>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deleted {
    /// The message has deleted its agent before a wait, and continues.
    ByItself,
    /// The deletion ends the message: a suspended one, or the agent's send to itself.
    Obsolete,
}

impl Deleted {
    fn read(
        rows: &dyn Rows,
        place: &Place,
        send: &AcceptedSend,
        is_suspended: bool,
    ) -> Result<Option<Self>, RowsError> {
        let is_own = send.sender.as_ref() == Some(&place.agent);
        let found = if is_own || is_suspended { deletions::get(rows, &place.agent)? } else { None };
        let Some((deletion, _)) = found.filter(|(_, number)| place.number < *number) else { return Ok(None) };
        if deletion.by == Some(send.message_id) {
            return Ok(Some(Self::ByItself));
        }
        Ok((is_own || deletion.suspended.contains(&send.message_id)).then_some(Self::Obsolete))
    }
}

impl UnfinishedSend {
    /// Returns all sends in the inbox. They are grouped by receiver and ordered by number.
    pub(crate) fn read_all(rows: &dyn Rows) -> Result<Vec<Self>, RowsError> {
        let mut room = if simulating() { SIMULATED_BYTES_MAX } else { KEPT_BYTES_MAX };
        let mut all = Vec::new();
        inbox::for_each(rows, |place, mut send| {
            let bytes = send.request.len();
            let suspended = Outline::of_stored(&send).map(Box::new);
            let deleted = Deleted::read(rows, &place, &send, suspended.is_some())?;
            match room.checked_sub(bytes) {
                Some(rest) => room = rest,
                // An obsolete message ends at once, so nothing would read its request again.
                None if deleted == Some(Deleted::Obsolete) => {}
                None => send.request = Bytes::new(),
            }
            all.push(Self { receiver: place.agent, send, bytes, suspended, deleted });
            Ok(())
        })?;
        Ok(all)
    }

    pub(crate) fn has_request(&self) -> bool {
        self.send.request.len() == self.bytes
    }
}
