//! The environment of AFDG's servers, behind traits that a test or a simulator can implement: wall clock
//! ([`Clock`], and [`ClusterClock`] on top of it), randomness ([`Entropy`]), sockets ([`Net`]), files
//! ([`Disk`]) and threads for blocking work ([`Blocking`]). Timers are tokio's, which a simulator controls
//! directly.
//!
//! This crate also manages the background tasks of a server ([`Tasks`]).

mod blocking;
mod clock;
mod cluster_clock;
mod disk;
mod entropy;
mod episodes;
mod folders;
mod from_files;
mod gather;
pub mod handler_log;
mod http2;
mod log_limiter;
mod memory;
mod metrics_token;
mod net;
mod open_files;
mod order;
mod private;
mod probes;
pub mod process;
mod refusals;
mod reloads;
mod sealed;
mod serve;
mod serving;
mod sets;
mod tasks;
mod text;
mod thread_pool;
mod timing;
mod tracer;

pub use blocking::{Blocking, TokioBlocking, blocking};
pub use clock::{Clock, SystemClock};
pub use cluster_clock::{Apart, CLOCK_OFF_MS_MAX, ClusterClock};
pub use disk::{AppendFile, Disk, DiskUse, FilledEnd, FolderLock, RealDisk};
pub use entropy::{Entropy, SystemEntropy};
pub use episodes::{Episode, Episodes};
pub use from_files::{FromFiles, Loaded, RELOAD_EVERY};
pub use gather::gather;
pub use http2::Http2Limits;
pub use log_limiter::LogLimiter;
pub use memory::resident_bytes;
pub use metrics_token::MetricsToken;
pub use net::{Audience, BoxIo, Incoming, Io, Listener, Net, TcpNet, channel_to};
pub use open_files::OpenFiles;
pub use order::in_order;
pub use private::{create_only_private_files, make_private, temporary_folder};
pub use probes::{Measure, close_silent, durations, probe_routes, put_gauge, put_gauges, put_security};
pub use refusals::Refusals;
pub use reloads::{Reload, Reloads};
pub use sealed::{SealError, seal, unseal};
pub use serve::{cut_when, serve, serve_until_cut};
pub use serving::{LentThread, ServingThreads};
pub use sets::{next_of, poll_next_of};
pub use tasks::{OnEnd, Tasks};
pub use text::{TEXT_BYTES_MAX, read_text};
pub use timing::Timing;
pub use tracer::{Hop, Span, Tracer};

use std::sync::Arc;

/// The environment of one server. Cheap to clone.
#[derive(Clone)]
pub struct World {
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub net: Arc<dyn Net>,
    pub disk: Arc<dyn Disk>,
    pub threads: Arc<dyn Blocking>,
    /// Shared by all servers of the process.
    pub serving: Arc<ServingThreads>,
    pub tracer: Tracer,
    pub refusals: Refusals,
    pub reloads: Reloads,
    /// `None` lets everyone read the metrics.
    pub metrics_token: Option<MetricsToken>,
    /// The URL of the schema registry for subscriptions, which may contain a password.
    pub schema_registry: Option<String>,
    /// Returns the resident memory of the process, or 0 if it is unknown.
    pub memory_bytes: fn() -> u64,
}

impl World {
    /// Returns the machine's own clock, randomness, sockets, disk and threads. Raises the limit of [`OpenFiles`].
    pub fn real() -> Self {
        Self {
            clock: Arc::new(SystemClock),
            entropy: Arc::new(SystemEntropy),
            net: Arc::new(open_files::LimitedNet(OpenFiles::of_process())),
            disk: Arc::new(RealDisk),
            threads: Arc::new(thread_pool::ThreadPool::of_process()),
            serving: Arc::new(ServingThreads::here()),
            tracer: Tracer::default(),
            refusals: Refusals::default(),
            reloads: Reloads::default(),
            metrics_token: None,
            schema_registry: None,
            memory_bytes: || resident_bytes("self"),
        }
    }
}
