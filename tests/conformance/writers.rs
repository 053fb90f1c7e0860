//! The agents of `tests/e2e/workers/programs/writers.py`, in Rust.

use crate::rust_v1::*;
use afdg_agent::{
    Action, AgentError, AgentType, Attempt, Context, Cursor, Output, RetryPolicy, Updates, async_trait,
};
use std::time::Duration;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

const TOKENS: Output<String> = Output::new("tokens");

pub fn types() -> [AgentType; 2] {
    [writer_agent(Writer), session_agent(Session).with_entity::<String>("notes")]
}

struct Writer;

#[async_trait]
impl WriterAgent for Writer {
    async fn write(&self, ctx: &mut Context, request: WriteRequest) -> Result<WriteResponse, AgentError> {
        let (url, timeout) = (request.url.as_str(), request.timeout_ms.unwrap_or(60_000));
        let actions = (0..request.copies.unwrap_or(1)).map(|number| {
            let action = Action::new(format!("ask-{number}"), move |attempt| ask(url, attempt));
            let action = action.retry(RetryPolicy::attempts(2)).timeout(Duration::from_millis(timeout));
            if request.limit.is_empty() { action } else { action.limit(&request.limit) }
        });
        let texts: Result<Vec<String>, _> =
            ctx.run_all(actions.collect::<Vec<_>>()).await.into_iter().collect();
        Ok(WriteResponse { value: texts?.into_iter().next().unwrap_or_default() })
    }

    async fn watch(
        &self,
        ctx: &mut Context,
        _: WatchRequest,
        cursor: Option<Cursor>,
    ) -> Result<Updates<Token>, AgentError> {
        Updates::follow_output(ctx, &TOKENS, cursor, |chunk| Token {
            text: chunk.value,
            is_first: chunk.is_first,
            ..Token::default()
        })
        .await
    }
}

/// Emits each line of the answer, and returns them all.
async fn ask(url: &str, attempt: Attempt) -> Result<String, AgentError> {
    let failed = |error: std::io::Error| AgentError::refused("ACTION_FAILED", error.to_string());
    let (address, path) = url.trim_start_matches("http://").split_once('/').unwrap_or_default();
    let mut stream = TcpStream::connect(address).await.map_err(failed)?;
    stream.write_all(format!("GET /{path} HTTP/1.0\r\n\r\n").as_bytes()).await.map_err(failed)?;
    let (mut lines, mut words) = (BufReader::new(stream).lines(), Vec::new());
    while lines.next_line().await.map_err(failed)?.is_some_and(|header| !header.is_empty()) {}
    while let Some(word) = lines.next_line().await.map_err(failed)? {
        match word.as_str() {
            "END" => return Ok(words.join(" ")),
            "HUGE" => attempt.emit(&TOKENS, &word.repeat(100_000))?,
            _ => attempt.emit(&TOKENS, &word)?,
        }
        words.push(word);
    }
    Err(AgentError::refused("ACTION_FAILED", "the answer is incomplete"))
}

struct Session;

#[async_trait]
impl SessionAgent for Session {
    async fn add(&self, ctx: &mut Context, request: AddRequest) -> Result<AddResponse, AgentError> {
        ctx.entity("notes").push(&request.text).await?;
        if request.wait_ms > 0 {
            ctx.sleep(Duration::from_millis(request.wait_ms)).await?;
        }
        Ok(AddResponse {})
    }

    async fn get(&self, ctx: &mut Context, _: GetRequest) -> Result<GetResponse, AgentError> {
        Ok(GetResponse { value: ctx.entity("notes").range::<String>(0..u64::MAX).await?.join(" ") })
    }
}
