//! Counts request bodies against the port's pool, and limits the time for receiving them.
//!
//! HTTP/2 windows limit the unread bytes of one connection, but a gRPC message is buffered completely before
//! it is decoded. Without a total limit, many connections with half a message each could exhaust the memory.

use crate::{config::RECEIVE_TIME_MAX, memory::Reservation};
use afdg_proto::status::of_grid_error;
use afdg_types::{GridError, Reason};
use bytes::{Buf, Bytes};
use http_body::{Body, Frame, SizeHint};
use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
};
use tonic::Status;

/// Keeps the reservation of a request after its body has been dropped.
pub(crate) type Received = Arc<OnceLock<Reservation>>;

pub(crate) struct Intake<B> {
    body: B,
    /// `None` if the body is not counted.
    reservation: Option<Reservation>,
    kind: Kind,
}

enum Kind {
    /// The whole body counts.
    Message {
        received: Received,
        /// Starts when the body first has to be waited for, so a message that arrives at once needs no timer.
        time_limit: Option<Pin<Box<tokio::time::Sleep>>>,
    },
    /// Only an incomplete message counts. A complete one belongs to its reader.
    Stream(Framing),
}

impl<B> Intake<B> {
    /// Wraps the body of a request with a single message, and limits the time for receiving it.
    pub(crate) fn of_message(body: B, reservation: Option<Reservation>, received: Received) -> Self {
        Self { body, reservation, kind: Kind::Message { received, time_limit: None } }
    }

    /// Wraps the body of a stream of messages, which can stay open for long.
    pub(crate) fn of_stream(body: B, reservation: Reservation) -> Self {
        Self { body, reservation: Some(reservation), kind: Kind::Stream(Framing::default()) }
    }

    /// Counts a chunk. Fails if the pool is too full.
    fn count(&mut self, chunk: &[u8]) -> Result<(), GridError> {
        let Some(reservation) = &mut self.reservation else { return Ok(()) };
        let mut bytes = chunk.len();
        if let Kind::Stream(framing) = &mut self.kind
            && let partial = framing.take(chunk)
            && partial <= chunk.len()
        {
            reservation.clear();
            bytes = partial;
        }
        if reservation.grow(bytes) { Ok(()) } else { Err(reservation.full()) }
    }
}

impl<B> Drop for Intake<B> {
    fn drop(&mut self) {
        if let (Kind::Message { received, .. }, Some(mut reservation)) = (&self.kind, self.reservation.take())
        {
            reservation.start_running();
            let _ = received.set(reservation);
        }
    }
}

/// Tracks the boundaries of gRPC messages. A message begins with five bytes, of which the last
/// four are its length.
#[derive(Default)]
struct Framing {
    header: [u8; 5],
    header_bytes: usize,
    /// Bytes of the current message that are still missing, without its header.
    body_left: usize,
    /// Bytes of the current message that have arrived.
    partial: usize,
}

impl Framing {
    /// Processes a chunk. Returns the number of received bytes that belong to an incomplete message.
    fn take(&mut self, mut chunk: &[u8]) -> usize {
        while !chunk.is_empty() {
            if self.header_bytes < self.header.len() {
                let (byte, rest) = (chunk[0], &chunk[1..]);
                self.header[self.header_bytes] = byte;
                self.header_bytes += 1;
                self.partial += 1;
                chunk = rest;
                if self.header_bytes == self.header.len() {
                    let [_, a, b, c, d] = self.header;
                    self.body_left = u32::from_be_bytes([a, b, c, d]) as usize;
                }
            } else {
                let taken = chunk.len().min(self.body_left);
                self.body_left -= taken;
                self.partial += taken;
                chunk = &chunk[taken..];
            }
            if self.header_bytes == self.header.len() && self.body_left == 0 {
                *self = Self::default();
            }
        }
        self.partial
    }
}

impl<B> Body for Intake<B>
where
    B: Body + Unpin,
    B::Data: Buf,
    B::Error: Into<tonic::codegen::StdError>,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(cx) else {
            let Kind::Message { time_limit, .. } = &mut this.kind else { return Poll::Pending };
            let sleep = time_limit.get_or_insert_with(|| Box::pin(tokio::time::sleep(RECEIVE_TIME_MAX)));
            ready!(sleep.as_mut().poll(cx));
            return Poll::Ready(Some(Err(of_grid_error(&too_slow()))));
        };
        Poll::Ready(frame.map(|frame| {
            let frame = frame.map_err(|error| Status::from_error(error.into()))?;
            let frame = frame.map_data(|mut data| data.copy_to_bytes(data.remaining()));
            let Some(chunk) = frame.data_ref() else { return Ok(frame) };
            this.count(chunk).map(|()| frame).map_err(|error| of_grid_error(&error))
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

fn too_slow() -> GridError {
    let seconds = RECEIVE_TIME_MAX.as_secs();
    GridError::new(
        Reason::DeadlineExceeded,
        format!("the request was not received within {seconds} s; it has had no effect"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_message_that_is_not_whole_counts() {
        let mut framing = Framing::default();
        assert_eq!(framing.take(&[0, 0, 0]), 3);
        assert_eq!(framing.take(&[0, 4, b'a']), 6);
        assert_eq!(framing.take(b"bcd"), 0);
        assert_eq!(framing.take(&[0, 0, 0, 0, 0]), 0);
        assert_eq!(framing.take(&[0, 0, 0, 0, 1, b'a', 0, 0, 0, 1, 0, b'b']), 6);
        assert_eq!(framing.take(&[7; 255]), 0);
    }
}
