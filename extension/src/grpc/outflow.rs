//! Counts the messages of a response against the port's pool until the connection has written them.
//!
//! HTTP/2 keeps a whole message for a client that does not read, and flow control does not limit that.

use super::status_text;
use crate::memory::{Account, response_dropped};
use afdg_proto::status::of_grid_error;
use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tonic::{Status, body::Body};

/// A body whose chunks are whole messages. It ends with an error instead of a chunk that does not fit.
pub(super) struct Outflow {
    body: Body,
    account: Arc<Account>,
    has_begun: bool,
    is_for_outsider: bool,
}

impl Outflow {
    pub(super) fn wrap(body: Body, account: Arc<Account>, is_for_outsider: bool) -> Body {
        Body::new(Self { body, account, has_begun: false, is_for_outsider })
    }
}

impl http_body::Body for Outflow {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Self { body, account, has_begun, is_for_outsider } = self.get_mut();
        Poll::Ready(ready!(Pin::new(&mut *body).poll_frame(cx)).map(|frame| {
            let chunk = match frame?.into_data() {
                Ok(chunk) => chunk,
                Err(mut trailers) => {
                    trailers
                        .trailers_mut()
                        .into_iter()
                        .for_each(|status| status_text::finish(status, *is_for_outsider));
                    return Ok(trailers);
                }
            };
            let held = if std::mem::replace(has_begun, true) {
                account.hold_chunk(chunk)
            } else {
                account.hold(chunk)
            };
            if let Some(chunk) = held {
                return Ok(Frame::data(chunk));
            }
            *body = Body::empty();
            let mut trailers = HeaderMap::new();
            of_grid_error(&response_dropped()).add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
