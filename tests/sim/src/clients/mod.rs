//! The clients of a seed. Each kind is a party that goes through the stages by itself, and checks its own promises.

pub mod backups;
mod board;
mod calls;
mod census;
mod compacted;
mod deployments;
mod drafts;
mod following;
mod indexes;
mod mirrors;
mod operator;
mod posting;
mod probes;
mod questions;
mod repairs;
mod shopping;
mod subscriptions;
mod topics;
mod transactions;
mod waits;

pub use board::{Board, Stage};

use crate::{lasting::Lasting, plan::Kind};
use afdg_proto::pb::v1::{grid_client::GridClient, topics_client::TopicsClient};
use afdg_runtime::{Net, World, channel_to};
use afdg_types::Role;
use census::Census;
use futures::{FutureExt, future::BoxFuture};
use operator::Operator;
use std::{sync::Arc, time::Duration};
use tokio::task::JoinSet;
use tonic::transport::Channel;

/// Percentage of attempts that go to an extension other than the client's own.
const OTHER_EXTENSION_PERCENT: u64 = 15;

/// Runs all clients and the operator on one host.
pub async fn run(world: World, endpoints: Vec<String>, board: Board) {
    let plan = &board.plan;
    let operator = |extension: usize| Operator::new(&world, &endpoints[extension], board.clone());
    let client = Client::new(plan.callers, &world, &endpoints, board.clone());
    let mut parties: Vec<BoxFuture<'static, ()>> = Vec::new();
    for kind in &plan.clients {
        let client = client.clone();
        parties.push(match kind {
            Kind::Checkouts => client.shop().boxed(),
            Kind::Topics => client.use_topics(operator(0)).boxed(),
            Kind::Census => Census::new(client).run().boxed(),
            Kind::Subscriptions => client.use_subscriptions().boxed(),
            Kind::Mirrors => client.use_mirrors(operator(1)).boxed(),
            Kind::Waits => client.use_waits().boxed(),
            Kind::Drafts => client.use_drafts().boxed(),
            Kind::Deployments => client.use_deployments().boxed(),
            Kind::Transactions => client.use_transactions().boxed(),
            Kind::Counters
            | Kind::Readers
            | Kind::Transfers
            | Kind::Letters
            | Kind::Alarms
            | Kind::Compaction => continue,
        });
    }
    for number in (0..plan.callers).filter(|_| !calls::shares(plan).is_empty()) {
        parties.push(Client::new(number, &world, &endpoints, board.clone()).keep_calling().boxed());
    }
    if plan.lasting != Lasting::None {
        parties.push(client.clone().probe().boxed());
    }
    if plan.has_backups {
        tokio::spawn(backups::take(world.clone(), endpoints.clone(), board.clone()));
    }
    // With the operator.
    board.lock().parties = parties.len() + 1;
    let mut running = JoinSet::new();
    if plan.has_disaster {
        running.spawn(client.clone().outlive_disaster(operator(0)));
    } else {
        running.spawn(operator(0).run());
    }
    for party in parties {
        running.spawn(client.clone().until_disaster(party));
    }
    while let Some(ended) = running.join_next().await {
        if let Err(error) = ended {
            board.events.violation("clients", format_args!("a client panicked: {error}"));
        }
    }
}

#[derive(Clone)]
struct Client {
    number: usize,
    world: World,
    /// One for each extension.
    channels: Vec<Channel>,
    grids: Vec<GridClient<Channel>>,
    topics: Vec<TopicsClient<Channel>>,
    board: Board,
    messages: u64,
}

impl Client {
    fn new(number: usize, world: &World, endpoints: &[String], board: Board) -> Self {
        let net: &Arc<dyn Net> = &world.net;
        let connect = |endpoint: &String| {
            let channel = channel_to(net, Role::Extension, endpoint, Duration::from_secs(2));
            channel.expect("the address is well formed")
        };
        let channels: Vec<_> = endpoints.iter().map(connect).collect();
        let grids = channels.iter().cloned().map(GridClient::new).collect();
        let topics = channels.iter().cloned().map(TopicsClient::new).collect();
        Self { number, world: world.clone(), channels, grids, topics, board, messages: 0 }
    }

    fn random(&self, below: u64) -> u64 {
        self.world.entropy.random_u64() % below
    }

    /// Returns the start time of the scheduler's current step, in nanoseconds. Operations that are called and
    /// answered in the same step therefore count as concurrent.
    fn now_ns(&self) -> u64 {
        self.board.events.now_ns()
    }
}

/// Creates a request whose transport timeout is slightly longer than the grid's.
fn limited<T>(message: T, timeout_ms: u64) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(Duration::from_millis(timeout_ms + 500));
    // With metadata, stored messages have an origin, as they do in grids that identify their callers.
    request
        .metadata_mut()
        .insert("afdg-meta-client", tonic::metadata::MetadataValue::from_static("simulated"));
    request
}
