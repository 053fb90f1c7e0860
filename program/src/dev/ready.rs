//! The ready file, which tells other programs that the grid is ready, and its addresses.

use afdg_dev_grid::DevGrid;
use afdg_process::SettingsError;
use serde::{Deserialize, Serialize};
use std::{io, path::Path};

/// The content of the file that `--ready-file` names. The file also has `http`: the URL of the HTTP port, or `null`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ready {
    /// Address for clients, such as `http://127.0.0.1:7400`.
    pub endpoint: String,
    /// URL of the web console.
    pub console: Option<String>,
    /// `host:port` for Kafka clients.
    pub kafka: Option<String>,
    /// Process id, for signals and measurements.
    pub pid: u32,
    /// The catalog servers.
    pub catalogs: Vec<Server>,
    /// The region nodes.
    pub nodes: Vec<Server>,
}

/// One server of the grid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// Such as `node-1`.
    pub name: String,
    /// `host:port`.
    pub address: String,
}

/// Users can construct a [`Ready`], so further fields stand beside it.
#[derive(Serialize)]
struct Content<'a> {
    #[serde(flatten)]
    ready: &'a Ready,
    http: Option<String>,
}

impl Ready {
    pub(super) fn of(grid: &DevGrid) -> Self {
        let named = |name: &str, addresses: &[String]| {
            let servers = (1..).zip(addresses).map(|(number, address): (u32, _)| Server {
                name: format!("{name}-{number}"),
                address: address.clone(),
            });
            servers.collect()
        };
        let layout = grid.layout();
        Self {
            endpoint: grid.endpoint(),
            console: grid.console_url(),
            kafka: grid.kafka_address(),
            pid: std::process::id(),
            catalogs: named("catalog", &layout.catalogs),
            nodes: named("node", &layout.nodes),
        }
    }

    /// Deletes the file of an earlier grid. Returns an error if the new file could not be written either.
    pub(super) fn remove(file: &Path) -> Result<(), SettingsError> {
        let usage = |text| Err(SettingsError(text));
        let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty());
        if folder.is_some_and(|folder| !folder.is_dir()) {
            return usage(format!("--ready-file {}: the folder does not exist", file.display()));
        }
        match std::fs::remove_file(file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                usage(format!("--ready-file {} can't be replaced: {error}", file.display()))
            }
            _ => Ok(()),
        }
    }

    /// Writes the file atomically: once it exists, it is complete.
    pub(super) fn write(&self, http: Option<String>, file: &Path) -> io::Result<()> {
        let mut name = file.file_name().unwrap_or_default().to_owned();
        name.push(".new");
        let new = file.with_file_name(name);
        std::fs::write(&new, serde_json::to_vec_pretty(&Content { ready: self, http })?)?;
        std::fs::rename(new, file)
    }
}
