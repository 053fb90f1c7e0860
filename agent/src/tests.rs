//! Shared code of the crate's tests: one agent in memory, whose turns run one by one.

mod abandoned;
mod actions;
mod calls;
mod declarations;
mod entities;
mod events;
mod expiry;
mod host;
mod limits;
mod listing;
mod long;
mod named_limits;
mod outputs;
mod outside;
mod publish;
mod reports;
mod review;
mod sends;
mod signals;
mod streams;
mod subscriptions;
mod tasks;
mod values;
mod waits;

use crate::{
    AgentType, Context,
    host::{MethodDescription, RowWrite, Turn, TurnBounds, TurnFailure, TurnView, TypeDescription},
    native::{Handlers, Reply, decode, encode},
    testing::{AgentRows, apply, view_of},
};
use afdg_types::{AgentError, AgentRef, MessageId, Origin};
use bytes::Bytes;
use futures::future::BoxFuture;
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};
use std::sync::Arc;

/// One agent's stored rows.
#[derive(Default)]
struct Stored {
    rows: Arc<AgentRows>,
}

impl Stored {
    fn turn(&self) -> Context {
        Context::new(&turn("Test", false), self.view())
    }

    fn view(&self) -> Arc<dyn TurnView> {
        view_of(self.rows.clone())
    }

    /// Commits the turn and returns the number of bytes written.
    fn commit(&mut self, context: Context) -> usize {
        let writes = writes(context);
        apply(Arc::make_mut(&mut self.rows), writes)
    }
}

fn writes(context: Context) -> Vec<RowWrite> {
    context.finish(Ok(Bytes::new())).expect("the turn failed").writes
}

fn turn(method: &str, read_only: bool) -> Turn {
    Turn {
        agent: AgentRef::new("test.v1.Agent", "a").unwrap(),
        method: method.to_owned(),
        message_id: MessageId::from_router(1, 1),
        parent: MessageId::from_router(1, 1),
        request: Bytes::new(),
        now_ms: 1_700_000_000_123,
        seed: 42.into(),
        read_only,
        bounds: TurnBounds::default(),
        origin: Origin::EMPTY,
        version: None,
    }
}

/// Returns a type with methods of these names. Only those that begin with `Follow` are read-only.
fn agent_type(name: &str, descriptors: Bytes, methods: &[&str], handlers: impl Handlers) -> AgentType {
    let method = |name: &&str| MethodDescription {
        name: (*name).to_owned(),
        read_only: name.starts_with("Follow"),
        key_field: None,
        request: String::new(),
        response: String::new(),
    };
    let description = TypeDescription {
        name: name.to_owned(),
        descriptors,
        methods: methods.iter().map(method).collect(),
        send_retry: Default::default(),
        reentrancy: Default::default(),
        version: 1,
        is_eager: false,
    };
    AgentType::new(description, handlers)
}

/// The code of a handler that takes and returns a text.
type Code = for<'a> fn(&'a mut Context, String) -> BoxFuture<'a, Result<String, AgentError>>;

#[async_trait::async_trait]
impl Handlers for Code {
    async fn handle(&self, ctx: &mut Context, _: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        Ok(encode(self(ctx, decode(request, "text")?).await))
    }
}

/// Returns the type `t.T`, whose method `Do` has this code.
fn type_with(releases: bool, code: Code) -> AgentType {
    agent_type("t.T", Bytes::new(), &["Do"], code).with_release_while_waiting(releases)
}

/// Compiles `body` as the package `t`, and returns its descriptor set.
fn descriptors(body: &str) -> Bytes {
    struct Sources(String);

    impl FileResolver for Sources {
        fn open_file(&self, name: &str) -> Result<File, protox::Error> {
            match name {
                "t.proto" => File::from_source(name, &self.0),
                "afdg/options.proto" => File::from_source(name, include_str!("tests/options.proto")),
                _ => Err(protox::Error::file_not_found(name)),
            }
        }
    }

    let mut resolver = ChainFileResolver::new();
    resolver.add(Sources(format!(r#"syntax = "proto3"; package t; import "afdg/options.proto"; {body}"#)));
    resolver.add(GoogleFileResolver::new());
    let mut compiler = protox::Compiler::with_file_resolver(resolver);
    compiler.include_imports(true).open_file("t.proto").unwrap();
    compiler.encode_file_descriptor_set().into()
}
