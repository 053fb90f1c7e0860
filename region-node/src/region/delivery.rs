//! Sends messages from the outbox to their receiver's region.

use crate::fail_points::{FailPoints, Moment, Step};
use afdg_region_leader::{Delivery, FailedDelivery, LaneKey, maybe_accepted};
use afdg_region_machine::table::outbox;
use afdg_router::{OutgoingMessage, Router};
use afdg_runtime::{Hop, Tracer, in_order};
use afdg_types::{MessageId, Purpose, Rows, RowsError, Sending, limits};
use futures::FutureExt;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout of one delivery, until the receiver's region has accepted the messages.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Sends a lane's first messages, `numbers`, at the same time. Stops when a frame is full; the remaining messages stay in
/// the lane.
///
/// `oldest_ms` is the time before which the receiver's region may have accepted a message and forgotten it, in milliseconds
/// since the Unix epoch. Older messages are not sent.
pub async fn deliver(
    rows: &(dyn Rows + Send + Sync),
    router: &Router,
    tracer: &Tracer,
    fail_points: FailPoints,
    lane: &LaneKey,
    numbers: Vec<u64>,
    oldest_ms: u64,
) -> Result<Delivery, RowsError> {
    fail_points.reach(Moment::Before, Step::Deliver, &lane.sender);
    let deadline = Instant::now() + TIMEOUT;
    let (mut delivery, mut messages, mut bytes) = (Delivery::default(), Vec::new(), 0);
    let (mut previous, mut too_old): (Option<MessageId>, _) = (None, None);
    for number in numbers {
        // A message that is not in the outbox any more was accepted.
        let Some((send, origin)) = outbox::get_with_origin(rows, &lane.sender, number)? else {
            delivery.accepted.push(number);
            continue;
        };
        let (sent_ms, ready_ms) = (send.sent_ms, send.sent_ms.max(send.due_ms));
        if sent_ms < oldest_ms {
            let error = maybe_accepted("its receiver remembers messages for no longer").into();
            too_old = Some(FailedDelivery { number, sent_ms, ready_ms, error });
            break;
        }
        bytes += send.request.len() + origin.bytes();
        let sending = Sending { sender: Some(lane.sender.clone()), due_ms: send.due_ms, after: previous };
        previous = Some(send.message_id);
        let span =
            tracer.start(Hop::Send, &origin, &lane.receiver, &send.method).with_message_id(send.message_id);
        let message = OutgoingMessage {
            purpose: Purpose::Send(sending),
            origin: origin.with_trace(span.context()),
            ..OutgoingMessage::call(
                lane.receiver.clone(),
                send.method,
                send.request,
                send.message_id,
                deadline,
            )
        };
        messages.push((number, (sent_ms, ready_ms), router.call(message).inspect(|result| span.end(result))));
        if bytes >= limits::FRAME_BYTES_TARGET {
            break;
        }
    }
    let results = messages
        .into_iter()
        .map(|(number, times, result)| in_order(async move { (number, times, result.await) }));
    delivery.failed = too_old;
    for (number, (sent_ms, ready_ms), result) in futures::future::join_all(results).await {
        match result {
            Ok(_) => delivery.accepted.push(number),
            Err(error) => {
                delivery.failed = Some(FailedDelivery { number, sent_ms, ready_ms, error });
                break;
            }
        }
    }
    if !delivery.accepted.is_empty() {
        fail_points.reach(Moment::After, Step::Deliver, &lane.sender);
    }
    Ok(delivery)
}
