//! Holds the large responses that clients have not read yet, within a limit on their memory.
//!
//! When memory is short, the responses of stalled clients are evicted. An eviction aborts only that response, and no
//! other stream of its connection. The connection gets a copy of one chunk at a time, so it never keeps a response alive.

use crate::{
    budget::{Budget, Share, holding},
    config::{HTTP_INLINE_BYTES_MAX, HTTP_READ_TIME_MAX, HTTP_STALL_TIME_MAX},
};
use afdg_types::{GridError, Reason};
use bytes::Bytes;
use futures::FutureExt;
use http_body::{Frame, SizeHint};
use http_body_util::Full;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::{sync::oneshot, time::Instant};
use tonic::body::Body;

pub(super) struct Unread {
    budget: Budget,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    last_id: u64,
    responses: BTreeMap<u64, Held>,
}

struct Held {
    rest: Bytes,
    began_at: Instant,
    read_at: Instant,
    _share: Share,
}

/// The body of a held response. Dropping it releases the response.
struct Chunks {
    state: Arc<Mutex<State>>,
    id: u64,
    rest_bytes: usize,
    /// Completes when the connection has dropped the previous chunk.
    written: Option<oneshot::Receiver<()>>,
}

impl Unread {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { budget: Budget::new(bytes_max), state: Arc::default() }
    }

    /// Returns the body of a response. A large one counts against the limit until its client has read it.
    pub(super) fn hold(&self, response: Bytes) -> Result<Body, GridError> {
        let bytes = response.len();
        if bytes <= HTTP_INLINE_BYTES_MAX {
            return Ok(Body::new(Full::new(response)));
        }
        let (mut state, mut share, now) = (self.state.lock(), self.budget.share(), Instant::now());
        if !share.grow(bytes) {
            state.responses.retain(|_, held| !held.is_stalled(now));
            if !share.grow(bytes) {
                let text = "the response was dropped, because this server holds too many unread ones; repeat the \
                            request with the same idempotency key";
                return Err(GridError::new(Reason::OutcomeUnknown, text));
            }
        }
        state.last_id += 1;
        let id = state.last_id;
        state.responses.insert(id, Held { rest: response, began_at: now, read_at: now, _share: share });
        drop(state);
        Ok(Body::new(Chunks { state: Arc::clone(&self.state), id, rest_bytes: bytes, written: None }))
    }
}

impl Held {
    fn is_stalled(&self, now: Instant) -> bool {
        now >= self.read_at + HTTP_STALL_TIME_MAX || now >= self.began_at + HTTP_READ_TIME_MAX
    }

    fn take_chunk(&mut self) -> Bytes {
        self.read_at = Instant::now();
        self.rest.split_to(self.rest.len().min(HTTP_INLINE_BYTES_MAX))
    }
}

impl http_body::Body for Chunks {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        if this.is_end_stream() {
            return Poll::Ready(None);
        }
        if let Some(written) = &mut this.written {
            // The sender is only ever dropped.
            let _ = ready!(written.poll_unpin(cx));
            this.written = None;
        }
        let Some(chunk) = this.state.lock().responses.get_mut(&this.id).map(Held::take_chunk) else {
            let error = io::Error::other("the response was evicted, because its client read it too slowly");
            return Poll::Ready(Some(Err(error)));
        };
        let (sender, written) = oneshot::channel();
        this.written = Some(written);
        this.rest_bytes -= chunk.len();
        Poll::Ready(Some(Ok(Frame::data(holding(Bytes::copy_from_slice(&chunk), sender)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest_bytes == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest_bytes as u64)
    }
}

impl Drop for Chunks {
    fn drop(&mut self) {
        self.state.lock().responses.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use tokio::time::advance;

    const BYTES: usize = 20 * HTTP_INLINE_BYTES_MAX + 1;

    fn hold(unread: &Unread) -> Result<Body, Reason> {
        unread.hold(vec![7; BYTES].into()).map_err(|error| error.reason)
    }

    /// Returns the size of the rest of a response, or `None` if the response is aborted.
    async fn read_rest(mut body: Body) -> Option<usize> {
        let mut bytes = 0;
        while let Some(frame) = body.frame().await {
            bytes += frame.ok()?.into_data().unwrap().len();
        }
        Some(bytes)
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_client_loses_its_response_to_a_new_one_but_a_reading_client_does_not() {
        let unread = Unread::new(2 * BYTES);
        let (mut stalled, mut reading) = (hold(&unread).unwrap(), hold(&unread).unwrap());
        let unwritten = stalled.frame().await;
        assert!(stalled.frame().now_or_never().is_none());
        advance(HTTP_STALL_TIME_MAX / 2).await;
        assert_eq!(hold(&unread).err(), Some(Reason::OutcomeUnknown));
        assert!(unread.hold("small".into()).is_ok());
        reading.frame().await.unwrap().unwrap();
        advance(HTTP_STALL_TIME_MAX / 2).await;
        assert_eq!(read_rest(hold(&unread).unwrap()).await, Some(BYTES));
        assert_eq!(read_rest(reading).await, Some(BYTES - HTTP_INLINE_BYTES_MAX));
        drop(unwritten);
        assert_eq!(read_rest(stalled).await, None);
        assert!(unread.budget.share().grow(2 * BYTES));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_keeps_its_response_only_until_the_memory_is_needed() {
        let unread = Unread::new(2 * BYTES);
        let mut slow = hold(&unread).unwrap();
        advance(HTTP_READ_TIME_MAX).await;
        let _second = hold(&unread).unwrap();
        slow.frame().await.unwrap().unwrap();
        let _third = hold(&unread).unwrap();
        assert_eq!(read_rest(slow).await, None);
    }
}
