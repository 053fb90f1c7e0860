//! The lifecycle of an extension: start, serve, drain.

use crate::{
    access::Access,
    admin::{cluster::ClusterAdmin, page_tokens::PageTokens},
    caller::Caller,
    config::{ConsoleConfig, DRAIN_QUIET_TIME, DRAIN_TIME_MAX, ExtensionConfig, HttpConfig, KafkaConfig},
    connections::Connections,
    console::Console,
    groups::measure_lag,
    grpc::{gateway::Gateway, grid::Grid, health::Health},
    kafka::{Brokers, KafkaPort},
    memory::{Account, MEMORY_BYTES_MIN, Pool, PoolName, Sizes},
    metrics::{MeasuredPool, Metrics},
    port::Port,
    streams::Streams,
    tokens::{TokenFileError, Tokens},
    topics::{TopicDirectory, TopicsService},
    web::{Admission, Web},
};
use afdg_catalog_client::{CatalogClient, InvalidAddresses, RoutesReporter};
use afdg_region_client::RegionClients;
use afdg_router::Router;
use afdg_runtime::{
    Audience, ClusterClock, Http2Limits, Listener, OnEnd, OpenFiles, Tasks, World, close_silent, probe_routes,
};
use afdg_types::Role;
use futures::future::BoxFuture;
use std::{fmt, io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Interval at which the drain checks for calls in flight.
const DRAIN_LOOK_EVERY: Duration = Duration::from_millis(20);

/// Starts an extension with [`ExtensionServer::start`].
pub struct ExtensionServer;

/// A running extension. Its tasks continue if this value is dropped.
pub struct Running {
    local_address: SocketAddr,
    health_address: Option<SocketAddr>,
    console_address: Option<SocketAddr>,
    http_address: Option<SocketAddr>,
    kafka_address: Option<SocketAddr>,
    router: Router,
    health: Health,
    connections: Connections,
    is_open_without_rules: bool,
    drain_delay: Duration,
    sizes: Sizes,
    /// Tasks that serve clients. Drained first.
    serving: Tasks,
    /// Tasks that calls in flight depend on: connections to nodes and updates of the routes.
    tasks: Tasks,
}

struct Listeners {
    clients: Box<dyn Listener>,
    health: Option<Box<dyn Listener>>,
    console: Option<(Box<dyn Listener>, ConsoleConfig)>,
    http: Option<(Box<dyn Listener>, HttpConfig)>,
    kafka: Option<(Box<dyn Listener>, KafkaConfig)>,
}

/// Why an extension could not start.
#[derive(Debug)]
pub enum StartError {
    Catalog(InvalidAddresses),
    Tokens(TokenFileError),
    Listen { address: String, error: io::Error },
    TooLittleMemory { memory_bytes: u64 },
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Catalog(error) => error.fmt(f),
            Self::Tokens(error) => error.fmt(f),
            Self::Listen { address, error } => {
                write!(f, "can't listen on '{}': {error}", address.escape_debug())
            }
            Self::TooLittleMemory { memory_bytes } => {
                write!(f, "'memory_bytes' is {memory_bytes}, but must be at least {MEMORY_BYTES_MIN}")
            }
        }
    }
}

impl std::error::Error for StartError {}

impl ExtensionServer {
    /// Starts to listen and to serve. Does not wait for the catalog: calls that arrive before the first
    /// routing table wait for it within their deadlines.
    pub fn start(config: ExtensionConfig, world: World) -> BoxFuture<'static, Result<Running, StartError>> {
        // Boxed, so that programs which start a server don't compile its code again.
        Box::pin(async move {
            let sizes = Sizes::of(&config)
                .ok_or(StartError::TooLittleMemory { memory_bytes: config.memory_bytes })?;
            let tasks = Tasks::new();
            let tokens = Tokens::open(config.tokens.clone(), &world.reloads).map_err(StartError::Tokens)?;
            let tokens = (tokens, PageTokens::new(&config.peer_token));
            let token = config.peer_token.clone();
            let catalog =
                CatalogClient::new(Arc::clone(&world.net), config.catalog_addresses.clone(), token.clone())
                    .map_err(StartError::Catalog)?;
            let (listener, local_address) = bind(&world, &config.listen, Audience::Clients).await?;
            let health_listener = match &config.health_listen {
                Some(address) => Some(bind(&world, address, Audience::Probes).await?),
                None => None,
            };
            let (console, console_address) =
                bind_optional(&world, config.console, |console| &console.listen).await?;
            let (http, http_address) = bind_optional(&world, config.http, |http| &http.listen).await?;
            let (kafka, kafka_address) = bind_optional(&world, config.kafka, |kafka| &kafka.listen).await?;
            catalog.report_reloads(&tasks, Role::Extension, &config.name, &world.reloads);
            let clock = ClusterClock::new(Arc::clone(&world.clock));
            let world = World { clock: clock.clone(), ..world };
            let routes = catalog.watch_routes(&tasks, &config.name, &clock);
            let (instance, extension_port) = (world.entropy.random_u64(), Some(local_address.port()));
            let reporter = RoutesReporter { instance, name: config.name.clone(), extension_port };
            catalog.report_routes(&tasks, reporter, routes.clone());
            let clients = RegionClients::new(Arc::clone(&world.net), token, tasks.clone());
            let router = Router::with_limit(routes, clients, &world, sizes.in_flight());
            let running = Running {
                local_address,
                health_address: health_listener.as_ref().map(|(_, address)| *address),
                console_address,
                http_address,
                kafka_address,
                health: Health::new(&router, config.is_open_without_rules),
                router,
                connections: Connections::new(),
                is_open_without_rules: config.is_open_without_rules,
                drain_delay: config.drain_delay,
                sizes,
                serving: Tasks::new(),
                tasks,
            };
            let health = health_listener.map(|(listener, _)| listener);
            running.serve(
                Listeners { clients: listener, health, console, http, kafka },
                catalog,
                clock,
                tokens,
                world,
            );
            let [console, http, kafka] =
                [console_address, http_address, kafka_address].map(|at| at.map(tracing::field::display));
            tracing::info!(name = config.name, address = %local_address, console, http, kafka, "the extension serves");
            Ok(running)
        })
    }
}

async fn bind(
    world: &World,
    address: &str,
    audience: Audience,
) -> Result<(Box<dyn Listener>, SocketAddr), StartError> {
    let failed = |error| StartError::Listen { address: address.to_owned(), error };
    let listener = world.net.bind(address, audience).await.map_err(failed)?;
    let local = listener.local_address().map_err(failed)?;
    Ok((listener, local))
}

/// A port's listener with its configuration, and its address. Both are `None` if the port is disabled.
type OptionalPort<C> = (Option<(Box<dyn Listener>, C)>, Option<SocketAddr>);

async fn bind_optional<C>(
    world: &World,
    config: Option<C>,
    listen: fn(&C) -> &String,
) -> Result<OptionalPort<C>, StartError> {
    let Some(config) = config else { return Ok((None, None)) };
    let (listener, address) = bind(world, listen(&config), Audience::Clients).await?;
    Ok((Some((listener, config)), Some(address)))
}

impl Running {
    /// Returns the address at which clients are served.
    pub fn local_address(&self) -> SocketAddr {
        self.local_address
    }

    /// Returns the address of the separate health port, if one is configured.
    pub fn health_address(&self) -> Option<SocketAddr> {
        self.health_address
    }

    /// Returns the address of the web console, if it is enabled.
    pub fn console_address(&self) -> Option<SocketAddr> {
        self.console_address
    }

    /// Returns the address of the HTTP port, if it is enabled.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http_address
    }

    /// Returns the address of the Kafka port, if it is enabled.
    pub fn kafka_address(&self) -> Option<SocketAddr> {
        self.kafka_address
    }

    /// Waits until calls can succeed. Returns `false` if that is not the case by `until`.
    pub async fn ready(&self, until: Instant) -> bool {
        self.router.ready(until).await
    }

    /// Waits until the server can't continue, and returns the reason.
    pub async fn failed(&self) -> String {
        tokio::select! {
            why = self.serving.failed() => why,
            why = self.tasks.failed() => why,
        }
    }

    /// Stops the server without interrupting clients.
    ///
    /// First the server reports that it is stopping, but continues to serve for
    /// [`ExtensionConfig::drain_delay`]. Then it accepts no new calls and waits up to 30 s for those in
    /// flight. Returns `true` if all of them were finished.
    pub fn drain(self) -> BoxFuture<'static, bool> {
        Box::pin(async move {
            self.health.stopping();
            tokio::time::sleep(self.drain_delay).await;
            let end = Instant::now() + DRAIN_TIME_MAX;
            let accepting_ended = self.serving.drain(DRAIN_TIME_MAX);
            // Streams that only watch something (health, reflection) would keep their connections open forever.
            // So the drain also ends once no call has been in flight for a while.
            let finished = tokio::select! {
                (_, ()) = async { tokio::join!(accepting_ended, self.connections.ended()) } => true,
                () = self.quiet() => true,
                () = tokio::time::sleep_until(end) => self.router.messages_in_flight() == 0,
            };
            self.connections.cut();
            let cut = tokio::time::timeout(DRAIN_QUIET_TIME, self.connections.ended()).await;
            let ended = self.tasks.drain(DRAIN_QUIET_TIME).await;
            finished && cut.is_ok() && ended
        })
    }

    /// Waits until no call has been in flight for [`DRAIN_QUIET_TIME`].
    async fn quiet(&self) {
        let mut last_busy = Instant::now();
        while last_busy.elapsed() < DRAIN_QUIET_TIME {
            tokio::time::sleep(DRAIN_LOOK_EVERY).await;
            if self.router.messages_in_flight() > 0 {
                last_busy = Instant::now();
            }
        }
    }

    fn serve(
        &self,
        listeners: Listeners,
        catalog: CatalogClient,
        clock: Arc<ClusterClock>,
        tokens: (Tokens, PageTokens),
        world: World,
    ) {
        let metrics = Metrics::new();
        let connections_max = world.net.open_files().map_or(usize::MAX, OpenFiles::clients_max);
        let access = Arc::new(Access::new(
            self.router.clone(),
            self.is_open_without_rules,
            tokens.0,
            tokens.1,
            metrics.clone(),
            connections_max,
        ));
        let directory = TopicDirectory::new(catalog.clone(), self.router.clone(), Arc::clone(&access));
        let streams =
            Streams::new(self.router.clone(), self.serving.clone(), metrics.clone(), &self.sizes.streams());
        let mut pools = vec![self.measured(PoolName::Streams, streams.clone(), Streams::used_bytes)];
        let caller = Caller::new(self.router.clone(), access, world.tracer.clone(), streams);
        if let Some(((listener, config), address)) = listeners.kafka.zip(self.kafka_address) {
            let (brokers, threads) = (Brokers::new(&config, address), Arc::clone(&world.threads));
            brokers.spawn_probes(&self.serving);
            let (creates_topics, sizes) = (config.create_topics, self.sizes.kafka());
            let port = Arc::new(KafkaPort::new(
                brokers,
                creates_topics,
                &caller,
                directory.clone(),
                threads,
                &sizes,
            ));
            pools.push(self.measured(PoolName::Kafka, Arc::clone(&port), |port| port.used_bytes()));
            let task = self.connections.clone().serve_kafka(listener, port, self.serving.draining());
            self.serving.spawn_until_done("accept Kafka clients", OnEnd::StopServer, task);
        }
        let topics =
            TopicsService::new(directory.clone(), Arc::clone(&world.threads), self.serving.draining());
        let grid = Grid::new(caller.clone(), self.serving.clone());
        let cluster = ClusterAdmin { catalog, router: self.router.clone(), clock, caller: caller.clone() };
        // Each connection replaces this account.
        let account = Account::new(Pool::new(PoolName::Grpc, 0));
        let gateway = Gateway::new(caller, grid, cluster, topics, self.health.service(), account);
        if let Some((listener, config)) = listeners.console {
            let console = Console::new(config.hosts, Arc::clone(&world.threads));
            let port = Port::for_console(gateway.clone(), console);
            pools.push(self.accept("accept browsers", listener, port, PoolName::Console));
        }
        if let Some(((listener, config), address)) = listeners.http.zip(self.http_address) {
            let web =
                Web::new(config, address, self.router.clone(), Arc::clone(&world.threads), metrics.clone());
            let port = Port::for_http(gateway.clone(), web, Admission::of_port(&*world.net));
            pools.push(self.accept("accept HTTP clients", listener, port, PoolName::Http));
        }
        pools.push(self.accept("accept", listeners.clients, Port::for_clients(gateway), PoolName::Grpc));
        if let Some(listener) = listeners.health {
            let (connections, token) = (self.connections.clone(), world.metrics_token.clone());
            let measure = metrics.measure(self.router.clone(), world, pools, move || connections.count());
            let measure = measure_lag(measure, directory.groups(), &self.serving);
            // Prometheus uses HTTP/1.1.
            let mut server = Http2Limits::PEERS.server().accept_http1(true);
            let router = server.add_routes(probe_routes(self.health.server(), measure, token));
            let serving = afdg_runtime::serve(router, close_silent(listener), self.serving.draining());
            let tasks = self.serving.clone();
            self.serving.spawn_until_done("serve health", OnEnd::StopServer, async move {
                if let Err(why) = serving.await {
                    tasks.fail(format!("health checks can't be served: {why}"));
                }
            });
        }
    }

    /// Serves a port that speaks HTTP, with a pool of its own.
    fn accept(
        &self,
        task: &'static str,
        listener: Box<dyn Listener>,
        port: Port,
        name: PoolName,
    ) -> MeasuredPool {
        let pool = Pool::new(name, self.sizes.pool(name));
        self.tasks.spawn(
            "evict slow connections",
            OnEnd::StopServer,
            Arc::clone(&pool).evict_slow_connections(),
        );
        let serving =
            self.connections.clone().serve(listener, port, Arc::clone(&pool), self.serving.draining());
        self.serving.spawn_until_done(task, OnEnd::StopServer, serving);
        self.measured(name, pool, |pool| pool.budget().used())
    }

    fn measured<T: Send + Sync + 'static>(
        &self,
        name: PoolName,
        owner: T,
        used: fn(&T) -> usize,
    ) -> MeasuredPool {
        MeasuredPool { name, bytes_max: self.sizes.pool(name), used_bytes: Box::new(move || used(&owner)) }
    }
}
