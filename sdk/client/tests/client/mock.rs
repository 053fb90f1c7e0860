//! A gRPC server that answers any unary or server-streaming request from a script, and records the requests.

use afdg_client::{Call, Client};
use afdg_example_bank::v1::{AccountCalls, Balance, DepositRequest};
use afdg_proto::{pb::v1::CallResponse, status::of_grid_error};
use afdg_runtime::Http2Limits;
use afdg_types::{GridError, Reason};
use bytes::{Buf, BufMut, Bytes};
use futures::{
    future::{BoxFuture, pending},
    stream,
};
use parking_lot::Mutex;
use prost::Message;
use std::{collections::VecDeque, convert::Infallible, sync::Arc, time::Instant};
use tokio::{net::TcpListener, sync::oneshot, task::JoinHandle};
use tonic::{
    Request, Response, Status,
    body::Body,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::http,
    metadata::MetadataMap,
    server::Grpc,
    transport::{ServerTlsConfig, server::TcpIncoming},
};
use tower::service_fn;

/// The reaction to one request.
#[derive(Clone)]
pub enum Step {
    Respond(Vec<u8>),
    /// Opens a stream, and ends it after these messages or at the error.
    Stream(Vec<Result<Vec<u8>, Status>>),
    Fail(Status),
    Hang,
}

pub fn respond(message: impl Message) -> Step {
    Step::Respond(message.encode_to_vec())
}

pub fn fail(reason: Reason) -> Step {
    Step::Fail(of_grid_error(&GridError::new(reason, "scripted")))
}

pub fn balance(cents: i64) -> Step {
    respond(CallResponse { response: Balance { cents }.encode_to_vec().into(), message_id: String::new() })
}

pub fn deposit() -> Call<Balance> {
    AccountCalls::deposit("alice", DepositRequest { cents: 5, ..DepositRequest::default() })
}

#[derive(Clone)]
pub struct Seen {
    pub at: Instant,
    pub path: String,
    pub metadata: MetadataMap,
    message: Bytes,
}

struct State {
    /// The last step is repeated for ever.
    script: VecDeque<Step>,
    seen: Vec<Seen>,
}

pub struct Mock {
    pub address: String,
    state: Arc<Mutex<State>>,
    stop: oneshot::Sender<()>,
    server: JoinHandle<()>,
}

impl Mock {
    pub async fn start(script: impl IntoIterator<Item = Step>) -> Self {
        Self::on(listener().await, None, script)
    }

    pub fn on(
        listener: TcpListener,
        tls: Option<ServerTlsConfig>,
        script: impl IntoIterator<Item = Step>,
    ) -> Self {
        let address = listener.local_addr().unwrap().to_string();
        let state = Arc::new(Mutex::new(State { script: script.into_iter().collect(), seen: Vec::new() }));
        let mut server = Http2Limits::CLIENTS.server();
        if let Some(tls) = tls {
            server = server.tls_config(tls).unwrap();
        }
        let (shared, (stop, stopped)) = (state.clone(), oneshot::channel());
        let service = service_fn(move |request| serve(shared.clone(), request));
        let server = tokio::spawn(async move {
            let stopped = async { stopped.await.unwrap_or_default() };
            server.serve_with_incoming_shutdown(service, TcpIncoming::from(listener), stopped).await.unwrap();
        });
        Self { address, state, stop, server }
    }

    pub fn client(&self) -> Client {
        Client::new(&self.address).unwrap()
    }

    pub fn seen(&self) -> Vec<Seen> {
        self.state.lock().seen.clone()
    }

    pub fn requests<Q: Message + Default>(&self) -> Vec<Q> {
        self.seen().into_iter().map(|seen| Q::decode(seen.message).unwrap()).collect()
    }

    /// Closes all connections.
    pub async fn stop(self) {
        drop(self.stop);
        self.server.await.unwrap();
    }
}

pub async fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

fn serve(
    state: Arc<Mutex<State>>,
    request: http::Request<Body>,
) -> BoxFuture<'static, Result<http::Response<Body>, Infallible>> {
    let path = request.uri().path().to_owned();
    let method = service_fn(move |request: Request<Bytes>| {
        let (metadata, _, message) = request.into_parts();
        let State { script, seen } = &mut *state.lock();
        seen.push(Seen { at: Instant::now(), path: path.clone(), metadata, message });
        let step = if script.len() > 1 { script.pop_front().unwrap() } else { script[0].clone() };
        async {
            match step {
                Step::Respond(bytes) => Ok(Response::new(stream::iter(vec![Ok(bytes)]))),
                Step::Stream(messages) => Ok(Response::new(stream::iter(messages))),
                Step::Fail(status) => Err(status),
                Step::Hang => pending().await,
            }
        }
    });
    // On the wire, a unary response is a stream of one message.
    Box::pin(async { Ok(Grpc::new(Undecoded).server_streaming(method, request).await) })
}

struct Undecoded;

impl Codec for Undecoded {
    type Encode = Vec<u8>;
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

impl Encoder for Undecoded {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Undecoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
