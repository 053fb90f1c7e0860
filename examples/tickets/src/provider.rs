//! The clients of payment providers.

use afdg_agent::{AgentError, Code, async_trait};
use serde_json::json;
use std::{env, io};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// The variable with the URL of the provider. Without it, the provider only pretends.
const PROVIDER_URL: &str = "TICKETS_PROVIDER_URL";
/// The variable with the URL at which the provider reaches the grid's HTTP port.
const GRID_URL: &str = "TICKETS_GRID_URL";
const GRID_URL_DEFAULT: &str = "http://127.0.0.1:7470";

#[async_trait]
pub trait Provider: Send + Sync + 'static {
    /// Starts one payment for each idempotency key. When the customer has paid, the provider posts
    /// `{"id": "..."}` to the path `webhook` of the grid's HTTP port.
    async fn charge(&self, idempotency_key: &str, cents: u64, webhook: &str) -> Result<(), AgentError>;
}

pub fn from_environment() -> Box<dyn Provider> {
    let variable = |name: &str| env::var(name).ok().filter(|value| !value.is_empty());
    let grid_url = variable(GRID_URL).unwrap_or_else(|| GRID_URL_DEFAULT.to_owned());
    let grid_url = grid_url.trim_end_matches('/').to_owned();
    match variable(PROVIDER_URL) {
        Some(url) => Box::new(HttpProvider { url, grid_url }),
        None => Box::new(PretendProvider { grid_url }),
    }
}

/// Charges nobody, and logs the command that calls the webhook.
struct PretendProvider {
    grid_url: String,
}

#[async_trait]
impl Provider for PretendProvider {
    async fn charge(&self, _: &str, cents: u64, webhook: &str) -> Result<(), AgentError> {
        let (grid_url, payment) = (&self.grid_url, json!({"id": "payment-1"}));
        tracing::info!("to pay {cents} cents: curl {grid_url}{webhook} -d '{payment}'");
        Ok(())
    }
}

/// Posts each charge as JSON. Has no TLS, and reads only the status of the response: use an HTTP library for a
/// real provider.
struct HttpProvider {
    url: String,
    grid_url: String,
}

#[async_trait]
impl Provider for HttpProvider {
    async fn charge(&self, idempotency_key: &str, cents: u64, webhook: &str) -> Result<(), AgentError> {
        let Some(rest) = self.url.strip_prefix("http://") else {
            let text = format!("{PROVIDER_URL} must have the form http://HOST:PORT/PATH");
            return Err(AgentError::invalid("PROVIDER_URL_INVALID", text).into_final());
        };
        let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
        let body = json!({"cents": cents, "webhook": format!("{}{webhook}", self.grid_url)}).to_string();
        let request = format!(
            "POST /{path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\nidempotency-key: {idempotency_key}\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        match fetch_status(address, &request).await {
            Ok(status) => check_status(status),
            Err(error) => Err(unavailable(format!("the request to the provider has failed: {error}"))),
        }
    }
}

async fn fetch_status(address: &str, request: &str) -> io::Result<u16> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).await?;
    let start = String::from_utf8_lossy(&start);
    let status = start.split_once(' ').and_then(|(_, status)| status.parse().ok());
    status.ok_or_else(|| io::Error::other("the response is not HTTP"))
}

/// Returns a final error if another attempt would get the same status.
fn check_status(status: u16) -> Result<(), AgentError> {
    let text = format!("the provider has answered with the status {status}");
    match status {
        200..300 => Ok(()),
        408 | 409 | 429 | 500.. => Err(unavailable(text)),
        _ => Err(AgentError::refused("DECLINED", text).into_final()),
    }
}

fn unavailable(text: String) -> AgentError {
    AgentError::new(Code::Unavailable, "PROVIDER_UNAVAILABLE", text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    /// Charges a server that gives this response. Returns the request and the result.
    async fn charge(response: &str) -> (String, Result<(), AgentError>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/charges", listener.local_addr().unwrap());
        let provider = HttpProvider { url, grid_url: "http://grid".to_owned() };
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"}") {
                request.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(response.as_bytes()).await.unwrap();
            String::from_utf8(request).unwrap()
        };
        tokio::join!(serve, provider.charge("key-1", 5, "/promises/p"))
    }

    #[tokio::test]
    async fn a_charge_has_its_key_and_the_url_of_the_webhook() {
        let (request, result) = charge("HTTP/1.1 201 Created\r\n\r\n").await;
        assert_eq!(result, Ok(()));
        assert!(request.starts_with("POST /charges HTTP/1.1\r\n"), "{request}");
        assert!(request.contains("\r\nidempotency-key: key-1\r\ncontent-type:"), "{request}");
        assert!(request.ends_with(r#"{"cents":5,"webhook":"http://grid/promises/p"}"#), "{request}");
    }

    #[tokio::test]
    async fn only_errors_that_would_repeat_are_final() {
        for (response, is_final) in
            [("HTTP/1.1 402 ", true), ("HTTP/1.1 503 ", false), ("something else", false), ("", false)]
        {
            assert_eq!(charge(response).await.1.unwrap_err().is_final(), is_final, "{response}");
        }
        let provider = HttpProvider { url: "127.0.0.1".to_owned(), grid_url: String::new() };
        assert!(provider.charge("key-1", 5, "/promises/p").await.unwrap_err().is_final());
    }
}
