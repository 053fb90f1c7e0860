//! The two ids of an idempotency key. See docs/internals/adr/0075-keys-per-caller.md.

use crate::{callers::Callers, input::Caller};
use afdg_region_machine::table::replies::Reply;
use afdg_types::MessageId;

/// The ids that an earlier message with the same idempotency key can have. Leaders learn of the cluster's upgrade at
/// different times, so both are always looked up.
#[derive(Debug)]
pub struct KeyIds<R> {
    /// Depends on the caller.
    pub own: MessageId,
    /// The id of the key before [`afdg_types::Feature::KeysPerCaller`].
    pub shared: MessageId,
    /// Tells the recipient of the reply which of them the message has.
    pub report: fn(&mut R, MessageId),
}

/// The result of a lookup.
#[derive(Clone, Copy)]
pub(crate) struct Recorded<'a> {
    pub reply: Option<&'a Reply>,
    /// The reply to [`Lookup::previous`](crate::lookups::Lookup::previous).
    pub previous: Option<&'a Reply>,
}

impl<R> KeyIds<R> {
    /// Changes `id` to that of a message in flight, if there is one.
    pub(crate) fn follow_in_flight(&self, callers: &Callers<R>, id: &mut MessageId, caller: &mut Caller<R>) {
        if let Some(known) = [self.own, self.shared].into_iter().find(|id| callers.contains(*id)) {
            self.choose(known, id, caller);
        }
    }

    /// Changes `id` to that of a recorded reply, if there is one, and returns the reply.
    pub(crate) fn follow_recorded<'a>(
        &self,
        recorded: Recorded<'a>,
        id: &mut MessageId,
        caller: &mut Caller<R>,
    ) -> Option<&'a Reply> {
        let (known, reply) = match recorded.reply {
            Some(reply) => (self.own, reply),
            None => (self.shared, recorded.previous?),
        };
        self.choose(known, id, caller);
        Some(reply)
    }

    fn choose(&self, known: MessageId, id: &mut MessageId, caller: &mut Caller<R>) {
        *id = known;
        (self.report)(&mut caller.reply_to, known);
    }
}
