//! The formats of a release, which `afdg deploy` writes and region nodes read. Errors are texts for the app's author.
//!
//! | module | job |
//! | --- | --- |
//! | `settings` | the content of `afdg.toml` |
//! | `manifest`, `platform` | what a release consists of, and where its dependencies run |
//! | `keys` | sign and verify a manifest |
//! | `pack`, `unpack` | write and read a layer |

mod keys;
mod manifest;
mod pack;
mod platform;
mod settings;
mod unpack;

pub use keys::{DeployKeys, SigningKey};
pub use manifest::{Archive, Dependencies, Manifest, Sha256, digest_of};
pub use pack::pack;
pub use platform::Platform;
pub use settings::{Language, Settings};
pub use unpack::unpack;
