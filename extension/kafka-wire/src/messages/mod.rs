//! Requests and responses, with the fields of their [supported versions](crate::Api::versions).

mod cluster;
mod connection;
mod groups;
mod records;
mod topics;

pub use cluster::*;
pub use connection::*;
pub use groups::*;
pub use records::*;
pub use topics::*;
