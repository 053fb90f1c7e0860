//! Settings of a catalog server.

use crate::{AccessConfig, Bootstrap, CatalogConfig, RebuildConfig};
use afdg_process::{
    ProcessFile, ProcessSettings, Protection, ProtectionFile, Settings, SettingsError, TimingFile,
    environment, peer_token,
};
use afdg_replication::{Substitutes, Timing};
use afdg_types::Role;
use serde::Deserialize;
use std::{collections::BTreeMap, path::PathBuf};

/// Content of the settings file.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct File {
    /// Number of this server, from 1. If `AFDG_CATALOG_ID` is not set and `AFDG_POD_INDEX` is, the number is that
    /// index plus 1.
    id: Option<u64>,
    listen: Option<String>,
    health_listen: Option<String>,
    metrics_token: Option<String>,
    data: Option<PathBuf>,
    /// Table of the servers that create the catalog, such as `1 = "host:port"`.
    peers: Option<BTreeMap<String, String>>,
    /// `host:port` at which other servers reach this one. By default, its entry in `peers`. Required for a server
    /// that is added later.
    advertise: Option<String>,
    peer_token: Option<String>,
    peer_token_accepted: Option<String>,
    tls: Option<PathBuf>,
    plaintext: Option<bool>,
    /// Time without a heartbeat until a region node is `suspect`.
    lease_ms: Option<u64>,
    /// Time without a heartbeat until a region node is `dead`.
    dead_after_ms: Option<u64>,
    /// Time limit for ending tasks at shutdown.
    drain_ms_max: Option<u64>,
    /// An identity that gets the permission `admin` for as long as this is set. It
    /// [replaces a lost administrator](../operate/access.md#a-lost-administrator).
    add_admin: Option<String>,
    bootstrap: BootstrapFile,
    rebuild: Option<RebuildFile>,
    timing: TimingFile,
    log: Option<String>,
    log_format: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct BootstrapFile {
    /// A fixed number of regions. By default, and with 0, the cluster has one per region node, also when nodes
    /// come and go. Only read when the cluster is created.
    regions: Option<u16>,
    /// Number of replicas per region. Only read when the cluster is created.
    replicas: Option<u8>,
    /// Region nodes to wait for before regions are placed. At least `bootstrap.replicas`.
    nodes: Option<u32>,
    /// The identities that may administer a new cluster. By default `cert:admin` with TLS, and no rule on plain loopback.
    /// Required otherwise. `*` opens the grid to everyone.
    admins: Option<Vec<String>>,
    /// The identities that may observe a new cluster.
    observers: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RebuildFile {
    /// Addresses of some region nodes. If set, the servers rebuild a lost catalog from the nodes' copies instead of
    /// creating a cluster.
    nodes: Option<Vec<String>>,
    /// Names of the region nodes whose copies a rebuild does not wait for.
    lost_nodes: Option<Vec<String>>,
    /// The identity that may administer the cluster after a rebuild, such as `cert:admin`. Required for a rebuild.
    admin: Option<String>,
    /// `true` keeps the access rules of the newest copy. Otherwise, only `rebuild.admin` has access.
    keep_rules: Option<bool>,
}

const BOOTSTRAP_DEFAULT: Bootstrap = Bootstrap { regions: 0, replicas: 3, nodes: 3 };

/// Combines the file with the environment and the defaults, and validates the result.
pub fn resolve(
    file: File,
    settings: &mut Settings<'_>,
) -> Result<(CatalogConfig, ProcessSettings), SettingsError> {
    let listen =
        settings.value("listen", file.listen, Some(environment::LISTEN), Some("0.0.0.0:7100".to_owned()))?;
    let protection = ProtectionFile { tls: file.tls, client_tls: None, plaintext: file.plaintext };
    let process = ProcessFile {
        log: file.log,
        log_format: file.log_format,
        health_listen: file.health_listen,
        metrics_token: file.metrics_token,
        protection,
        ..ProcessFile::default()
    };
    let process = ProcessSettings::resolve(process, Role::Catalog, &listen, settings)?;
    let id = id(file.id, settings)?;
    let folder = settings.value("data", file.data, Some(environment::DATA), None)?;
    let servers = servers(file.peers, settings)?;
    let advertise = settings.optional("advertise", file.advertise, Some(environment::ADVERTISE), None)?;
    let peer_token = peer_token(file.peer_token, file.peer_token_accepted, settings)?;
    let replicas = settings.value(
        "bootstrap.replicas",
        file.bootstrap.replicas,
        None,
        Some(BOOTSTRAP_DEFAULT.replicas),
    )?;
    let bootstrap = Bootstrap {
        regions: regions(file.bootstrap.regions, settings)?,
        replicas,
        nodes: settings.value(
            "bootstrap.nodes",
            file.bootstrap.nodes,
            None,
            Some(BOOTSTRAP_DEFAULT.nodes.max(replicas.into())),
        )?,
    };
    let admins = admins_default(&process.protection, &listen);
    let observers = settings.optional(
        "bootstrap.observers",
        file.bootstrap.observers,
        Some(environment::BOOTSTRAP_OBSERVERS),
        None,
    )?;
    let access = AccessConfig {
        admins: settings.optional(
            "bootstrap.admins",
            file.bootstrap.admins,
            Some(environment::BOOTSTRAP_ADMINS),
            admins,
        )?,
        observers: observers.unwrap_or_default(),
        add_admin: settings.optional("add_admin", file.add_admin, None, None)?,
    };
    let mut number = |name, in_file, default| settings.value(name, in_file, None, Some(default));
    let lease_ms = number("lease_ms", file.lease_ms, CatalogConfig::LEASE_MS_DEFAULT)?;
    let dead_after_ms = number("dead_after_ms", file.dead_after_ms, CatalogConfig::DEAD_AFTER_MS_DEFAULT)?;
    let drain_ms_max = number("drain_ms_max", file.drain_ms_max, CatalogConfig::DRAIN_MS_MAX_DEFAULT)?;
    let timing: Timing = file.timing.resolve(settings)?;
    let config = CatalogConfig {
        id,
        folder,
        listen,
        servers,
        advertise,
        peer_token,
        bootstrap,
        access,
        rebuild: rebuild(file.rebuild, settings)?,
        lease_ms,
        dead_after_ms,
        timing,
        form_after_ms: CatalogConfig::FORM_AFTER_MS_DEFAULT,
        drain_ms_max,
        substitutes: Substitutes {
            format_version: afdg_process::format_version(settings)?,
            ..Substitutes::default()
        },
    };
    settings.check_address("listen", &config.listen)?;
    settings.check_folder("data", &config.folder)?;
    if let Err(error) = config.check() {
        return settings.invalid(error.field, error.problem);
    }
    Ok((config, process))
}

fn admins_default(protection: &Protection, listen: &str) -> Option<Vec<String>> {
    match protection {
        // The client certificate of `afdg tls init`.
        Protection::Tls(_) => Some(vec!["cert:admin".to_owned()]),
        _ if protection.is_plain_loopback(listen) => None,
        _ => Some(Vec::new()),
    }
}

/// Resolves the server's id. The pods of a StatefulSet share one file, so each gets its id from its index.
fn id(in_file: Option<u64>, settings: &mut Settings<'_>) -> Result<u64, SettingsError> {
    let pod = settings.variable(environment::POD_INDEX);
    if let (None, Some(pod)) = (settings.variable(environment::CATALOG_ID), pod) {
        let Some(id) = pod.parse::<u64>().ok().and_then(|index| index.checked_add(1)) else {
            let pod = pod.escape_debug();
            return Err(SettingsError(format!("{}='{pod}' is not a number", environment::POD_INDEX)));
        };
        settings.note("id", id.to_string(), format!("environment {} + 1", environment::POD_INDEX));
        return Ok(id);
    }
    settings.value("id", in_file, Some(environment::CATALOG_ID), None)
}

fn regions(in_file: Option<u16>, settings: &mut Settings<'_>) -> Result<u16, SettingsError> {
    if in_file.is_none() {
        settings.note("bootstrap.regions", "(one per node)".to_owned(), "default".to_owned());
        return Ok(BOOTSTRAP_DEFAULT.regions);
    }
    settings.value("bootstrap.regions", in_file, None, None)
}

fn rebuild(
    in_file: Option<RebuildFile>,
    settings: &mut Settings<'_>,
) -> Result<Option<RebuildConfig>, SettingsError> {
    let Some(file) = in_file else { return Ok(None) };
    Ok(Some(RebuildConfig {
        nodes: settings.value("rebuild.nodes", file.nodes, None, None)?,
        lost_nodes: settings.value("rebuild.lost_nodes", file.lost_nodes, None, Some(Vec::new()))?,
        admin: settings.value("rebuild.admin", file.admin, None, None)?,
        keep_rules: settings.value("rebuild.keep_rules", file.keep_rules, None, Some(false))?,
    }))
}

fn servers(
    in_file: Option<BTreeMap<String, String>>,
    settings: &mut Settings<'_>,
) -> Result<BTreeMap<u64, String>, SettingsError> {
    let mut servers = BTreeMap::new();
    for (id, address) in in_file.iter().flatten() {
        match id.parse::<u64>() {
            Ok(number) => servers.insert(number, address.clone()),
            Err(_) => return settings.invalid("peers", format!("has the id '{id}', which is not a number")),
        };
    }
    settings.value("peers", in_file.map(|_| servers), None, None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    const FILE: &str = "listen = \"0.0.0.0:7100\"\ndata = \"d\"\n[peers]\n1 = \"a:1\"\n2 = \"b:1\"\n3 = \"c:1\"\n\
                        [bootstrap]\nregions = 6\n[timing]\nheartbeat_ms = 100\n";

    fn resolved(text: &str, variables: &[(&str, &str)]) -> Result<CatalogConfig, SettingsError> {
        let environment = |name: &str| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        };
        let mut settings = Settings::new(Path::new("catalog.toml"), &environment);
        let file = File { plaintext: Some(true), ..toml::from_str(text).unwrap() };
        resolve(file, &mut settings).map(|(config, _)| config)
    }

    #[test]
    fn a_pods_number_makes_its_id() {
        let config = resolved(FILE, &[("AFDG_POD_INDEX", "1"), ("AFDG_PEER_TOKEN", "t")]).unwrap();
        assert_eq!((config.id, config.servers[&3].as_str()), (2, "c:1"));
        assert_eq!((config.bootstrap.regions, config.bootstrap.replicas), (6, 3));
        assert_eq!(config.timing, Timing { heartbeat_ms: 100, ..Timing::default() });
        let variables = [("AFDG_POD_INDEX", "1"), ("AFDG_CATALOG_ID", "3"), ("AFDG_PEER_TOKEN", "t")];
        assert_eq!(resolved(FILE, &variables).unwrap().id, 3);
    }

    #[test]
    fn without_a_number_of_regions_there_is_one_per_node() {
        let regions = |line: &str| {
            let variables = [("AFDG_POD_INDEX", "0"), ("AFDG_PEER_TOKEN", "t")];
            resolved(&FILE.replace("regions = 6", line), &variables).map(|config| config.bootstrap.regions)
        };
        assert_eq!(["", "regions = 0", "regions = 64"].map(|line| regions(line).unwrap()), [0, 0, 64]);
        assert!(regions("regions = 4097").unwrap_err().to_string().contains("or 0 for one per node"));
    }

    #[test]
    fn administrators_are_named_by_their_identities() {
        let access = |text: &str| {
            resolved(text, &[("AFDG_POD_INDEX", "0"), ("AFDG_PEER_TOKEN", "t")]).map(|config| config.access)
        };
        let with = |line: &str| access(&FILE.replace("regions = 6", line));
        assert_eq!(
            with("").unwrap().admins,
            Some(Vec::new()),
            "other machines can connect, without certificates"
        );
        assert_eq!(access(&FILE.replace("0.0.0.0", "127.0.0.1")).unwrap().admins, None);
        assert_eq!(with("admins = ['*', 'token:ops']").unwrap().admins.unwrap(), ["*", "token:ops"]);
        for (refused, setting) in [
            (with("admins = ['admin']"), "bootstrap.admins"),
            (with("observers = ['claim:role=ops']"), "bootstrap.observers"),
            (access(&format!("add_admin = 'cert:'\n{FILE}")), "add_admin"),
        ] {
            assert!(refused.unwrap_err().to_string().contains(setting), "{setting}");
        }
    }

    #[test]
    fn a_rebuild_needs_a_node_and_an_administrator() {
        let with = |lines: &str| {
            resolved(
                &format!("{FILE}[rebuild]\n{lines}"),
                &[("AFDG_POD_INDEX", "0"), ("AFDG_PEER_TOKEN", "t")],
            )
        };
        let rebuild = with("nodes = ['n:1']\nadmin = 'cert:ann'").unwrap().rebuild.unwrap();
        assert_eq!((rebuild.admin.as_str(), rebuild.keep_rules), ("cert:ann", false));
        for (lines, setting) in [
            ("nodes = ['n:1']", "rebuild.admin"),
            ("nodes = ['n:1']\nadmin = 'ann'", "rebuild.admin"),
            ("nodes = []\nadmin = 'cert:ann'", "rebuild.nodes"),
            ("nodes = ['n']\nadmin = 'cert:ann'", "rebuild.nodes"),
        ] {
            assert!(with(lines).unwrap_err().to_string().contains(setting), "{lines}");
        }
    }

    #[test]
    fn what_is_missing_or_wrong_is_refused() {
        let error = |text: &str, variables| resolved(text, variables).unwrap_err().to_string();
        assert!(error(FILE, &[("AFDG_PEER_TOKEN", "t")]).contains("AFDG_CATALOG_ID"));
        assert!(error(FILE, &[("AFDG_POD_INDEX", "x")]).contains("AFDG_POD_INDEX='x'"));
        let pod = [("AFDG_POD_INDEX", "0")];
        assert!(error(FILE, &pod).contains("AFDG_PEER_TOKEN"));
        assert!(error("data = \"d\"", &pod).contains("'peers' is missing"));
        assert!(error("data = \"d\"\n[peers]\nx = \"a:1\"", &pod).contains("the id 'x'"));
        assert!(
            error(FILE, &[("AFDG_POD_INDEX", "0"), ("AFDG_PEER_TOKEN", "a b")]).contains("visible ASCII")
        );
    }
}
