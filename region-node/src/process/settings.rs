//! Settings of a region node.

use crate::{
    CACHE_BYTES_DEFAULT, RegionNodeConfig,
    fail_points::{self, FailPoints},
};
use afdg_process::{
    AppSettings, ProcessFile, ProcessSettings, ProtectionFile, Settings, SettingsError, TimingFile,
    TracesFile, environment, peer_token,
};
use afdg_replication::{CheckpointPolicy, Substitutes};
use afdg_runtime::read_text;
use afdg_types::{Role, check_advertised, limits::NODE_NAME_BYTES_MAX};
use serde::Deserialize;
use std::{path::PathBuf, time::Duration};

const APP_MEMORY_MIB_DEFAULT: u64 = 2_048;

/// Content of the settings file.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct File {
    /// Unique name of the node. It can't change while the node keeps its data.
    name: Option<String>,
    listen: Option<String>,
    health_listen: Option<String>,
    metrics_token: Option<String>,
    /// `host:port` at which other servers reach this node. By default, `listen`. Required if `listen` has an
    /// unspecified address, such as `0.0.0.0`.
    advertise: Option<String>,
    /// The node's zone. The replicas of a region are spread over zones.
    zone: Option<String>,
    /// File that contains the zone. Used if `zone` is empty.
    zone_file: Option<PathBuf>,
    data: Option<PathBuf>,
    catalog: Option<Vec<String>>,
    peer_token: Option<String>,
    peer_token_accepted: Option<String>,
    tls: Option<PathBuf>,
    plaintext: Option<bool>,
    /// Memory for decoded data.
    cache_bytes: Option<u64>,
    /// Free space below which the node refuses writes. By default 1 GiB, and at most a fifth of the disk.
    disk_reserve_bytes: Option<u64>,
    accept_older_data: Option<bool>,
    accept_incompatible_types: Option<bool>,
    stop_wait_ms: Option<u64>,
    revision: Option<String>,
    schema_registry: Option<String>,
    /// File with the public keys that may sign the releases of apps. Without it, the node runs no deployed code.
    deploy_keys: Option<PathBuf>,
    /// Folder with a file `APP.NAME` for each secret of an app.
    app_secrets: Option<PathBuf>,
    /// Memory for the workers of all apps.
    app_memory_mib: Option<u64>,
    timing: TimingFile,
    checkpoints: CheckpointsFile,
    traces: TracesFile,
    log: Option<String>,
    log_format: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct CheckpointsFile {
    /// Size of a region's changed rows in memory that triggers its checkpoint.
    region_dirty_bytes: Option<u64>,
    /// Size of the log that triggers checkpoints. At most an eighth of the disk is used.
    wal_bytes: Option<u64>,
    /// Memory for changed rows and log entries. Above it, or above a sixteenth of the disk's size, the largest
    /// regions are checkpointed.
    memory_bytes: Option<u64>,
    /// Longest time between two purges, which remove deleted data from the files.
    purge_every_s: Option<u64>,
}

pub fn resolve(
    file: File,
    settings: &mut Settings<'_>,
) -> Result<(RegionNodeConfig, ProcessSettings), SettingsError> {
    let listen =
        settings.value("listen", file.listen, Some(environment::LISTEN), Some("0.0.0.0:7300".to_owned()))?;
    let protection = ProtectionFile { tls: file.tls, client_tls: None, plaintext: file.plaintext };
    let process = ProcessFile {
        log: file.log,
        log_format: file.log_format,
        health_listen: file.health_listen,
        metrics_token: file.metrics_token,
        protection,
        traces: file.traces,
    };
    let mut process = ProcessSettings::resolve(process, Role::RegionNode, &listen, settings)?;
    process.schema_registry = schema_registry(file.schema_registry, settings)?;
    process.apps = apps(file.deploy_keys, file.app_secrets, file.app_memory_mib, settings)?;
    let config = RegionNodeConfig {
        name: settings.value("name", file.name, Some(environment::NAME), None)?,
        listen,
        health_listen: process.health_listen.clone(),
        advertise: settings.optional("advertise", file.advertise, Some(environment::ADVERTISE), None)?,
        zone: zone(file.zone, file.zone_file, settings)?,
        folder: settings.value("data", file.data, Some(environment::DATA), None)?,
        catalog: settings.value("catalog", file.catalog, Some(environment::CATALOG), None)?,
        peer_token: peer_token(file.peer_token, file.peer_token_accepted, settings)?,
        cache_bytes: settings.value("cache_bytes", file.cache_bytes, None, Some(CACHE_BYTES_DEFAULT))?,
        disk_reserve_bytes: settings.optional("disk_reserve_bytes", file.disk_reserve_bytes, None, None)?,
        accept_older_data: settings.value(
            "accept_older_data",
            file.accept_older_data,
            Some(environment::ACCEPT_OLDER_DATA),
            Some(false),
        )?,
        accept_incompatible_types: settings.value(
            "accept_incompatible_types",
            file.accept_incompatible_types,
            Some(environment::ACCEPT_INCOMPATIBLE_TYPES),
            Some(false),
        )?,
        stop_wait: Duration::from_millis(settings.value(
            "stop_wait_ms",
            file.stop_wait_ms,
            Some(environment::STOP_WAIT_MS),
            Some(0),
        )?),
        revision: settings.value(
            "revision",
            file.revision,
            Some(environment::REVISION),
            Some(String::new()),
        )?,
        timing: file.timing.resolve(settings)?,
        checkpoints: checkpoints(file.checkpoints, settings)?,
        substitutes: Substitutes {
            format_version: afdg_process::format_version(settings)?,
            ..Substitutes::default()
        },
        fail_points: fail_points(settings)?,
    };
    let name = &config.name;
    if !(1..=NODE_NAME_BYTES_MAX).contains(&name.len()) || name.chars().any(char::is_control) {
        let problem =
            format!("must have 1 to {NODE_NAME_BYTES_MAX} bytes and no control characters; got {name:?}");
        return settings.invalid("name", problem);
    }
    settings.check_address("listen", &config.listen)?;
    settings.check_addresses("catalog", &config.catalog)?;
    settings.check_folder("data", &config.folder)?;
    check_advertise(&config, settings)?;
    Ok((config, process))
}

fn schema_registry(
    url: Option<String>,
    settings: &mut Settings<'_>,
) -> Result<Option<String>, SettingsError> {
    let url = settings.optional_secret("schema_registry", url, environment::SCHEMA_REGISTRY)?;
    match url.as_deref().map(str::parse::<afdg_schemas::Address>) {
        Some(Err(error)) => settings.invalid("schema_registry", error.to_string()),
        _ => Ok(url),
    }
}

fn apps(
    keys: Option<PathBuf>,
    secrets: Option<PathBuf>,
    memory_mib: Option<u64>,
    settings: &mut Settings<'_>,
) -> Result<Option<AppSettings>, SettingsError> {
    let keys = settings.optional("deploy_keys", keys, Some(environment::DEPLOY_KEYS), None)?;
    let secrets = settings.optional("app_secrets", secrets, Some(environment::APP_SECRETS), None)?;
    let variable = Some(environment::APP_MEMORY_MIB);
    let memory_mib = settings.value("app_memory_mib", memory_mib, variable, Some(APP_MEMORY_MIB_DEFAULT))?;
    if !(1..=u64::from(u32::MAX)).contains(&memory_mib) {
        return settings
            .invalid("app_memory_mib", format!("must be from 1 to {}; got {memory_mib}", u32::MAX));
    }
    Ok(keys.map(|keys| AppSettings { keys, secrets, memory_mib }))
}

/// Resolves the node's zone, from a file if the setting `zone` is empty. A missing file means that there is no zone.
fn zone(
    zone: Option<String>,
    file: Option<PathBuf>,
    settings: &mut Settings<'_>,
) -> Result<String, SettingsError> {
    let zone = settings.value("zone", zone, Some(environment::ZONE), Some(String::new()))?;
    let file: Option<PathBuf> = settings.optional("zone_file", file, Some(environment::ZONE_FILE), None)?;
    match file.filter(|_| zone.is_empty()).map(|file| std::fs::File::open(file).and_then(read_text)) {
        None => Ok(zone),
        Some(Ok(text)) => Ok(text.trim().to_owned()),
        Some(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => Ok(zone),
        Some(Err(error)) => settings.invalid("zone_file", format!("can't be read: {error}")),
    }
}

/// Checks the address that the node advertises. Without the setting, that is the address on which the node
/// listens. Port 0 is valid in that case, because the system replaces it with a free port.
fn check_advertise(config: &RegionNodeConfig, settings: &Settings<'_>) -> Result<(), SettingsError> {
    let Some(address) = &config.advertise else {
        let picked = config.listen.strip_suffix(":0").map(|host| format!("{host}:1"));
        return match check_advertised(picked.as_ref().unwrap_or(&config.listen)) {
            Ok(()) => Ok(()),
            Err(error) => {
                settings.invalid("advertise", format!("is missing, and 'listen' does not do: {error}"))
            }
        };
    };
    check_advertised(address).or_else(|error| settings.invalid("advertise", format!("is wrong: {error}")))
}

fn checkpoints(
    file: CheckpointsFile,
    settings: &mut Settings<'_>,
) -> Result<CheckpointPolicy, SettingsError> {
    let default = CheckpointPolicy::default();
    let mut memory = |name: &'static str, given: Option<u64>, default: usize| {
        let bytes: u64 = settings.value(name, given, None, Some(default as u64))?;
        usize::try_from(bytes).or_else(|_| settings.invalid(name, "is more than this machine can address"))
    };
    let group_dirty_bytes =
        memory("checkpoints.region_dirty_bytes", file.region_dirty_bytes, default.group_dirty_bytes)?;
    let memory_bytes = memory("checkpoints.memory_bytes", file.memory_bytes, default.memory_bytes)?;
    let wal_bytes = settings.value("checkpoints.wal_bytes", file.wal_bytes, None, Some(default.wal_bytes))?;
    let name = "checkpoints.purge_every_s";
    let purge_every_s: u64 =
        settings.value(name, file.purge_every_s, None, Some(default.purge_every_ms / 1_000))?;
    if purge_every_s == 0 {
        return settings.invalid(name, "must be at least 1");
    }
    let purge_every_ms = purge_every_s.saturating_mul(1_000);
    Ok(CheckpointPolicy { group_dirty_bytes, wal_bytes, memory_bytes, purge_every_ms, ..default })
}

/// Reads the fail points from the environment. The settings file can't contain any, so that no node starts
/// with fail points by accident.
fn fail_points(settings: &mut Settings<'_>) -> Result<FailPoints, SettingsError> {
    let variable = environment::FAIL_POINTS;
    let Some(text) = settings.variable(variable) else { return Ok(FailPoints::default()) };
    if !fail_points::BUILT_IN {
        let text =
            format!("{variable} is set, and this build has no fail points: take it out of the environment");
        return Err(SettingsError(text));
    }
    let points = text.parse().map_err(|error| SettingsError(format!("{variable}: {error}")))?;
    settings.note("fail_points", text, format!("environment {variable}"));
    Ok(points)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn resolved(text: &str, variables: &[(&str, &str)]) -> Result<RegionNodeConfig, SettingsError> {
        let environment = |name: &str| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        };
        let mut settings = Settings::new(Path::new("node.toml"), &environment);
        let file = File { plaintext: Some(true), ..toml::from_str(text).unwrap() };
        resolve(file, &mut settings).map(|(config, _)| config)
    }

    #[test]
    fn a_pods_environment_completes_the_file() {
        let file = "data = \"d\"\ncatalog = [\"c:1\"]\n";
        let pod =
            [("AFDG_NAME", "n0"), ("AFDG_ADVERTISE", "n0:7300"), ("AFDG_PEER_TOKEN", "t"), ("AFDG_ZONE", "")];
        let config = resolved(file, &pod).unwrap();
        assert_eq!((config.name.as_str(), config.zone.as_str()), ("n0", ""));
        assert_eq!(config.advertise.as_deref(), Some("n0:7300"));
    }

    #[test]
    fn what_others_can_not_reach_is_not_advertised() {
        let with = |listen: &str, advertise: &str| {
            let file = format!(
                "name = \"n\"\ndata = \"d\"\nlisten = \"{listen}\"\ncatalog = [\"c:1\"]\npeer_token = \"t\"\n{advertise}"
            );
            resolved(&file, &[]).map(|_| ()).map_err(|error| error.to_string())
        };
        assert_eq!(with("127.0.0.1:0", ""), Ok(()));
        assert_eq!(with("[::]:7300", "advertise = \"n:7300\""), Ok(()));
        for listen in ["0.0.0.0:7300", "[::]:7300", "0.0.0.0:0"] {
            let error = with(listen, "").unwrap_err();
            assert!(error.contains("'advertise'") && error.contains(" is missing"), "{error}");
        }
        for advertise in ["http://n:7300", "n", "0.0.0.0:7300", "[::]:7300", "n:0"] {
            let error = with("n:7300", &format!("advertise = \"{advertise}\"")).unwrap_err();
            assert!(error.contains("'advertise'") && error.contains(" is wrong"), "{error}");
        }
    }

    #[test]
    fn fail_points_are_refused_by_a_build_without_them_and_where_they_are_unknown() {
        let file = "name = \"n\"\ndata = \"d\"\nlisten = \"h:1\"\ncatalog = [\"c:1\"]\npeer_token = \"t\"\n";
        let with = |points: &str| resolved(file, &[("AFDG_FAIL_POINTS", points)]);
        assert!(!with("").unwrap().fail_points.any());
        if !fail_points::BUILT_IN {
            let error = with("before-turn").unwrap_err().to_string();
            return assert!(error.contains("this build has no fail points"), "{error}");
        }
        assert!(with("before-turn").unwrap().fail_points.any());
        let error = with("before-tea").unwrap_err().to_string();
        assert!(error.starts_with("AFDG_FAIL_POINTS: 'before-tea' is no fail point; there are: "), "{error}");
    }

    #[test]
    fn an_impossible_timing_is_refused() {
        let file = "name = \"n\"\ndata = \"d\"\nlisten = \"h:1\"\ncatalog = [\"c:1\"]\npeer_token = \"t\"\n\
                    [timing]\nheartbeat_ms = 700\n";
        let error = resolved(file, &[]).unwrap_err().to_string();
        assert!(error.contains("heartbeat_ms (700) < election_min_ms (500)"), "{error}");
    }
}
