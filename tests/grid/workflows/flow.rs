//! The agent types of `flow.proto`. They share their handlers, so they are registered without generated code.

use super::{
    HOUR_MS,
    outside::Outside,
    script::{self, PAYMENT, Payment, Step},
};
use afdg_agent::{
    AgentError, AgentType, Call, Context, Cursor, NativeHost, StreamRun, Updates, async_trait,
    host::{MethodDescription, Reentrancy, SendRetry, TurnFailure, TypeDescription},
    native::{Handlers, Reply, decode, encode},
};
use anyhow::Result;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::{path::Path, sync::Arc};

pub const RELEASING: &str = "flow.v1.Releasing";
pub const HOLDING: &str = "flow.v1.Holding";
/// The only entity besides named promises.
pub const NOTES: &str = "notes";
/// Number of attempts of a send. The backoff is an hour, so no test sees a retry that it has not asked for.
pub const ATTEMPTS: u32 = 3;

const STRING: &str = "google.protobuf.StringValue";
const BOOL: &str = "google.protobuf.BoolValue";

#[derive(Clone, PartialEq, prost::Message)]
pub struct Note {
    #[prost(string, tag = "1")]
    pub text: String,
    #[prost(string, tag = "2")]
    pub cursor: String,
}

/// The name of an agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Flow {
    pub agent_type: String,
    pub key: String,
}

impl Flow {
    pub fn releasing(key: &str) -> Self {
        Self { agent_type: RELEASING.to_owned(), key: key.to_owned() }
    }

    pub fn holding(key: &str) -> Self {
        Self { agent_type: HOLDING.to_owned(), key: key.to_owned() }
    }

    /// Returns `type/key`.
    pub fn name(&self) -> String {
        format!("{}/{}", self.agent_type, self.key)
    }

    pub fn run(&self, steps: &[Step<'_>]) -> Call<String> {
        let json = serde_json::to_string(steps).expect("steps have a JSON form");
        Call::new(&self.agent_type, &self.key, "Run", &json)
    }
}

/// Returns a program with both types, and the counter that a grid's readiness check needs.
pub fn program(outside: &Outside) -> Result<Arc<NativeHost>> {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut compiler = protox::Compiler::new([tests.join("grid/workflows"), tests.join("../proto")])?;
    compiler.include_imports(true).open_file("flow.proto")?;
    let descriptors = Bytes::from(compiler.encode_file_descriptor_set());
    let types = [RELEASING, HOLDING].map(|name| {
        AgentType::new(description(name, descriptors.clone()), FlowHandlers(outside.clone()))
            .with_release_while_waiting(name == RELEASING)
            .with_promise::<Payment>(PAYMENT)
    });
    let host = NativeHost::new().with(afdg_example_counter::counter());
    Ok(Arc::new(types.into_iter().fold(host, NativeHost::with)))
}

fn description(name: &str, descriptors: Bytes) -> TypeDescription {
    let method = |name: &str, request: &str, response: &str| MethodDescription {
        name: name.to_owned(),
        read_only: name != "Run",
        key_field: None,
        request: request.to_owned(),
        response: response.to_owned(),
    };
    TypeDescription {
        name: name.to_owned(),
        descriptors,
        methods: vec![
            method("Run", STRING, STRING),
            method("Read", "google.protobuf.Empty", STRING),
            method("Watch", BOOL, "flow.v1.Note"),
        ],
        send_retry: SendRetry::new(ATTEMPTS, HOUR_MS as u32, 0),
        reentrancy: Reentrancy::None,
        version: 1,
        is_eager: false,
    }
}

struct FlowHandlers(Outside);

#[async_trait]
impl Handlers for FlowHandlers {
    async fn handle(&self, ctx: &mut Context, method: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        Ok(match method {
            "Run" => encode(script::run(ctx, &self.0, &decode::<String>(request, STRING)?).await),
            "Read" => {
                encode(ctx.entity(NOTES).range::<String>(0..u64::MAX).await.map(|notes| notes.join(", ")))
            }
            _ => match StreamRun::begin(method, &request) {
                Ok((run, request)) => {
                    let updates = watch(ctx, decode(request, BOOL)?, run.cursor()).await;
                    run.finish(ctx, updates)?
                }
                Err(refusal) => Err(refusal),
            },
        })
    }
}

async fn watch(
    ctx: &mut Context,
    is_personal: bool,
    cursor: Option<Cursor>,
) -> Result<Updates<Note>, AgentError> {
    let prefix = if is_personal { format!("{}: ", ctx.caller().unwrap_or_default()) } else { String::new() };
    let note = |text: String| Note { text: format!("{prefix}{text}"), cursor: String::new() };
    Updates::follow(ctx, NOTES, cursor, note).await
}
