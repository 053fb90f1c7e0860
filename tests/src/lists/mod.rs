//! Agents that are lists, and random trees of calls among them, for the [checker](crate::serializability) of transactions.

mod agents;
mod plans;
mod requests;

pub use agents::{left, right};
pub use plans::Planner;
pub use requests::Request;

use afdg_agent::Call;
use afdg_types::Reason;
use prost::Message;
use v1::Plan;

/// The package `lists.v1`.
pub mod v1 {
    afdg_agent::include_agent!("lists.v1");
}

pub const LEFT: &str = "lists.v1.Left";
pub const RIGHT: &str = "lists.v1.Right";
/// The numbers of one request's turns have the same quotient by this.
pub const TURNS_MAX: u64 = 16;

impl Plan {
    /// Returns a turn of `method` that only reads the list `agent`.
    pub fn of(agent: &str, method: &str) -> Self {
        let (agent_type, key) = agent.split_once('/').unwrap_or((LEFT, agent));
        Self {
            key: key.to_owned(),
            is_right: agent_type == RIGHT,
            method: method.to_owned(),
            ..Self::default()
        }
    }

    pub fn agent_type(&self) -> &'static str {
        if self.is_right { RIGHT } else { LEFT }
    }

    pub fn agent(&self) -> String {
        format!("{}/{}", self.agent_type(), self.key)
    }

    /// Returns the path of the turn's gRPC method.
    pub fn path(&self) -> String {
        format!("/{}/{}", self.agent_type(), self.method)
    }

    /// Returns `true` if the first turn is an ordinary one, and has failed because its transaction never got its agents, or
    /// has come before the upgrade. `reason` and `message` are those of its error.
    pub fn is_rejected_by(&self, reason: &str, message: &str) -> bool {
        self.method == "Run"
            && (reason == Reason::TransactionConflict.as_str() || message.contains("cluster upgrade"))
    }

    pub fn to_call<R: Message + Default>(&self) -> Call<R> {
        Call::new(self.agent_type(), &self.key, &self.method, self)
    }
}
