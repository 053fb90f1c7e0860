//! Sends calls over a few streams: with a limited number in flight, or at a fixed rate regardless of the
//! answers.

use afdg_example_counter::v1::AddRequest;
use afdg_proto::pb::v1::{
    CallRequest, PipeRequest, PipeResponse, call_result, grid_client::GridClient, pipe_request,
};
use prost::Message;
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{sync::mpsc, task::JoinSet};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming, transport::Channel};

const STREAMS: u64 = 8;
/// Maximum number of requests per stream that wait to be written.
const WRITES_WAITING_MAX: usize = 1_024;
/// Maximum number of calls in flight per stream while the capacity is measured.
const CALLS_IN_FLIGHT: usize = 32;
/// A multiple of [`STREAMS`], so that no two streams call the same counter.
const COUNTERS: u64 = 10_000;
/// Time limit for missing answers after the last call.
const LAST_ANSWERS: Duration = Duration::from_secs(30);
/// Pause of a stream between two batches of calls, and after a refusal.
const PAUSE: Duration = Duration::from_millis(2);

pub struct Sender {
    channel: Channel,
    target: Target,
}

/// The method under load. Its request has the encoding of [`AddRequest`].
#[derive(Clone, Copy)]
pub struct Target {
    pub agent_type: &'static str,
    pub method: &'static str,
    pub argument: i64,
}

impl Target {
    pub const COUNTER: Self = Self { agent_type: "counter.v1.Counter", method: "Add", argument: 1 };
}

/// The number of calls by result.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// Counted by [`Sender::send_at`] only.
    pub sent: u64,
    pub done: u64,
    /// Refused with the code `RESOURCE_EXHAUSTED`.
    pub refused: u64,
    pub failed: u64,
    /// Not answered in time.
    pub unanswered: u64,
    /// The first result that is neither a response nor such a refusal.
    pub first_failure: Option<String>,
}

#[derive(Default)]
struct Counters {
    sent: AtomicU64,
    done: AtomicU64,
    refused: AtomicU64,
    failed: AtomicU64,
    first_failure: OnceLock<String>,
}

impl Counters {
    fn answered(&self) -> u64 {
        self.done.load(Relaxed) + self.refused.load(Relaxed) + self.failed.load(Relaxed)
    }

    fn count(&self, response: PipeResponse) {
        let counter = match response.result.and_then(|result| result.result) {
            Some(call_result::Result::Response(_)) => &self.done,
            Some(call_result::Result::Error(error)) if error.code == Code::ResourceExhausted as i32 => {
                &self.refused
            }
            other => {
                self.first_failure.get_or_init(|| format!("{other:?}"));
                &self.failed
            }
        };
        counter.fetch_add(1, Relaxed);
    }

    fn counts(&self) -> Counts {
        let read = |counter: &AtomicU64| counter.load(Relaxed);
        Counts {
            sent: read(&self.sent),
            done: read(&self.done),
            refused: read(&self.refused),
            failed: read(&self.failed),
            unanswered: 0,
            first_failure: None,
        }
    }
}

impl Sender {
    pub async fn connect(endpoint: &str, target: Target) -> anyhow::Result<Self> {
        Ok(Self { channel: Channel::from_shared(endpoint.to_owned())?.connect().await?, target })
    }

    async fn stream(&self) -> anyhow::Result<(mpsc::Sender<PipeRequest>, Streaming<PipeResponse>)> {
        let (requests, queue) = mpsc::channel(WRITES_WAITING_MAX);
        let responses = GridClient::new(self.channel.clone()).pipe(ReceiverStream::new(queue)).await?;
        Ok((requests, responses.into_inner()))
    }

    /// Calls the grid for `duration` and returns the number of answers, to measure its capacity. Each stream
    /// keeps up to [`CALLS_IN_FLIGHT`] calls in flight: it makes the next call when it receives an answer. If
    /// the answer is a refusal, the stream first pauses for [`PAUSE`].
    pub async fn measure_capacity(&self, duration: Duration) -> anyhow::Result<Counts> {
        let (counters, end) = (Arc::<Counters>::default(), Instant::now() + duration);
        let mut streams = JoinSet::new();
        for number in 0..STREAMS {
            let (requests, mut responses) = self.stream().await?;
            let (counters, target) = (Arc::clone(&counters), self.target);
            streams.spawn(async move {
                let mut id = number;
                for _ in 0..CALLS_IN_FLIGHT {
                    id += STREAMS;
                    requests.send(add(target, id)).await?;
                }
                // Ends in time even if the answers stop.
                while let Ok(response) = tokio::time::timeout_at(end.into(), responses.message()).await {
                    let Some(response) = response? else { break };
                    if Instant::now() >= end {
                        break;
                    }
                    // The streams share the counters. A simultaneous refusal on another stream may therefore
                    // cause a pause here too, which is rare and harmless.
                    let refused = counters.refused.load(Relaxed);
                    counters.count(response);
                    if counters.refused.load(Relaxed) > refused {
                        tokio::time::sleep(PAUSE).await;
                    }
                    id += STREAMS;
                    requests.send(add(target, id)).await?;
                }
                anyhow::Ok(())
            });
        }
        while let Some(ended) = streams.join_next().await {
            ended??;
        }
        Ok(counters.counts())
    }

    /// Sends calls at a fixed rate for `duration`, and then waits for the answers. Skips calls for which a
    /// stream's queue has no room.
    pub async fn send_at(&self, per_second: u64, duration: Duration) -> anyhow::Result<Counts> {
        let counters = Arc::<Counters>::default();
        let (mut senders, mut readers) = (JoinSet::new(), JoinSet::new());
        for number in 0..STREAMS {
            let (requests, mut responses) = self.stream().await?;
            let (sending, reading) = (Arc::clone(&counters), Arc::clone(&counters));
            let target = self.target;
            senders.spawn(async move {
                let began = Instant::now();
                let mut planned = 0;
                while began.elapsed() < duration {
                    let due = (began.elapsed().as_secs_f64() * per_second as f64) as u64 / STREAMS;
                    for id in planned..due {
                        if requests.try_send(add(target, id * STREAMS + number)).is_ok() {
                            sending.sent.fetch_add(1, Relaxed);
                        }
                    }
                    planned = due;
                    tokio::time::sleep(PAUSE).await;
                }
                requests
            });
            readers.spawn(async move {
                loop {
                    match responses.message().await {
                        Ok(Some(response)) => reading.count(response),
                        Ok(None) => return,
                        Err(status) => return drop(reading.first_failure.set(format!("a stream: {status}"))),
                    }
                }
            });
        }
        // Keep the streams open until all answers have arrived.
        let open = senders.join_all().await;
        let end = Instant::now() + LAST_ANSWERS;
        while counters.answered() < counters.sent.load(Relaxed) && Instant::now() < end {
            tokio::time::sleep(PAUSE).await;
        }
        let mut counts = counters.counts();
        counts.unanswered = counts.sent - counters.answered().min(counts.sent);
        counts.first_failure = counters.first_failure.get().cloned();
        drop(open);
        readers.join_all().await;
        Ok(counts)
    }
}

fn add(Target { agent_type, method, argument }: Target, id: u64) -> PipeRequest {
    let counter = format!("c-{}", id % COUNTERS);
    let request = AddRequest { counter: String::new(), delta: argument };
    let call = CallRequest {
        agent: format!("{agent_type}/{counter}"),
        method: method.to_owned(),
        request: request.encode_to_vec().into(),
        ..CallRequest::default()
    };
    PipeRequest { id, message: Some(pipe_request::Message::Call(call)) }
}
