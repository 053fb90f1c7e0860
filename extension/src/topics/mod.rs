//! Topics: their definitions, and the gRPC services for them.

mod admin;
mod directory;
mod entity;
mod page;
mod partition;
mod publish;
mod read;
mod read_ahead;
mod service;
mod unread;

pub(crate) use directory::{TopicDirectory, await_routes};
pub(crate) use service::TopicsService;
pub(crate) use unread::Unread;
