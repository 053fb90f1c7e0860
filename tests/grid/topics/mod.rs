//! Topics on a grid in this process.

#![allow(clippy::unwrap_used)] // Helpers of tests count as tests.

mod compaction;
mod definitions;
mod grpc;
mod kafka;
