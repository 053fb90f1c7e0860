//! What a turn needs around it.

use super::{
    calls::{Caller, Calls},
    view::{AgentRows, View},
};
use crate::{fail_points::FailPoints, store::cache::RowCache};
use afdg_catalog_client::Routes;
use afdg_proto::peer_auth::PeerToken;
use afdg_region_client::RegionClients;
use afdg_region_leader::Overlay;
use afdg_region_machine::CallsMade;
use afdg_replication::{
    RowStore,
    row_store::{CheckpointStore, MemoryStore},
};
use afdg_router::Router;
use afdg_runtime::{Tasks, World};
use afdg_types::{AgentRef, MessageId, Origin, RegionId};
use std::sync::Arc;

/// A router that knows no route.
pub fn router() -> Arc<Router> {
    let world = World::real();
    let clients = RegionClients::new(Arc::clone(&world.net), PeerToken::new("secret").unwrap(), Tasks::new());
    let (_, routes) = tokio::sync::watch::channel(Arc::new(Routes::default()));
    Arc::new(Router::new(routes, clients, &world))
}

pub fn agent(key: &str) -> AgentRef {
    AgentRef::new("t.T", key).unwrap()
}

/// Rows of alice's region, of which there are none yet.
pub fn rows_of_alice() -> AgentRows {
    let rows = Arc::new(RowStore::open(MemoryStore::default().tree(1).unwrap()).unwrap());
    AgentRows { region: RegionId(1), agent: agent("alice"), rows, cache: Arc::new(RowCache::new(1 << 20)) }
}

pub fn calls_of(agent: &AgentRef) -> Calls {
    Calls::new(caller_of(agent), router(), Arc::default(), None)
}

pub fn caller_of(agent: &AgentRef) -> Caller {
    let id = MessageId::from_router(1, 1);
    Caller {
        attempt: None,
        agent: agent.clone(),
        message_id: id,
        parent: id,
        chain: Vec::new(),
        reentries: Vec::new(),
        is_recorded: false,
        turn_ms: 0,
        services: None,
        suspensions: 0,
        overlaps: false,
        past: CallsMade::default(),
        is_inner: false,
        fail_points: FailPoints::default(),
        origin: Origin::EMPTY,
        tracer: Default::default(),
        lacks_version: false,
        seed: 0,
        digest: 0,
        first_ordinal: 0,
    }
}

pub fn view() -> Arc<View> {
    let rows = rows_of_alice();
    let calls = calls_of(&rows.agent);
    Arc::new(View::of_turn(rows, Overlay::default(), calls))
}
