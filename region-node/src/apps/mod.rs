//! Runs the releases of apps: see `docs/internals/adr/0072-apps.md`.
//!
//! The routes say which releases exist. This module decides when each one is fetched, started and stopped. A
//! [`ReleaseLoader`] knows their formats, their signatures and their workers.
//!
//! | module | job |
//! | --- | --- |
//! | `follow`, `peers`, `code` | derive the node's types and releases from the routes, or from a peer's newer ones |
//! | `hosted_release`, `life` | the state of one release, and the task that changes it |
//! | `layer_agent`, `layer_reader`, `garbage` | store, read and delete layers |
//! | `requests` | answer the extension that carries out a deployment |

pub(crate) mod code;
pub(crate) mod follow;
pub(crate) mod garbage;
pub(crate) mod hosted_release;
pub(crate) mod layer_agent;
mod layer_reader;
mod life;
mod loader;
pub(crate) mod peers;
pub(crate) mod requests;

pub use layer_reader::LayerReader;
pub(crate) use loader::NoLoader;
pub use loader::{LoadError, ReleaseLoader, RunningRelease, Staffing};
