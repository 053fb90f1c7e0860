//! The router, which delivers every message to an agent.

use crate::{
    OutgoingMessage, Shares,
    admission::{Admission, Admitted},
    backoff::{Pauses, RetryBudget},
    find::SEARCHES_MAX,
    identities::own_id,
    journey::Journey,
    leaving::{LEAVING_MAX, Leaving},
    rates::Rates,
    table::{Region, Table},
};
use afdg_catalog_client::{Routes, TypeInfo};
use afdg_region_client::{RegionClient, RegionClients};
use afdg_runtime::{Clock, Entropy, World};
use afdg_types::{
    AgentRef, CallError, Feature, GridError, MessageId, NodeId, Purpose, Reason, RegionId, RequestDigest,
    Slot,
    apps::LAYER_TYPE,
    is_built_in,
    limits::{MESSAGE_BYTES_MAX, ROUTER_IN_FLIGHT_BYTES_MAX, ROUTER_IN_FLIGHT_MESSAGES_MAX},
    named_limits::LIMIT_TYPE,
    shares::{Holder, Taken},
    topics::is_system_type,
};
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use parking_lot::RwLock;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, watch},
    time::Instant,
};

/// How long a message waits for the first usable routing table.
const READY_WAIT_MS_MAX: u64 = 10_000;
/// Retry hint for callers before the first routing table has arrived.
const NOT_READY_RETRY_AFTER_MS: u64 = 500;
/// Retry hint for a client that has used up its share of the messages in flight.
const SHARE_RETRY_AFTER: Duration = Duration::from_millis(50);

/// Resolves, forwards and replies. Cheap to clone. Each process has one router.
#[derive(Clone)]
pub struct Router {
    inner: Arc<Inner>,
    /// The client whose shares the messages of this clone use.
    holder: Option<Holder>,
}

pub(crate) struct Inner {
    routes: watch::Receiver<Arc<Routes>>,
    /// Built from the newest routes by the first message that needs it.
    table: RwLock<Arc<Table>>,
    clients: RegionClients,
    clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    admission: Admission,
    /// The clients' shares of the admission's limits: those on messages, and on their bytes.
    shares: [Shares; 2],
    pub(crate) budget: RetryBudget,
    pub(crate) rates: Rates,
    searches: Semaphore,
    /// Permits for reporting callers that disconnect.
    pub(crate) leaving: Arc<Semaphore>,
}

impl Router {
    pub fn new(routes: watch::Receiver<Arc<Routes>>, clients: RegionClients, world: &World) -> Self {
        Self::with_limit(routes, clients, world, ROUTER_IN_FLIGHT_BYTES_MAX)
    }

    /// Returns a router with another limit on the request bytes in flight.
    pub fn with_limit(
        routes: watch::Receiver<Arc<Routes>>,
        clients: RegionClients,
        world: &World,
        in_flight_bytes_max: usize,
    ) -> Self {
        let first = Arc::clone(&routes.borrow());
        let table = RwLock::new(Arc::new(Table::new(first, &clients, None)));
        let inner = Inner {
            routes,
            table,
            clients,
            clock: Arc::clone(&world.clock),
            entropy: Arc::clone(&world.entropy),
            admission: Admission::new(ROUTER_IN_FLIGHT_MESSAGES_MAX, in_flight_bytes_max),
            shares: [
                ("messages in flight", ROUTER_IN_FLIGHT_MESSAGES_MAX),
                ("bytes in flight", in_flight_bytes_max),
            ]
            .map(|(what, max)| Shares::new(what, max, SHARE_RETRY_AFTER)),
            budget: RetryBudget::default(),
            rates: Rates::default(),
            searches: Semaphore::new(SEARCHES_MAX),
            leaving: Arc::new(Semaphore::new(LEAVING_MAX)),
        };
        Self { inner: Arc::new(inner), holder: None }
    }

    /// Returns a clone whose messages get only the [shares](afdg_types::shares) of `holder`: of the messages in flight, and of
    /// the queue for each node. Without a holder, they can use all of these limits.
    pub fn for_holder(&self, holder: Option<&Holder>) -> Self {
        Self { inner: Arc::clone(&self.inner), holder: holder.cloned() }
    }

    /// Delivers a message and returns the agent's response or refusal, or an error of the grid. For a send,
    /// the response is empty and means that the message was accepted.
    ///
    /// With a deadline, an overload is returned at once. Without a deadline, the message is retried until the
    /// result is final, but not longer than the receiver remembers the message.
    ///
    /// Dropping the future stops the retries. For a client's call, it also tells the region that this caller
    /// has stopped waiting. A delivered attempt can still take effect.
    pub fn call(&self, message: OutgoingMessage) -> BoxFuture<'_, Result<Bytes, CallError>> {
        self.call_and_identify(message, None)
    }

    /// Returns the id that a new message will have in its region. It differs from `message.id` if that is
    /// [shared](MessageId::is_shared).
    pub fn expected_id(&self, message: &OutgoingMessage) -> MessageId {
        match message.id.is_shared() && self.inner.routes.borrow().has(Feature::KeysPerCaller) {
            true => own_id(message.id, &message.agent, message.origin.caller()),
            false => message.id,
        }
    }

    /// Like [`call`](Self::call). Replaces the [expected](Self::expected_id) id in `known_id` by the one that the region reports.
    /// They differ if the idempotency key was first used before the cluster's upgrade.
    pub fn call_and_identify<'a>(
        &'a self,
        message: OutgoingMessage,
        known_id: Option<&'a mut MessageId>,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        async move {
            let inner = &*self.inner;
            let bytes = message.request.len();
            if bytes > MESSAGE_BYTES_MAX {
                return Err(too_large(bytes).into());
            }
            // The receiver remembers the call until then, so repeating it has no second effect.
            let repeats_end = || Instant::now() + Duration::from_millis(self.routes().settings.repeats_ms());
            let deadline = message.deadline.unwrap_or_else(repeats_end);
            if message.purpose.releases_agents() {
                return self.journey(&message, inner.table(), deadline).forward().await;
            }
            // Calls that wait for a named limit can fill the router, and only the messages to that limit let them go on.
            // The same holds for calls that wait for code, and its layers.
            let is_counted = ![LIMIT_TYPE, LAYER_TYPE].contains(&message.agent.agent_type());
            let _shares = self.take_shares(bytes)?;
            let _admitted = if is_counted { Some(inner.admit(&message, deadline).await?) } else { None };
            let until = if message.deadline.is_some() { deadline.min(ready_wait_end()) } else { deadline };
            let table = inner.table_with_type(message.agent.agent_type(), until).await?;
            let info = table.routes.types.get(message.agent.agent_type());
            if let Some(info) = info.filter(|_| message.purpose.has_turn()) {
                check_method(info, &message.method, &message.purpose)?;
            }
            let leaving = Leaving::of(self, &message, known_id.as_deref().copied().unwrap_or(message.id));
            let result = Journey::new(inner, &message, leaving.caller(), table, deadline)
                .of(self.holder.as_ref(), known_id)
                .forward()
                .await;
            leaving.stays();
            result
        }
        .boxed()
    }

    fn take_shares(&self, bytes: usize) -> Result<Option<(Taken, Taken)>, GridError> {
        let ([messages, of_bytes], holder) = (&self.inner.shares, self.holder.as_ref());
        holder.map(|_| Ok((messages.take(holder, 1)?, of_bytes.take(holder, bytes)?))).transpose()
    }

    /// Returns the digest that distinguishes a request from others with the same message id. Equal requests
    /// have the same digest, regardless of their encoding.
    pub fn request_digest(&self, agent_type: &str, method: &str, request: &[u8]) -> RequestDigest {
        let digest = self.inner.table().request_digest(agent_type, method, request);
        digest.unwrap_or_else(|| RequestDigest::of(request))
    }

    /// Creates an id for a message without an idempotency key.
    pub fn new_message_id(&self) -> MessageId {
        MessageId::from_router(self.inner.clock.now_ms(), self.inner.entropy.random_u128())
    }

    /// Returns the current time in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.inner.clock.now_ms()
    }

    /// Returns the newest routes.
    pub fn routes(&self) -> Arc<Routes> {
        Arc::clone(&self.inner.routes.borrow())
    }

    /// Returns a channel with the newest routes.
    pub fn watch_routes(&self) -> watch::Receiver<Arc<Routes>> {
        self.inner.routes.clone()
    }

    /// Returns the description of an agent type. Waits for the first routing table, but not
    /// longer than `until`.
    pub async fn agent_type(&self, name: &str, until: Instant) -> Result<Arc<TypeInfo>, GridError> {
        if let Some(info) = self.inner.routes.borrow().types.get(name) {
            return Ok(Arc::clone(info));
        }
        let table = self.inner.table_with_type(name, until.min(ready_wait_end())).await?;
        table.routes.types.get(name).cloned().ok_or_else(|| unknown_type(name))
    }

    /// Waits for a routing table with which calls can succeed. Returns `false` if there is none by `until`.
    pub async fn ready(&self, until: Instant) -> bool {
        let mut routes = self.inner.routes.clone();
        let ready = async { routes.wait_for(|routes| routes.ready).await.is_ok() };
        tokio::time::timeout_at(until, ready).await.unwrap_or(false)
    }

    /// Returns the region of the agent's slot in the routes. During a shift, another region may serve the slot.
    pub fn region_of(&self, agent: &AgentRef) -> Option<RegionId> {
        self.inner.routes.borrow().region_of(Slot::of(agent)).map(|region| region.id)
    }

    /// Returns the replicas of a region, the presumed leader first. The list is empty if there
    /// is no such region.
    pub fn replicas_of(&self, region: RegionId) -> Vec<(NodeId, RegionClient)> {
        let table = self.inner.table();
        let Some(region) = table.region(region) else {
            return Vec::new();
        };
        let leader = region.leader();
        let in_order = |region: &Region| {
            let others = (0..region.replicas.len()).filter(move |index| Some(*index) != leader);
            leader.into_iter().chain(others).collect::<Vec<_>>()
        };
        (in_order(region).into_iter())
            .filter_map(|index| region.replicas.get(index))
            .map(|replica| (replica.node, replica.client.clone()))
            .collect()
    }

    /// Returns the client of a node that the routes contain.
    pub fn node(&self, node: NodeId) -> Result<RegionClient, GridError> {
        let client = self.routes().address_of(node).and_then(|address| self.inner.clients.node(address).ok());
        client.ok_or_else(|| GridError::new(Reason::NotFound, format!("the cluster has no node id:{node}")))
    }

    pub fn random_u64(&self) -> u64 {
        self.inner.entropy.random_u64()
    }

    pub(crate) fn table(&self) -> Arc<Table> {
        self.inner.table()
    }

    /// Returns the retry loop of a message that needs no admission, and whose caller can't cancel it.
    pub(crate) fn journey<'a>(
        &'a self,
        message: &'a OutgoingMessage,
        table: Arc<Table>,
        deadline: Instant,
    ) -> Journey<'a> {
        Journey::new(&self.inner, message, 0, table, deadline)
    }

    pub(crate) fn leaving(&self) -> &Arc<Semaphore> {
        &self.inner.leaving
    }

    /// Returns the permits for searches of all regions.
    pub(crate) fn searches(&self) -> &Semaphore {
        &self.inner.searches
    }

    /// Returns the number of messages in flight, for metrics and the drain.
    pub fn messages_in_flight(&self) -> usize {
        self.inner.admission.messages_in_flight()
    }
}

impl Inner {
    /// Returns the table of the newest routes.
    pub(crate) fn table(&self) -> Arc<Table> {
        let newest = {
            let newest = self.routes.borrow();
            let table = self.table.read();
            if Arc::ptr_eq(&table.routes, &newest) {
                return Arc::clone(&table);
            }
            Arc::clone(&newest)
        };
        let mut table = self.table.write();
        if !Arc::ptr_eq(&table.routes, &newest) {
            *table = Arc::new(Table::new(newest, &self.clients, Some(&table)));
        }
        Arc::clone(&table)
    }

    /// Waits for a table other than `known`.
    async fn newer_table(&self, known: &Table, until: Instant) -> Option<Arc<Table>> {
        let mut routes = self.routes.clone();
        let is_newer = |routes: &Arc<Routes>| !Arc::ptr_eq(routes, &known.routes);
        let newer = async { routes.wait_for(is_newer).await.is_ok() };
        match tokio::time::timeout_at(until, newer).await {
            Ok(true) => Some(self.table()),
            Ok(false) => {
                // The task that watches the catalog has ended, so there will be no newer table.
                tokio::time::sleep_until(until).await;
                None
            }
            Err(_) => None,
        }
    }

    /// Admits a message. If the router is full, a call of a recorded turn waits, and other messages fail.
    async fn admit(&self, message: &OutgoingMessage, deadline: Instant) -> Result<Admitted<'_>, GridError> {
        let mut pauses = Pauses::default();
        loop {
            match self.admission.admit(message.request.len()) {
                Ok(admitted) => return Ok(admitted),
                Err(error) if message.deadline.is_some() || Instant::now() >= deadline => return Err(error),
                Err(error) => {
                    tokio::time::sleep(pauses.next(&*self.entropy, error.retry_after_ms)).await;
                }
            }
        }
    }

    /// Returns the first table that contains the agent type. A type is reported as unknown only once the
    /// cluster is ready, since nodes register their types when they start.
    async fn table_with_type(&self, agent_type: &str, until: Instant) -> Result<Arc<Table>, GridError> {
        let mut table = self.table();
        loop {
            if table.routes.types.contains_key(agent_type) || is_system_type(agent_type) && table.routes.ready
            {
                return Ok(table);
            }
            if table.routes.ready {
                return Err(unknown_type(agent_type));
            }
            table = self.newer_table(&table, until).await.ok_or_else(not_ready)?;
        }
    }
}

fn ready_wait_end() -> Instant {
    Instant::now() + Duration::from_millis(READY_WAIT_MS_MAX)
}

fn check_method(agent_type: &TypeInfo, method: &str, purpose: &Purpose) -> Result<(), GridError> {
    let info = agent_type.methods.get(afdg_types::http::method_of_route(method).unwrap_or(method));
    if info.is_none() && !is_built_in(method) {
        return Err(unknown_method(agent_type, method));
    }
    if matches!(purpose, Purpose::Read { .. }) && !info.is_some_and(|info| info.read_only) {
        let text = format!(
            "{method} of {} may change the agent, so it can't use older data: leave out the maximum staleness, or declare \
             the method with (afdg.read_only)",
            agent_type.name
        );
        return Err(GridError::new(Reason::RequestMalformed, text).with("field", "max_staleness"));
    }
    Ok(())
}

/// Returns the error for a method that the type does not have.
pub fn unknown_method(agent_type: &TypeInfo, method: &str) -> GridError {
    let shown = method.chars().take(80).collect::<String>().escape_debug().to_string();
    let known = agent_type.methods.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    GridError::new(
        Reason::UnknownMethod,
        format!("{} has no method '{shown}'; it has {known}", agent_type.name),
    )
    .with("resource_type", "method")
    .with("resource_name", format!("{}/{shown}", agent_type.name))
}

/// Returns the error for a type that no node provides.
pub fn unknown_type(agent_type: &str) -> GridError {
    let shown = agent_type.chars().take(255).collect::<String>().escape_debug().to_string();
    GridError::new(
        Reason::UnknownType,
        format!("no region node offers the agent type '{shown}'; is a node with it running and registered?"),
    )
    .with("resource_type", "agent type")
    .with("resource_name", shown)
}

fn not_ready() -> GridError {
    GridError::new(
        Reason::NotReady,
        "the routing table has not been received from the catalog yet; try again shortly",
    )
    .retry_after_ms(NOT_READY_RETRY_AFTER_MS)
}

/// Returns the error for a request above the size limit.
pub fn too_large(bytes: usize) -> GridError {
    GridError::new(
        Reason::MessageTooLarge,
        format!("the request has {bytes} bytes; at most {MESSAGE_BYTES_MAX} are allowed"),
    )
    .with("bytes", bytes)
    .with("bytes_max", MESSAGE_BYTES_MAX)
}
