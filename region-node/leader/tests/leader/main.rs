//! The leader's rules, each as a script of inputs and effects.

#![allow(clippy::unwrap_used)] // Helpers of tests count as tests.

mod calls;
mod compaction;
mod deletions;
mod endings;
mod history;
mod keys;
mod limits;
mod named_sends;
mod operators;
mod pauses;
mod promises;
mod scale;
mod schedules;
mod script;
mod sends;
mod shares;
mod subscriptions;
mod topics;
mod transactions;
mod waits;
mod wakes;
