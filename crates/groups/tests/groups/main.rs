//! Tests of the agent of a group, in memory and with simulated time.

#![allow(clippy::unwrap_used, reason = "the helpers are test code too")]

mod group;
mod members;
mod offsets;
mod random;
