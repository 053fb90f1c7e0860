//! The configuration and the limits of an extension.

use crate::{tokens::TokenFiles, web::HttpOrigin};
use afdg_proto::peer_auth::PeerToken;
use std::time::Duration;

/// The configuration of an extension.
#[derive(Clone, Debug)]
pub struct ExtensionConfig {
    /// Name of this server in the logs of other servers.
    pub name: String,
    /// `host:port` for clients. Port 0 selects a free port.
    pub listen: String,
    /// `host:port` of an additional port that serves only health, without TLS. If `None`, health is available
    /// on `listen` only.
    pub health_listen: Option<String>,
    /// `None` disables the web console.
    pub console: Option<ConsoleConfig>,
    /// `None` disables the HTTP port.
    pub http: Option<HttpConfig>,
    /// `None` disables the Kafka port.
    pub kafka: Option<KafkaConfig>,
    /// Addresses of the catalog's servers, each as `host:port`.
    pub catalog_addresses: Vec<String>,
    pub peer_token: PeerToken,
    /// Tokens by which clients can identify themselves.
    pub tokens: TokenFiles,
    /// Lets everyone do everything while the cluster has no access rules. For ports that only this machine can reach.
    pub is_open_without_rules: bool,
    /// How long the server continues to serve normally after it is told to stop. Load balancers and
    /// Kubernetes services send new connections until they notice that the server is stopping.
    pub drain_delay: Duration,
    /// Memory that the process may use. The pools for requests and responses get half of it. At least
    /// [`crate::MEMORY_BYTES_MIN`].
    pub memory_bytes: u64,
}

/// The configuration of the web console.
#[derive(Clone, Debug)]
pub struct ConsoleConfig {
    /// `host:port` for browsers, with the same TLS as for clients. Port 0 selects a free port.
    pub listen: String,
    /// Host names under which browsers may open the console, besides `localhost` and IP addresses.
    pub hosts: Vec<String>,
}

/// The configuration of the HTTP port, which serves the agents' methods as JSON.
#[derive(Clone, Debug)]
pub struct HttpConfig {
    /// `host:port` for HTTP clients, with the same TLS as for other clients. Port 0 selects a free port.
    pub listen: String,
    /// The origins of the web pages that may use the port.
    pub origins: Vec<HttpOrigin>,
    /// Host names under which the port is served, besides `localhost` and IP addresses. If there are none, a port that
    /// other machines can reach is served under any name.
    pub hosts: Vec<String>,
    /// Opens the routes of HTTP methods for as long as the grid is open to everyone.
    pub is_development: bool,
}

impl HttpConfig {
    /// Returns `true` if the text is a host name without a scheme, a port or a wildcard.
    pub fn is_host_name(text: &str) -> bool {
        !text.is_empty() && !text.contains([':', '/', '*'])
    }
}

/// The configuration of the Kafka port.
#[derive(Clone, Debug)]
pub struct KafkaConfig {
    /// `host:port` for Kafka clients, with the same TLS as for other clients. Port 0 selects a free port.
    pub listen: String,
    /// `host:port` at which clients reach this extension or its load balancer. The default is `listen`.
    pub advertise: Option<String>,
    /// The advertised addresses of all extensions. Partitions and groups are spread over those that answer.
    pub brokers: Vec<String>,
    /// Whether the ports of `brokers` expect TLS.
    pub uses_tls: bool,
    /// Creates a missing topic when a client that may create topics asks for it.
    pub create_topics: bool,
}

/// Default of [`ExtensionConfig::drain_delay`].
pub const DRAIN_DELAY_DEFAULT: Duration = Duration::from_secs(5);

/// Time limit for a new connection to send the HTTP/2 preface, or to begin a request of HTTP/1.
pub(crate) const GREETING_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum age of a connection to the console. Closing it releases the responses that a browser never reads.
pub(crate) const CONSOLE_CONNECTION_AGE_MAX: Duration = Duration::from_secs(120);
/// Idle timeout of an HTTP/1 connection to the HTTP port. Load balancers commonly reuse one for 60 s.
pub(crate) const HTTP_IDLE_TIME_MAX: Duration = Duration::from_secs(75);
/// Maximum size of a body on the HTTP port. JSON is larger than the message that it encodes.
pub(crate) const HTTP_JSON_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Messages up to this size are converted from and to JSON on the threads that serve clients.
pub(crate) const HTTP_INLINE_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of larger messages that are converted at the same time. Each can need many times its size.
pub(crate) const HTTP_CONVERSIONS_MAX: usize = 2;
/// Interval of comments in an idle stream of server-sent events. They keep proxies from closing it.
pub(crate) const HTTP_HEARTBEAT_EVERY: Duration = Duration::from_secs(15);
/// Time limit for receiving a request, unless its deadline is earlier.
pub(crate) const RECEIVE_TIME_MAX: Duration = Duration::from_secs(60);
/// Maximum size of the fields around a request in messages of the built-in services.
pub(crate) const ENVELOPE_BYTES_MAX: usize = 64 * 1024;
/// Default number of calls of one `CallMany` in flight at the same time.
pub(crate) const CALL_MANY_PARALLEL_DEFAULT: u32 = 256;
/// Maximum number of calls of one `CallMany` in flight at the same time.
pub(crate) const CALL_MANY_PARALLEL_MAX: u32 = 1_000;
/// Maximum number of scatters that run at the same time.
pub(crate) const SCATTERS_MAX: usize = 64;
/// Default number of agents that one scatter calls at the same time.
pub(crate) const SCATTER_PARALLEL_DEFAULT: u32 = 256;
/// Maximum number of agents that one scatter calls at the same time.
pub const SCATTER_PARALLEL_MAX: u32 = 4_096;
/// Maximum number of regions that one scatter queries at the same time.
pub(crate) const SCATTER_REGIONS_MAX: usize = 16;
/// Time limit for calls in flight during a drain.
pub(crate) const DRAIN_TIME_MAX: Duration = Duration::from_secs(30);
/// A drain closes all connections once no call has been in flight for this time.
pub(crate) const DRAIN_QUIET_TIME: Duration = Duration::from_secs(1);
/// Default timeout of admin requests.
pub(crate) const ADMIN_TIME_DEFAULT: Duration = Duration::from_secs(10);
