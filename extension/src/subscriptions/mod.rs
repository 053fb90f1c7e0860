//! Subscriptions, as operators see and change them.
//!
//! The catalog stores their definitions, the descriptors of agent types declare them, and the leaders of regions know their
//! progress. This module keeps no state, and delivers no records.

mod progress;
mod rebuild;
mod report;
mod seek;
mod service;

pub(crate) use service::SubscriptionsService;
