//! Tests of the region's state machine through its public API: scripts of entries, frozen bytes, random logs.

#![allow(clippy::unwrap_used)]

mod cluster;
mod compaction;
mod deletions;
mod finished;
mod frozen_bytes;
mod frozen_bytes_schedules;
mod frozen_bytes_sends;
mod frozen_bytes_steps;
mod idle;
mod indexes;
mod partitions;
mod random;
mod random_schedules;
mod random_sends;
mod region;
mod restores;
mod script;
mod script_schedules;
mod scripts;
mod scripts_fence;
mod scripts_schedules;
mod scripts_sends;
mod shifts;
mod subscriptions;
mod transactions;
mod waits;
