//! Serves agent types as ordinary gRPC services, such as `/bank.v1.Account/Deposit`. Messages pass
//! through as bytes.

use crate::{
    caller::{Call, Caller},
    grpc::{
        agent_codec::AsIs,
        agent_streams::{self, Responses},
        encodings::{self, ENCODINGS},
        gateway::{Answer, Closing},
        headers, key_field, one_message,
    },
};
use afdg_proto::status::of_grid_error;
use afdg_router::{unknown_method, unknown_type};
use afdg_types::{GridError, MessageId, Reason, limits::MESSAGE_BYTES_MAX};
use bytes::Bytes;
use futures::{
    future::{BoxFuture, Either},
    stream::{self, Iter},
};
use http::{HeaderMap, Uri, header::CONTENT_TYPE, request::Parts};
use std::{
    iter::{self, Once},
    pin::{Pin, pin},
    task::{Context, Poll},
};
use tonic::{Request, Response, Status, Streaming, body::Body, metadata::GRPC_CONTENT_TYPE, server::Grpc};

/// The result of a request.
enum Called {
    /// The agent's response, and the id under which the call took effect.
    Once(Bytes, MessageId),
    Stream(Box<Responses>),
}

/// Serves one request to any agent type. Its method is unary or server-streaming.
pub(crate) fn serve(caller: Caller, closing: Closing, request: http::Request<Body>) -> Answer {
    if encodings::has_encoding(request.headers()) {
        return Box::pin(async move { Ok(serve_encoded(caller, closing, request).await) });
    }
    let (Parts { uri, headers, .. }, body) = request.into_parts();
    Box::pin(async move {
        let request = pin!(one_message::read_uncompressed(body));
        Ok(match call(caller, closing, uri.path(), &headers, request).await {
            Ok(Called::Once(message, id)) => respond(&message, id).unwrap_or_else(Status::into_http),
            Ok(Called::Stream(responses)) => agent_streams::respond_uncompressed(responses),
            Err(status) => status.into_http(),
        })
    })
}

fn respond(message: &[u8], id: MessageId) -> Result<http::Response<Body>, Status> {
    let mut response = http::Response::new(one_message::write_uncompressed(message)?);
    *response.headers_mut() = HeaderMap::with_capacity(2);
    headers::put_message_id(response.headers_mut(), id);
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    Ok(response)
}

/// Lets tonic decompress and compress. The request is read as a stream of messages, so that a client that
/// does not send exactly one message gets a clear error.
async fn serve_encoded(
    caller: Caller,
    closing: Closing,
    request: http::Request<Body>,
) -> http::Response<Body> {
    let grpc = Grpc::new(AsIs).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let mut grpc = ENCODINGS
        .into_iter()
        .fold(grpc, |grpc, encoding| grpc.accept_compressed(encoding).send_compressed(encoding));
    grpc.streaming(EncodedCall { caller, closing, uri: request.uri().clone() }, request).await
}

#[derive(Clone)]
struct EncodedCall {
    caller: Caller,
    closing: Closing,
    uri: Uri,
}

/// The response of a unary method, or those of a stream.
type Encoded = Either<Iter<Once<Result<Bytes, Status>>>, Box<Responses>>;

impl tower::Service<Request<Streaming<Bytes>>> for EncodedCall {
    type Response = Response<Encoded>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Encoded>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Streaming<Bytes>>) -> Self::Future {
        let Self { caller, closing, uri } = self.clone();
        let (metadata, _, messages) = request.into_parts();
        Box::pin(async move {
            let request = pin!(one_message::read(messages));
            match call(caller, closing, uri.path(), metadata.as_ref(), request).await? {
                Called::Once(message, id) => {
                    let mut response = Response::new(Encoded::Left(stream::iter(iter::once(Ok(message)))));
                    headers::put_message_id(response.metadata_mut().as_mut(), id);
                    Ok(response)
                }
                Called::Stream(responses) => Ok(Response::new(Encoded::Right(responses))),
            }
        })
    }
}

/// Calls the agent, or opens its stream. Receives the request's message only if the client may know the method.
async fn call(
    caller: Caller,
    closing: Closing,
    path: &str,
    headers: &HeaderMap,
    request: Pin<&mut impl Future<Output = Result<Bytes, Status>>>,
) -> Result<Called, Status> {
    let refused = |error: GridError| of_grid_error(&error);
    let timeout = headers::timeout(headers).map_err(refused)?;
    let deadline = headers::deadline_after(timeout);
    let (agent_type, method) = split(path).map_err(refused)?;
    caller.access.check_type(&caller.who, agent_type).map_err(refused)?;
    let info = caller.router.agent_type(agent_type, deadline).await.map_err(refused)?;
    let Some(described) = info.methods.get(method) else {
        return Err(refused(unknown_method(&info, method)));
    };
    let request = tokio::time::timeout_at(deadline, request).await.map_err(|_| refused(not_received()))??;
    let agent = {
        let field = described.key_field.map(|number| key_field::find(&request, number)).transpose();
        let field = field.map_err(refused)?.flatten();
        let header = headers::key(headers).map_err(refused)?;
        let key = key_field::agree(field, header.as_deref()).map_err(refused)?;
        key_field::agent(agent_type, key).map_err(refused)?
    };
    if described.read_only && caller.is_streaming(&info, method) {
        // Boxed, so that the future of a call stays small.
        let opening = Box::pin(agent_streams::open(caller, agent, method, request, headers, closing));
        return opening.await.map(Called::Stream);
    }
    let purpose = headers::purpose(headers, || caller.router.now_ms()).map_err(refused)?;
    let idempotency_key = headers::idempotency_key(headers).map_err(refused)?;
    let call = Call { agent, method, request, idempotency_key, deadline, purpose };
    let (response, id) = caller.with_origin(headers).map_err(refused)?.call(call).await?;
    Ok(Called::Once(response, id))
}

/// Splits `/bank.v1.Account/Deposit` into the agent type and the method.
fn split(path: &str) -> Result<(&str, &str), GridError> {
    let names = path.strip_prefix('/').and_then(|path| path.split_once('/'));
    names.ok_or_else(|| unknown_type(path.trim_start_matches('/')))
}

fn not_received() -> GridError {
    let what = "the deadline passed before the request was received; it has had no effect";
    GridError::new(Reason::DeadlineExceeded, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_split_into_type_and_method() {
        assert_eq!(split("/bank.v1.Account/Deposit"), Ok(("bank.v1.Account", "Deposit")));
        assert_eq!(split("/a/b/c"), Ok(("a", "b/c")));
        for bad in ["", "/", "*", "/a"] {
            assert_eq!(split(bad).unwrap_err().reason, Reason::UnknownType);
        }
    }
}
