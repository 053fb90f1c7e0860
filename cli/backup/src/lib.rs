//! Backup and restore of a grid, and export and import of agents. docs/operate/backup.md describes them for operators.
//!
//! This crate is a client of `afdg.admin.v1.Backups`. Servers never see the backups' location, credentials or key.
//!
//! | file | content |
//! | --- | --- |
//! | `grid` | requests to the grid, with retries |
//! | `envelope` | the bytes of a stored object: compression, encryption and checksum |
//! | `location` | the name of a folder or bucket, as users write it |
//! | `s3` | settings, requests and errors of a bucket |
//! | `repository` | the objects in a folder or bucket |
//! | `manifest` | the description of one backup |
//! | `parts` | stores a region's rows as differences from an earlier backup |
//! | `segments` | checks the records of topics |
//! | `create`, `restore`, `prune` | the operations on backups |
//! | `agents` | export and import as JSON lines |
//! | `archive` | the objects of exported topics |

pub mod agents;
pub mod archive;
mod create;
mod envelope;
mod error;
mod grid;
mod location;
mod manifest;
mod parts;
mod prune;
mod repository;
mod restore;
mod s3;
mod segments;
#[cfg(test)]
mod tests;

pub use create::{create, create_without};
pub use envelope::Key;
pub use error::Error;
pub use grid::{Actor, Grid};
pub use manifest::Manifest;
pub use prune::{Pruned, Retention, prune};
pub use repository::Repository;
pub use restore::{RestoreOptions, Restored, restore, verify};

/// Number of regions that are read or written at the same time.
const REGIONS_AT_ONCE: usize = 4;
