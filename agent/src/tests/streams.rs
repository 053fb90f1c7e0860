//! Server-streaming methods: cursors, pages and the mistakes of handlers and callers.

use super::{agent_type, turn};
use crate::{
    AgentError, Call, CallError, Code, Context, Cursor, StreamCall, StreamRun, Updates,
    host::TurnFailure,
    native::{Handlers, Reply, decode, encode},
    testing::{TestGrid, TestStream, view_of},
};
use afdg_types::{
    limits::MESSAGE_BYTES_MAX,
    streams::{StreamPage, with_cursor},
};
use async_trait::async_trait;
use bytes::Bytes;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
struct Line {
    #[prost(string, tag = "1")]
    text: String,
    #[prost(string, tag = "2")]
    cursor: String,
}

fn line(text: String) -> Line {
    Line { text, cursor: String::new() }
}

/// `Add` appends the words of its request to a list. The request of `Watch` selects the handler's behaviour.
struct Log;

#[async_trait]
impl Handlers for Log {
    async fn handle(&self, ctx: &mut Context, method: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        Ok(match method {
            "Add" => encode(add(ctx, decode(request, "string")?).await),
            "Clear" => encode(ctx.delete_self().await),
            // As in generated code.
            _ => match StreamRun::begin(method, &request) {
                Ok((run, request)) => {
                    let request = decode(request, "string")?;
                    let updates = watch(ctx, request, run.cursor()).await;
                    run.finish(ctx, updates)?
                }
                Err(refusal) => Err(refusal),
            },
        })
    }
}

async fn add(ctx: &mut Context, words: String) -> Result<(), AgentError> {
    for word in words.split_whitespace() {
        ctx.entity("log").push(word).await?;
    }
    Ok(())
}

async fn watch(ctx: &mut Context, case: String, cursor: Option<Cursor>) -> Result<Updates<Line>, AgentError> {
    let one = |cursor: &str, text: String| {
        let mut updates = Updates::new();
        updates.push(cursor, &line(text));
        updates
    };
    Ok(match case.as_str() {
        "follow" => Updates::follow(ctx, "log", cursor, line).await?,
        "to the end" => Updates::follow(ctx, "log", cursor, line).await?.end(),
        "last" => {
            let words: Vec<String> = ctx.entity("log").range(0..u64::MAX).await?;
            Updates::latest(cursor, &line(words.last().cloned().unwrap_or_default()))
        }
        "caller" => Updates::latest(cursor, &line(ctx.caller().unwrap_or_default().to_owned())),
        "random" => Updates::latest(cursor, &line(ctx.random_u64().to_string())),
        "large" => one("1", "x".repeat(MESSAGE_BYTES_MAX)),
        cursor => one(cursor, String::new()),
    })
}

fn grid() -> TestGrid {
    TestGrid::new([agent_type("t.Log", Bytes::new(), &["Add", "Clear", "Watch"], Log)])
}

fn call<R: Message + Default>(method: &str, text: &str) -> Call<R> {
    Call::new("t.Log", "a", method, &text.to_owned())
}

fn stream(case: &str) -> StreamCall<Line> {
    StreamCall::<Line>::new(call("Watch", case)).with_cursor_field(|line| &mut line.cursor)
}

async fn append(grid: &TestGrid, words: &str) {
    grid.call(call::<()>("Add", words)).await.unwrap();
}

async fn texts(stream: &mut TestStream<Line>) -> Vec<String> {
    stream.fetch().await.unwrap().into_iter().map(|line| line.text).collect()
}

fn refusal(error: CallError) -> AgentError {
    let CallError::Agent(refusal) = error else { panic!("an error of the grid: {error}") };
    refusal
}

#[tokio::test]
async fn a_follower_gets_each_item_once_and_can_resume_at_any() {
    let grid = grid();
    let mut first = grid.follow(stream("follow"));
    assert!(texts(&mut first).await.is_empty());
    append(&grid, "a b").await;
    let lines = first.fetch().await.unwrap();
    let seen: Vec<_> = lines.iter().map(|line| (line.text.as_str(), line.cursor.as_str())).collect();
    assert_eq!(seen, [("a", "0"), ("b", "1")]);
    assert!(texts(&mut first).await.is_empty());
    append(&grid, "c").await;
    assert_eq!(texts(&mut first).await, ["c"]);
    assert_eq!((first.cursor(), first.has_ended()), (Some("2"), false));
    assert_eq!(texts(&mut grid.follow(stream("follow").after("0"))).await, ["b", "c"]);
}

#[tokio::test]
async fn a_stream_ends_only_after_the_last_page_of_its_list() {
    let grid = grid();
    append(&grid, &"a ".repeat(300)).await;
    let mut all = grid.follow(stream("to the end"));
    assert_eq!((texts(&mut all).await.len(), all.has_ended()), (300, true));
    append(&grid, "late").await;
    assert!(texts(&mut all).await.is_empty());
}

#[tokio::test]
async fn a_page_is_bounded_by_its_count_its_items_and_its_messages() {
    let large = 100 * 1024;
    for (items, item_bytes, message_bytes, expected) in [(300, 1, 1, 256), (5, large, 1, 3), (5, 1, large, 3)]
    {
        let mut ctx = Context::new(&turn("Watch", false), view_of(Default::default()));
        add(&mut ctx, ("x".repeat(item_bytes) + " ").repeat(items)).await.unwrap();
        let (run, _) = StreamRun::begin("Watch", &with_cursor(None, b"")).unwrap();
        let updates =
            Updates::follow(&mut ctx, "log", None, |_: String| line("y".repeat(message_bytes))).await;
        let page = StreamPage::decode(&run.finish(&ctx, updates).unwrap().unwrap()).unwrap();
        assert_eq!(page.messages.len(), expected, "{items} items of {item_bytes} bytes");
    }
}

#[tokio::test]
async fn a_cursor_that_the_list_does_not_have_is_refused() {
    let grid = grid();
    append(&grid, "a b").await;
    let mut open = grid.follow(stream("follow"));
    assert_eq!(texts(&mut open).await, ["a", "b"]);
    for (cursor, reason) in [
        ("2", "CURSOR_OUT_OF_RANGE"),
        ("18446744073709551615", "CURSOR_OUT_OF_RANGE"),
        ("-1", "CURSOR_MALFORMED"),
        ("3fa9", "CURSOR_MALFORMED"),
        ("1 2", "REQUEST_MALFORMED"),
    ] {
        let error = grid.follow(stream("follow").after(cursor)).fetch().await.unwrap_err();
        assert_eq!(error.reason(), reason, "{cursor}");
    }
    grid.call(call::<()>("Clear", "")).await.unwrap();
    let cleared = refusal(open.fetch().await.unwrap_err());
    assert_eq!((cleared.code, cleared.reason.as_str()), (Code::OutOfRange, "CURSOR_OUT_OF_RANGE"));
}

#[tokio::test]
async fn a_cursor_does_not_continue_in_a_list_that_was_created_again() {
    // A long list has pages, and leaves its head behind when it is cleared.
    for words in ["a b c", &"a ".repeat(40)] {
        let grid = grid();
        for _ in 0..3 {
            append(&grid, words).await;
            let mut open = grid.follow(stream("follow"));
            let length = texts(&mut open).await.len();
            grid.call(call::<()>("Clear", "")).await.unwrap();
            append(&grid, &format!("{words} d e")).await;
            assert_eq!(open.fetch().await.unwrap_err().reason(), "CURSOR_OUT_OF_RANGE");
            let mut by_index = grid.follow(stream("follow").after((length - 1).to_string()));
            assert_eq!(texts(&mut by_index).await, ["d", "e"]);
            grid.call(call::<()>("Clear", "")).await.unwrap();
        }
    }
}

#[tokio::test]
async fn current_data_is_sent_only_when_it_differs() {
    let grid = grid();
    let mut open = grid.follow(stream("last"));
    assert_eq!(texts(&mut open).await, [""]);
    append(&grid, "a b").await;
    assert_eq!(texts(&mut open).await, ["b"]);
    append(&grid, "b").await;
    assert!(texts(&mut open).await.is_empty());
    assert!(texts(&mut grid.follow(stream("last").after(open.cursor().unwrap()))).await.is_empty());
    assert_eq!(texts(&mut grid.follow(stream("last").after("17"))).await, ["b"]);
}

#[tokio::test]
async fn a_page_is_personal_if_the_handler_has_asked_for_the_caller() {
    for (case, is_personal) in [("last", false), ("caller", true)] {
        let mut ctx = Context::new(&turn("Watch", true), view_of(Default::default()));
        let request = with_cursor(None, &case.to_owned().encode_to_vec());
        let reply = Log.handle(&mut ctx, "Watch", request).await.unwrap().unwrap();
        assert_eq!(StreamPage::decode(&reply).unwrap().is_personal, is_personal, "{case}");
    }
    let grid = grid();
    grid.set_caller(Some("cert:ann"), &[]).unwrap();
    let mut of_ann = grid.follow(stream("caller"));
    grid.set_caller(None, &[]).unwrap();
    assert_eq!(texts(&mut of_ann).await, ["cert:ann"]);
}

#[tokio::test]
async fn mistakes_of_a_handler_end_the_stream_with_their_cause() {
    let grid = grid();
    for (call, reason, text) in [
        (stream("a\nid: b"), "CURSOR_INVALID", r#"Watch returned the cursor "a\nid: b", but a cursor has"#),
        (stream(""), "CURSOR_INVALID", "1 to 256 printable"),
        (stream("7").after("7"), "CURSOR_REPEATED", "got the cursor '7' and ended with the same one"),
        (stream("large"), "TURN_TOO_LARGE", "Return fewer of them"),
        (stream("random"), "INTERNAL", "still has messages after 1000 runs"),
    ] {
        let error = grid.follow(call).fetch().await.unwrap_err();
        assert!(error.reason() == reason && error.to_string().contains(text), "{error:?}");
    }
    let mut repeating = grid.follow(stream("7"));
    assert_eq!(texts(&mut repeating).await.len(), 1);
    assert_eq!(repeating.fetch().await.unwrap_err().reason(), "CURSOR_REPEATED");
}

#[tokio::test]
async fn a_plain_call_of_a_streaming_method_gets_a_final_refusal() {
    let refused = refusal(grid().call(call::<Line>("Watch", "follow")).await.unwrap_err());
    assert_eq!((refused.code, refused.reason.as_str()), (Code::InvalidArgument, "REQUEST_MALFORMED"));
    assert!(refused.is_final() && refused.message.contains("Watch streams its responses"), "{refused}");
}
