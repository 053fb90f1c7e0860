//! The API for authors of AFDG agents.
//!
//! An agent type is a protobuf service with the option `(afdg.agent)`. Its crate compiles the `.proto` with
//! `afdg_agent_build` in `build.rs`, includes the generated code with [`include_agent!`] and implements the
//! generated trait:
//!
//! ```
//! # use afdg_example_bank::v1;
//! use afdg_agent::{AgentError, AgentType, Context, async_trait};
//! use v1::*; // A module that contains `afdg_agent::include_agent!("bank.v1");`.
//!
//! struct Account;
//!
//! #[async_trait]
//! impl AccountAgent for Account {
//!     async fn deposit(&self, ctx: &mut Context, request: DepositRequest) -> Result<Balance, AgentError> {
//!         let cents = ctx.entity("balance").value::<i64>().await?.unwrap_or(0) + request.cents;
//!         ctx.entity("balance").set_value(&cents).await?;
//!         Ok(Balance { cents })
//!     }
//! #   async fn withdraw(&self, _: &mut Context, _: WithdrawRequest) -> Result<Balance, AgentError> { todo!() }
//! #   async fn get_balance(&self, _: &mut Context, _: GetBalanceRequest) -> Result<Balance, AgentError> { todo!() }
//! #   async fn transfer(&self, _: &mut Context, _: TransferRequest) -> Result<TransferResponse, AgentError> { todo!() }
//! #   async fn deposit_and_publish(&self, _: &mut Context, _: DepositRequest) -> Result<Balance, AgentError> { todo!() }
//! #   async fn transfer_atomically(&self, _: &mut Context, _: TransferRequest) -> Result<TransferResponse, AgentError> { todo!() }
//! #   async fn get_total(&self, _: &mut Context, _: GetTotalRequest) -> Result<Balance, AgentError> { todo!() }
//! }
//!
//! /// For the binary: `NativeHost::new().with(account())`.
//! pub fn account() -> AgentType {
//!     account_agent(Account)
//! }
//! ```
//!
//! A handler accesses its agent's data and the grid through [`Context`]. [`testing`] runs handlers in memory,
//! without a cluster. The crate `afdg-program` runs them in a grid. `afdg new` creates a project with all of these.
//!
//! A method with the option `(afdg.subscribe)` handles the records of a topic: see [`Context::record`].
//! [`EventSourced`] keeps an agent's state as a list of events.
//!
//! A workflow runs [`Action`]s, and waits for the outside world ([`TypedPromise`]) or for other handlers ([`NamedPromise`],
//! [`Signal`]). [`Tasks`] lets them overlap.
//! A method that `returns (stream ..)` pushes an agent's changes to clients, or the [`Output`] of its actions: see
//! [`Updates`].
//!
//! Region nodes use [`host`] to run agents. Tools read stored data
//! with [`inspect`].

#![warn(missing_docs)]

mod action;
mod call;
mod context;
mod declared;
#[doc(hidden)] // For region nodes.
pub mod due_times;
#[doc(hidden)] // For workers.
pub mod encoded;
mod entity;
mod error;
#[doc(hidden)] // For the command line.
pub mod events;
pub mod host;
#[doc(hidden)] // For region nodes and the command line.
pub mod import;
pub mod inspect;
#[doc(hidden)] // For the command line.
pub mod item;
mod journal;
mod json;
mod keyed_record;
mod labels;
mod list;
pub mod native;
#[doc(hidden)] // For region nodes.
pub mod output;
mod overlap;
mod promise;
mod random;
#[doc(hidden)] // For region nodes.
pub mod read_set;
mod releasing;
mod replay;
#[doc(hidden)] // For region nodes.
pub mod row;
mod schedule;
mod store;
mod stream;
mod tasks;
pub mod testing;
#[cfg(test)]
mod tests;
mod trial;

pub use action::{Action, Attempt, RetryPolicy};
pub use afdg_declarations::{Header as RecordHeader, HttpRequest, HttpResponse, Record};
pub use afdg_types::{AgentError, AgentRef, Code, GridError, MessageId, Missed, Reason};
pub use async_trait::async_trait;
pub use call::Call;
pub use context::{Context, ENTITIES_LISTED_MAX, EntityPage, Promise, RecordInfo};
pub use entity::Entity;
pub use error::{CallError, REFUSAL_MESSAGE_BYTES_MAX, REFUSAL_METADATA_BYTES_MAX};
#[doc(inline)]
pub use events::{EventSourced, PastEvent};
pub use native::{AgentType, NativeHost};
#[doc(inline)]
pub use output::{Chunk, Output};
pub use promise::{Awaitable, Branch, NamedPromise, Signal, TypedPromise};
pub use schedule::{Schedule, ScheduleError};
#[doc(hidden)] // For generated code.
pub use stream::StreamRun;
pub use stream::{Cursor, StreamCall, Updates};
pub use tasks::Tasks;
// Re-exported for generated code, so that an agent crate needs no direct dependency on them.
pub use {bytes, prost, prost_types};

/// Includes the code that `afdg_agent_build` generated for a protobuf package: `include_agent!("bank.v1")`.
#[macro_export]
macro_rules! include_agent {
    ($package:literal) => {
        include!(concat!(env!("OUT_DIR"), "/", $package, ".rs"));
    };
}
