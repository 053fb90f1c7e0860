//! Settings of the process around a server: logging, health checks, TLS and traces.

use crate::{
    Protection, ProtectionFile, Settings, SettingsError, TraceSettings, TracesFile, environment,
    error::settings_error,
};
use afdg_runtime::{MetricsToken, World, process};
use afdg_types::Role;
use std::path::PathBuf;

const LOG_DEFAULT: &str = "info";
/// Default log level of openraft. It logs every vote at INFO, and at WARN every attempt to reach a peer that
/// is down: some 50 lines per second for four regions. The link to the peer logs the start and the end of
/// such an outage. It logs errors when a leader changes during a change of members, and while a replica stops. An error
/// that ends a replica is logged by the server.
const QUIET: (&str, &str) = ("openraft", "openraft=off");

/// The process settings in a server's configuration file.
#[derive(Debug, Default)]
pub struct ProcessFile {
    pub log: Option<String>,
    pub log_format: Option<String>,
    pub health_listen: Option<String>,
    pub metrics_token: Option<String>,
    pub protection: ProtectionFile,
    pub traces: TracesFile,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ProcessSettings {
    /// Log filter, such as `info,afdg_router=debug`.
    pub log: String,
    pub json_logs: bool,
    /// `host:port` for health checks without TLS. `None` disables this port.
    pub health_listen: Option<String>,
    /// `None` lets everyone who reaches `health_listen` read the metrics.
    pub metrics_token: Option<MetricsToken>,
    /// Only region nodes have one. See [`World::schema_registry`].
    pub schema_registry: Option<String>,
    /// Only region nodes with the setting `deploy_keys` have them.
    pub apps: Option<AppSettings>,
    pub protection: Protection,
    pub traces: TraceSettings,
}

/// The settings with which a region node runs deployed code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppSettings {
    /// The file with the public keys.
    pub keys: PathBuf,
    /// The folder with the secrets.
    pub secrets: Option<PathBuf>,
    /// Memory for the workers of all apps.
    pub memory_mib: u64,
}

impl ProcessSettings {
    /// Resolves the settings of a server with the given role, which listens on `listen`.
    pub fn resolve(
        file: ProcessFile,
        role: Role,
        listen: &str,
        settings: &mut Settings<'_>,
    ) -> Result<Self, SettingsError> {
        let log = settings.value("log", file.log, Some(environment::LOG), Some(LOG_DEFAULT.to_owned()))?;
        let format = (Some(environment::LOG_FORMAT), Some("text".to_owned()));
        let json_logs = match settings.value("log_format", file.log_format, format.0, format.1)?.as_str() {
            "text" => false,
            "json" => true,
            _ => return settings.invalid("log_format", "must be text or json"),
        };
        let variable = Some(environment::HEALTH_LISTEN);
        let health_listen = settings.optional("health_listen", file.health_listen, variable, None)?;
        let metrics_token =
            settings.optional_secret("metrics_token", file.metrics_token, environment::METRICS_TOKEN)?;
        let metrics_token = match metrics_token.as_deref().map(MetricsToken::new) {
            Some(None) => {
                return settings.invalid(
                    "metrics_token",
                    "must be visible ASCII characters, without spaces or line breaks",
                );
            }
            token => token.flatten(),
        };
        let protection = Protection::resolve(file.protection, role, listen, settings)?;
        Ok(Self {
            log,
            json_logs,
            health_listen,
            metrics_token,
            schema_registry: None,
            apps: None,
            protection,
            traces: file.traces.resolve(role, settings)?,
        })
    }

    /// Prepares the allocator for a server, and returns the server's environment. Must be called within a tokio runtime.
    pub fn world(&self, role: Role) -> Result<World, SettingsError> {
        #[cfg(feature = "mimalloc")]
        crate::allocator::return_memory_sooner();
        let (metrics_token, schema_registry) = (self.metrics_token.clone(), self.schema_registry.clone());
        Ok(World { metrics_token, schema_registry, ..self.protection.world(role)? })
    }

    /// Makes new files private, and starts logging to standard error. Warns of unknown environment variables.
    pub fn prepare_process(&self) -> Result<(), SettingsError> {
        afdg_runtime::create_only_private_files();
        process::init_tracing(&with_quiet(&self.log), self.json_logs).or_else(settings_error)?;
        for variable in environment::unknown_here() {
            tracing::warn!("{variable}");
        }
        Ok(())
    }
}

/// Adds openraft's default log level, unless the filter contains one for openraft.
fn with_quiet(filter: &str) -> String {
    let (target, directive) = QUIET;
    if filter.contains(target) { filter.to_owned() } else { format!("{directive},{filter}") }
}

#[cfg(test)]
mod tests {
    use super::with_quiet;

    #[test]
    fn openraft_is_quiet_unless_the_filter_names_it() {
        assert_eq!(with_quiet("info"), "openraft=off,info");
        assert_eq!(with_quiet("info,openraft=debug"), "info,openraft=debug");
    }
}
