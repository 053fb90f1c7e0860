//! Topics on a grid in this process.

#![allow(clippy::unwrap_used)] // Helpers of tests count as tests.

mod grpc;
mod kafka;
