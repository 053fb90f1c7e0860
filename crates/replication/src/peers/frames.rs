//! Combines waiting messages into frames of bounded size. No timer delays a message.

use afdg_proto::pb::internal::{PeerFrame, PeerMessage};
use afdg_types::limits::FRAME_BYTES_TARGET;
use futures::Stream;
use tokio::sync::mpsc;

/// Maximum number of messages in one frame.
const FRAME_MESSAGES_MAX: usize = 512;

/// Returns a stream of frames with the messages of the channel. The stream ends when the channel does.
pub fn frames(messages: mpsc::Receiver<PeerMessage>) -> impl Stream<Item = PeerFrame> + Send + 'static {
    futures::stream::unfold(messages, |mut messages| async move {
        let first = messages.recv().await?;
        afdg_runtime::gather().await;
        let mut bytes = first.body.len();
        let mut frame = vec![first];
        while bytes < FRAME_BYTES_TARGET && frame.len() < FRAME_MESSAGES_MAX {
            let Ok(message) = messages.try_recv() else { break };
            bytes += message.body.len();
            frame.push(message);
        }
        Some((PeerFrame { messages: frame }, messages))
    })
}
