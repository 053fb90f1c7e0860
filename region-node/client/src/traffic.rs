//! The messages of one link: those that wait for the transport, and those that wait for their outcome.
//!
//! This is plain data behind the link's lock, which is held for a few map operations and never across an
//! await.

use crate::{
    ForwardError, ForwardResult,
    room::{QUEUED_BYTES_MAX, QUEUED_MESSAGES_MAX, Room},
};
use afdg_proto::pb::internal::{Forwarded, OutcomeFrame, forwarded};
use afdg_types::{
    FairQueue, GridError, Reason,
    limits::{FRAME_BYTES_TARGET, MESSAGE_BYTES_MAX, ROUTER_IN_FLIGHT_MESSAGES_MAX},
    shares::{Amount, Holder, Taken},
};
use std::{
    collections::HashMap,
    hash::{BuildHasherDefault, Hasher},
    task::{Context, Poll, Waker},
};
use tokio::{sync::oneshot, time::Instant};

/// Largest message including its address and call chain. A frame may exceed its target size by one message
/// and must still fit into `FRAME_BYTES_MAX`: a larger frame would end the whole connection.
pub(crate) const FORWARDED_BYTES_MAX: usize = MESSAGE_BYTES_MAX + 256 * 1024;
/// Upper bound for a message's fixed fields, tags and lengths.
const FIXED_FIELDS_BYTES: usize = 96;

pub(crate) struct Traffic {
    /// Messages that are not sent yet, by agent type. May contain abandoned messages, which are not in
    /// `waiting` and are skipped when a frame is built.
    queue: FairQueue<Forwarded>,
    room: Room,
    abandoned: Amount,
    waiting: HashMap<u64, Waiting, BuildHasherDefault<RequestIdHasher>>,
    /// Number of watches in `waiting`. They don't count towards its limit, because the limit on streams bounds them.
    watches: usize,
    last_request_id: u64,
    pub(crate) connection: Connection,
    /// Number of the connection, so that the frame stream of an earlier one takes no messages.
    pub(crate) generation: u64,
    /// Number of consecutive connections that ended without an outcome.
    pub(crate) failures: u32,
    /// Wakes the frame stream of the current connection. Set while the stream has nothing to send.
    pub(crate) writer: Option<Waker>,
    /// The client was dropped, or its node has left the routing table. No new messages are accepted; those in
    /// flight are completed.
    pub(crate) closed: bool,
}

pub(crate) enum Connection {
    /// Not connected. The next message starts a connection, but not before `retry_at`.
    Down { retry_at: Option<Instant>, why: String },
    /// A task is connecting or connected.
    Up,
}

impl Default for Connection {
    fn default() -> Self {
        Self::Down { retry_at: None, why: String::new() }
    }
}

impl Default for Traffic {
    fn default() -> Self {
        Self {
            queue: FairQueue::new(|message| &message.r#type, bytes_of),
            room: Room::default(),
            abandoned: Amount::default(),
            waiting: HashMap::default(),
            watches: 0,
            last_request_id: 0,
            connection: Connection::default(),
            generation: 0,
            failures: 0,
            writer: None,
            closed: false,
        }
    }
}

struct Waiting {
    reply: oneshot::Sender<ForwardResult>,
    /// `None` once the message was sent.
    place: Option<Taken>,
    is_watch: bool,
}

impl Traffic {
    /// Assigns a request id to the message and enqueues it.
    pub(crate) fn enqueue(
        &mut self,
        holder: Option<&Holder>,
        mut message: Forwarded,
    ) -> Result<(u64, oneshot::Receiver<ForwardResult>), ForwardError> {
        let bytes = bytes_of(&message);
        if bytes > FORWARDED_BYTES_MAX {
            return Err(ForwardError::Refused(GridError::new(
                Reason::MessageTooLarge,
                format!("the message has {bytes} bytes; at most {FORWARDED_BYTES_MAX} can be forwarded"),
            )));
        }
        let is_watch = matches!(message.purpose, Some(forwarded::Purpose::Watch(_)));
        if self.waiting.len() - self.watches >= ROUTER_IN_FLIGHT_MESSAGES_MAX {
            return Err(ForwardError::Refused(self.room.full()));
        }
        let place = Some(self.room.take(holder, bytes, is_watch).map_err(ForwardError::Refused)?);
        self.last_request_id += 1;
        let request_id = self.last_request_id;
        message.request_id = request_id;
        let (reply, receiver) = oneshot::channel();
        self.waiting.insert(request_id, Waiting { reply, place, is_watch });
        self.watches += usize::from(is_watch);
        self.queue.push(message);
        Ok((request_id, receiver))
    }

    /// Waits until messages are queued. Returns `None` if the connection `generation` gets no more.
    pub(crate) fn poll_queued(&mut self, generation: u64, context: &mut Context<'_>) -> Poll<Option<()>> {
        if self.generation != generation {
            return Poll::Ready(None);
        }
        if !self.queue.is_empty() {
            return Poll::Ready(Some(()));
        }
        if self.closed {
            return Poll::Ready(None);
        }
        if !self.writer.as_ref().is_some_and(|writer| writer.will_wake(context.waker())) {
            self.writer = Some(context.waker().clone());
        }
        Poll::Pending
    }

    /// Removes the messages of the next frame from the queue and marks them as sent.
    pub(crate) fn next_frame(&mut self) -> Vec<Forwarded> {
        let mut messages = Vec::new();
        let mut frame_bytes = 0;
        while frame_bytes < FRAME_BYTES_TARGET {
            let Some(message) = self.queue.pop() else { break };
            let Some(place) =
                self.waiting.get_mut(&message.request_id).and_then(|waiting| waiting.place.take())
            else {
                self.abandoned = self.abandoned.minus(Amount::new(1, bytes_of(&message)));
                continue;
            };
            frame_bytes += place.bytes();
            messages.push(message);
        }
        messages
    }

    /// Removes and returns the waiters for the outcomes of a frame. Drops outcomes without a waiter.
    pub(crate) fn settle(&mut self, frame: OutcomeFrame) -> Vec<Settled> {
        frame
            .outcomes
            .into_iter()
            .filter_map(|outcome| {
                let (reply, _) = self.remove(outcome.request_id)?;
                Some(Settled { reply, result: crate::answer::result_of(outcome) })
            })
            .collect()
    }

    /// Fails all messages, because the connection has ended. Removes and returns their waiters.
    pub(crate) fn fail_all(&mut self, why: &str) -> Vec<Settled> {
        self.queue.clear();
        self.abandoned = Amount::default();
        self.watches = 0;
        std::mem::take(&mut self.waiting)
            .into_values()
            .map(|waiting| Settled {
                result: Err(without_answer(waiting.place.is_none(), why)),
                reply: waiting.reply,
            })
            .collect()
    }

    /// Removes a waiter and returns whether its message was sent. `None` if there is no such waiter.
    pub(crate) fn forget(&mut self, request_id: u64) -> Option<bool> {
        self.remove(request_id).map(|(_, sent)| sent)
    }

    /// Removes a waiter. Returns it, and whether its message was sent.
    fn remove(&mut self, request_id: u64) -> Option<(oneshot::Sender<ForwardResult>, bool)> {
        let Waiting { reply, place, is_watch } = self.waiting.remove(&request_id)?;
        self.watches -= usize::from(is_watch);
        let sent = place.is_none();
        if let Some(place) = place {
            self.abandon(place);
        }
        Some((reply, sent))
    }

    /// Removing abandoned messages visits the whole queue, so it waits until they take an eighth of a limit.
    fn abandon(&mut self, place: Taken) {
        self.abandoned = self.abandoned.plus(Amount::new(1, place.bytes()));
        if !self.abandoned.is_within(Amount::new(QUEUED_MESSAGES_MAX / 8, QUEUED_BYTES_MAX / 8)) {
            let waiting = &self.waiting;
            self.queue.retain(|message| waiting.contains_key(&message.request_id));
            self.abandoned = Amount::default();
        }
    }
}

pub(crate) fn without_answer(sent: bool, why: &str) -> ForwardError {
    if sent { ForwardError::Lost(why.to_owned()) } else { ForwardError::NotSent(why.to_owned()) }
}

/// A waiter and its result. The waiter is notified after the lock is released.
pub(crate) struct Settled {
    reply: oneshot::Sender<ForwardResult>,
    result: ForwardResult,
}

impl Settled {
    pub(crate) fn tell(self) {
        // Fails if the caller has stopped waiting in the meantime.
        let _ = self.reply.send(self.result);
    }
}

fn bytes_of(message: &Forwarded) -> usize {
    FIXED_FIELDS_BYTES
        + message.request.len()
        + message.r#type.len()
        + message.key.len()
        + message.method.len()
        + message.origin.as_ref().map_or(0, prost::Message::encoded_len)
        + message.chain.iter().map(|agent| agent.len() + 4).sum::<usize>()
        + message.reentries.iter().map(|id| id.len() + 4).sum::<usize>()
}

/// A fast hasher for request ids. This client assigns them in sequence, so nobody can choose colliding ones,
/// and one multiplication distributes them well enough.
#[derive(Default)]
pub(crate) struct RequestIdHasher(u64);

impl Hasher for RequestIdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0.rotate_left(8) ^ u64::from(*byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        }
    }

    fn write_u64(&mut self, id: u64) {
        self.0 = id.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(bytes: usize) -> Forwarded {
        Forwarded { request: vec![0; bytes].into(), ..Forwarded::default() }
    }

    fn watch() -> Forwarded {
        Forwarded { purpose: Some(forwarded::Purpose::Watch(Default::default())), ..message(0) }
    }

    #[test]
    fn what_waits_goes_into_one_frame_up_to_the_target() {
        let mut traffic = Traffic::default();
        let kept: Vec<_> = (0..5).map(|_| traffic.enqueue(None, message(400 * 1024)).unwrap()).collect();
        assert_eq!(traffic.next_frame().len(), 3);
        assert_eq!(traffic.next_frame().len(), 2);
        assert!(traffic.next_frame().is_empty());
        assert!(traffic.room.is_empty() && kept.len() == 5);
    }

    #[test]
    fn a_types_backlog_does_not_stand_ahead_of_other_types() {
        let mut traffic = Traffic::default();
        let flood = || Forwarded { r#type: "t.Flood".to_owned(), ..message(400 * 1024) };
        let kept: Vec<_> = (0..20).map(|_| traffic.enqueue(None, flood()).unwrap()).collect();
        let other = Forwarded { r#type: "t.Other".to_owned(), ..message(10) };
        let (other, _kept) = traffic.enqueue(None, other).unwrap();
        let frame: Vec<_> = traffic.next_frame().iter().map(|message| message.request_id).collect();
        assert!(frame.contains(&other), "{frame:?}");
        assert!(frame.contains(&kept[0].0) && frame.len() == 4, "{frame:?}");
    }

    #[test]
    fn a_full_queue_refuses_and_forgets_what_nobody_waits_for() {
        let mut traffic = Traffic::default();
        let mut kept = Vec::new();
        let error = loop {
            match traffic.enqueue(None, message(MESSAGE_BYTES_MAX)) {
                Ok(one) => kept.push(one),
                Err(error) => break error,
            }
        };
        let ForwardError::Refused(error) = error else { panic!("{error}") };
        assert_eq!(error.reason, Reason::Overloaded);
        assert!(error.retry_after_ms.is_some());
        assert_eq!(traffic.forget(kept[0].0), Some(false));
        assert!(traffic.enqueue(None, message(MESSAGE_BYTES_MAX)).is_ok());
        assert_eq!(traffic.next_frame()[0].request_id, kept[1].0);
    }

    #[test]
    fn watches_leave_room_for_other_messages() {
        let mut traffic = Traffic::default();
        while traffic.waiting.len() < ROUTER_IN_FLIGHT_MESSAGES_MAX {
            while traffic.enqueue(None, watch()).is_ok() {}
            assert!(traffic.enqueue(None, message(0)).is_ok());
            while !traffic.next_frame().is_empty() {}
        }
        assert!(traffic.enqueue(None, message(0)).is_ok());
        let watches = traffic.watches;
        assert_eq!((traffic.forget(1), traffic.watches), (Some(true), watches - 1));
    }

    #[test]
    fn one_client_leaves_room_for_other_clients_and_their_watches() {
        let [eve, ann] = ["jwt:eve", "jwt:ann"].map(Holder::from);
        for (bytes, fitting) in [(0, 6_144), (1_000_000, 50)] {
            let mut traffic = Traffic::default();
            let kept: Vec<_> =
                std::iter::from_fn(|| traffic.enqueue(Some(&eve), message(bytes)).ok()).collect();
            assert_eq!(kept.len(), fitting);
            let error = traffic.enqueue(Some(&eve), message(bytes)).unwrap_err().to_string();
            assert!(
                error.contains("'jwt:eve' has used up its share of this extension's queue for a node"),
                "{error}"
            );
            assert_eq!(traffic.forget(kept[0].0), Some(false));
            assert!(traffic.enqueue(Some(&eve), message(bytes)).is_ok());
            assert!(traffic.enqueue(Some(&ann), message(MESSAGE_BYTES_MAX)).is_ok());
            assert!(traffic.enqueue(None, watch()).is_ok());
            while !traffic.next_frame().is_empty() {}
            assert!(traffic.room.is_empty() && traffic.abandoned == Amount::default());
        }
    }

    #[test]
    fn abandoned_messages_do_not_pile_up_while_the_node_hangs() {
        for (bytes, queued_max) in [(0, QUEUED_MESSAGES_MAX / 8), (1_000_000, 8)] {
            let (mut traffic, message) = (Traffic::default(), message(bytes));
            for _ in 0..2 * QUEUED_MESSAGES_MAX {
                let (request_id, _) = traffic.enqueue(None, message.clone()).unwrap();
                traffic.forget(request_id);
                assert!(traffic.queue.len() <= queued_max);
            }
            assert!(traffic.next_frame().is_empty() && traffic.room.is_empty());
        }
    }

    #[test]
    fn a_message_that_no_frame_can_hold_is_refused() {
        let result = Traffic::default().enqueue(None, message(FORWARDED_BYTES_MAX));
        let Err(ForwardError::Refused(error)) = result else { panic!() };
        assert_eq!(error.reason, Reason::MessageTooLarge);
    }
}
