//! The `Forward` stream: passes the messages of a connection to their regions, and returns the outcomes in frames.

use super::not_here;
use crate::{
    region::{Identified, NodeContext, Outgoing, RegionHandle, ReplyTo, regions::Regions},
    watches::{self, Watch},
};
use afdg_proto::{
    origin,
    pb::internal::{ForwardFrame, Forwarded, OutcomeFrame, forwarded},
    purpose,
};
use afdg_region_leader::{Arrival, Attach, Caller, Input, Signal};
use afdg_region_machine::table::replies;
use afdg_runtime::Hop;
use afdg_types::{AgentRef, Control, GridError, MessageId, Purpose, Reason, RegionId, RequestDigest, limits};
use futures::Stream;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, mpsc},
    time::Instant,
};
use tonic::{Status, Streaming};

/// Maximum number of messages of one connection whose outcomes have not been written yet. At this limit, the
/// node stops reading from the connection.
///
/// Higher than the limit of one region, so that a blocked region does not block messages to other regions.
const CONNECTION_MESSAGES_MAX: usize = 4 * limits::REGION_IN_FLIGHT_MESSAGES_MAX;
/// Maximum number of outcomes in one frame.
const FRAME_OUTCOMES_MAX: usize = 1_024;

/// Reads messages until the connection ends, and passes each to its region.
pub(super) async fn receive(
    regions: Regions,
    here: NodeContext,
    mut frames: Streaming<ForwardFrame>,
    outcomes: mpsc::UnboundedSender<Outgoing>,
) {
    let permits = Arc::new(Semaphore::new(CONNECTION_MESSAGES_MAX));
    while let Ok(Some(frame)) = frames.message().await {
        let mut handle: Option<(u64, RegionHandle)> = None;
        for message in frame.messages {
            let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
            let reply_with = |permit| ReplyTo::new(message.request_id, outcomes.clone(), permit);
            // Watches wait for long, so they have permits of their own.
            let is_watch = matches!(message.purpose, Some(forwarded::Purpose::Watch(_)));
            let reply_to = match is_watch.then(|| regions.watches().permit()) {
                None => reply_with(permit),
                Some(Ok(of_watch)) => reply_with(of_watch),
                Some(Err(error)) => {
                    reply_with(permit).refuse(error);
                    continue;
                }
            };
            // Consecutive messages of a frame are often for the same region.
            if handle.as_ref().is_none_or(|(region, _)| *region != message.region) {
                handle = regions.get(RegionId(message.region)).map(|found| (message.region, found));
            }
            match &handle {
                Some((_, handle)) => admit(&regions, &here, handle, message, reply_to),
                None => reply_to.refuse(not_here(message.region)),
            }
        }
    }
}

/// Validates a message and passes it to the region's owner. Refuses an invalid message.
fn admit(
    regions: &Regions,
    here: &NodeContext,
    handle: &RegionHandle,
    message: Forwarded,
    mut reply_to: ReplyTo,
) {
    let agent = match AgentRef::new(&message.r#type, &message.key) {
        Ok(agent) => agent,
        Err(error) => {
            return reply_to
                .refuse(GridError::new(Reason::KeyMalformed, error.to_string()).with("field", "key"));
        }
    };
    let message_id = match MessageId::from_bytes(&message.message_id) {
        Ok(id) => id,
        Err(error) => return reply_to.refuse(GridError::malformed("message_id", error)),
    };
    let (chain, reentries) = match parse_chain(&message) {
        Ok(chain) => chain,
        Err(error) => return reply_to.refuse(error),
    };
    let origin = match origin::from_wire(message.origin.map(|origin| *origin)) {
        Ok(origin) => origin,
        Err(error) => return reply_to.refuse(error),
    };
    if message.request.len() > limits::MESSAGE_BYTES_MAX {
        let text = format!(
            "the request has {} bytes; at most {} fit",
            message.request.len(),
            limits::MESSAGE_BYTES_MAX
        );
        return reply_to.refuse(GridError::new(Reason::MessageTooLarge, text));
    }
    let purpose = match purpose::from_wire(message.purpose) {
        Ok(purpose) => purpose,
        Err(error) => return reply_to.refuse(error),
    };
    let now = Instant::now();
    let timeout = Duration::from_millis(message.timeout_ms.min(limits::CALL_TIMEOUT_MS_MAX));
    let deadline = (message.timeout_ms > 0).then(|| handle.elapsed_at(now + timeout));
    let caller = |reply_to| Caller { reply_to, deadline, number: message.caller };
    let signal = |agent, signal, reply_to| handle.send(Input::Signal { agent, message_id, signal, reply_to });
    let (send, max_staleness, attempt) = match purpose {
        Purpose::Call => (None, None, None),
        Purpose::Read { max_staleness } => (None, Some(max_staleness), None),
        Purpose::Send(sending) => (Some(sending), None, None),
        Purpose::Join(attempt) => (None, None, Some(attempt)),
        Purpose::Control(Control::Attach) => {
            let Identified { message_id, key_ids, identity_hash } =
                Identified::new(&here.router, &agent, message_id, &origin, &mut reply_to);
            let (method, caller) = (message.method, caller(reply_to));
            let attach = Attach { agent, method, message_id, key_ids, identity_hash, caller };
            return handle.send(Input::Attach(attach));
        }
        Purpose::Control(Control::Probe(probe)) => return signal(agent, Signal::Probe(probe), reply_to),
        Purpose::Control(Control::Cancel(cancel)) => return signal(agent, Signal::Cancel(cancel), reply_to),
        Purpose::Control(Control::AskVerdict) => return signal(agent, Signal::AskVerdict, reply_to),
        Purpose::Control(Control::Resolve(verdict)) => {
            return signal(agent, Signal::Resolve(verdict), reply_to);
        }
        Purpose::Control(Control::Watch { seen }) => {
            let watch = Watch { region: RegionId(message.region), agent, seen, timeout, reply_to };
            return watches::admit(regions, here, handle, watch);
        }
    };
    // Computed here, on the connection's task, because hashing a large request takes long.
    let request = message.request_digest.map_or_else(|| RequestDigest::of(&message.request), RequestDigest);
    let identified = Identified::new(&here.router, &agent, message_id, &origin, &mut reply_to);
    let digest = identified.digest(replies::digest_of(&agent, &message.method, request));
    let Identified { message_id, key_ids, .. } = identified;
    let span = here.world.tracer.start(Hop::Region, &origin, &agent, &message.method);
    let span = span.with_message_id(message_id).with("afdg.region", || message.region as i64);
    handle.send(Input::Message(Box::new(Arrival {
        agent,
        method: message.method,
        message_id,
        key_ids,
        request: message.request,
        digest,
        chain,
        reentries,
        send,
        attempt,
        max_staleness,
        origin: origin.with_trace(span.context()),
        caller: caller(reply_to.observed(&here.hops, now, span)),
        arrived: handle.elapsed_at(now),
    })));
}

/// Returns a message's call chain, and those of its calls that allow re-entrant messages.
fn parse_chain(message: &Forwarded) -> Result<(Vec<AgentRef>, Vec<MessageId>), GridError> {
    let (agents, calls) = (message.chain.len(), message.reentries.len());
    if agents > limits::CALL_CHAIN_AGENTS_MAX {
        return Err(GridError::malformed("chain", format!("{agents} agents wait for one another")));
    }
    if calls > agents {
        return Err(GridError::malformed("reentries", format!("{calls} calls of {agents} agents that wait")));
    }
    let chain: Result<Vec<AgentRef>, _> = message.chain.iter().map(|agent| agent.parse()).collect();
    let chain = chain.map_err(|error| GridError::malformed("chain", error))?;
    let reentries: Result<_, _> = message.reentries.iter().map(|id| MessageId::from_bytes(id)).collect();
    Ok((chain, reentries.map_err(|error| GridError::malformed("reentries", error))?))
}

/// Groups waiting outcomes into frames. A message's permit is released when its outcome is added to a frame.
pub(super) fn frames(
    waiting: mpsc::UnboundedReceiver<Outgoing>,
) -> impl Stream<Item = Result<OutcomeFrame, Status>> + Send {
    futures::stream::unfold(waiting, |mut waiting| async move {
        let first = waiting.recv().await?;
        afdg_runtime::gather().await;
        let mut outcomes = Vec::with_capacity(16);
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(Outgoing { outcome, permit }) = next {
            bytes += prost::Message::encoded_len(&outcome);
            outcomes.push(outcome);
            drop(permit);
            let full = bytes >= limits::FRAME_BYTES_TARGET || outcomes.len() >= FRAME_OUTCOMES_MAX;
            next = if full { None } else { waiting.try_recv().ok() };
        }
        Some((Ok(OutcomeFrame { outcomes }), waiting))
    })
}
