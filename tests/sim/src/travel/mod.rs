//! Trips: workflows with actions, promises, waits and named sends. The clients in `clients/waits.rs` steer them.

mod agency;
mod clerk;
pub mod notes;

pub use agency::Agency;
pub use clerk::Clerk;

pub mod v1 {
    afdg_agent::include_agent!("travel.v1");
}

pub const DESK: &str = "travel.v1.Desk";
pub const GATE: &str = "travel.v1.Gate";
/// Key of the desk to which all trips send.
pub const OFFICE: &str = "office";
/// Reason of the final refusals.
pub const DECLINED: &str = "DECLINED";
