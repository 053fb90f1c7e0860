//! Example agents: seats that a browser watches and books, paid by a webhook. `README.md` has the commands.
//!
//! | file | shows |
//! | --- | --- |
//! | `show.rs` | final refusals, and a stream that follows a list |
//! | `booking.rs` | a workflow with an action, a reminder, and a wait for a webhook or a cancellation |
//! | `provider.rs` | the clients of an outside service |
//!
//! Start with `proto/tickets/v1/tickets.proto`. `tests.rs` shows how to test waits and streams without a
//! cluster. `afdg dev --example tickets` hosts these agents.

mod booking;
mod provider;
mod show;
#[cfg(test)]
mod tests;

/// The package `tickets.v1`: messages, the agents' traits, and callers.
pub mod v1 {
    afdg_agent::include_agent!("tickets.v1");
}

/// Returns the agent types of `tickets.v1`, with the payment provider that the environment selects.
pub fn types() -> Vec<afdg_agent::AgentType> {
    vec![show::show(), booking::booking(provider::from_environment())]
}
