//! Workloads: which method is called, and on which agents.

use super::{etcd, transfers::Pairs};
use crate::{
    client::{CallFailure, Client, Pipe},
    random::SplitMix,
};
use afdg_example_bank::v1::DepositRequest;
use afdg_example_counter::v1::{AddManyRequest, AddRequest};
use afdg_example_shop::v1::RecordPurchaseRequest;
use afdg_proto::pb::v1::{CallRequest, SendRequest, pipe_request};
use anyhow::Context;
use bytes::Bytes;
use clap::ValueEnum;
use futures::{StreamExt, TryStreamExt};
use http::uri::PathAndQuery;
use prost::Message;
use std::sync::Arc;

/// Number of counters that one fan-out adds to.
const FANOUT: u64 = 10;
/// Calls in flight while the counters get their first values.
pub const FILL_IN_FLIGHT: usize = 256;

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkloadKind {
    /// Add to a counter
    Update,
    /// Read a counter
    Read,
    /// Add to 10 counters through one agent: 11 turns
    Fanout,
    /// Add to always the same counter
    Hot,
    /// Like 'update', but as a send: answered when accepted
    Send,
    /// Append to the list of an agent. With --agents 1, one list grows
    Append,
    /// Deposit into an account. Only for `--topics`
    #[value(skip)]
    Deposit,
    /// Deposit and publish an event. Only for `--topics`
    #[value(skip)]
    DepositAndPublish,
    /// Transfer between accounts. Only for `--transfers`
    #[value(skip)]
    Transfer,
    /// The same as a transaction. Only for `--transfers`
    #[value(skip)]
    Transaction,
}

impl WorkloadKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Update => "update",
            Self::Read => "read",
            Self::Fanout => "fanout",
            Self::Hot => "hot",
            Self::Send => "send",
            Self::Append => "append",
            Self::Deposit => "deposit",
            Self::DepositAndPublish => "publish",
            Self::Transfer => "transfer",
            Self::Transaction => "atomic",
        }
    }

    /// Returns the agent type and the method.
    fn method(self) -> (&'static str, &'static str) {
        match self {
            Self::Update | Self::Send | Self::Hot => (COUNTER, "Add"),
            Self::Read => (COUNTER, "Get"),
            Self::Fanout => ("counter.v1.Fanout", "AddMany"),
            Self::Append => ("shop.v1.Customer", "RecordPurchase"),
            Self::Deposit => (ACCOUNT, "Deposit"),
            Self::DepositAndPublish => (ACCOUNT, "DepositAndPublish"),
            Self::Transfer => (ACCOUNT, "Transfer"),
            Self::Transaction => (ACCOUNT, "TransferAtomically"),
        }
    }
}

pub const ACCOUNT: &str = "bank.v1.Account";
pub const COUNTER: &str = "counter.v1.Counter";

/// The calls of a workload, each to an agent chosen at random.
#[derive(Clone, Debug)]
pub struct Targets {
    workload: WorkloadKind,
    agents: u64,
    random: SplitMix,
    /// The calls go to etcd's keys instead of counters.
    is_etcd: bool,
    /// Replaces the workload's agent type.
    agent_type: Option<Arc<str>>,
    pairs: Pairs,
}

impl Targets {
    pub fn of(workload: WorkloadKind, agents: u64, seed: u64) -> Self {
        Self {
            workload,
            agents,
            random: SplitMix::new(seed),
            is_etcd: false,
            agent_type: None,
            pairs: Pairs::Any,
        }
    }

    /// Returns the same targets in a type whose requests have the same encoding.
    pub fn in_type(self, agent_type: &str) -> Self {
        Self { agent_type: Some(agent_type.into()), ..self }
    }

    /// Returns transfers between other pairs of accounts.
    pub fn between(self, pairs: Pairs) -> Self {
        Self { pairs, ..self }
    }

    /// Returns the same targets as keys of etcd. Only for unary updates and reads.
    pub fn in_etcd(self) -> Self {
        Self { is_etcd: true, ..self }
    }

    /// Returns the same targets in another random order.
    pub fn for_worker(&self, worker: usize) -> Self {
        let mut random = self.random.clone();
        let mixed = random.next() ^ worker as u64;
        Self { random: SplitMix::new(mixed), ..self.clone() }
    }

    /// Returns the next message for `Grid/Pipe`.
    pub fn next_piped(&mut self) -> pipe_request::Message {
        let (key, request) = self.next();
        let (agent_type, method) = self.method();
        let (agent, method) = (format!("{agent_type}/{key}"), method.to_owned());
        if self.is_send() {
            pipe_request::Message::Send(SendRequest { agent, method, request, ..Default::default() })
        } else {
            pipe_request::Message::Call(CallRequest { agent, method, request, ..Default::default() })
        }
    }

    /// Returns `true` if the messages are sends.
    pub fn is_send(&self) -> bool {
        self.workload == WorkloadKind::Send
    }

    /// Returns the next encoded request for the agent type's own service.
    pub fn next_message(&mut self) -> Bytes {
        if !self.is_etcd {
            return self.next().1;
        }
        let key = key(self.random.below(self.agents));
        if self.workload == WorkloadKind::Read { etcd::range(key) } else { etcd::put(key) }
    }

    /// Returns the next request for the HTTP port. Only for updates and reads.
    pub fn next_json(&mut self) -> String {
        let delta = if self.workload == WorkloadKind::Read { "" } else { r#","delta":"1""# };
        format!(r#"{{"counter":"{}"{delta}}}"#, key(self.random.below(self.agents)))
    }

    /// Returns the path of the method in the agent type's own service.
    pub fn path(&self) -> anyhow::Result<PathAndQuery> {
        if self.is_etcd {
            return Ok(if self.workload == WorkloadKind::Read { etcd::RANGE } else { etcd::PUT }.parse()?);
        }
        let (agent_type, method) = self.method();
        Ok(format!("/{agent_type}/{method}").parse()?)
    }

    /// Returns the agent type and the method.
    fn method(&self) -> (&str, &'static str) {
        let (agent_type, method) = self.workload.method();
        (self.agent_type.as_deref().unwrap_or(agent_type), method)
    }

    /// Returns the key of an agent and the encoded request.
    fn next(&mut self) -> (String, Bytes) {
        let number = self.random.below(self.agents);
        let key = key(number);
        let request = match self.workload {
            WorkloadKind::Update | WorkloadKind::Send => add(&key, 1),
            WorkloadKind::Read => add(&key, 0),
            WorkloadKind::Hot => {
                let key = self::key(0);
                return (key.clone(), add(&key, 1));
            }
            WorkloadKind::Fanout => add_many(&key, self.agents, &mut SplitMix::new(number)),
            WorkloadKind::Deposit | WorkloadKind::DepositAndPublish => {
                DepositRequest { account: key.clone(), cents: 1 }.encode_to_vec().into()
            }
            WorkloadKind::Transfer | WorkloadKind::Transaction => {
                return self.pairs.draw(
                    self.agents,
                    self.workload == WorkloadKind::Transaction,
                    &mut self.random,
                );
            }
            WorkloadKind::Append => {
                let date = "20260131".to_owned();
                RecordPurchaseRequest { customer: key.clone(), date, amount_cents: 1 }.encode_to_vec().into()
            }
        };
        (key, request)
    }
}

pub fn key(number: u64) -> String {
    format!("bench-{number}")
}

/// Returns a request for `Add`. With a delta of 0, which protobuf omits, it is also valid for `Get`.
fn add(counter: &str, delta: i64) -> Bytes {
    AddRequest { counter: counter.to_owned(), delta }.encode_to_vec().into()
}

fn add_many(fanout: &str, agents: u64, random: &mut SplitMix) -> Bytes {
    let agents = agents.max(2 * FANOUT);
    // The counters are distinct, because the stride is below `agents / FANOUT`.
    let first = random.below(agents);
    let stride = 1 + random.below(agents / FANOUT - 1);
    let counters = (0..FANOUT).map(|place| key((first + place * stride) % agents)).collect();
    AddManyRequest { fanout: fanout.to_owned(), counters, delta: 1 }.encode_to_vec().into()
}

/// Adds to every counter of a type once, so that all of them exist.
pub async fn fill(client: &Client, agent_type: &str, agents: u64) -> anyhow::Result<()> {
    call_each(client, (agent_type, "Add"), (0..agents).map(key), |key| add(key, 1)).await
}

/// Calls a method once for each key, to create the agents.
pub async fn call_each(
    client: &Client,
    (agent_type, method): (&str, &str),
    keys: impl Iterator<Item = String>,
    request_of: impl Fn(&str) -> Bytes,
) -> anyhow::Result<()> {
    let pipe = Pipe::new(client);
    let calls = keys.map(|key| {
        let call = CallRequest {
            agent: format!("{agent_type}/{key}"),
            method: method.to_owned(),
            request: request_of(&key),
            ..Default::default()
        };
        let pipe = pipe.clone();
        async move { pipe.call(call).await.map(drop).map_err(CallFailure::of_call_error) }
    });
    let filled = futures::stream::iter(calls).buffer_unordered(FILL_IN_FLIGHT).try_collect::<()>().await;
    filled.context("can't create the agents")
}

#[cfg(test)]
mod tests {
    use super::*;

    const AGENTS: u64 = 10_000;

    #[test]
    fn targets_follow_from_the_seed_and_name_the_agents_key() {
        for workload in WorkloadKind::value_variants() {
            let mut one = Targets::of(*workload, AGENTS, 7);
            let mut other = one.clone();
            for _ in 0..100 {
                let (key, request) = one.next();
                assert_eq!(request, other.next_message());
                assert_eq!(&request[2..2 + key.len()], key.as_bytes());
            }
        }
    }

    #[test]
    fn only_the_json_of_an_update_has_a_delta() {
        let json = |workload| Targets::of(workload, 1, 7).next_json();
        assert_eq!(json(WorkloadKind::Update), r#"{"counter":"bench-0","delta":"1"}"#);
        assert_eq!(json(WorkloadKind::Read), r#"{"counter":"bench-0"}"#);
    }

    #[test]
    fn workers_take_different_orders() {
        let targets = Targets::of(WorkloadKind::Update, AGENTS, 7);
        let first = |worker| {
            let mut own = targets.for_worker(worker);
            (0..20).map(|_| own.next().0).collect::<Vec<_>>()
        };
        assert_ne!(first(0), first(1));
        assert_eq!(first(1), first(1));
    }

    #[test]
    fn a_fan_out_names_ten_different_counters() {
        let mut random = SplitMix::new(3);
        for agents in [1, 10, 25, AGENTS].repeat(250) {
            let request = AddManyRequest::decode(add_many("f", agents, &mut random)).unwrap();
            let different: std::collections::BTreeSet<_> = request.counters.iter().collect();
            assert_eq!(different.len() as u64, FANOUT);
        }
    }
}
