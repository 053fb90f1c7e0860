//! The second versions of two examples. They need their own crate, because a crate has one version of a protobuf package.

pub mod club;
pub mod trial;
