//! The [agent types that every node hosts](is_system_type) besides those of its program.

use crate::{
    apps::{code::Code, layer_agent::layer_type},
    named_limits::limit_type,
    topics::subscriptions::run_record_turn,
};
use afdg_agent::{
    AgentType, Context, NativeHost, async_trait,
    host::{
        AgentHost, ItemCheck, MethodDescription, Turn, TurnFailure, TurnOutput, TurnView, TypeDescription,
    },
    native::{Handlers, Reply},
};
use afdg_records::Batch;
use afdg_schemas::Registry;
use afdg_types::{
    segments::DELETE_RECORDS_METHOD,
    subscriptions::RECORD_METHOD,
    topics::{APPEND_METHOD, PARTITION_TYPE, is_system_type},
};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::sync::watch;

/// Runs the turns of a program's types, including those of [`RECORD_METHOD`], and of the system types.
pub struct WithSystemTypes {
    program: Arc<dyn AgentHost>,
    code: watch::Receiver<Arc<Code>>,
    registry: Arc<Registry>,
    system: NativeHost,
}

impl WithSystemTypes {
    pub fn new(
        program: Arc<dyn AgentHost>,
        code: watch::Receiver<Arc<Code>>,
        registry: Arc<Registry>,
    ) -> Self {
        Self { program, code, registry, system: system_types() }
    }
}

pub fn system_types() -> NativeHost {
    NativeHost::new()
        .with(partition_type())
        .with(afdg_groups::group_type())
        .with(limit_type())
        .with(layer_type())
}

#[async_trait]
impl AgentHost for WithSystemTypes {
    fn types(&self) -> Vec<TypeDescription> {
        [self.program.types(), self.system.types()].concat()
    }

    // Not an `async fn`, which would allocate a second future for each turn.
    fn run<'host: 'turn, 'turn>(
        &'host self,
        turn: Turn,
        view: Arc<dyn TurnView>,
    ) -> BoxFuture<'turn, Result<TurnOutput, TurnFailure>> {
        if is_system_type(turn.agent.agent_type()) {
            self.system.run(turn, view)
        } else if turn.method == RECORD_METHOD {
            let declared = Arc::clone(&self.code.borrow().declared);
            Box::pin(async move {
                run_record_turn(&declared, &self.registry, turn.agent.agent_type(), turn.request).await
            })
        } else {
            self.program.run(turn, view)
        }
    }

    fn check_item(&self, agent_type: &str, entity: &str, item: &[u8]) -> ItemCheck {
        self.program.check_item(agent_type, entity, item)
    }

    fn adapt_item(&self, agent_type: &str, entity: &str, item: &[u8]) -> Option<Vec<u8>> {
        self.program.adapt_item(agent_type, entity, item)
    }

    async fn check_item_async(&self, agent_type: &str, entity: &str, item: &[u8]) -> ItemCheck {
        self.program.check_item_async(agent_type, entity, item).await
    }

    async fn adapt_item_async(&self, agent_type: &str, entity: &str, item: &[u8]) -> Option<Vec<u8>> {
        self.program.adapt_item_async(agent_type, entity, item).await
    }

    async fn check_promise(
        &self,
        agent_type: &str,
        version: Option<u32>,
        label: &str,
        value: &[u8],
    ) -> Result<(), String> {
        self.program.check_promise(agent_type, version, label, value).await
    }
}

/// Returns a type without descriptors. `methods` has their names, and whether they are read-only.
pub fn system_type(name: &str, methods: &[(&str, bool)], handlers: impl Handlers) -> AgentType {
    let method = |&(name, read_only): &(&str, bool)| MethodDescription {
        name: name.to_owned(),
        read_only,
        key_field: None,
        request: String::new(),
        response: String::new(),
    };
    let description = TypeDescription {
        name: name.to_owned(),
        descriptors: Bytes::new(),
        methods: methods.iter().map(method).collect(),
        send_retry: Default::default(),
        reentrancy: Default::default(),
        version: 1,
        is_eager: false,
    };
    AgentType::new(description, handlers)
}

fn partition_type() -> AgentType {
    system_type(PARTITION_TYPE, &[(APPEND_METHOD, false), (DELETE_RECORDS_METHOD, false)], CheckBatch)
}

/// Only checks that a batch has arrived intact. The leader adds the request to the turn's effects.
struct CheckBatch;

#[async_trait]
impl Handlers for CheckBatch {
    async fn handle(&self, _: &mut Context, method: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        if method == DELETE_RECORDS_METHOD {
            return Ok(Ok(Bytes::new()));
        }
        match Batch::new(request).and_then(|batch| batch.verify_checksum()) {
            Ok(()) => Ok(Ok(Bytes::new())),
            Err(error) => Err(TurnFailure::RequestMalformed {
                message: "record batch".to_owned(),
                error: error.to_string(),
            }),
        }
    }
}
