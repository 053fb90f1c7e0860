//! A bare gRPC server that returns each request. It shows the cost of the transport on this machine.

use crate::{arguments::IdentityArgs, client::Client, output::Output};
use afdg_client::internal::BytesCodec;
use afdg_program::dev::stdin_closed;
use afdg_proto::pb::v1::{CallResponse, CallResult, PipeRequest, PipeResponse, call_result, pipe_request};
use afdg_runtime::{Http2Limits, process};
use anyhow::Context as _;
use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture, stream::BoxStream};
use std::{
    convert::Infallible,
    process::Stdio,
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};
use tonic::{
    Request, Response, Status, Streaming, body::Body, codegen::Service, server::Grpc,
    transport::server::TcpIncoming,
};
use tonic_prost::ProstCodec;

/// The echo server in a separate process. Ends when this value is dropped.
pub struct EchoProcess {
    _child: Child,
    pub pid: u32,
    pub client: Client,
}

impl EchoProcess {
    pub async fn start() -> anyhow::Result<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .args(["bench", "--serve-echo"])
            // As for the servers of the grid.
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("can't start an echo server")?;
        let pid = child.id().context("the echo server exited immediately")?;
        let stdout = child.stdout.take().context("the echo server has no output")?;
        let address = BufReader::new(stdout).lines().next_line().await?;
        let address = address.context("the echo server exited immediately")?;
        Ok(Self { client: Client::connect_to(&address, &IdentityArgs::default()).await?, _child: child, pid })
    }
}

/// Serves on a free port, and prints its address. Returns when standard input is closed.
pub async fn serve(output: &mut Output) -> anyhow::Result<u8> {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into())?.with_nodelay(Some(true));
    output.line(incoming.local_addr()?)?;
    tokio::select! {
        served = Http2Limits::CLIENTS.server().serve_with_incoming(Echo, incoming) => served?,
        () = stdin_closed() => {}
    }
    Ok(process::EXIT_OK)
}

/// Serves `Grid/Pipe` as a stream, and all other paths as unary methods.
#[derive(Clone)]
struct Echo;

impl Service<http::Request<Body>> for Echo {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(async move {
            Ok(if request.uri().path() == "/afdg.v1.Grid/Pipe" {
                Grpc::new(ProstCodec::default()).streaming(EchoPipe, request).await
            } else {
                Grpc::new(BytesCodec).unary(EchoUnary, request).await
            })
        })
    }
}

struct EchoUnary;

impl Service<Request<Bytes>> for EchoUnary {
    type Response = Response<Bytes>;
    type Error = Status;
    type Future = std::future::Ready<Result<Self::Response, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        std::future::ready(Ok(Response::new(request.into_inner())))
    }
}

struct EchoPipe;

impl Service<Request<Streaming<PipeRequest>>> for EchoPipe {
    type Response = Response<BoxStream<'static, Result<PipeResponse, Status>>>;
    type Error = Status;
    type Future = std::future::Ready<Result<Self::Response, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, requests: Request<Streaming<PipeRequest>>) -> Self::Future {
        let answer = |PipeRequest { id, message }| {
            let response = match message {
                Some(pipe_request::Message::Call(call)) => call.request,
                Some(pipe_request::Message::Send(_)) | None => Bytes::new(),
            };
            let response = CallResponse { response, ..CallResponse::default() };
            let result = CallResult { result: Some(call_result::Result::Response(response)) };
            PipeResponse { id, result: Some(result) }
        };
        let answers = requests.into_inner().map(move |request| request.map(answer));
        std::future::ready(Ok(Response::new(answers.boxed())))
    }
}
