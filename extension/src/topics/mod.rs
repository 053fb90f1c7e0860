//! Topics: their definitions, and the gRPC services for them.

mod admin;
mod directory;

pub(crate) use directory::{TopicDirectory, await_routes};
