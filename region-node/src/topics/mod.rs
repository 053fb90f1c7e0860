//! The partitions of topics, and the delivery of their records to agents.

pub mod partitions;
pub mod subscriptions;
