//! Passes the messages of all unary methods through tonic as the same two types.
//!
//! tonic's code for a call is generic over the request, the response and the method. rustc would compile it again
//! for each method, in each crate that calls or serves that method. So the build script rewrites the generated
//! clients and servers to use this module, and only prost's code is compiled per message. A call costs a few more
//! allocations, and no further copy of a message.

use bytes::{Buf, Bytes};
use prost::Message;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codec::{DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Body as HttpBody, BoxFuture, StdError};
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};

/// Sends a request and decodes its response, like [`Grpc::unary`].
pub(crate) async fn call<T, I, O>(
    client: &mut Grpc<T>,
    request: Request<I>,
    path: PathAndQuery,
    codec: Codec,
) -> Result<Response<O>, Status>
where
    T: GrpcService<Body>,
    T::ResponseBody: Send + 'static,
    <T::ResponseBody as HttpBody>::Error: Into<StdError>,
    I: Message + 'static,
    O: Message + Default,
{
    let response = client.unary(request.map(Outgoing::new), path, codec).await?;
    let (metadata, bytes, extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, decode(bytes)?, extensions))
}

/// A server's handler of any unary method.
pub(crate) struct Method(Box<dyn FnMut(Request<Bytes>) -> Result<Reply, Status> + Send>);

type Reply = BoxFuture<Response<Outgoing>, Status>;

impl Method {
    pub(crate) fn new<S, I>(mut service: S) -> Self
    where
        S: UnaryService<I> + Send + 'static,
        S::Response: Message + 'static,
        S::Future: Send + 'static,
        I: Message + Default,
    {
        Self(Box::new(move |request| {
            let (metadata, extensions, bytes) = request.into_parts();
            let reply = service.call(Request::from_parts(metadata, extensions, decode(bytes)?));
            Ok(Box::pin(async move { Ok(reply.await?.map(Outgoing::new)) }))
        }))
    }
}

impl UnaryService<Bytes> for Method {
    type Response = Outgoing;
    type Future = Reply;

    fn call(&mut self, request: Request<Bytes>) -> Reply {
        (self.0)(request).unwrap_or_else(|status| Box::pin(std::future::ready(Err(status))))
    }
}

/// Fails with the same status as tonic's own codec.
fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

/// A message of any type that has yet to be encoded.
pub(crate) struct Outgoing(Box<dyn Encode>);

impl Outgoing {
    fn new(message: impl Message + 'static) -> Self {
        Self(Box::new(message))
    }
}

/// The part of [`Message`] that encodes, as a trait that works behind `dyn`.
trait Encode: Send + Sync {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>);
}

impl<M: Message> Encode for M {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>) {
        buffer.reserve(self.encoded_len());
        self.encode_raw(buffer);
    }
}

/// Encodes an [`Outgoing`] message, and leaves an incoming one as bytes.
pub(crate) struct Codec;

impl tonic::codec::Codec for Codec {
    type Encode = Outgoing;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Codec {
    type Item = Outgoing;
    type Error = Status;

    fn encode(&mut self, message: Outgoing, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.0.encode_into(buffer);
        Ok(())
    }
}

impl Decoder for Codec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use prost_reflect::DescriptorPool;
    use tonic::Code;

    use super::*;
    use crate::pb::internal::catalog_copies_client::CatalogCopiesClient;
    use crate::pb::internal::catalog_copies_server::{CatalogCopies, CatalogCopiesServer};
    use crate::pb::internal::{ReadCopyRequest, ReadCopyResponse};

    /// Returns the request's field and its metadata.
    struct Echo;

    #[tonic::async_trait]
    impl CatalogCopies for Echo {
        async fn read_copy(
            &self,
            request: Request<ReadCopyRequest>,
        ) -> Result<Response<ReadCopyResponse>, Status> {
            let (metadata, extensions, request) = request.into_parts();
            let response = ReadCopyResponse { copy: request.cluster_id.into(), ..Default::default() };
            Ok(Response::from_parts(metadata, response, extensions))
        }
    }

    /// Completes a call whose client and server are in the same task.
    fn complete<T>(call: impl Future<Output = T>) -> T {
        match pin!(call).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result,
            Poll::Pending => panic!("the call waits"),
        }
    }

    #[test]
    fn every_unary_method_is_rewritten() {
        let code = concat!(
            include_str!(concat!(env!("OUT_DIR"), "/afdg.v1.rs")),
            include_str!(concat!(env!("OUT_DIR"), "/afdg.admin.v1.rs")),
            include_str!(concat!(env!("OUT_DIR"), "/afdg.internal.v1.rs")),
        );
        let pool = DescriptorPool::decode(crate::ALL_DESCRIPTORS).expect("descriptors");
        let mut unary = 0;
        for service in pool.services() {
            unary +=
                service.methods().filter(|m| !m.is_client_streaming() && !m.is_server_streaming()).count();
        }
        assert_eq!(code.matches("crate::unary::call(").count(), unary);
        assert_eq!(code.matches("crate::unary::Method::new(").count(), unary);
    }

    #[test]
    fn messages_and_metadata_pass_in_both_directions() {
        let mut client = CatalogCopiesClient::new(CatalogCopiesServer::new(Echo));
        for text in ["", "cluster"] {
            let mut request = Request::new(ReadCopyRequest { cluster_id: text.to_owned() });
            request.metadata_mut().insert("note", "kept".parse().expect("ASCII"));
            let response = complete(client.read_copy(request)).expect("response");
            assert_eq!(response.metadata().get("note").expect("note"), "kept");
            assert_eq!(response.get_ref().copy, text);
        }
    }

    #[test]
    fn an_undecodable_request_fails_as_with_the_codec_of_tonic() {
        let mut client = Grpc::new(CatalogCopiesServer::new(Echo));
        // The server reads this field as a string.
        let request = Request::new(ReadCopyResponse { copy: vec![0xff].into(), ..Default::default() });
        let path = PathAndQuery::from_static("/afdg.internal.v1.CatalogCopies/ReadCopy");
        let status =
            complete(call::<_, _, ReadCopyResponse>(&mut client, request, path, Codec)).expect_err("status");
        assert_eq!(status.code(), Code::Internal);
        assert!(status.message().contains("ReadCopyRequest.cluster_id"), "{status}");
    }
}
