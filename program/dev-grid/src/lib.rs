//! A complete grid in one process, for development, demonstrations and tests. It runs the same servers as a
//! real deployment, with real sockets on the loopback interface and real files.
//!
//! This crate starts and stops the servers, assigns their ports and folders, and checks that calls succeed.
//! Its user decides which agents the grid hosts.

mod config_text;
mod declarations;
mod error;
mod grid;
mod layout;
mod options;
mod ports;
pub mod processes;
mod readiness;

pub use afdg_extension::{HttpConfig, HttpOrigin};
pub use config_text::{PEER_TOKEN, bootstrap_text, config_text};
pub use error::{DevGridError, LayoutError};
pub use grid::DevGrid;
pub use layout::Layout;
pub use options::{DevGridOptions, Size};
pub use ports::{PortClaims, free_addresses};
pub use readiness::{Probe, Wanted, wait_until_ready};
