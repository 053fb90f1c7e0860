//! `afdg bench --topics`: the cost of publishing from a turn, and the speed of one partition through `afdg.v1.Topics`.

use super::{
    BenchArgs, Plan, Transport,
    grid::Grid,
    measurement::{ACTOR, IDLE_PAUSE, REASON, ROUNDS, measure, report, sort_to_median, spread, update_idly},
    one_run,
    recorder::{Recorder, Run, Window},
    workload::WorkloadKind,
};
use crate::{
    arguments::Format,
    client::Client,
    output::{Output, Table, grouped},
};
use afdg_example_bank::DEPOSITS_TOPIC;
use afdg_proto::pb::{
    admin::{Cleanup, CreateTopicRequest, TopicOptions},
    v1::{Producer, PublishRequest, ReadRequest, Record, TopicPartition, read_request},
};
use anyhow::{Context, ensure};
use bytes::Bytes;
use serde::Serialize;
use std::time::Instant;

const VALUE: Bytes = Bytes::from_static(&[b'x'; 200]);
/// Records in one request of a producer.
const WRITE_RECORDS: u32 = 500;
/// Producers, each with one request in flight.
const PRODUCERS: u64 = 8;
/// Longest measurement of writes. It limits the disk space, since all records are kept for the reader.
const WRITE_SECONDS_MAX: u64 = 10;
/// Records in one response to the reader. They fit into the default of `bytes_max`.
const READ_RECORDS: u32 = 4_000;
const READ_WAIT_MS: u32 = 30_000;
const UPDATES_IN_FLIGHT_DEFAULT: usize = 64;
/// Number of keys that the producers of the compacted topic overwrite. A multiple of [`WRITE_RECORDS`].
const KEYS: u32 = 1_000;
const COMPACTED_TOPIC: &str = "compacted";
const BULK_TOPIC: &str = "bulk";
const DELAY_TOPIC: &str = "delay";

/// The results, as printed.
#[derive(Serialize)]
struct Figures {
    written_records_per_s: f64,
    read_records_per_s: f64,
    /// Median of `round_ratios`.
    publishing_ratio: f64,
    /// The rate of updates that publish, divided by that of updates that don't, in ascending order.
    round_ratios: [f64; ROUNDS],
    /// The median of `delay`, divided by that of `update`.
    delay_ratio: f64,
    /// The rate of `overwrite`, divided by that of `write`.
    compacted_ratio: f64,
    write: Run,
    read: Run,
    delay: Run,
    update: Run,
    overwrite: Run,
}

/// Measures a new grid and prints the results. Fails at the first failed request.
pub async fn run(args: &BenchArgs, grid: &Grid, output: &mut Output) -> anyhow::Result<()> {
    let client = &grid.connect().await?;
    // By default, compaction would only begin after the measurement.
    let compacted =
        TopicOptions { cleanup: Cleanup::Compact.into(), compact_after_ms: Some(0), ..Default::default() };
    for (name, partitions, options) in [
        (DEPOSITS_TOPIC, 0, None),
        (DELAY_TOPIC, 1, None),
        (BULK_TOPIC, 1, None),
        (COMPACTED_TOPIC, 1, Some(compacted)),
    ] {
        let (actor, reason) = (ACTOR.to_owned(), REASON.to_owned());
        let request = CreateTopicRequest {
            name: name.to_owned(),
            partitions,
            options,
            actor,
            reason,
            ..Default::default()
        };
        client.topics_admin().create_topic(request).await.context("can't create a topic")?;
    }
    let delay =
        measure("delay", 1, args.seconds, grid.servers(), |_, window| await_records(client, window)).await?;
    let update =
        measure("update", 1, args.seconds, grid.servers(), |_, window| update_idly(client, window)).await?;
    let mut round_ratios = compare_updates(client, args, grid).await?;
    let seconds = args.seconds.min(WRITE_SECONDS_MAX);
    let append = |name, topic| {
        measure(name, PRODUCERS, seconds, grid.servers(), move |id, window| write(client, topic, id, window))
    };
    let write = append("write", BULK_TOPIC).await?;
    let read = measure("read", 1, args.seconds, grid.servers(), |_, window| read(client, window)).await?;
    // Last, because compaction continues afterwards.
    let overwrite = append("compact", COMPACTED_TOPIC).await?;
    let figures = Figures {
        written_records_per_s: write.rate_per_s * f64::from(WRITE_RECORDS),
        read_records_per_s: read.rate_per_s * f64::from(READ_RECORDS),
        publishing_ratio: sort_to_median(&mut round_ratios),
        round_ratios,
        delay_ratio: delay.p50_us as f64 / update.p50_us as f64,
        compacted_ratio: overwrite.rate_per_s / write.rate_per_s,
        write,
        read,
        delay,
        update,
        overwrite,
    };
    if args.output.output == Format::Json {
        output.json_line(&figures)?;
    } else {
        output.table(&figures.table())?;
    }
    Ok(())
}

/// Returns the ratios of the rounds.
async fn compare_updates(client: &Client, args: &BenchArgs, grid: &Grid) -> anyhow::Result<[f64; ROUNDS]> {
    let transport = args.transport.unwrap_or(Transport::Pipe);
    let in_flight = args.in_flight.unwrap_or(UPDATES_IN_FLIGHT_DEFAULT);
    let plans = [WorkloadKind::Deposit, WorkloadKind::DepositAndPublish].map(|workload| Plan {
        workload,
        transport,
        in_flight,
        baseline: None,
    });
    let mut ratios = [0.0; ROUNDS];
    for (round, ratio) in ratios.iter_mut().enumerate() {
        let mut rates = [0.0; 2];
        for kind in [round % 2, 1 - round % 2] {
            rates[kind] =
                report(one_run(client, &plans[kind], args.agents, args, grid.servers()).await?)?.rate_per_s;
        }
        *ratio = rates[1] / rates[0];
    }
    Ok(ratios)
}

/// Measures the time from the start of a publication until a waiting reader has the record.
async fn await_records(client: &Client, window: Window) -> anyhow::Result<Recorder> {
    let (mut recorder, mut offset) = (Recorder::new(window), 0);
    while Instant::now() < window.end {
        let reader = async {
            fetch(client, DELAY_TOPIC, offset, 1).await?;
            anyhow::Ok(Instant::now())
        };
        let publisher = async {
            tokio::time::sleep(IDLE_PAUSE).await;
            publish(client, DELAY_TOPIC, vec![record(None)], None).await
        };
        let (seen, sent) = tokio::try_join!(reader, publisher)?;
        recorder.answered(sent, seen);
        offset += 1;
    }
    Ok(recorder)
}

async fn write(client: &Client, topic: &str, id: u64, window: Window) -> anyhow::Result<Recorder> {
    let key = |number: u32| (topic == COMPACTED_TOPIC).then(|| format!("key-{number}").into());
    let all: Vec<_> = (0..KEYS).map(|number| record(key(number))).collect();
    let (mut recorder, mut producer) = (Recorder::new(window), Producer { id, epoch: 0, sequence: 0 });
    while Instant::now() < window.end {
        let records = all[(producer.sequence % KEYS) as usize..][..WRITE_RECORDS as usize].to_vec();
        let sent = publish(client, topic, records, Some(producer)).await?;
        recorder.answered(sent, Instant::now());
        producer.sequence += WRITE_RECORDS;
    }
    Ok(recorder)
}

/// Reads and decodes the written records in order, and starts again at their end.
async fn read(client: &Client, window: Window) -> anyhow::Result<Recorder> {
    let (mut recorder, mut offset) = (Recorder::new(window), 0);
    let step = u64::from(READ_RECORDS);
    while Instant::now() < window.end {
        let sent = Instant::now();
        let end = fetch(client, BULK_TOPIC, offset, READ_RECORDS).await?;
        recorder.answered(sent, Instant::now());
        offset = if offset + 2 * step <= end { offset + step } else { 0 };
    }
    Ok(recorder)
}

fn record(key: Option<Bytes>) -> Record {
    Record { key, value: Some(VALUE), ..Default::default() }
}

/// Publishes records, and returns the time at which it began.
async fn publish(
    client: &Client,
    topic: &str,
    records: Vec<Record>,
    producer: Option<Producer>,
) -> anyhow::Result<Instant> {
    let sent = Instant::now();
    client
        .topics()
        .publish(PublishRequest { topic: topic.to_owned(), partition: Some(0), records, producer })
        .await?;
    Ok(sent)
}

/// Reads exactly `count` records, and returns the partition's end offset.
async fn fetch(client: &Client, topic: &str, offset: u64, count: u32) -> anyhow::Result<u64> {
    let request = ReadRequest {
        source: Some(read_request::Source::Partition(TopicPartition {
            topic: topic.to_owned(),
            partition: 0,
        })),
        wait_ms: READ_WAIT_MS,
        ..Default::default()
    };
    let mut got = 0;
    // A response can end early, such as at the end of a segment.
    loop {
        let from = Some(read_request::From::Offset(offset + u64::from(got)));
        let rest = ReadRequest { from, records_max: count - got, ..request.clone() };
        let response = client.topics().read(rest).await?.into_inner();
        ensure!(!response.records.is_empty(), "got {got} of {count} records from offset {offset}");
        got += response.records.len() as u32;
        if got >= count {
            return Ok(response.end_offset);
        }
    }
}

impl Figures {
    fn table(&self) -> Table {
        let rate = |rate: f64| grouped(rate.round() as u64);
        let p99 = |run: &Run| format!("p99 {} us", grouped(run.p99_us));
        let batches =
            |records: u32, run: &Run| format!("{} per request, {}", grouped(records.into()), p99(run));
        let rounds = spread(self.round_ratios);
        let mut table = Table::new(&["MEASUREMENT", "#RESULT", "DETAILS"]);
        for (name, result, details) in [
            ("records/s written", rate(self.written_records_per_s), batches(WRITE_RECORDS, &self.write)),
            ("records/s read", rate(self.read_records_per_s), batches(READ_RECORDS, &self.read)),
            ("publishing / plain updates", format!("{:.2}", self.publishing_ratio), rounds),
            ("p50 us to a waiting reader", grouped(self.delay.p50_us), p99(&self.delay)),
            (
                "waiting reader / update",
                format!("{:.2}", self.delay_ratio),
                format!("p50 of an update {} us", grouped(self.update.p50_us)),
            ),
            (
                "compacted / plain writes",
                format!("{:.2}", self.compacted_ratio),
                format!("overwrites of {} keys", grouped(KEYS.into())),
            ),
        ] {
            table.row([name.to_owned(), result, details]);
        }
        table
    }
}
