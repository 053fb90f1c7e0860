//! The example of the manual's page on outputs, and the end of a stream that follows one.

use super::agent_type;
use crate::{
    Action, AgentError, Call, Chunk, Context, Cursor, Output, RetryPolicy, StreamCall, StreamRun, Updates,
    host::TurnFailure,
    native::{Handlers, Reply, decode, encode},
    output::Emitter,
    testing::TestGrid,
};
use bytes::Bytes;
use futures::{Stream, TryStreamExt, stream};

#[derive(Clone, PartialEq, prost::Message)]
struct Token {
    #[prost(string, tag = "1")]
    text: String,
    #[prost(bool, tag = "2")]
    is_first: bool,
    #[prost(string, tag = "3")]
    cursor: String,
}

const TOKENS: Output<String> = Output::new("tokens");

async fn write(ctx: &mut Context, topic: &str) -> Result<String, AgentError> {
    let compose = Action::new("compose", |attempt| async move {
        let (mut answer, mut words) = (ask_model(topic, attempt.number()), Vec::new());
        while let Some(word) = answer.try_next().await? {
            attempt.emit(&TOKENS, &word)?;
            words.push(word);
        }
        Ok(words.join(" "))
    });
    ctx.run_action(compose.retry(RetryPolicy::attempts(3))).await
}

async fn watch(ctx: &mut Context, cursor: Option<Cursor>) -> Result<Updates<Token>, AgentError> {
    let token = |chunk: Chunk<_>| Token { text: chunk.value, is_first: chunk.is_first, ..Token::default() };
    Updates::follow_output(ctx, &TOKENS, cursor, token).await
}

/// The first attempt fails after two words.
fn ask_model(topic: &str, attempt: u32) -> impl Stream<Item = Result<String, AgentError>> + use<> {
    let last = if attempt == 1 { Err(AgentError::refused("DOWN", "down")) } else { Ok(topic.to_owned()) };
    stream::iter([Ok("Ode".to_owned()), Ok("to".to_owned()), last])
}

struct Poet;

#[async_trait::async_trait]
impl Handlers for Poet {
    async fn handle(&self, ctx: &mut Context, method: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        match method {
            "Write" => return Ok(encode(write(ctx, &decode::<String>(request, "topic")?).await)),
            "Misuse" => return Ok(encode(watch(ctx, None).await.map(|_| String::new()))),
            _ => {}
        }
        let (run, _) = StreamRun::begin(method, &request).unwrap();
        let mut updates = watch(ctx, run.cursor()).await.unwrap();
        if method == "FollowToEnd" {
            // An action emits its last chunk between the handler's reads of the output and of the result.
            let outputs = ctx.store.view().outputs().unwrap();
            if outputs.page("tokens", None).unwrap().chunks.is_empty() {
                Emitter::new(Some(outputs), "late")
                    .emit("tokens", Ok(crate::item::encode("last").unwrap().to_vec().into()))
                    .unwrap();
            }
            updates = updates.end();
        }
        run.finish(ctx, Ok(updates))
    }
}

fn grid() -> TestGrid {
    TestGrid::new([agent_type("t.Poet", Bytes::new(), &["Write", "Misuse", "Follow", "FollowToEnd"], Poet)])
}

fn call<R: prost::Message + Default>(method: &str) -> Call<R> {
    Call::new("t.Poet", "ann", method, &"joy".to_owned())
}

fn text_of(tokens: Vec<Token>) -> String {
    let words = tokens.iter().map(|token| format!("{}{}", if token.is_first { "*" } else { "" }, token.text));
    words.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_watcher_gets_the_chunks_of_each_attempt() {
    let grid = grid();
    let mut watcher = grid.follow(StreamCall::<Token>::new(call("Follow")));
    assert_eq!(grid.call(call::<String>("Write")).await.unwrap(), "Ode to joy");
    assert_eq!(text_of(watcher.fetch().await.unwrap()), "*Ode to *Ode to joy");
    let error = grid.call(call::<String>("Misuse")).await.unwrap_err().to_string();
    assert!(error.contains("only a streaming method can follow the output 'tokens'"), "{error}");
}

#[tokio::test]
async fn a_stream_does_not_end_before_the_last_chunk() {
    let grid = grid();
    let mut watcher = grid.follow(StreamCall::<Token>::new(call("FollowToEnd")));
    assert_eq!(text_of(watcher.fetch().await.unwrap()), "");
    assert_eq!(text_of(watcher.fetch().await.unwrap()), "*last");
}
