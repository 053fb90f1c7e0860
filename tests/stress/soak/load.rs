//! The load: updates at full rate, and fewer operations of each kind that creates temporary data.

use super::features::Feature;
use afdg_example_counter::v1::AddRequest;
use afdg_proto::pb::{
    admin::{
        ListDeadLettersRequest, SettleDeadLettersRequest, dead_letters_client::DeadLettersClient,
        settle_dead_letters_request::Action,
    },
    v1::{CallRequest, PipeRequest, call_result, grid_client::GridClient, pipe_request},
};
use afdg_tests::{alarm, client::Client, mail};
use anyhow::{Context, bail, ensure};
use parking_lot::Mutex;
use prost::Message;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

const COUNTERS: u64 = 10_000;
const STREAMS: u64 = 4;
/// One in this many updates has an idempotency key. The setting `ids_kept_s` applies to these updates, and
/// `router_ids_kept_s` to the others.
const KEYED_EVERY: u64 = 16;
/// Number of agents that send to each other, and number of agents that set schedules.
const AGENTS: u64 = 16;
const SENDS_EVERY: Duration = Duration::from_millis(50);
const RING_EVERY_MS: u64 = 1_000;
const CLEAR_EVERY: Duration = Duration::from_secs(5);
/// In one of this many rounds, the receiver refuses the letter until it is a dead letter.
const REFUSED_EVERY: u64 = 20;
/// Number of clients of each [`Feature`].
const LANES: u64 = 8;

pub struct Load {
    shared: Arc<Shared>,
    stop: watch::Sender<bool>,
    tasks: JoinSet<anyhow::Result<()>>,
}

#[derive(Default)]
struct Shared {
    latencies_us: Mutex<Vec<u32>>,
    /// The error of the first task that failed, for [`Load::check`].
    failure: Mutex<Option<String>>,
    sends: AtomicU64,
    rings: AtomicU64,
    letters: AtomicU64,
    steps: [AtomicU64; Feature::ALL.len()],
}

/// The number of operations in addition to the updates.
pub struct Done {
    pub sends: u64,
    pub rings: u64,
    pub letters: u64,
}

impl Load {
    pub async fn start(endpoint: &str, in_flight: u64) -> anyhow::Result<Self> {
        let shared = Arc::<Shared>::default();
        let (stop, stopped) = watch::channel(false);
        let client = Client::connect(endpoint).await?;
        let mut load = Self { shared, stop, tasks: JoinSet::new() };
        for stream in 0..STREAMS {
            let channel = Channel::from_shared(endpoint.to_owned())?.connect().await?;
            load.spawn(update(
                channel,
                stream,
                in_flight / STREAMS,
                Arc::clone(&load.shared),
                stopped.clone(),
            ));
        }
        for alarm in (0..AGENTS).map(alarm_of) {
            let request = alarm::v1::SetRequest {
                alarm,
                name: "soak".to_owned(),
                period_ms: RING_EVERY_MS,
                ..Default::default()
            };
            client.call::<_, alarm::v1::SetResponse>("/alarm.v1.Alarm/Set", request).await?;
        }
        load.spawn(send(client.clone(), Arc::clone(&load.shared), stopped.clone()));
        load.spawn(clear(client, Arc::clone(&load.shared), stopped));
        Ok(load)
    }

    /// Adds calls to agents in Python, records for a subscription, and workflows. Their clients don't pause, so a
    /// slower step shows in [`Self::take_counts`].
    pub async fn add_features(&mut self, endpoint: &str) -> anyhow::Result<()> {
        let client = Client::connect(endpoint).await?;
        for (feature, lane) in Feature::ALL.into_iter().flat_map(|it| (0..LANES).map(move |lane| (it, lane)))
        {
            let (client, shared, stopped) = (client.clone(), Arc::clone(&self.shared), self.stop.subscribe());
            self.spawn(async move {
                for step in (1..).take_while(|_| !*stopped.borrow()) {
                    feature.step(&client, lane, step).await.with_context(|| feature.name())?;
                    shared.steps[feature as usize].fetch_add(1, Relaxed);
                }
                Ok(())
            });
        }
        Ok(())
    }

    /// Returns the steps of each of [`Feature::ALL`] since the last call.
    pub fn take_counts(&self) -> [u64; Feature::ALL.len()] {
        self.shared.steps.each_ref().map(|steps| steps.swap(0, Relaxed))
    }

    /// Spawns a task. If it fails, [`check`](Self::check) returns its error from then on, which ends the run.
    fn spawn(&mut self, task: impl Future<Output = anyhow::Result<()>> + Send + 'static) {
        let shared = Arc::clone(&self.shared);
        self.tasks.spawn(async move {
            let result = task.await;
            if let Err(error) = &result {
                shared.failure.lock().get_or_insert_with(|| format!("{error:#}"));
            }
            result
        });
    }

    /// Returns the latencies of the updates that were answered since the last call, in microseconds.
    pub fn take_latencies(&self) -> Vec<u32> {
        std::mem::take(&mut self.shared.latencies_us.lock())
    }

    /// Returns the error of the first task that failed, if any.
    pub fn check(&self) -> anyhow::Result<()> {
        match &*self.shared.failure.lock() {
            Some(failure) => bail!("{failure}"),
            None => Ok(()),
        }
    }

    /// Stops the load, waits for its tasks and returns the counts. Fails if a task has failed.
    pub async fn stop(mut self) -> anyhow::Result<Done> {
        self.stop.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            ended??;
        }
        Ok(Done {
            sends: self.shared.sends.load(Relaxed),
            rings: self.shared.rings.load(Relaxed),
            letters: self.shared.letters.load(Relaxed),
        })
    }
}

fn alarm_of(agent: u64) -> String {
    format!("a-{agent}")
}

fn box_of(agent: u64) -> String {
    format!("b-{agent}")
}

/// Keeps `in_flight` updates in flight on one stream: each answer is followed by the next update. Once
/// `stopped` is `true`, only waits for the remaining answers. Fails if an update fails.
async fn update(
    channel: Channel,
    stream: u64,
    in_flight: u64,
    shared: Arc<Shared>,
    stopped: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let (requests, queue) = mpsc::channel(usize::try_from(in_flight)?);
    let mut id = stream;
    let mut sent = HashMap::new();
    let mut next = || {
        // Two streams never use the same id. Some ids are also idempotency keys, and an update with a
        // repeated key would have no effect.
        id += STREAMS;
        (id, add(id))
    };
    for _ in 0..in_flight {
        let (id, request) = next();
        sent.insert(id, Instant::now());
        requests.send(request).await?;
    }
    let responses = GridClient::new(channel).pipe(ReceiverStream::new(queue)).await?;
    let mut responses = responses.into_inner();
    while let Some(response) = responses.message().await? {
        let began = sent.remove(&response.id).context("the grid answered an id that has no open update")?;
        match response.result.and_then(|result| result.result) {
            Some(call_result::Result::Response(_)) => {}
            other => bail!("an update failed: {other:?}"),
        }
        shared.latencies_us.lock().push(u32::try_from(began.elapsed().as_micros()).unwrap_or(u32::MAX));
        if *stopped.borrow() {
            if sent.is_empty() {
                break;
            }
            continue;
        }
        let (id, request) = next();
        sent.insert(id, Instant::now());
        requests.send(request).await?;
    }
    ensure!(sent.is_empty(), "the grid closed the stream with {} unanswered updates", sent.len());
    Ok(())
}

fn add(id: u64) -> PipeRequest {
    // The factor and the number of counters are coprime, so that the ids visit all counters.
    let counter = id.wrapping_mul(7_919) % COUNTERS;
    let call = CallRequest {
        agent: format!("counter.v1.Counter/c-{counter}"),
        method: "Add".to_owned(),
        request: AddRequest { counter: String::new(), delta: 1 }.encode_to_vec().into(),
        idempotency_key: if id.is_multiple_of(KEYED_EVERY) { id.to_string() } else { String::new() },
        ..CallRequest::default()
    };
    PipeRequest { id, message: Some(pipe_request::Message::Call(call)) }
}

/// Makes agents send letters to each other. Some letters are refused until they become dead letters.
async fn send(client: Client, shared: Arc<Shared>, stopped: watch::Receiver<bool>) -> anyhow::Result<()> {
    for round in 0_u64.. {
        if *stopped.borrow() {
            break;
        }
        let is_refused = round.is_multiple_of(REFUSED_EVERY);
        let request = mail::v1::SpreadRequest {
            r#box: box_of(round % AGENTS),
            // Refused letters have separate receivers, so that they delay no other letters.
            to: vec![if is_refused { format!("r-{round}") } else { box_of((round + 1) % AGENTS) }],
            first: round,
            count: 1,
            refused_until_ms: if is_refused { u64::MAX } else { 0 },
            ..Default::default()
        };
        client.call::<_, mail::v1::Spread>("/mail.v1.Box/Spread", request).await?;
        shared.sends.fetch_add(1, Relaxed);
        tokio::time::sleep(SENDS_EVERY).await;
    }
    Ok(())
}

/// Clears the agents' data and drops dead letters, so that the amount of data in the grid stays the same.
async fn clear(client: Client, shared: Arc<Shared>, stopped: watch::Receiver<bool>) -> anyhow::Result<()> {
    let mut admin = DeadLettersClient::new(client.channel());
    while !*stopped.borrow() {
        tokio::time::sleep(CLEAR_EVERY).await;
        for agent in 0..AGENTS {
            let request = alarm::v1::ClearRequest { alarm: alarm_of(agent) };
            let cleared: alarm::v1::Cleared = client.call("/alarm.v1.Alarm/Clear", request).await?;
            shared.rings.fetch_add(cleared.rings, Relaxed);
            let request = mail::v1::ClearRequest { r#box: box_of(agent) };
            client.call::<_, mail::v1::Cleared>("/mail.v1.Box/Clear", request).await?;
        }
        let letters = admin.list_dead_letters(ListDeadLettersRequest::default()).await?.into_inner().letters;
        if letters.is_empty() {
            continue;
        }
        let request = SettleDeadLettersRequest {
            names: letters.into_iter().map(|letter| letter.name).collect(),
            action: Action::Drop.into(),
            actor: "soak".to_owned(),
            reason: "they were made to fail".to_owned(),
            ..Default::default()
        };
        let settled = admin.settle_dead_letters(request).await?.into_inner().settled;
        shared.letters.fetch_add(u64::from(settled), Relaxed);
    }
    Ok(())
}
