//! `afdg bench --subscriptions`: records that add to counters, compared with calls that do the same.

use super::{
    BenchArgs,
    grid::Grid,
    measurement::{
        ACTOR, IDLE_PAUSE, REASON, ROUNDS, measure, sort_to_median, spread, update_busily, update_idly,
    },
    recorder::{Recorder, Run, Window},
    workload::{self, COUNTER, FILL_IN_FLIGHT},
};
use crate::{
    arguments::Format,
    client::{CallFailure, Client, Pipe},
    failure::tell,
    output::{Output, Table, grouped},
    random::SplitMix,
};
use afdg_example_counter::feed::v1::{Addition, Count};
use afdg_proto::pb::{
    admin::{ListSubscriptionsRequest, PauseSubscriptionsRequest, Subscription},
    v1::{CallRequest, PublishRequest, Record},
};
use anyhow::{Context, ensure};
use futures::StreamExt;
use prost::Message;
use serde::Serialize;
use std::time::{Duration, Instant};

pub const SUBSCRIBER: &str = "feed.v1.Counter";
const TOPIC: &str = "additions";
/// The key of the counter that gets the records of the idle grid.
const IDLE_KEY: &str = "idle";
/// Records in one request to publish.
const BATCH_RECORDS: u64 = 500;
/// Interval at which the progress of a backlog is checked.
const CHECK_EVERY: Duration = Duration::from_millis(20);
/// The measurement fails if no record takes effect for this long.
const STALL_MAX: Duration = Duration::from_secs(60);

/// The results, as printed.
#[derive(Serialize)]
struct Figures {
    /// Median rate at which the records of a backlog take effect.
    records_per_s: f64,
    /// Median rate of updates.
    updates_per_s: f64,
    /// Median of `round_ratios`.
    delivery_ratio: f64,
    /// The rate of records, divided by that of the updates before them, in ascending order.
    round_ratios: [f64; ROUNDS],
    /// The median of `delay`, divided by that of `update`.
    delay_ratio: f64,
    delay: Run,
    update: Run,
}

/// Measures a new grid that hosts [`SUBSCRIBER`], and prints the results.
pub async fn run(args: &BenchArgs, grid: &Grid, output: &mut Output) -> anyhow::Result<()> {
    let client = &grid.connect().await?;
    let partitions = progress(client, true).await?.partitions.len() as u32;
    ensure!(partitions > 0, "the grid has not created the subscription of {SUBSCRIBER}");
    let delay =
        measure("delay", 1, args.seconds, grid.servers(), |_, window| await_effects(client, window)).await?;
    let update =
        measure("update", 1, args.seconds, grid.servers(), |_, window| update_idly(client, window)).await?;

    tell(format_args!("creating {} agents of each type ...", grouped(args.agents)));
    for agent_type in [COUNTER, SUBSCRIBER] {
        workload::fill(client, agent_type, args.agents).await?;
    }
    let mut backlog = Backlog { client, partitions, agents: args.agents, random: SplitMix::new(args.seed) };
    let (mut updates, mut records, mut round_ratios) = ([0.0; ROUNDS], [0.0; ROUNDS], [0.0; ROUNDS]);
    let mut added = args.agents;
    for (round, ratio) in round_ratios.iter_mut().enumerate() {
        let run = update_busily(client, args, args.agents, grid).await?;
        (updates[round], records[round]) = (run.rate_per_s, backlog.measure(run.operations).await?);
        *ratio = records[round] / updates[round];
        added += run.operations;
    }
    let sum = sum_of_counters(client, args.agents).await?;
    ensure!(sum == added, "the counters have the sum {sum} after {added} additions");

    let figures = Figures {
        records_per_s: sort_to_median(&mut records),
        updates_per_s: sort_to_median(&mut updates),
        delivery_ratio: sort_to_median(&mut round_ratios),
        round_ratios,
        delay_ratio: delay.p50_us as f64 / update.p50_us as f64,
        delay,
        update,
    };
    if args.output.output == Format::Json {
        output.json_line(&figures)?;
    } else {
        output.table(&figures.table())?;
    }
    Ok(())
}

/// Publishes records for random counters.
struct Backlog<'a> {
    client: &'a Client,
    partitions: u32,
    agents: u64,
    random: SplitMix,
}

impl Backlog<'_> {
    /// Publishes `count` records while the subscription is paused. Returns the rate at which they take effect afterwards.
    async fn measure(&mut self, count: u64) -> anyhow::Result<f64> {
        self.pause(true).await?;
        for batch in 0..count.div_ceil(BATCH_RECORDS) {
            let size = BATCH_RECORDS.min(count - batch * BATCH_RECORDS);
            let records =
                (0..size).map(|_| addition(workload::key(self.random.below(self.agents)))).collect();
            publish(self.client, batch as u32 % self.partitions, records).await?;
        }
        let start = Instant::now();
        self.pause(false).await?;
        // One after the other, because a listing may count the pending records before the last ones are accepted.
        self.await_zero(|subscription| subscription.lag).await?;
        self.await_zero(|subscription| subscription.pending).await?;
        let rate = count as f64 / start.elapsed().as_secs_f64();
        tell(format_args!("backlog of {} records: {rate:.0} records/s", grouped(count)));
        Ok(rate)
    }

    async fn pause(&self, pause: bool) -> anyhow::Result<()> {
        let [r#type, topic, actor, reason] = [SUBSCRIBER, TOPIC, ACTOR, REASON].map(str::to_owned);
        let request = PauseSubscriptionsRequest { r#type, topic, pause, actor, reason };
        let changed = self.client.subscriptions().pause_subscriptions(request).await;
        changed.map(drop).context("can't pause or resume the subscription")
    }

    /// Waits until a number of records is 0. Fails if it does not change for [`STALL_MAX`].
    async fn await_zero(&self, records_of: fn(&Subscription) -> Option<u64>) -> anyhow::Result<()> {
        let (mut last, mut changed_at) = (None, Instant::now());
        loop {
            let subscription = progress(self.client, false).await?;
            match records_of(&subscription) {
                Some(0) => return Ok(()),
                left if left != last => (last, changed_at) = (left, Instant::now()),
                _ => ensure!(changed_at.elapsed() < STALL_MAX, "delivery has stalled: {subscription:?}"),
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}

/// Measures the time from the start of a publication until a read shows its effect. That includes one to two reads.
async fn await_effects(client: &Client, window: Window) -> anyhow::Result<Recorder> {
    let (mut recorder, pipe, mut published) = (Recorder::new(window), Pipe::new(client), 0);
    while Instant::now() < window.end {
        tokio::time::sleep(IDLE_PAUSE).await;
        let sent = Instant::now();
        publish(client, 0, vec![addition(IDLE_KEY.to_owned())]).await?;
        published += 1;
        while value_of(&pipe, IDLE_KEY.to_owned()).await? < published {
            ensure!(sent.elapsed() < STALL_MAX, "a record has had no effect for {STALL_MAX:?}");
        }
        recorder.answered(sent, Instant::now());
    }
    Ok(recorder)
}

fn addition(counter: String) -> Record {
    Record { value: Some(Addition { counter, delta: 1 }.encode_to_vec().into()), ..Default::default() }
}

async fn publish(client: &Client, partition: u32, records: Vec<Record>) -> anyhow::Result<()> {
    let request =
        PublishRequest { topic: TOPIC.to_owned(), partition: Some(partition), records, producer: None };
    client.topics().publish(request).await.map(drop).context("can't publish")
}

async fn progress(client: &Client, with_partitions: bool) -> anyhow::Result<Subscription> {
    let request =
        ListSubscriptionsRequest { r#type: SUBSCRIBER.into(), topic: TOPIC.into(), with_partitions };
    let listed = client.subscriptions().list_subscriptions(request).await;
    let mut subscriptions = listed.context("can't list the subscriptions")?.into_inner().subscriptions;
    subscriptions.pop().with_context(|| format!("the grid does not host {SUBSCRIBER}"))
}

async fn value_of(pipe: &Pipe, key: String) -> anyhow::Result<u64> {
    let call =
        CallRequest { agent: format!("{SUBSCRIBER}/{key}"), method: "Get".into(), ..Default::default() };
    let answer = pipe.call(call).await.map_err(CallFailure::of_call_error).context("can't read a counter")?;
    Ok(Count::decode(answer.response)?.value.try_into()?)
}

async fn sum_of_counters(client: &Client, agents: u64) -> anyhow::Result<u64> {
    let (pipe, mut sum) = (Pipe::new(client), 0);
    let reads = (0..agents).map(|number| value_of(&pipe, workload::key(number)));
    let mut values = futures::stream::iter(reads).buffer_unordered(FILL_IN_FLIGHT);
    while let Some(value) = values.next().await {
        sum += value?;
    }
    Ok(sum)
}

impl Figures {
    fn table(&self) -> Table {
        let rate = |rate: f64| grouped(rate.round() as u64);
        let mut table = Table::new(&["MEASUREMENT", "#RESULT", "DETAILS"]);
        for (name, result, details) in [
            (
                "records/s of a backlog",
                rate(self.records_per_s),
                format!("{} updates/s", rate(self.updates_per_s)),
            ),
            ("records / updates", format!("{:.2}", self.delivery_ratio), spread(self.round_ratios)),
            (
                "p50 us to an effect",
                grouped(self.delay.p50_us),
                format!("p99 {} us", grouped(self.delay.p99_us)),
            ),
            (
                "effect / update",
                format!("{:.2}", self.delay_ratio),
                format!("p50 of an update {} us", grouped(self.update.p50_us)),
            ),
        ] {
            table.row([name.to_owned(), result, details]);
        }
        table
    }
}
