//! Example agents: a shop that needs no other database. The guide is `docs/guides/shop.md`.
//!
//! | file | shows |
//! | --- | --- |
//! | `customer.rs` | event sourcing, with requests from a topic of JSON records |
//! | `spending.rs` | a projection that adds up per key, with an index |
//! | `shipping.rs` | a join of a stream with a compacted topic |
//! | `month.rs` | a window by the date in the record, without a hot key |
//! | `stock.rs` | a projection of a PostgreSQL table, whose changes Debezium may repeat |
//!
//! Start with `proto/retail/v1/retail.proto`, which declares the topics, subscriptions and indexes. The
//! handlers contain no code for offsets or retries, because each record takes effect once. `tests.rs` shows
//! how to test subscribers without a cluster. `afdg dev --example retail` hosts these agents.

mod customer;
mod month;
mod shipping;
mod spending;
mod stock;
mod sum;
#[cfg(test)]
mod tests;

/// The package `retail.v1`: messages, the agents' traits, and callers.
pub mod v1 {
    afdg_agent::include_agent!("retail.v1");
}

/// Returns the agent types of `retail.v1`, to register them with a host.
pub fn types() -> Vec<afdg_agent::AgentType> {
    vec![customer::customer(), spending::spending(), shipping::shipping(), month::month(), stock::stock()]
}
