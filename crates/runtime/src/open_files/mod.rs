//! Divides the open files of a process between its ports.
//!
//! A server that can't open a file for its data stops. So accepted connections get only a part of the limit, and each
//! [`Audience`] has a pool of its own: a flood of one port leaves the others usable. The rest of the limit is the reserve
//! for storage and for connections to other servers.

mod connection;
mod listener;
mod pool;
#[cfg(test)]
mod tests;

use crate::{Audience, BoxIo, Listener, Net, TcpNet, put_gauge, put_gauges};
use afdg_types::Role;
use async_trait::async_trait;
use listener::LimitedListener;
use pool::Pool;
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{
    io,
    sync::{Arc, OnceLock},
};

/// Maximum number of connections of other servers, however high the limit is.
const CONNECTIONS_MAX: u64 = 10_000;
/// The same for clients. 10,000 of them may hold streams, and leave room for ordinary clients.
const CLIENTS_MAX: u64 = 20_000;
/// The same for health checks and metrics.
const PROBES_MAX: u64 = 1_024;
/// The lowest limit that allows [`CONNECTIONS_MAX`] clients.
const LIMIT_WANTED: u64 = CONNECTIONS_MAX / 5 * 8;
/// Soft limits to try if the hard limit itself is refused, as an unlimited one is. The second is that of macOS.
const FALLBACK_LIMITS: [u64; 2] = [1 << 20, 10_240];

/// The limit of open files, and the connections that count against it.
pub struct OpenFiles {
    limit: u64,
    probes: Arc<Pool>,
    servers: Arc<Pool>,
    clients: Arc<Pool>,
}

impl OpenFiles {
    /// Returns the open files that all servers of this process share. The first call raises the soft limit to the hard
    /// limit.
    pub fn of_process() -> &'static Self {
        static OF_PROCESS: OnceLock<OpenFiles> = OnceLock::new();
        OF_PROCESS.get_or_init(|| Self::with_limit(raise_limit()))
    }

    /// Only extensions have clients, and no server connects to an extension. So the pools leave more than half of the
    /// limit to a server with data, and about a quarter to an extension.
    fn with_limit(limit: u64) -> Self {
        let eighths = |eighths: u64, max: u64| (limit / 8 * eighths).clamp(1, max) as usize;
        Self {
            limit,
            probes: Pool::new("health", eighths(1, PROBES_MAX)),
            servers: Pool::new("servers", eighths(2, CONNECTIONS_MAX)),
            clients: Pool::new("clients", eighths(5, CLIENTS_MAX)),
        }
    }

    /// Returns the limit on the connections of clients.
    pub fn clients_max(&self) -> usize {
        self.clients.connections_max()
    }

    /// Logs how many connections a server with this role accepts. Warns if the limit is low.
    pub fn log(&self, role: Role) {
        let pool = if role == Role::Extension { &self.clients } else { &self.servers };
        let (open_files_max, connections_max) = (self.limit, pool.connections_max());
        if self.limit < LIMIT_WANTED {
            tracing::warn!(
                open_files_max,
                connections_max,
                "the limit of open files is low; raise its hard limit to {LIMIT_WANTED} or more (systemd: LimitNOFILE)"
            );
        } else {
            tracing::info!(open_files_max, connections_max, "the limit of open files is sufficient");
        }
    }

    pub(crate) fn put(&self, registry: &mut Registry) {
        const LABEL: &str = "port";
        put_gauge(registry, "afdg_open_files_max", "Limit of open files of the process", self.limit);
        let pools = [&self.probes, &self.servers, &self.clients];
        let open = pools.map(|pool| (pool.name(), pool.connections() as u64));
        put_gauges(registry, "afdg_port_connections", "Accepted connections that are open", LABEL, open);
        let max = pools.map(|pool| (pool.name(), pool.connections_max() as u64));
        put_gauges(registry, "afdg_port_connections_max", "Limit of accepted connections", LABEL, max);
        let dropped = Family::<[(&'static str, &'static str); 1], Counter>::default();
        for pool in pools {
            dropped.get_or_create(&[(LABEL, pool.name())]).inc_by(pool.dropped());
        }
        let help = "Connections that were evicted or refused because the port was full";
        registry.register("afdg_port_dropped_connections", help, dropped);
    }

    fn limit_listener(&self, listener: Box<dyn Listener>, audience: Audience) -> Box<dyn Listener> {
        let pool = match audience {
            Audience::Probes => &self.probes,
            Audience::Servers => &self.servers,
            Audience::Clients => &self.clients,
        };
        Box::new(LimitedListener::new(listener, Arc::clone(pool), audience))
    }
}

/// The operating system's TCP sockets, within the open files of the process.
pub(crate) struct LimitedNet(pub(crate) &'static OpenFiles);

#[async_trait]
impl Net for LimitedNet {
    async fn bind(&self, address: &str, audience: Audience) -> io::Result<Box<dyn Listener>> {
        Ok(self.0.limit_listener(TcpNet.bind(address, audience).await?, audience))
    }

    async fn connect(&self, address: &str, role: Role) -> io::Result<BoxIo> {
        TcpNet.connect(address, role).await
    }

    fn open_files(&self) -> Option<&OpenFiles> {
        Some(self.0)
    }
}

/// Raises the soft limit as far as the system allows, and returns it.
fn raise_limit() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.unwrap_or(u64::MAX);
    for wanted in maximum.into_iter().chain(FALLBACK_LIMITS).filter(|wanted| *wanted > current) {
        if setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }).is_ok() {
            return wanted;
        }
    }
    current
}
