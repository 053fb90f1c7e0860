//! The extension: the gateway through which clients call agents.
//!
//! One port serves the following over HTTP/2:
//!
//! - Every known agent type, as the gRPC service that its `.proto` declares. Requests and responses pass
//!   through as bytes.
//! - `afdg.v1.Grid`, for clients without generated stubs.
//! - `afdg.v1.Topics`, which publishes and reads records.
//! - `afdg.admin.v1`, for operators. Requests about the cluster go to the catalog, those about agents
//!   to region nodes.
//! - Server reflection and health.
//!
//! Optional ports serve the web console, the Kafka protocol, and the agents' methods as JSON over HTTP.
//!
//! This crate protects the system from its clients. It limits the size and the duration of each request,
//! validates all input once, and reports errors as a status that says what was wrong. No input can cause a
//! panic. Routing and retries belong to `afdg-router`.

mod access;
mod admin;
mod caller;
mod config;
mod connections;
mod console;
#[doc(hidden)]
pub mod decoders;
mod greeting;
mod groups;
mod grpc;
mod kafka;
mod memory;
mod metrics;
mod outsiders;
mod port;
pub mod process;
#[doc(hidden)]
pub mod request_json;
mod request_rest;
mod response_json;
mod rules;
mod scatter;
mod server;
mod streams;
mod subscriptions;
mod tokens;
mod topics;
mod web;
mod who;

pub use config::{
    ConsoleConfig, DRAIN_DELAY_DEFAULT, ExtensionConfig, HttpConfig, KafkaConfig, SCATTER_PARALLEL_MAX,
};
pub use memory::{MEMORY_BYTES_DEFAULT, MEMORY_BYTES_MIN};
pub use server::{ExtensionServer, Running, StartError};
pub use tokens::{ChosenClaim, JwtSettings, KeySource, KeyUrl, TokenFileError, TokenFiles, token_line};
pub use web::HttpOrigin;
