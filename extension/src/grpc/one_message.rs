//! Reads and writes the single message of a unary call to an agent.
//!
//! Nearly every request is one uncompressed message in one chunk. This module frames such calls itself,
//! because tonic's streams allocate about ten times per call. tonic reads all other requests, and so decides
//! what is malformed.

use crate::grpc::{agent_codec::AsIs, headers::GRPC_STATUS};
use afdg_proto::status::of_grid_error;
use afdg_types::{GridError, Reason, limits::MESSAGE_BYTES_MAX};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderValue};
use http_body::Frame;
use http_body_util::{BodyStream, StreamBody};
use std::{
    pin::Pin,
    task::{Context, Poll},
};
use tonic::{Status, Streaming, body::Body};

/// A message begins with a flag for compression and with its length in four bytes.
const PREFIX_BYTES: usize = 5;
const UNCOMPRESSED: u8 = 0;

/// Returns the message of a request without an encoding. Fails unless there is exactly one.
pub(crate) async fn read_uncompressed(body: Body) -> Result<Bytes, Status> {
    let mut frames = BodyStream::new(body).fuse();
    // Copied, because a chunk would keep the connection's whole read buffer in memory during the call.
    let copied = |frame: Frame<Bytes>| frame.map_data(|chunk| Bytes::copy_from_slice(&chunk));
    let first = frames.next().await.map(|frame| frame.map(copied));
    let mut second = None;
    if let Some(Ok(frame)) = &first
        && let Some(message) = frame.data_ref().and_then(whole_message)
    {
        while second.is_none() {
            match frames.next().await {
                None => return Ok(message),
                // Some clients end a request with an empty chunk.
                Some(Ok(frame)) if frame.data_ref().is_some_and(Bytes::is_empty) => {}
                other => second = other,
            }
        }
    }
    let body = StreamBody::new(stream::iter(first.into_iter().chain(second)).chain(frames));
    // Boxed, so that the future of the usual case stays small.
    Box::pin(read(Streaming::new_request(AsIs, body, None, Some(MESSAGE_BYTES_MAX)))).await
}

/// Returns the message if `chunk` is exactly one uncompressed message of a permitted size.
fn whole_message(chunk: &Bytes) -> Option<Bytes> {
    let (prefix, message) = chunk.split_first_chunk::<PREFIX_BYTES>()?;
    let is_whole = message.len() <= MESSAGE_BYTES_MAX && Some(*prefix) == prefix_of(message);
    is_whole.then(|| chunk.slice(PREFIX_BYTES..))
}

/// Returns the prefix of an uncompressed message, or `None` if gRPC can't express its length.
fn prefix_of(message: &[u8]) -> Option<[u8; PREFIX_BYTES]> {
    let [a, b, c, d] = u32::try_from(message.len()).ok()?.to_be_bytes();
    Some([UNCOMPRESSED, a, b, c, d])
}

/// Returns the message of a request that tonic decodes. Fails unless there is exactly one.
pub(crate) async fn read(mut messages: Streaming<Bytes>) -> Result<Bytes, Status> {
    let malformed = |what: &str| of_grid_error(&GridError::new(Reason::RequestMalformed, what));
    let Some(message) = messages.message().await? else {
        return Err(malformed("the method takes one request message; none was sent"));
    };
    match messages.message().await? {
        None => Ok(message),
        Some(_) => Err(malformed("the method takes one request message; more were sent")),
    }
}

/// Returns the body of a successful response: the uncompressed message, and then the status.
pub(crate) fn write_uncompressed(message: &[u8]) -> Result<Body, Status> {
    let prefix = prefix_of(message).ok_or_else(too_long)?;
    Ok(Body::new(Success { framed: Some([&prefix[..], message].concat().into()), has_ended: false }))
}

/// Appends one uncompressed message of a stream.
pub(super) fn put_uncompressed(chunk: &mut BytesMut, message: &[u8]) -> Result<(), Status> {
    let prefix = prefix_of(message).ok_or_else(too_long)?;
    chunk.reserve(PREFIX_BYTES + message.len());
    chunk.extend_from_slice(&prefix);
    chunk.extend_from_slice(message);
    Ok(())
}

fn too_long() -> Status {
    Status::resource_exhausted("the response exceeds 4 GiB")
}

/// Has no size hint, from which hyper would derive a `content-length`.
struct Success {
    framed: Option<Bytes>,
    has_ended: bool,
}

impl http_body::Body for Success {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(framed) = self.framed.take() {
            return Poll::Ready(Some(Ok(Frame::data(framed))));
        }
        if std::mem::replace(&mut self.has_ended, true) {
            return Poll::Ready(None);
        }
        let mut trailers = HeaderMap::with_capacity(1);
        trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body::Body as _;
    use http_body_util::BodyExt;
    use tonic::{Code, codec::EncodeBody};

    #[derive(Clone, Copy, Debug)]
    enum End {
        Plain,
        EmptyChunk,
        Trailers,
        Error(Code),
    }

    fn body(chunks: [&[u8]; 2], end: End) -> Body {
        let chunks = chunks.into_iter().filter(|chunk| !chunk.is_empty());
        let mut frames: Vec<_> = chunks.map(|chunk| Ok(Frame::data(Bytes::copy_from_slice(chunk)))).collect();
        frames.extend(match end {
            End::Plain => None,
            End::EmptyChunk => Some(Ok(Frame::data(Bytes::new()))),
            End::Trailers => Some(Ok(Frame::trailers(HeaderMap::new()))),
            End::Error(code) => Some(Err(Status::new(code, "the body has failed"))),
        });
        Body::new(StreamBody::new(stream::iter(frames)))
    }

    async fn assert_read_as_by_tonic(chunks: [&[u8]; 2], end: End) {
        let comparable = |status: Status| (status.code(), status.message().to_owned());
        let by_tonic = read(Streaming::new_request(AsIs, body(chunks, end), None, Some(MESSAGE_BYTES_MAX)));
        let (ours, theirs) = (read_uncompressed(body(chunks, end)).await, by_tonic.await);
        assert_eq!(ours.map_err(comparable), theirs.map_err(comparable), "{chunks:?} {end:?}");
    }

    #[tokio::test]
    async fn every_request_is_read_as_tonic_reads_it() {
        let message = read_uncompressed(body([b"\0\0\0\0\x02hi", b""], End::Plain)).await;
        assert_eq!(message.unwrap(), "hi");
        let requests: [&[u8]; 9] = [
            b"",
            b"\0\0\0\0\0",
            b"\0\0\0\0\x02hi",
            b"\0\0\0\0\x03hi",
            b"\0\0\0\0\x01hi",
            b"\0\0\0\0\x02hi\0\0\0\0\x02ho",
            b"\x01\0\0\0\x02hi",
            b"\x02\0\0\0\x02hi",
            b"\0\xff\xff\xff\xffhi",
        ];
        let errors = [Code::Cancelled, Code::DeadlineExceeded].map(End::Error);
        for end in [End::Plain, End::EmptyChunk, End::Trailers].into_iter().chain(errors) {
            for request in requests {
                for at in 0..=request.len() {
                    assert_read_as_by_tonic(request.split_at(at).into(), end).await;
                }
            }
        }
    }

    #[tokio::test]
    async fn a_message_in_one_chunk_has_the_size_limit_too() {
        for (bytes, expected) in
            [(MESSAGE_BYTES_MAX, Ok(MESSAGE_BYTES_MAX)), (MESSAGE_BYTES_MAX + 1, Err(Code::OutOfRange))]
        {
            let read = read_uncompressed(write_without_status(&vec![7; bytes])).await;
            assert_eq!(read.map(|message| message.len()).map_err(|status| status.code()), expected);
        }
    }

    fn write_without_status(message: &[u8]) -> Body {
        body([&[&prefix_of(message).unwrap()[..], message].concat(), b""], End::Plain)
    }

    #[tokio::test]
    async fn a_response_is_written_as_tonic_writes_it() {
        for message in [Bytes::new(), Bytes::from(vec![7; 300])] {
            let ours = write_uncompressed(&message).unwrap();
            assert_eq!(ours.size_hint().exact(), None);
            let theirs =
                EncodeBody::new_server(AsIs, stream::iter([Ok(message)]), None, Default::default(), None);
            let (ours, theirs) = (ours.collect().await.unwrap(), theirs.collect().await.unwrap());
            assert_eq!(ours.trailers(), theirs.trailers());
            assert_eq!(ours.to_bytes(), theirs.to_bytes());
        }
    }
}
