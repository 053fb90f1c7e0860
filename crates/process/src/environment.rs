//! The names of AFDG's environment variables that servers read. A variable overrides the value in the
//! configuration file. An empty variable counts as not set. `traces/otel.rs` has those of OpenTelemetry.

/// Log filter, such as `info,afdg_router=debug`. The lowest level is `debug`.
pub const LOG: &str = "AFDG_LOG";
/// Format of the log: `text` or `json`.
pub const LOG_FORMAT: &str = "AFDG_LOG_FORMAT";
/// `host:port` to listen on.
pub const LISTEN: &str = "AFDG_LISTEN";
/// `host:port` for health checks and metrics.
pub const HEALTH_LISTEN: &str = "AFDG_HEALTH_LISTEN";
/// The bearer token that requests for metrics need.
pub const METRICS_TOKEN: &str = "AFDG_METRICS_TOKEN";
/// `host:port` of an extension's web console.
pub const CONSOLE_LISTEN: &str = "AFDG_CONSOLE_LISTEN";
/// `host:port` of an extension's HTTP port.
pub const HTTP_LISTEN: &str = "AFDG_HTTP_LISTEN";
/// `host:port` of an extension's Kafka port.
pub const KAFKA_LISTEN: &str = "AFDG_KAFKA_LISTEN";
/// `host:port` at which Kafka clients reach an extension.
pub const KAFKA_ADVERTISE: &str = "AFDG_KAFKA_ADVERTISE";
/// Memory that an extension may use, in bytes.
pub const MEMORY_BYTES: &str = "AFDG_MEMORY_BYTES";
/// The server's data folder, which no other server may use.
pub const DATA: &str = "AFDG_DATA";
/// The secret that the servers of a cluster share: 1 to 256 visible ASCII characters.
pub const PEER_TOKEN: &str = "AFDG_PEER_TOKEN";
/// A second secret that is also accepted, for changing the secret of a running cluster.
pub const PEER_TOKEN_ACCEPTED: &str = "AFDG_PEER_TOKEN_ACCEPTED";
/// The folder with a server's TLS certificates.
pub const TLS: &str = "AFDG_TLS";
/// The folder with the certificates that an extension shows to clients.
pub const CLIENT_TLS: &str = "AFDG_CLIENT_TLS";
/// The file with the hashes of clients' tokens.
pub const TOKENS: &str = "AFDG_TOKENS";
/// `true` allows connections from other machines without TLS. If an extension has `tls` too, only its clients
/// connect without TLS.
pub const PLAINTEXT: &str = "AFDG_PLAINTEXT";
/// URL of the collector of traces.
pub const TRACES_ENDPOINT: &str = "AFDG_TRACES_ENDPOINT";
/// A catalog server's id.
pub const CATALOG_ID: &str = "AFDG_CATALOG_ID";
/// The pod's index in its StatefulSet, from 0. Used if [`CATALOG_ID`] is not set: the catalog server's id is
/// the index plus 1.
pub const POD_INDEX: &str = "AFDG_POD_INDEX";
/// The identities that may administer a new cluster, separated by commas.
pub const BOOTSTRAP_ADMINS: &str = "AFDG_BOOTSTRAP_ADMINS";
/// The identities that may observe a new cluster, separated by commas.
pub const BOOTSTRAP_OBSERVERS: &str = "AFDG_BOOTSTRAP_OBSERVERS";
/// Addresses of the catalog servers. In the variable, commas separate them.
pub const CATALOG: &str = "AFDG_CATALOG";
/// A region node's name.
pub const NAME: &str = "AFDG_NAME";
/// `host:port` at which other servers reach this one.
pub const ADVERTISE: &str = "AFDG_ADVERTISE";
/// A region node's zone.
pub const ZONE: &str = "AFDG_ZONE";
/// A file that contains a region node's zone. Used if [`ZONE`] is not set.
pub const ZONE_FILE: &str = "AFDG_ZONE_FILE";
/// `true` lets a region node start on a data folder that the catalog knows to be an old copy.
pub const ACCEPT_OLDER_DATA: &str = "AFDG_ACCEPT_OLDER_DATA";
/// Lets a region node start although a new version of an agent type is incompatible with the grid.
pub const ACCEPT_INCOMPATIBLE_TYPES: &str = "AFDG_ACCEPT_INCOMPATIBLE_TYPES";
/// Longest time for which a region node continues after a signal, while a region would lose its majority without it.
pub const STOP_WAIT_MS: &str = "AFDG_STOP_WAIT_MS";
/// Identifies a region node's code. A node is not ready while one of its handlers fails, unless that is also the case on a
/// node with another revision, or all nodes have the same one.
pub const REVISION: &str = "AFDG_REVISION";
/// URL of the schema registry with which subscriptions decode records. It may contain a user and a password.
pub const SCHEMA_REGISTRY: &str = "AFDG_SCHEMA_REGISTRY";
/// The file with the public keys that may sign the releases of apps. Without it, a region node runs no deployed code.
pub const DEPLOY_KEYS: &str = "AFDG_DEPLOY_KEYS";
/// The folder with a file `APP.NAME` for each secret of an app.
pub const APP_SECRETS: &str = "AFDG_APP_SECRETS";
/// Memory in MiB for the workers of all apps on a region node.
pub const APP_MEMORY_MIB: &str = "AFDG_APP_MEMORY_MIB";
/// Number of worker processes for each file with agents in Python or TypeScript.
pub const WORKERS: &str = "AFDG_WORKERS";
/// Memory of a worker in MiB, above which the worker is replaced.
pub const WORKER_MEMORY_MIB: &str = "AFDG_WORKER_MEMORY_MIB";
/// Time in milliseconds after which a worker that does not respond is killed.
pub const WORKER_HANG_MS: &str = "AFDG_WORKER_HANG_MS";
/// Points at which a region node aborts, for tests: `POINT` or `POINT:AGENT`, separated by commas. Rejected
/// by builds without debug assertions.
pub const FAIL_POINTS: &str = "AFDG_FAIL_POINTS";
/// Lets a catalog server or region node imitate a program of an earlier format version, for tests of upgrades.
pub const TEST_FORMAT_VERSION: &str = "AFDG_TEST_FORMAT_VERSION";
/// Set by `cargo run`, under which an author's program starts a development grid by default.
pub const CARGO_MANIFEST_DIR: &str = "CARGO_MANIFEST_DIR";

/// The variables that a server does not pass on to its workers.
pub const SECRETS: [&str; 5] = [PEER_TOKEN, PEER_TOKEN_ACCEPTED, METRICS_TOKEN, TOKENS, SCHEMA_REGISTRY];

/// The common prefix of all variables.
const PREFIX: &str = "AFDG_";
/// The variables above, those that commands read (`cli/src/environment.rs`), and those that name programs for workers and
/// for the SDKs' tests.
const KNOWN: [&str; 51] = [
    LOG,
    LOG_FORMAT,
    LISTEN,
    HEALTH_LISTEN,
    METRICS_TOKEN,
    CONSOLE_LISTEN,
    HTTP_LISTEN,
    KAFKA_LISTEN,
    KAFKA_ADVERTISE,
    MEMORY_BYTES,
    DATA,
    PEER_TOKEN,
    PEER_TOKEN_ACCEPTED,
    TLS,
    CLIENT_TLS,
    TOKENS,
    PLAINTEXT,
    TRACES_ENDPOINT,
    CATALOG_ID,
    POD_INDEX,
    BOOTSTRAP_ADMINS,
    BOOTSTRAP_OBSERVERS,
    CATALOG,
    NAME,
    ADVERTISE,
    ZONE,
    ZONE_FILE,
    ACCEPT_OLDER_DATA,
    FAIL_POINTS,
    ACCEPT_INCOMPATIBLE_TYPES,
    STOP_WAIT_MS,
    REVISION,
    TEST_FORMAT_VERSION,
    SCHEMA_REGISTRY,
    DEPLOY_KEYS,
    APP_SECRETS,
    APP_MEMORY_MIB,
    WORKERS,
    WORKER_MEMORY_MIB,
    WORKER_HANG_MS,
    "AFDG_BACKUPS",
    "AFDG_BACKUP_KEY_FILE",
    "AFDG_CONTEXT",
    "AFDG_ENDPOINT",
    "AFDG_TOKEN",
    "AFDG_ACTOR",
    "AFDG_IGNORE_HANDLERS",
    "AFDG_UNLESS_DOWN",
    "AFDG_PYTHON",
    "AFDG_NODE",
    "AFDG_PROGRAM",
];

/// A variable with AFDG's prefix that AFDG does not read. Its name is probably misspelt, in which case a
/// setting silently keeps its default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownVariable {
    name: String,
    closest: &'static str,
}

impl std::fmt::Display for UnknownVariable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { name, closest } = self;
        write!(
            f,
            "the environment variable {} is not read by AFDG; the closest that is: {closest}",
            name.escape_debug()
        )
    }
}

/// Returns the unknown variables among `names`.
pub fn unknown(names: impl IntoIterator<Item = String>) -> Vec<UnknownVariable> {
    let ours = names.into_iter().filter(|name| name.starts_with(PREFIX) && !KNOWN.contains(&name.as_str()));
    let found = ours.filter_map(|name| {
        let closest = KNOWN.into_iter().min_by_key(|known| strsim::levenshtein(known, &name))?;
        Some(UnknownVariable { name, closest })
    });
    found.collect()
}

/// Returns the unknown variables of this process.
pub fn unknown_here() -> Vec<UnknownVariable> {
    unknown(std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_variable_is_named_with_the_one_that_was_meant() {
        let set = ["AFDG_LISEN", "AFDG_PEERTOKEN", "AFDG_LISTEN", "HOME"].map(str::to_owned);
        let told: Vec<_> = unknown(set).iter().map(ToString::to_string).collect();
        assert_eq!(told.len(), 2);
        assert!(
            told[0].contains("AFDG_LISEN is not read") && told[0].ends_with(": AFDG_LISTEN"),
            "{}",
            told[0]
        );
        assert!(told[1].ends_with(": AFDG_PEER_TOKEN"), "{}", told[1]);
    }
}
