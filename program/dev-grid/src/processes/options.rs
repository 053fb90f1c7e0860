//! The config files of a grid's servers.

use crate::{bootstrap_text, config_text};
use std::{io, path::Path};

/// The number of servers, and their configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// 1, 3 or 5.
    pub catalogs: usize,
    pub nodes: usize,
    pub extensions: usize,
    /// A fixed number of regions, or 0 for one per node.
    pub regions: u16,
    /// Changed rows of a region in memory, in bytes, that trigger a checkpoint. `None` selects the default.
    pub region_dirty_bytes: Option<u64>,
}

impl Default for Options {
    /// The settings of a cluster that sets nothing.
    fn default() -> Self {
        Self { catalogs: 3, nodes: 3, extensions: 2, regions: 0, region_dirty_bytes: None }
    }
}

impl Options {
    /// A fixed number of regions, so that every node leads two and no slots are shifted.
    pub fn small() -> Self {
        Self { regions: 6, ..Self::default() }
    }

    /// One server of each kind.
    pub fn smallest() -> Self {
        Self { catalogs: 1, nodes: 1, extensions: 1, regions: 1, region_dirty_bytes: None }
    }
}

/// One of the servers of a grid.
#[derive(Clone, Debug)]
pub struct Server {
    pub role: &'static str,
    /// Starts at 1 within each role.
    pub number: u32,
    pub name: String,
}

impl Options {
    /// Returns all servers: catalog servers, then region nodes, then extensions.
    pub fn servers(&self) -> Vec<Server> {
        let kinds = [
            ("catalog", "catalog", self.catalogs),
            ("region-node", "node", self.nodes),
            ("extension", "extension", self.extensions),
        ];
        let of_kind = |(role, kind, count): (&'static str, &str, usize)| -> Vec<Server> {
            let server = |number| Server { role, number, name: format!("{kind}-{number}") };
            (1..).take(count).map(server).collect()
        };
        kinds.into_iter().flat_map(of_kind).collect()
    }

    /// Writes the configuration file of a server that listens at `listen`.
    pub fn write(&self, folder: &Path, server: &Server, listen: &str, catalogs: &[String]) -> io::Result<()> {
        let Server { role, number, name } = server;
        let mut text = config_text(role, *number, listen, catalogs);
        match *role {
            "catalog" => {
                text.push_str(&bootstrap_text(self.regions, self.nodes));
                // The clients of these grids have no credentials.
                if !listen.starts_with("127.") {
                    text.push_str("admins = [\"anonymous\"]\n");
                }
            }
            "region-node" => {
                if let Some(bytes) = self.region_dirty_bytes {
                    text.push_str(&format!("[checkpoints]\nregion_dirty_bytes = {bytes}\n"));
                }
            }
            _ => {}
        }
        std::fs::write(folder.join(format!("{name}.toml")), text)
    }
}
