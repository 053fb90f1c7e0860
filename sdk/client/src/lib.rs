//! The Rust client of AFDG: calls and sends to agents, their streams, searches for them, and records of topics.
//!
//! ```no_run
//! use afdg_client::{Client, Outcome};
//! use afdg_example_bank::v1::{AccountCalls, DepositRequest};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::builder(["grid-1:7400", "grid-2:7400"]).tls("certs/clients/billing").build()?;
//! let deposit = AccountCalls::deposit("alice", DepositRequest { cents: 500, ..Default::default() });
//! match client.call(deposit).await {
//!     Ok(balance) => println!("alice has {} cents", balance.cents),
//!     Err(error) if error.outcome() == Outcome::Unknown => {
//!         println!("repeat the call with the key {:?}", error.idempotency_key());
//!     }
//!     Err(error) => return Err(error.into()),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! `afdg-agent-build` generates functions such as `AccountCalls::deposit`. [`Call::new`] takes any prost message.
//!
//! # Retries
//!
//! - All attempts of a request have the same idempotency key or producer, so the request takes effect at most once.
//! - The client retries only errors that may pass. Each retry goes to the next endpoint.
//! - The backoff is exponential, has jitter, and is never shorter than the delay that the grid asks for.
//! - The [timeout](Client::with_timeout) covers all attempts.
//! - [`Error::outcome`] covers all attempts too: see [`Outcome`].
//!
//! Requests need a Tokio runtime. A request whose future is dropped may still take effect.

#![warn(missing_docs)]

mod builder;
mod client;
mod condition;
mod error;
mod finder;
mod follower;
#[doc(hidden)] // For AFDG's own tools. Not a stable interface.
pub mod internal;
mod message;
mod producer;
mod reader;
mod record;

pub use afdg_agent::{Call, StreamCall};
pub use afdg_types::Code;
pub use builder::{ClientBuilder, ConfigError};
pub use client::Client;
pub use condition::{Condition, Operand};
pub use error::{Error, Outcome};
pub use finder::Finder;
pub use follower::Follower;
pub use message::{Accepted, CallBuilder, SendBuilder};
pub use producer::{Producer, Published};
pub use reader::{Reader, Start};
pub use record::Record;
pub use {bytes, prost};
