//! The load on Python workers, a subscription and workflows. Each step checks its result, and leaves no data that grows.

use crate::python;
use afdg_example_counter::v1::{AddRequest, Count, GetRequest};
use afdg_proto::pb::v1::{CompleteResponse, PublishRequest, PublishResponse, Record};
use afdg_tests::{
    PATIENCE,
    client::Client,
    errand::{
        self,
        v1::{Agent, Note, Notes, RunRequest},
    },
};
use anyhow::{Context, Result, ensure};
use prost::Message;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Number of Python counters of each client.
const COUNTERS: u64 = 100;
const BATCH_RECORDS: u64 = 10;
/// One in this many calls to Python goes through another agent, and one in this many workflows times out.
const OTHER_EVERY: u64 = 10;
const POLL: Duration = Duration::from_millis(5);
const SHORT_TIMEOUT_MS: u64 = 10;
const LONG_TIMEOUT_MS: u64 = 3_600_000;

#[derive(Clone, Copy)]
pub enum Feature {
    Python,
    Subscription,
    Workflows,
}

impl Feature {
    pub const ALL: [Self; 3] = [Self::Python, Self::Subscription, Self::Workflows];

    /// Returns the name of its steps.
    pub fn name(self) -> &'static str {
        match self {
            Self::Python => "calls to Python",
            Self::Subscription => "delivered batches",
            Self::Workflows => "workflows",
        }
    }

    /// Makes one step of the client `lane`. Steps count from 1.
    pub async fn step(self, client: &Client, lane: u64, step: u64) -> Result<()> {
        let made = async {
            match self {
                Self::Python => add(client, lane, step).await,
                Self::Subscription => publish(client, lane, step).await,
                Self::Workflows => run_workflow(client, lane, step).await,
            }
        };
        timeout(PATIENCE, made).await.context("a step does not end")?
    }
}

async fn add(client: &Client, lane: u64, step: u64) -> Result<()> {
    let path = if step.is_multiple_of(OTHER_EVERY) { python::PROXY_ADD } else { python::ADD };
    let request = AddRequest { counter: format!("{lane}-{}", step % COUNTERS), delta: 1 };
    let Count { value } = client.call(path, request).await?;
    ensure!(value as u64 == step.div_ceil(COUNTERS), "addition {step} of client {lane} was answered {value}");
    Ok(())
}

/// Publishes additions for the client's counter, and waits for their effects.
async fn publish(client: &Client, lane: u64, step: u64) -> Result<()> {
    let counter = format!("fed-{lane}");
    let value = Some(AddRequest { counter: counter.clone(), delta: 1 }.encode_to_vec().into());
    let record = Record { key: Some(counter.clone().into()), value, ..Record::default() };
    let (topic, records) = ("additions".to_owned(), vec![record; BATCH_RECORDS as usize]);
    let request = PublishRequest { topic, records, ..PublishRequest::default() };
    client.call::<_, PublishResponse>("/afdg.v1.Topics/Publish", request).await?;
    let published = (step * BATCH_RECORDS) as i64;
    loop {
        let Count { value } =
            client.call("/feed.v1.Counter/Get", GetRequest { counter: counter.clone() }).await?;
        ensure!(value <= published, "{counter} has {value} after {published} records");
        if value == published {
            return Ok(());
        }
        sleep(POLL).await;
    }
}

/// Runs a workflow that is completed or times out, and deletes its notes.
async fn run_workflow(client: &Client, lane: u64, step: u64) -> Result<()> {
    let (agent, workflow) = (Agent { errand: lane.to_string() }, step.to_string());
    let is_completed = !step.is_multiple_of(OTHER_EVERY);
    let timeout_ms = if is_completed { LONG_TIMEOUT_MS } else { SHORT_TIMEOUT_MS };
    let request = RunRequest { errand: agent.errand.clone(), workflow: workflow.clone(), timeout_ms };
    let run = async { Ok(client.call::<_, Note>(errand::RUN, request).await?) };
    let complete = async { if is_completed { complete(client, agent.clone()).await } else { Ok(()) } };
    let (result, ()) = tokio::try_join!(run, complete)?;
    let Notes { notes } = client.call(errand::CLEAR, agent).await?;
    ensure!(
        result.value == is_completed.then_some(workflow) && notes.len() == 2,
        "{result:?} after {notes:?}"
    );
    Ok(())
}

/// Waits until the agent's workflow has begun, and completes its promise.
async fn complete(client: &Client, agent: Agent) -> Result<()> {
    loop {
        sleep(POLL).await;
        let Notes { notes } = client.call(errand::READ, agent.clone()).await?;
        if let Some(note) = notes.first() {
            client.call::<_, CompleteResponse>(errand::COMPLETE, errand::completion(note)).await?;
            return Ok(());
        }
    }
}
