//! The example agents, which the program's region nodes host.

use afdg_agent::{NativeHost, host::AgentHost};
use clap::{Args, ValueEnum};
use std::sync::Arc;

/// Selects the agents of a region node.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct ExampleArgs {
    /// Also host the agents of this example, and create its topics and indexes
    #[arg(long, value_enum)]
    example: Option<Example>,
    /// Host the default example agents beside those of files and apps
    #[arg(long)]
    with_examples: bool,
}

/// The examples that are not hosted by default, because every grid would get their types and topics.
#[derive(ValueEnum, Clone, Copy, Debug)]
enum Example {
    /// A shop with events, subscriptions and indexes
    Retail,
    /// Seats that a browser watches and books, paid by a webhook
    Tickets,
    /// The subscriber of `afdg bench --subscriptions`
    #[value(hide = true)]
    Feed,
}

impl ExampleArgs {
    /// Returns the agents in Rust. Those of files and apps replace the default examples, unless these are requested.
    pub fn host(self, has_others: bool) -> Arc<dyn AgentHost> {
        let added = match self.example {
            Some(Example::Retail) => afdg_example_retail::types(),
            Some(Example::Tickets) => afdg_example_tickets::types(),
            Some(Example::Feed) => vec![afdg_example_counter::feed::counter()],
            None => Vec::new(),
        };
        let host = if has_others && !self.with_examples { NativeHost::new() } else { default_examples() };
        Arc::new(added.into_iter().fold(host, NativeHost::with))
    }
}

/// Returns a host of the default example agents.
pub fn examples() -> Arc<dyn AgentHost> {
    Arc::new(default_examples())
}

fn default_examples() -> NativeHost {
    NativeHost::new()
        .with(afdg_example_counter::counter())
        .with(afdg_example_counter::fanout())
        .with(afdg_example_bank::account())
        .with(afdg_example_shop::customer())
        .with(afdg_example_order::order())
        .with(afdg_example_order::product())
        .with(afdg_example_order::account())
        .with(afdg_example_order::inbox())
}
