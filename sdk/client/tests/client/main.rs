//! The client against a scripted server.

#![allow(clippy::unwrap_used)]

mod connections;
mod find;
mod messages;
mod mock;
mod streams;
mod topics;
