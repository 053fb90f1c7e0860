//! The API of agents in other languages. A worker describes its classes in a [`Hello`]. This crate writes `.proto` files
//! from that, checks code against them, and converts messages between protobuf and the worker's MessagePack.

mod api;
mod bind;
mod codec;
pub mod declare;
mod error;
pub mod generate;
pub mod hello;
mod protos;
mod text;
pub mod wire;

pub use api::{Api, BoundMethod, HostedType, Strictness};
pub use codec::Codec;
pub use error::ApiError;
pub use hello::Hello;
pub use protos::{GENERATED_MARK, ProtoFile, Protos};
