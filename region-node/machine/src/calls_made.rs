//! The calls that a turn has made, with their replies. A later run of the turn does not repeat them.
//!
//! The id of a call is derived from the turn's message id. So the callee's region recognizes a repeated call,
//! but only for as long as it keeps ids. This list is kept until the turn is finished, and it also reveals a
//! handler that makes other calls than before.

use crate::table::replies::TurnReply;
use afdg_types::{
    AgentRef, CHANGED_OTHERS, MessageId, Reason,
    limits::{TURN_ANSWERS_KEPT_BYTES_MAX, TURN_CALLS_KEPT_MAX},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The calls of one turn. Bounded by [`TURN_CALLS_KEPT_MAX`] and [`TURN_ANSWERS_KEPT_BYTES_MAX`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CallsMade {
    calls: Vec<MadeCall>,
    /// The turn may have made calls that are not listed, because the list was full or an earlier leader ran
    /// the turn.
    pub is_partial: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MadeCall {
    pub id: MessageId,
    pub callee: AgentRef,
    pub method: String,
    /// See [`crate::table::replies::digest`].
    pub digest: u128,
    pub end: CallEnd,
    /// An earlier attempt made the call and ended with a refusal. So the id is not derived like those of this
    /// attempt.
    pub is_inherited: bool,
}

/// The result of a call. The reply is `None` if there was no room for it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CallEnd {
    /// No reply has arrived. The call may have taken effect.
    Open,
    Answered(Option<TurnReply>),
    /// The called agent has refused or failed, and has changed nothing.
    Refused(Option<TurnReply>),
    /// The called agent has refused or failed after its turn had changed other agents. Those changes remain.
    RefusedInPart(Option<TurnReply>),
}

/// The result of looking up a call among those of earlier runs.
#[derive(Clone, Debug, PartialEq)]
pub enum Earlier {
    /// An earlier run made the same call.
    Same(MadeCall),
    /// An earlier run made another call with the same id.
    Other(MadeCall),
    Unknown,
}

impl CallsMade {
    /// Returns the list for a turn that an earlier leader ran: empty, but partial.
    pub fn unknown() -> Self {
        Self { calls: Vec::new(), is_partial: true }
    }

    /// Returns `true` if the turn has certainly made no calls.
    pub fn is_empty(&self) -> bool {
        self.calls.is_empty() && !self.is_partial
    }

    /// Returns the calls in the order in which they were made.
    pub fn calls(&self) -> &[MadeCall] {
        &self.calls
    }

    /// Adds a call before it is sent. Does nothing if the list already contains its id.
    pub fn add(&mut self, call: MadeCall) {
        if self.calls.iter().any(|made| made.id == call.id) {
            return;
        }
        match self.calls.len() < TURN_CALLS_KEPT_MAX {
            true => self.calls.push(call),
            false => self.is_partial = true,
        }
    }

    /// Removes a call that was refused because its id belongs to another request. Keeps the first `known`
    /// calls, which earlier runs made.
    pub fn take_back(&mut self, known: usize, id: MessageId) {
        let place = self.calls.iter().position(|made| made.id == id);
        if let Some(place) = place.filter(|place| *place >= known) {
            self.calls.remove(place);
        }
    }

    /// Records the result of a call, with the reply if there is room for it.
    pub fn end(&mut self, id: MessageId, reply: TurnReply) {
        let has_room = self.answer_bytes() + reply.bytes() <= TURN_ANSWERS_KEPT_BYTES_MAX;
        let Some(call) = self.calls.iter_mut().find(|made| made.id == id) else { return };
        call.end = match reply {
            // Copied, because the response is a part of a larger frame, which would stay in memory.
            TurnReply::Response(response) => {
                CallEnd::Answered(has_room.then(|| TurnReply::Response(Bytes::copy_from_slice(&response))))
            }
            refusal if changed_others(&refusal) => CallEnd::RefusedInPart(has_room.then_some(refusal)),
            refusal => CallEnd::Refused(has_room.then_some(refusal)),
        };
    }

    /// Looks up a call among the first `known` calls: by id, or by digest if the earlier call is inherited.
    /// Adds the found call to `taken`, which contains the calls that this run has repeated.
    pub fn earlier(
        &self,
        known: usize,
        id: MessageId,
        digest: u128,
        taken: &mut BTreeSet<MessageId>,
    ) -> Earlier {
        let known = &self.calls[..known.min(self.calls.len())];
        if let Some(call) = known.iter().find(|call| call.id == id) {
            let is_same = call.digest == digest;
            taken.insert(id);
            return if is_same { Earlier::Same(call.clone()) } else { Earlier::Other(call.clone()) };
        }
        let mut inherited = known.iter().filter(|call| call.is_inherited && call.digest == digest);
        match inherited.find(|call| taken.insert(call.id)) {
            Some(call) => Earlier::Same(call.clone()),
            None => Earlier::Unknown,
        }
    }

    /// Returns a call that an earlier run made and that this run has left out, if the call may have had an
    /// effect. To be called when the run has ended. The first `known` calls are those of earlier runs, and
    /// `taken` contains those that this run has repeated.
    pub fn left_out(
        &self,
        known: usize,
        taken: &BTreeSet<MessageId>,
        only_reads: impl Fn(&MadeCall) -> bool,
    ) -> Option<&MadeCall> {
        // Inherited calls don't count: the handler decides whether to make them again.
        let mut calls = self.calls.iter().take(known).filter(|call| !call.is_inherited);
        calls.find(|call| !taken.contains(&call.id) && call.may_have_effect(&only_reads))
    }

    /// Returns `true` if the turn may have changed other agents.
    pub fn may_have_effect(&self, only_reads: impl Fn(&MadeCall) -> bool) -> bool {
        self.calls.len() >= TURN_CALLS_KEPT_MAX
            || self.calls.iter().any(|call| call.may_have_effect(&only_reads))
    }

    /// Returns the calls that the next attempt inherits after a refusal: those that may have had an effect.
    /// The next attempt makes all other calls again with new ids, because their replies led to the refusal.
    /// Returns `None` if the list is full and may lack calls. The next attempt must then make the same calls
    /// as this one.
    pub fn after_refusal(&self, only_reads: impl Fn(&MadeCall) -> bool) -> Option<Self> {
        if self.calls.len() >= TURN_CALLS_KEPT_MAX {
            return None;
        }
        let calls = self.calls.iter().filter(|call| call.may_have_effect(&only_reads));
        let calls = calls.map(|call| MadeCall { is_inherited: true, ..call.clone() }).collect();
        // Not partial, because a run that ended by itself has repeated the calls of an earlier leader's run.
        Some(Self { calls, is_partial: false })
    }

    /// Returns the inherited calls that are not in `taken`. The handler may still repeat them after a suspension.
    pub fn unrepeated(&self, taken: &BTreeSet<MessageId>) -> Self {
        let calls = self.calls.iter().filter(|call| call.is_inherited && !taken.contains(&call.id));
        Self { calls: calls.cloned().collect(), is_partial: false }
    }

    /// Returns the approximate size of the list in an entry.
    pub fn bytes(&self) -> usize {
        let names = self.calls.iter().map(|call| 64 + call.callee.as_str().len() + call.method.len());
        names.sum::<usize>() + self.answer_bytes()
    }

    fn answer_bytes(&self) -> usize {
        let answers = self.calls.iter().filter_map(|call| match &call.end {
            CallEnd::Open => None,
            CallEnd::Answered(answer) | CallEnd::Refused(answer) | CallEnd::RefusedInPart(answer) => {
                answer.as_ref()
            }
        });
        answers.map(TurnReply::bytes).sum()
    }

    pub(crate) fn is_bounded(&self) -> bool {
        self.calls.len() <= TURN_CALLS_KEPT_MAX && self.answer_bytes() <= TURN_ANSWERS_KEPT_BYTES_MAX
    }

    /// Returns the list, or [`CallsMade::unknown`] if it exceeds the bounds, which no leader's list does.
    pub(crate) fn bounded(self) -> Self {
        if self.is_bounded() { self } else { Self::unknown() }
    }
}

impl MadeCall {
    fn may_have_effect(&self, only_reads: impl Fn(&MadeCall) -> bool) -> bool {
        !matches!(self.end, CallEnd::Refused(_)) && !only_reads(self)
    }
}

/// Returns `true` if the called agent's turn had changed other agents before it ended with `refusal`.
fn changed_others(refusal: &TurnReply) -> bool {
    match refusal {
        TurnReply::Response(_) => false,
        TurnReply::Refused(error) => error.metadata.contains_key(CHANGED_OTHERS),
        TurnReply::Failed { reason, .. } => *reason == Reason::TurnAbandoned,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(number: u32, digest: u128) -> MadeCall {
        MadeCall {
            id: MessageId::derived(MessageId::from_router(1, 1), number),
            callee: "t.T/a".parse().unwrap(),
            method: "Do".to_owned(),
            digest,
            end: CallEnd::Open,
            is_inherited: false,
        }
    }

    fn response(bytes: usize) -> TurnReply {
        TurnReply::Response(Bytes::from(vec![0; bytes]))
    }

    fn refused() -> TurnReply {
        TurnReply::Refused(afdg_types::AgentError::refused("NO", "no"))
    }

    #[test]
    fn a_repeated_call_is_known_and_another_one_under_its_id_too() {
        let mut made = CallsMade::default();
        let (first, second) = (call(0, 7), call(1, 7));
        made.add(first.clone());
        made.add(second.clone());
        let taken = &mut BTreeSet::new();
        assert_eq!(made.earlier(2, first.id, 7, taken), Earlier::Same(first.clone()));
        assert_eq!(made.earlier(2, second.id, 8, taken), Earlier::Other(second.clone()));
        assert_eq!(made.earlier(1, second.id, 7, taken), Earlier::Unknown, "this run has made it");
        assert_eq!(made.earlier(2, call(2, 7).id, 7, taken), Earlier::Unknown, "it is one more of the same");
        made.take_back(1, first.id);
        made.take_back(1, second.id);
        assert_eq!(made.calls(), [first]);
    }

    #[test]
    fn after_a_refusal_only_what_had_an_effect_is_inherited_each_call_once() {
        let mut made = CallsMade::default();
        for number in 0..5 {
            made.add(call(number, 7 + u128::from(number / 2)));
        }
        made.end(call(0, 0).id, response(1));
        made.end(call(1, 0).id, response(1));
        made.end(call(2, 0).id, refused());
        made.end(call(3, 0).id, response(1));
        let next = made.after_refusal(|call| call.digest == 8).unwrap();
        let ids: Vec<_> = next.calls().iter().map(|call| call.id).collect();
        assert_eq!(ids, [0, 1, 4].map(|number| call(number, 0).id), "one refused, one only read");
        let anew = MessageId::from_router(2, 2);
        let taken = &mut BTreeSet::new();
        for number in [0, 1] {
            let found = next.earlier(3, anew, 7, taken);
            assert!(matches!(found, Earlier::Same(found) if found.id == call(number, 0).id));
        }
        assert_eq!(next.earlier(3, anew, 7, taken), Earlier::Unknown);
    }

    #[test]
    fn a_refusal_after_the_callee_changed_others_is_inherited() {
        let mut made = CallsMade::default();
        let abandoned = TurnReply::failed(Reason::TurnAbandoned, String::new());
        let in_part =
            TurnReply::Refused(afdg_types::AgentError::refused("NO", "no").with(CHANGED_OTHERS, true));
        for (number, end) in (0..).zip([refused(), abandoned, in_part]) {
            made.add(call(number, 7));
            made.end(call(number, 7).id, end);
        }
        let next = made.after_refusal(|_| false).unwrap();
        assert_eq!(
            next.calls().iter().map(|call| call.id).collect::<Vec<_>>(),
            [1, 2].map(|n| call(n, 7).id)
        );
        assert!(made.may_have_effect(|_| false) && !made.may_have_effect(|_| true));
    }

    #[test]
    fn a_run_that_leaves_out_a_call_with_an_effect_is_found() {
        let mut made = CallsMade::default();
        for number in 0..3 {
            made.add(call(number, 7));
        }
        made.end(call(0, 7).id, refused());
        let taken = &mut BTreeSet::new();
        let first = |taken: &BTreeSet<MessageId>| made.left_out(3, taken, |_| false).map(|call| call.id);
        assert_eq!(first(taken), Some(call(1, 7).id), "the refused one had none");
        made.earlier(3, call(1, 7).id, 7, taken);
        assert_eq!(first(taken), Some(call(2, 7).id));
        assert_eq!(made.left_out(2, taken, |_| false), None, "this run has made the third");
        made.earlier(3, call(2, 7).id, 7, taken);
        assert_eq!(first(taken), None);
    }

    #[test]
    fn calls_and_answers_are_bounded_and_what_is_left_out_is_noted() {
        let mut made = CallsMade::default();
        for number in 0..TURN_CALLS_KEPT_MAX as u32 {
            made.add(call(number, 7));
            made.add(call(number, 7));
        }
        assert!(!made.is_partial);
        made.end(call(0, 0).id, response(TURN_ANSWERS_KEPT_BYTES_MAX));
        made.end(call(1, 0).id, response(1));
        assert_eq!(made.calls()[1].end, CallEnd::Answered(None));
        made.add(call(u32::MAX, 7));
        assert!(made.is_partial && made.is_bounded());
        assert_eq!(made.after_refusal(|_| false), None);
        made.calls.push(call(u32::MAX, 7));
        assert_eq!(made.bounded(), CallsMade::unknown());
    }
}
