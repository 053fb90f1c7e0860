//! Requests and responses, with the fields of their [supported versions](crate::Api::versions).

mod cluster;
mod configs;
mod connection;
mod descriptions;
mod groups;
mod records;
mod topics;

pub use cluster::*;
pub use configs::*;
pub use connection::*;
pub use descriptions::*;
pub use groups::*;
pub use records::*;
pub use topics::*;
