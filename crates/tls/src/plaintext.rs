//! Tells a client that has connected without TLS what is wrong, in its own protocol. It could not read an alert of TLS.

use std::{io, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink},
    time::timeout,
};

const MESSAGE: &str = "the server requires TLS: use an address with https://, and trust the grid's ca.crt";
/// The first bytes of the answer in HTTP/2: a SETTINGS frame with one unassigned setting, which clients ignore.
pub const TLS_REQUIRED: [u8; 15] = [0, 0, 6, SETTINGS, 0, 0, 0, 0, 0, 0xaf, 0xd6, 0, 0, 0, 1];

// From RFC 9113.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM_AND_HEADERS: u8 = 1 | 4;

/// Most bytes that are read from such a client.
const READ_BYTES_MAX: u64 = 64 * 1024;
/// Time in which the client may close the connection. An earlier close could reset it, and discard the answer.
const LINGER: Duration = Duration::from_secs(1);

/// Returns `true` if a connection with this first byte speaks HTTP, in any version.
pub(crate) fn is_http(first: u8) -> bool {
    first.is_ascii_uppercase()
}

/// Refuses the first request of a connection whose `first` byte was already read.
pub(crate) async fn refuse(first: u8, connection: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    let (input, mut output) = tokio::io::split(connection);
    let mut input = input.take(READ_BYTES_MAX);
    let mut start = [first, 0, 0];
    input.read_exact(&mut start[1..]).await?;
    if PREFACE.starts_with(&start) {
        input.read_exact(&mut [0; PREFACE.len() - 3]).await?;
        // Many clients send no request before they have the server's settings.
        output.write_all(&TLS_REQUIRED).await?;
        output.flush().await?;
        output.write_all(&grpc_error(first_stream(&mut input).await?)).await?;
    } else {
        let length = MESSAGE.len() + 1;
        let head = format!("Content-Type: text/plain\r\nContent-Length: {length}\r\nConnection: close");
        output.write_all(format!("HTTP/1.1 400 Bad Request\r\n{head}\r\n\r\n{MESSAGE}\n").as_bytes()).await?;
    }
    output.shutdown().await?;
    timeout(LINGER, copy(&mut input, &mut sink())).await?.map(drop)
}

/// Skips frames until the first request begins, and returns the id of its stream.
async fn first_stream(input: &mut (impl AsyncRead + Unpin)) -> io::Result<u32> {
    loop {
        let (length_and_kind, _flags) = (input.read_u32().await?, input.read_u8().await?);
        let stream = input.read_u32().await?;
        if length_and_kind.to_be_bytes()[3] == HEADERS {
            return Ok(stream);
        }
        copy(&mut (&mut *input).take(u64::from(length_and_kind >> 8)), &mut sink()).await?;
    }
}

/// Returns the frames that end a call with `UNAUTHENTICATED`, which clients don't repeat, and then the connection.
fn grpc_error(stream: u32) -> Vec<u8> {
    let fields = [
        (":status", "200"),
        ("content-type", "application/grpc"),
        ("grpc-status", "16"),
        ("grpc-message", MESSAGE),
    ];
    // Literal fields of HPACK. Each length is below 127, and so has one byte.
    let literal = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    let block = fields.map(|(name, value)| [vec![0], literal(name), literal(value)].concat()).concat();
    let last_stream = [stream.to_be_bytes(), [0; 4]].concat();
    [frame(HEADERS, END_STREAM_AND_HEADERS, stream, &block), frame(GOAWAY, 0, 0, &last_stream)].concat()
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}
