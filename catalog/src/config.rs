//! The configuration of a catalog server.

use afdg_catalog_machine::limits::{REGIONS_MAX, REPLICAS_MAX};
use afdg_proto::peer_auth::PeerToken;
use afdg_replication::{Substitutes, Timing};
use afdg_types::{
    access::{ANONYMOUS, AccessRule, Permission, is_identity},
    check_advertised,
};
use std::{collections::BTreeMap, path::PathBuf};

/// Longest lease. The catalog must detect a lost node within minutes.
const LEASE_MS_MAX: u64 = 600_000;
/// Shortest lease. With a shorter one, ordinary pauses of a node's process would end its lease.
const LEASE_MS_MIN: u64 = 100;

/// Configuration of one catalog server.
#[derive(Clone, Debug)]
pub struct CatalogConfig {
    /// This server's key in `servers`.
    pub id: u64,
    /// Data folder. Used by this server only.
    pub folder: PathBuf,
    /// `host:port` to listen on; port 0 picks one.
    pub listen: String,
    /// Addresses (`host:port`) of the 1, 3 or 5 servers that form the catalog at its first start, by id. Later, they are
    /// needed only to find the other servers: the current addresses are part of the catalog's state.
    pub servers: BTreeMap<u64, String>,
    /// `host:port` at which the other servers reach this one. `None` means its entry in `servers`. A server without an
    /// entry joins the catalog, and needs this address.
    pub advertise: Option<String>,
    pub peer_token: PeerToken,
    pub bootstrap: Bootstrap,
    pub access: AccessConfig,
    /// If set, a catalog without data replaces a lost one, and does not form a new cluster.
    pub rebuild: Option<RebuildConfig>,
    /// A node that sends no heartbeat for this long is suspect.
    pub lease_ms: u64,
    /// A node that sends no heartbeat for this long is dead.
    pub dead_after_ms: u64,
    pub timing: Timing,
    /// Before a server forms a new catalog alone, it waits for this long. If it has lost the disk of an existing catalog, the
    /// other servers contact it in this time. Has no effect with several `servers`.
    pub form_after_ms: u64,
    /// Timeout of a drain.
    pub drain_ms_max: u64,
    pub substitutes: Substitutes,
}

/// The size of a new cluster. Has no effect once the cluster's regions are placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bootstrap {
    /// A number of regions that only administrators change. With 0, the catalog keeps one region per region node.
    pub regions: u16,
    /// Replicas per region: 1, 3 or 5.
    pub replicas: u8,
    /// Regions are placed once this many nodes are live.
    pub nodes: u32,
}

/// The access rules that the catalog adds itself. The default adds none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessConfig {
    /// The administrators of a new cluster. With `None`, it starts without rules. With an empty list, this server does not
    /// create a cluster, because nobody could use it.
    pub admins: Option<Vec<String>>,
    /// The identities that may observe a new cluster. Needs `admins`.
    pub observers: Vec<String>,
    /// An identity that becomes an administrator of an existing cluster.
    pub add_admin: Option<String>,
}

impl AccessConfig {
    fn check(&self) -> Result<(), ConfigError> {
        self.admins.iter().flatten().try_for_each(|who| check_identity("bootstrap.admins", who))?;
        self.observers.iter().try_for_each(|who| check_identity("bootstrap.observers", who))?;
        if self.admins.is_none() && !self.observers.is_empty() {
            let problem = "needs 'bootstrap.admins'".to_owned();
            return Err(ConfigError { field: "bootstrap.observers", problem });
        }
        self.add_admin.iter().try_for_each(|who| check_identity("add_admin", who))
    }
}

/// Refuses a text that no caller would fit, such as a name without its prefix.
fn check_identity(field: &'static str, who: &str) -> Result<(), ConfigError> {
    let rule = AccessRule { who: who.to_owned(), allows: Permission::Administer };
    if (rule.opens_grid() || is_identity(who)) && rule.check().is_ok() {
        return Ok(());
    }
    let problem = format!("needs an identity such as cert:admin, token:ops or {ANONYMOUS}; got {who:?}");
    Err(ConfigError { field, problem })
}

/// The sources and the access rules of a catalog that replaces a lost one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuildConfig {
    /// Addresses (`host:port`) of some region nodes. Their copies of the catalog name the others.
    pub nodes: Vec<String>,
    /// Names of the region nodes whose copies are not waited for.
    pub lost_nodes: Vec<String>,
    /// The identity that may administer the cluster afterwards, such as `cert:admin`.
    pub admin: String,
    /// Keeps the access rules of the newest copy. Otherwise, only `admin` has access.
    pub keep_rules: bool,
}

impl RebuildConfig {
    fn check(&self) -> Result<(), ConfigError> {
        let wrong = |field, problem: String| Err(ConfigError { field, problem });
        if self.nodes.is_empty() {
            return wrong("rebuild.nodes", "needs the address of at least one region node".to_owned());
        }
        if let Some(error) = self.nodes.iter().find_map(|address| check_advertised(address).err()) {
            return wrong("rebuild.nodes", format!("has a wrong address: {error}"));
        }
        check_identity("rebuild.admin", &self.admin)
    }
}

impl CatalogConfig {
    pub const LEASE_MS_DEFAULT: u64 = 2_000;
    pub const DEAD_AFTER_MS_DEFAULT: u64 = 60_000;
    pub const DRAIN_MS_MAX_DEFAULT: u64 = 10_000;
    pub const FORM_AFTER_MS_DEFAULT: u64 = 3_000;

    /// Returns the address at which the other servers reach this one.
    pub fn own_address(&self) -> &str {
        let listed = self.servers.get(&self.id);
        self.advertise.as_ref().or(listed).map_or("", String::as_str)
    }

    /// Checks all values. The error names the first invalid one.
    pub fn check(&self) -> Result<(), ConfigError> {
        let wrong = |field, problem: String| Err(ConfigError { field, problem });
        if !matches!(self.servers.len(), 1 | 3 | 5) {
            return wrong("peers", format!("must be 1, 3 or 5 servers; got {}", self.servers.len()));
        }
        for (id, address) in &self.servers {
            if let Err(error) = check_advertised(address) {
                return wrong("peers", format!("has a wrong address for server {id}: {error}"));
            }
        }
        if let Some(Err(error)) = self.advertise.as_deref().map(check_advertised) {
            return wrong("advertise", format!("is wrong: {error}"));
        }
        if self.advertise.is_none() && !self.servers.contains_key(&self.id) {
            let ids: Vec<String> = self.servers.keys().map(u64::to_string).collect();
            let problem = format!(
                "is {}, which is none of the peers {}. A further server also needs 'advertise', its own address",
                self.id,
                ids.join(", ")
            );
            return wrong("id", problem);
        }
        let Bootstrap { regions, replicas, nodes } = self.bootstrap;
        if regions > REGIONS_MAX {
            let problem = format!("must be 1 to {REGIONS_MAX}, or 0 for one per node; got {regions}");
            return wrong("bootstrap.regions", problem);
        }
        if replicas > REPLICAS_MAX || replicas.is_multiple_of(2) {
            return wrong("bootstrap.replicas", format!("must be 1, 3 or {REPLICAS_MAX}; got {replicas}"));
        }
        // Regions are placed only once: a region that starts with fewer replicas would never get more.
        if nodes < u32::from(replicas) {
            let problem = format!("must be at least bootstrap.replicas, {replicas}; got {nodes}");
            return wrong("bootstrap.nodes", problem);
        }
        if !(LEASE_MS_MIN..=LEASE_MS_MAX).contains(&self.lease_ms) {
            let problem = format!("must be {LEASE_MS_MIN} to {LEASE_MS_MAX}; got {}", self.lease_ms);
            return wrong("lease_ms", problem);
        }
        if self.dead_after_ms < self.lease_ms {
            let problem = format!("is {}, less than lease_ms, {}", self.dead_after_ms, self.lease_ms);
            return wrong("dead_after_ms", problem);
        }
        self.access.check()?;
        self.rebuild.as_ref().map_or(Ok(()), RebuildConfig::check)
    }
}

/// An invalid configuration value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the catalog's configuration is wrong: {field} {problem}")]
pub struct ConfigError {
    pub field: &'static str,
    pub problem: String,
}
