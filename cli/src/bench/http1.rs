//! A minimal client of HTTP/1.1 for the HTTP port. It needs little memory, because a benchmark opens thousands.

use anyhow::{Context, bail, ensure};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

/// Large enough for the response to a call.
const BUFFER_BYTES: usize = 1_024;
/// Maximum size of a response's body.
const BODY_BYTES_MAX: usize = 64 * 1_024;

/// A connection that stays open between requests.
pub struct Connection {
    stream: BufReader<TcpStream>,
    line: String,
}

impl Connection {
    pub async fn open(address: &str) -> anyhow::Result<Self> {
        let stream =
            TcpStream::connect(address).await.with_context(|| format!("can't connect to {address}"))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream: BufReader::with_capacity(BUFFER_BYTES, stream), line: String::new() })
    }

    /// Makes a call. Fails unless the response has the status 200.
    pub async fn post(&mut self, path: &str, json: &str, timeout_ms: u64) -> anyhow::Result<()> {
        let length = json.len();
        let request = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
             connect-timeout-ms: {timeout_ms}\r\ncontent-length: {length}\r\n\r\n{json}"
        );
        self.exchange(&request).await
    }

    /// Opens a stream of server-sent events.
    pub async fn watch(&mut self, path: &str) -> anyhow::Result<()> {
        // Without the header `accept`, a refusal has an HTTP status.
        self.exchange(&format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n")).await
    }

    /// Returns the data of the next event. Skips the sizes of chunks, since the port never splits a small event.
    pub async fn next_event(&mut self) -> anyhow::Result<&str> {
        while !self.read_line().await?.starts_with("data:") {}
        Ok(self.line.trim_start_matches("data:").trim())
    }

    /// Reads the response's head, and its body if that has a length.
    async fn exchange(&mut self, request: &str) -> anyhow::Result<()> {
        self.stream.write_all(request.as_bytes()).await?;
        let status = self.read_line().await?;
        let refusal = (!status.starts_with("HTTP/1.1 200")).then(|| status.to_owned());
        let mut length = 0;
        while let Some((name, value)) = self.read_line().await?.split_once(':') {
            if name.eq_ignore_ascii_case("content-length") {
                length = value.trim().parse::<usize>()?;
            }
        }
        ensure!(length <= BODY_BYTES_MAX, "a response has {length} bytes");
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body).await?;
        if let Some(status) = refusal {
            bail!("{status}: {}", String::from_utf8_lossy(&body));
        }
        Ok(())
    }

    async fn read_line(&mut self) -> anyhow::Result<&str> {
        self.line.clear();
        let length = self.stream.read_line(&mut self.line).await?;
        ensure!(length > 0, "the server has closed the connection");
        Ok(self.line.trim_end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    /// Returns a connection that receives `text` and then its end, and the socket of the server.
    async fn receiving(text: &str) -> (Connection, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connection = Connection::open(&listener.local_addr().unwrap().to_string()).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        server.write_all(text.as_bytes()).await.unwrap();
        server.shutdown().await.unwrap();
        (connection, server)
    }

    #[tokio::test]
    async fn only_the_status_200_is_a_success() {
        let responses = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}\
                         HTTP/1.1 429 Too Many Requests\r\ncontent-length: 4\r\n\r\nbusy";
        let (mut connection, _server) = receiving(responses).await;
        connection.post("/a.B/C", "{}", 1).await.unwrap();
        for expected in ["HTTP/1.1 429 Too Many Requests: busy", "the server has closed the connection"] {
            assert_eq!(connection.post("/a.B/C", "{}", 1).await.unwrap_err().to_string(), expected);
        }
    }

    #[tokio::test]
    async fn events_are_found_between_chunks_and_comments() {
        let response = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n\
                        3\r\n:\n\n\r\n10\r\nid: 7\ndata: {}\n\n\r\n0\r\n\r\n";
        let (mut connection, _server) = receiving(response).await;
        connection.watch("/a.B/C").await.unwrap();
        assert_eq!(connection.next_event().await.unwrap(), "{}");
        assert!(connection.next_event().await.is_err());
    }
}
