//! Clients of topics: agents that publish, producers, a reader, a consumer group, and an operator who deletes a topic.

use super::{Client, Stage, limited, operator::Operator};
use crate::{
    changelog::Changelog,
    plan::Kind,
    records::{Known, numbered},
};
use afdg_proto::{
    pb::v1::{
        CallRequest, CommitRequest, Position, Producer, PublishRequest, ReadRequest, ReadResponse,
        TopicPartition,
        read_request::{From, Source},
        topics_client::TopicsClient,
    },
    status::to_call_error,
};
use afdg_tests::ticker::v1::{TickRequest, Ticks};
use afdg_types::{CallError, Reason, Retry};
use anyhow::{Context, Result, bail, ensure};
use prost::Message;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::sleep;
use tonic::{Response, Status, transport::Channel};

/// Has the default number of partitions, so that records are mostly stored together with their turns.
const LOCAL: &str = "local";
/// Has one partition, so that records of other regions pass through the outbox.
const SINGLE: &str = "single";
/// Retains [`RETAIN_BYTES`].
const SHORT: &str = "short";
/// Is deleted and created again.
const TRANSIENT: &str = "transient";
const RETAIN_BYTES: u64 = 6_000;
/// Size of the values in [`SHORT`]. A few batches fill a segment.
const LARGE_BYTES: usize = 1_000;
const GROUP: &str = "readers";
const TICKERS: [&str; 3] = ["a", "b", "c"];
pub(super) const TIMEOUT_MS: u64 = 2_000;
/// Maximum number of times that a topic is read, one second apart, until it is complete.
pub(super) const AUDITS_MAX: u32 = 40;

/// Everything that the grid has acknowledged or shown.
#[derive(Clone, Default)]
pub(super) struct Published {
    /// Empty until all lasting topics exist.
    records: BTreeMap<&'static str, Known>,
    ticks: BTreeMap<&'static str, u64>,
    /// The group's last acknowledged position in [`SINGLE`].
    committed: u64,
    /// Positions whose commit has failed, and may still take effect.
    maybe_committed: BTreeSet<u64>,
    /// The partitions of the compacted topic. Empty until it exists.
    pub(super) changelogs: Vec<Changelog>,
}

impl Client {
    pub(super) async fn use_topics(self, mut operator: Operator) {
        // A new cluster has version 1 only for a moment.
        while operator.format_version().await <= Some(1) {
            sleep(Duration::from_millis(50)).await;
        }
        let mut exist = self.create_topics(&mut operator).await;
        let compacts = self.board.plan.has(Kind::Compaction);
        if compacts {
            self.create_compacted(&mut operator).await;
        }
        self.board.finish(Stage::Open).await;
        while !exist && self.pause().await {
            exist = self.create_topics(&mut operator).await;
        }
        let worked = tokio::try_join!(
            self.keep_ticking(),
            self.keep_producing(SINGLE, 0),
            self.keep_producing(SHORT, LARGE_BYTES),
            self.keep_reading(),
            self.keep_consuming(),
            self.keep_compacting(compacts.then(|| operator.clone())),
            self.keep_recreating(operator),
        );
        self.report(worked.map(drop));
        self.board.finish(Stage::Settle).await;
        self.audit_topics().await;
        self.board.finish(Stage::Audit).await;
    }

    /// Checks that the topics contain all known records, and one record for each tick.
    pub(super) async fn audit_topics(&self) {
        let audit = async {
            // After a restore, these records may take another path than the ones that still wait in the outbox.
            for ticker in TICKERS {
                self.tick(ticker, "last", false).await?;
            }
            for topic in [LOCAL, SINGLE, SHORT] {
                self.audit_topic(topic).await.context(topic)?;
            }
            self.audit_compacted().await?;
            self.consume().await
        };
        if !self.board.lock().published.records.is_empty() {
            self.report(audit.await);
        }
    }

    /// Returns `true` if the lasting topics exist.
    async fn create_topics(&self, operator: &mut Operator) -> bool {
        let topics = [(LOCAL, 0, None), (SINGLE, 1, None), (SHORT, 1, Some(RETAIN_BYTES))];
        for (name, partitions, retain_bytes) in topics {
            let created = operator.create_topic(name, partitions, retain_bytes).await;
            if created.is_err_and(|code| code != tonic::Code::AlreadyExists) {
                return false;
            }
        }
        self.board.lock().published.records = topics.map(|(name, ..)| (name, Known::default())).into();
        true
    }

    async fn keep_ticking(&self) -> Result<()> {
        let mut calls = 0;
        while self.pause().await {
            let ticker = TICKERS[self.random(TICKERS.len() as u64) as usize];
            // Without a pause, so that several records of one agent are on their way.
            for _ in 0..=self.random(2) {
                calls += 1;
                self.tick(ticker, &calls.to_string(), self.random(8) == 0).await?;
            }
        }
        Ok(())
    }

    async fn tick(&self, ticker: &'static str, key: &str, refuse: bool) -> Result<()> {
        let tick = TickRequest { topics: vec![LOCAL.into(), SINGLE.into()], refuse, ..Default::default() };
        let call = CallRequest {
            agent: format!("ticker.v1.Ticker/{ticker}"),
            method: "Tick".to_owned(),
            request: tick.encode_to_vec().into(),
            idempotency_key: key.to_owned(),
            timeout_ms: TIMEOUT_MS,
            max_staleness_ms: None,
        };
        let send = || async {
            self.grids[self.any_extension()].clone().call(limited(call.clone(), TIMEOUT_MS)).await
        };
        let count = match self.retry(send).await {
            Err(error) if refuse && error.reason() == "REFUSED" => return Ok(()),
            result => Ticks::decode(result?.response)?.count,
        };
        let mut shared = self.board.lock();
        let before = shared.published.ticks.insert(ticker, count).unwrap_or(0);
        ensure!(
            count == before + 1 || (shared.is_restored && count > before),
            "{ticker} counts {count} after {before}"
        );
        self.board.events.count("turns that published");
        Ok(())
    }

    /// Publishes batches with sequence numbers, and repeats some of them after their acknowledgement.
    async fn keep_producing(&self, topic: &'static str, value_bytes: usize) -> Result<()> {
        let mut next = 0;
        while self.pause().await {
            let numbers = next..next + 1 + self.random(3);
            let request = PublishRequest {
                topic: topic.to_owned(),
                partition: Some(0),
                records: numbers.clone().map(|number| numbered("producer", number, value_bytes)).collect(),
                producer: Some(Producer { id: 1, epoch: 0, sequence: next as u32 }),
            };
            for _ in 0..=u8::from(self.random(6) == 0) {
                let send = || async { self.any_topics().publish(limited(request.clone(), TIMEOUT_MS)).await };
                for (offset, record) in (self.retry(send).await?.offset..).zip(&request.records) {
                    self.with_known(topic, |known| known.add((0, offset), record)).context(topic)?;
                }
                self.board.events.count("batches published");
            }
            next = numbers.end;
        }
        Ok(())
    }

    /// Reads old records, and waits for new ones.
    async fn keep_reading(&self) -> Result<()> {
        let mut partitions = 1;
        while self.pause().await {
            if self.random(2) == 0 {
                self.read_topic(SHORT, 0, None, 0).await?;
            } else {
                let partition = self.random(partitions) as u32;
                let end = From::Offset(self.with_known(LOCAL, |known| known.end(partition)));
                partitions = self.read_topic(LOCAL, partition, Some(end), 500).await?.partitions.into();
            }
        }
        Ok(())
    }

    async fn keep_consuming(&self) -> Result<()> {
        while self.pause().await && self.pause().await {
            self.consume().await?;
        }
        Ok(())
    }

    /// Reads from the group's position, and commits the next one.
    async fn consume(&self) -> Result<()> {
        let read = self.read_topic(SINGLE, 0, Some(From::Group(GROUP.to_owned())), 0).await?;
        let (start, offset) = (read.next_offset - read.records.len() as u64, read.next_offset);
        {
            let shared = self.board.lock();
            let Published { committed, maybe_committed, .. } = &shared.published;
            let mut allowed = maybe_committed.iter().chain([committed]);
            ensure!(
                allowed.any(|allowed| start == *allowed || (shared.is_restored && start > *allowed)),
                "the group continues at {start}, and has committed {committed}"
            );
        }
        let positions = vec![Position { topic: SINGLE.to_owned(), partition: 0, offset, topic_id: 0 }];
        let commit = limited(CommitRequest { group: GROUP.to_owned(), positions }, TIMEOUT_MS);
        if self.any_topics().commit(commit).await.is_ok() {
            self.board.lock().published.committed = offset;
            self.board.events.count("positions committed");
        } else {
            self.board.lock().published.maybe_committed.insert(offset);
        }
        Ok(())
    }

    /// Checks that a new topic has no record of an earlier one with its name. Any request may fail.
    async fn keep_recreating(&self, mut operator: Operator) -> Result<()> {
        let (mut topics, mut acknowledged, mut number) = (self.topics[0].clone(), Vec::new(), 0);
        while self.pause().await {
            if operator.create_topic(TRANSIENT, 1, None).await.is_ok()
                && let Ok(read) = topics.read(limited(read_request(TRANSIENT, 0), TIMEOUT_MS)).await
            {
                let old =
                    read.into_inner().records.into_iter().find(|record| acknowledged.contains(&record.value));
                ensure!(old.is_none(), "a new topic contains {old:?}");
                self.board.events.count("topics created again");
            }
            number += 1;
            let record = numbered("producer", number, 0);
            let request = PublishRequest {
                topic: TRANSIENT.to_owned(),
                records: vec![record.clone()],
                ..Default::default()
            };
            if topics.publish(limited(request, TIMEOUT_MS)).await.is_ok() {
                acknowledged.push(record.value);
            }
            self.pause_times(self.random(12)).await;
            operator.delete_topic(TRANSIENT).await;
        }
        Ok(())
    }

    async fn audit_topic(&self, topic: &'static str) -> Result<()> {
        let ticks = if topic == SHORT { BTreeMap::new() } else { self.board.lock().published.ticks.clone() };
        let mut attempts = 1..AUDITS_MAX;
        loop {
            self.read_to_end(topic).await?;
            let numbers = |ticker| self.with_known(topic, |known| known.numbers(ticker));
            match ticks.iter().find(|(ticker, count)| !numbers(ticker).into_iter().eq(0..**count)) {
                None => return Ok(()),
                Some(_) if attempts.next().is_some() => sleep(Duration::from_secs(1)).await,
                Some((ticker, count)) => {
                    bail!("{ticker} counts {count}, and has published {:?}", numbers(ticker))
                }
            }
        }
    }

    async fn read_to_end(&self, topic: &'static str) -> Result<()> {
        let (mut partition, mut from) = (0, None);
        loop {
            let read = self.read_topic(topic, partition, from.take(), 0).await;
            match read {
                // Retention has overtaken the reader, which begins again.
                Err(error) if topic == SHORT && is_out_of_range(&error) => {}
                Err(error) => return Err(error),
                Ok(read) if read.next_offset < read.end_offset => from = Some(From::Offset(read.next_offset)),
                Ok(read) if partition + 1 < read.partitions => partition += 1,
                Ok(_) => return Ok(()),
            }
        }
    }

    /// Reads once, and compares the response with all earlier ones.
    async fn read_topic(
        &self,
        topic: &'static str,
        partition: u32,
        from: Option<From>,
        wait_ms: u32,
    ) -> Result<ReadResponse> {
        let known_end = self.with_known(topic, |known| known.end(partition));
        let request = ReadRequest { from, wait_ms, ..read_request(topic, partition) };
        let read = self
            .retry(|| async { self.any_topics().read(limited(request.clone(), TIMEOUT_MS)).await })
            .await?;
        let ReadResponse { first_offset, next_offset, end_offset, .. } = read;
        let what = format!("{topic}-{partition} has {first_offset}..{end_offset}");
        self.board.events.note("client", format_args!("{what}, read up to {next_offset}"));

        ensure!(end_offset >= known_end, "{what}, and had records up to {known_end}");
        // A record needs less than twice the size of its value.
        let is_trimmed =
            topic == SHORT && 2 * (end_offset - first_offset) * LARGE_BYTES as u64 >= RETAIN_BYTES;
        ensure!(first_offset == 0 || is_trimmed, "{what}, and must retain more");
        self.board.events.add("reads of trimmed partitions", (first_offset > 0).into());
        let start = match request.from {
            None => first_offset,
            Some(From::Offset(offset)) => offset,
            Some(_) => read.records.first().map_or(next_offset, |record| record.offset),
        };
        let offsets = read.records.iter().map(|record| record.offset);
        ensure!(
            offsets.eq(start..next_offset),
            "{what}, and a read of {start}..{next_offset} has other offsets"
        );
        for record in &read.records {
            self.with_known(topic, |known| known.add((partition, record.offset), record)).context(topic)?;
        }
        self.board.events.add("records read", read.records.len() as u64);
        Ok(read)
    }

    /// Repeats a request until its result is final.
    pub(super) async fn retry<T, F>(&self, send: impl Fn() -> F) -> Result<T, CallError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        loop {
            match send().await.map_err(|status| to_call_error(&status)) {
                // A server that can't reach the catalog may not know the topic.
                Err(CallError::Grid(error))
                    if error.retry() != Retry::Never
                        || matches!(
                            error.reason,
                            Reason::UnknownTopic | Reason::IdExpired | Reason::Internal
                        ) =>
                {
                    self.board.events.note("client", format_args!("a patient client hears {error}"));
                }
                result => return result.map(Response::into_inner),
            }
            sleep(Duration::from_millis(20 + self.random(200))).await;
        }
    }

    /// Waits for a random time. Returns `false` once the load has ended.
    pub(super) async fn pause(&self) -> bool {
        if self.board.stage() == Stage::Load {
            sleep(Duration::from_millis(self.random(self.board.plan.pause_ms))).await;
        }
        self.board.stage() == Stage::Load
    }

    /// Calls [`Self::pause`] `count` times.
    pub(super) async fn pause_times(&self, count: u64) -> bool {
        for _ in 0..count {
            self.pause().await;
        }
        self.board.stage() == Stage::Load
    }

    fn with_known<T>(&self, topic: &'static str, work: impl FnOnce(&mut Known) -> T) -> T {
        work(self.board.lock().published.records.entry(topic).or_default())
    }

    pub(super) fn any_extension(&self) -> usize {
        self.random(self.grids.len() as u64) as usize
    }

    pub(super) fn any_channel(&self) -> Channel {
        self.channels[self.any_extension()].clone()
    }

    pub(super) fn any_topics(&self) -> TopicsClient<Channel> {
        self.topics[self.any_extension()].clone()
    }

    fn report(&self, result: Result<()>) {
        if let Err(error) = result {
            self.board.events.violation("topics", format_args!("{error:#}"));
        }
    }
}

pub(super) fn read_request(topic: &str, partition: u32) -> ReadRequest {
    let source = Source::Partition(TopicPartition { topic: topic.to_owned(), partition });
    ReadRequest { source: Some(source), ..Default::default() }
}

fn is_out_of_range(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(CallError::Grid(error)) if error.reason == Reason::OffsetOutOfRange)
}
