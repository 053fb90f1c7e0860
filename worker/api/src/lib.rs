//! The API of agents in other languages. A worker describes its classes in a [`Hello`]. This crate writes `.proto` files
//! from that, checks code against them, and converts messages between protobuf and the worker's MessagePack.

pub mod hello;
pub mod wire;

pub use hello::Hello;
