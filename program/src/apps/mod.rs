//! Loads the releases of apps for a region node, which decides when: see `afdg_region_node::apps`.
//!
//! | module | job |
//! | --- | --- |
//! | `loader` | verifies a release, and checks that it fits this node |
//! | `cache` | its files in the data folder |
//! | `machine` | the node's platform and interpreters |
//! | `running`, `secrets` | its workers, and their variables |

mod cache;
mod loader;
mod machine;
mod running;
mod secrets;

pub(crate) use loader::Loader;
pub use machine::Machine;
