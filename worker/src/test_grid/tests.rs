//! The tests of the SDKs use every command. These cover what an SDK does not send, and the order of messages.

use super::*;
use afdg_agent::inspect::item_to_json;
use afdg_worker_api::{
    hello::{MessageShape, MethodShape, PROTOCOL, TopicShape, TypeShape},
    wire::Writer,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream},
    task::JoinHandle,
};

/// A message without fields.
const EMPTY: &[u8] = &[0x80];

/// The other side of [`serve`], with the type `test.v1.Agent` and its method `Run`.
struct Test {
    stream: DuplexStream,
    /// Messages as JSON.
    received: VecDeque<String>,
    served: JoinHandle<Result<bool, WorkerError>>,
}

impl Test {
    async fn start(shape: TypeShape) -> Self {
        let methods = vec![MethodShape { name: "Run".into(), response: 1, ..MethodShape::default() }];
        let types =
            vec![TypeShape { name: "test.v1.Agent".into(), hosted: true, version: 1, methods, ..shape }];
        let messages = vec![MessageShape::default(); 2];
        let hello = Hello { protocol: PROTOCOL, sdk: "test".into(), messages, types, has_stop_hooks: false };
        #[derive(serde::Serialize)]
        struct Sent {
            #[serde(flatten)]
            hello: Hello,
            overlaps: bool,
        }
        let hello = Sent { hello, overlaps: true };
        let (stream, other) = tokio::io::duplex(1 << 16);
        let (input, output) = tokio::io::split(other);
        let served = tokio::spawn(serve(input, output, TestOptions::default()));
        let mut test = Self { stream, received: VecDeque::new(), served };
        test.send(|out| out.list(2).text("hello").raw(&rmp_serde::to_vec_named(&hello).unwrap())).await;
        test
    }

    async fn ready(shape: TypeShape) -> Self {
        let mut test = Self::start(shape).await;
        test.expect(r#"["ready"]"#).await;
        test
    }

    async fn send(&mut self, write: impl FnOnce(&mut Writer) -> &mut Writer) {
        let mut frame = Writer::default();
        write(frame.list(1));
        self.stream.write_u32(frame.0.len() as u32).await.unwrap();
        self.stream.write_all(&frame.0).await.unwrap();
    }

    async fn command(&mut self, name: &str, count: usize, write: impl FnOnce(&mut Writer) -> &mut Writer) {
        self.send(|out| write(out.list(2 + count).text("command").text(name))).await;
    }

    /// Sends a round with one question.
    async fn ask(&mut self, run: u64, write: impl FnOnce(&mut Writer) -> &mut Writer) {
        self.send(|out| write(out.list(3).text("round").unsigned(run).list(1))).await;
    }

    async fn end(&mut self, run: u64) {
        self.send(|out| out.list(4).text("end").unsigned(run).list(0).list(2).text("ok").bytes(EMPTY)).await;
    }

    /// Returns the next message, which must begin with `start`.
    async fn expect(&mut self, start: &str) -> String {
        if self.received.is_empty() {
            let mut frame = vec![0; self.stream.read_u32().await.unwrap() as usize];
            self.stream.read_exact(&mut frame).await.unwrap();
            self.received.extend(item_to_json(&frame).as_array().unwrap().iter().map(ToString::to_string));
        }
        let message = self.received.pop_front().unwrap();
        assert!(message.starts_with(start), "expected {start}, got {message}");
        message
    }

    async fn close(self) -> bool {
        drop(self.stream);
        self.served.await.unwrap().unwrap()
    }
}

fn call<'a>(out: &'a mut Writer, key: &str) -> &'a mut Writer {
    out.unsigned(0).text(key).bytes(EMPTY)
}

fn sleep(out: &mut Writer) -> &mut Writer {
    out.list(3).text("wait_first").list(0).unsigned(1_000)
}

#[tokio::test]
async fn an_invalid_declaration_fails_the_start() {
    let topics = vec![TopicShape { name: "orders".into(), retain: "soon".into(), ..TopicShape::default() }];
    let mut test = Test::start(TypeShape { topics, ..TypeShape::default() }).await;
    assert!(test.expect(r#"["failed","#).await.contains("soon"));
    assert!(!test.close().await);
}

#[tokio::test]
async fn invalid_commands_get_errors() {
    type Arguments = fn(&mut Writer) -> &mut Writer;
    let commands: [(&str, usize, Arguments, &str); 10] = [
        ("dance", 0, |out| out, "it is unknown"),
        ("advance", 0, |out| out, "ends too early"),
        ("advance", 1, |out| out.signed(-1), "out of range"),
        ("call", 3, |out| out.unsigned(7).text("a").bytes(EMPTY), "UNKNOWN_TYPE"),
        ("call", 3, |out| out.unsigned(0).text("a").bytes(&[1]), "the request is no"),
        ("result", 1, |out| out.unsigned(0), "belongs to no call"),
        ("items", 3, |out| out.unsigned(7).text("a").text("e"), "there is no type 7"),
        ("follow", 4, |out| call(out, "a").nil(), "does not stream"),
        ("events", 2, |out| out.unsigned(0).text("a"), "declares no events"),
        ("complete", 2, |out| out.text("id").bytes(b"{"), "EOF"),
    ];
    let mut test = Test::ready(TypeShape::default()).await;
    for (name, count, arguments, text) in commands {
        test.command(name, count, arguments).await;
        let reply = test.expect(r#"["reply",[false,"#).await;
        assert!(reply.contains(text), "{name}: {reply}");
    }
    assert!(test.close().await);
}

#[tokio::test]
async fn a_wait_in_a_nested_call_holds_both_runs_until_its_time() {
    let mut test = Test::ready(TypeShape::default()).await;
    test.command("start", 3, |out| call(out, "outer")).await;
    test.expect(r#"["start",1,0,"outer""#).await;
    test.ask(1, |out| call(out.list(5).text("call"), "inner").nil()).await;
    test.expect(r#"["start",2,0,"inner""#).await;
    test.ask(2, sleep).await;
    test.expect(r#"["reply",[true,0]]"#).await;

    test.command("advance", 1, |out| out.unsigned(1_000)).await;
    // This command waits for the previous one.
    test.command("result", 1, |out| out.unsigned(0)).await;
    for run in [2, 1] {
        test.expect(&format!(r#"["results",{run},[],"#)).await;
        test.end(run).await;
    }
    test.expect(r#"["reply",[true,null]]"#).await;
    assert!(!test.expect(r#"["reply",[true,"#).await.contains("null"));
}

#[tokio::test]
async fn a_releasing_wait_drops_its_run_before_the_reply_and_continues_in_a_new_one() {
    let mut test = Test::ready(TypeShape { releases: true, ..TypeShape::default() }).await;
    test.command("start", 3, |out| call(out, "a")).await;
    test.expect(r#"["start",1,"#).await;
    test.ask(1, sleep).await;
    test.expect(r#"["drop",1]"#).await;
    test.expect(r#"["reply",[true,0]]"#).await;

    test.command("advance", 1, |out| out.unsigned(5_000)).await;
    test.expect(r#"["start",2,"#).await;
    test.ask(2, sleep).await;
    test.expect(r#"["results",2,[],[1704067201000,"#).await;
    test.end(2).await;
    test.expect(r#"["reply",[true,null]]"#).await;
}

#[tokio::test]
async fn the_grid_ends_with_its_input_during_a_command() {
    let mut test = Test::ready(TypeShape::default()).await;
    test.command("call", 3, |out| call(out, "a")).await;
    test.expect(r#"["start",1,"#).await;
    assert!(test.close().await);
}
