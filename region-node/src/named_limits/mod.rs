//! Named limits of actions: see `docs/internals/adr/0065-named-limits.md`.
//!
//! | file | content |
//! | --- | --- |
//! | `limit` | who gets the next permits; pure |
//! | `agent` | stores that state, as the agent of each limit |
//! | `queues` | this node's waiting and running actions |
//! | `session` | the task that reports one queue to its limit, and passes on the permits |

mod agent;
mod limit;
mod queues;
mod session;

pub use agent::limit_type;
pub use queues::{HeldPermit, NamedLimits, Waiting};
