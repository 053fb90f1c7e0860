//! Limits the memory of records that clients have requested and not yet received.
//!
//! At the limit, responses become small instead of failing, so that clients which never read don't stop the others.

use crate::memory::{Account, Budget, Purpose, REQUEST_OVERHEAD_BYTES, Share, holding};
use afdg_proto::pb::v1::ReadResponse;
use afdg_types::{GridError, Reason};
use http_body_util::BodyExt;
use prost::Message;
use std::{convert::Infallible, sync::Arc};
use tonic::{Response, body::Body};

/// Maximum size of the unread responses of one connection.
const CONNECTION_UNREAD_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum size of a response's records if that limit or the port's pool is reached. Comparable to the other memory of a stream.
const SMALL_BYTES_MAX: usize = 16 * 1024;
const FULL_RETRY_AFTER_MS: u64 = 200;

/// The budget of one connection. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Unread(Budget);

impl Unread {
    pub(crate) fn new() -> Self {
        Self(Budget::new(CONNECTION_UNREAD_BYTES_MAX))
    }

    /// Reserves memory for a response, or shortens it.
    pub(super) fn admit(
        &self,
        mut message: ReadResponse,
        account: &Arc<Account>,
    ) -> Result<Response<ReadResponse>, GridError> {
        let (mut share, bytes) = (self.0.share(), message.encoded_len());
        // Only tests the pool, which counts the response once it is encoded.
        if share.grow(bytes) && account.reserve(Purpose::Unread, bytes + REQUEST_OVERHEAD_BYTES).is_some() {
            let mut response = Response::new(message);
            response.extensions_mut().insert(Arc::new(share));
            return Ok(response);
        }
        let mut bytes = 0;
        let excess = message.records.iter().position(|record| {
            bytes += record.encoded_len();
            bytes > SMALL_BYTES_MAX
        });
        if excess == Some(0) {
            let text = "too many records wait for their clients to receive them; try again later";
            return Err(GridError::new(Reason::Overloaded, text).retry_after_ms(FULL_RETRY_AFTER_MS));
        }
        if let Some(index) = excess {
            message.next_offset = message.records[index].offset;
            message.records.truncate(index);
        }
        Ok(Response::new(message))
    }

    /// Encodes a response at once, which releases the batches that its records refer to. Its bytes stay reserved until
    /// the connection has written them.
    pub(crate) async fn encode(response: http::Response<Body>) -> Result<http::Response<Body>, Infallible> {
        if response.headers().contains_key(tonic::Status::GRPC_STATUS) {
            return Ok(response);
        }
        let (mut head, body) = response.into_parts();
        let share = head.extensions.remove::<Arc<Share>>();
        let body = body.map_frame(move |frame| frame.map_data(|bytes| holding(bytes, share.clone())));
        Ok(match body.collect().await {
            Ok(encoded) => http::Response::from_parts(head, Body::new(encoded)),
            Err(status) => status.into_http(),
        })
    }
}
