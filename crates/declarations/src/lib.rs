//! The topics, indexes, subscriptions and HTTP methods that an agent type declares in its `.proto`.
//!
//! [`Declarations::of`] reads and validates the options of `afdg/options.proto` in the type's descriptors.
//! [`Subscriber::route`] decides which agent and method get a record. Region nodes and `TestGrid` share both.
//!
//! This crate does no IO, reads no clock and uses no randomness.

mod declarations;
mod error;
mod http;
mod json;
mod options;
mod record;
mod request;
mod subscriber;

pub use declarations::{Declarations, DeclaredTopic};
pub use error::DeclarationError;
pub use http::{DeliveryId, HttpRequest, HttpResponse, HttpRoute};
pub use record::{Header, Record};
pub use subscriber::{Route, Schemas, Subscriber};
