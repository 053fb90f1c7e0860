//! The names of the environment variables that commands read. `afdg-process` has those of servers.

pub use afdg_process::environment::{LOG, SCHEMA_REGISTRY, TLS};

/// Address of an extension.
pub const ENDPOINT: &str = "AFDG_ENDPOINT";
/// Name of a context.
pub const CONTEXT: &str = "AFDG_CONTEXT";
/// The folder of the user's configuration, which contains the contexts. The default is `.config` in [`HOME`].
pub const CONFIG_HOME: &str = "XDG_CONFIG_HOME";
pub const HOME: &str = "HOME";
/// A token that identifies the client.
pub const TOKEN: &str = "AFDG_TOKEN";
/// The actor, for the audit log.
pub const ACTOR: &str = "AFDG_ACTOR";
/// `true` stands for `afdg status --ignore-handlers`.
pub const IGNORE_HANDLERS: &str = "AFDG_IGNORE_HANDLERS";
/// `true` stands for `--unless-down`.
pub const UNLESS_DOWN: &str = "AFDG_UNLESS_DOWN";
/// The user name, set by the system. Used as the actor if [`ACTOR`] is not set.
pub const USER: &str = "USER";
/// The user name if [`USER`] is not set, as in some containers and cron jobs.
pub const LOGNAME: &str = "LOGNAME";
/// The location of backups.
pub const BACKUPS: &str = "AFDG_BACKUPS";
/// A file with the key of encrypted backups.
pub const BACKUP_KEY_FILE: &str = "AFDG_BACKUP_KEY_FILE";
/// Turns colours off.
pub const NO_COLOR: &str = "NO_COLOR";
/// The kind of terminal. A `dumb` one has no colours.
pub const TERM: &str = "TERM";

/// Returns the value of a variable. An empty variable counts as not set.
pub fn read(name: &str) -> Option<String> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(|value| value.to_string_lossy().into_owned())
}
