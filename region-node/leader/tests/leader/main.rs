//! The leader's rules, each as a script of inputs and effects.

#![allow(clippy::unwrap_used)] // Helpers of tests count as tests.

mod calls;
mod compaction;
mod history;
mod limits;
mod operators;
mod pauses;
mod scale;
mod schedules;
mod script;
mod sends;
mod subscriptions;
mod topics;
mod waits;
