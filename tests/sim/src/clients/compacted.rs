//! Clients of a compacted topic: a producer that overwrites and deletes keys, and a reader. The topic gains a partition.

use super::{
    Client, limited,
    operator::Operator,
    topics::{TIMEOUT_MS, read_request},
};
use crate::{changelog::Changelog, records::numbered};
use afdg_proto::pb::v1::{Producer, PublishRequest, ReadRequest, ReadResponse, Record, read_request::From};
use afdg_types::sometimes;
use anyhow::{Context, Result, ensure};

const TOPIC: &str = "compacted";
/// Keys with higher numbers are rarer, so that some of their records remain for long.
const KEYS: u64 = 6;
/// A few batches fill the smallest segment.
const VALUE_BYTES: usize = 300;

impl Client {
    /// Creates the topic, unless the cluster has an earlier format version.
    pub(super) async fn create_compacted(&self, operator: &mut Operator) {
        if operator.create_compacted(TOPIC).await {
            self.board.lock().published.changelogs.push(Changelog::default());
        }
    }

    /// Does nothing without an operator.
    pub(super) async fn keep_compacting(&self, operator: Option<Operator>) -> Result<()> {
        let Some(mut operator) = operator else { return Ok(()) };
        while self.partitions() == 0 && self.pause().await {
            self.create_compacted(&mut operator).await;
        }
        let worked = tokio::try_join!(self.keep_overwriting(operator), self.keep_sampling());
        worked.map(drop).context(TOPIC)
    }

    /// Reads each partition from its beginning to its end.
    pub(super) async fn audit_compacted(&self) -> Result<()> {
        for partition in 0..self.partitions() {
            self.audit_partition(partition).await.context(TOPIC)?;
        }
        Ok(())
    }

    async fn keep_overwriting(&self, mut operator: Operator) -> Result<()> {
        let mut number = 0;
        while self.pause().await {
            if self.partitions() == 1 && self.random(16) == 0 && operator.add_partitions(TOPIC, 2).await {
                self.board.lock().published.changelogs.push(Changelog::default());
                self.board.events.count("partitions added");
            }
            let mut next = || {
                number += 1;
                let record =
                    numbered(&self.random(KEYS).min(self.random(KEYS)).to_string(), number, VALUE_BYTES);
                if self.random(5) == 0 { Record { value: None, ..record } } else { record }
            };
            let records: Vec<_> = (0..=self.random(5)).map(|_| next()).collect();
            let partition = self.random(self.partitions().into()) as u32;
            let expected = self.with_changelog(partition, |changelog| changelog.send(&records));
            let producer = Some(Producer { id: 1, epoch: 0, sequence: expected as u32 });
            let request =
                PublishRequest { topic: TOPIC.to_owned(), partition: Some(partition), records, producer };
            let send = || async { self.any_topics().publish(limited(request.clone(), TIMEOUT_MS)).await };
            let offset = self.retry(send).await?.offset;
            ensure!(offset == expected, "a batch has the offset {offset} instead of {expected}");
            self.with_changelog(partition, Changelog::acknowledge);
        }
        Ok(())
    }

    /// Reads from random offsets, many of which are removed.
    async fn keep_sampling(&self) -> Result<()> {
        while self.pause().await && self.pause().await {
            let partition = self.random(self.partitions().into()) as u32;
            let acknowledged = self.with_changelog(partition, |changelog| changelog.acknowledged());
            self.read_compacted(partition, self.random(acknowledged + 1), self.random(4) as u32).await?;
        }
        Ok(())
    }

    async fn audit_partition(&self, partition: u32) -> Result<()> {
        let mut offset = 0;
        loop {
            let read = self.read_compacted(partition, offset, 0).await?;
            if read.next_offset < read.end_offset {
                offset = read.next_offset;
                continue;
            }
            // Between two reads, compaction can remove a value of the first and its tombstone in the second.
            let records = if offset == 0 { &read.records[..] } else { &[] };
            return self
                .with_changelog(partition, |changelog| changelog.check_deleted(records, read.end_offset));
        }
    }

    async fn read_compacted(&self, partition: u32, offset: u64, records_max: u32) -> Result<ReadResponse> {
        let acknowledged = self.with_changelog(partition, |changelog| changelog.acknowledged());
        let request =
            ReadRequest { from: Some(From::Offset(offset)), records_max, ..read_request(TOPIC, partition) };
        let read = self
            .retry(|| async { self.any_topics().read(limited(request.clone(), TIMEOUT_MS)).await })
            .await?;
        let ReadResponse { first_offset, next_offset, end_offset, .. } = read;
        let what =
            format!("{TOPIC}-{partition} has {first_offset}..{end_offset}, read {offset}..{next_offset}");
        self.board.events.note("client", format_args!("{what}: {} records", read.records.len()));

        ensure!(first_offset == 0 && end_offset >= acknowledged, "{what}, and had 0..{acknowledged}");
        self.with_changelog(partition, |changelog| {
            changelog.check_read(offset..next_offset, &read.records, end_offset)
        })
        .context(what)?;
        if (read.records.len() as u64) < next_offset - offset {
            sometimes!("reads of compacted records");
        }
        Ok(read)
    }

    fn partitions(&self) -> u32 {
        self.board.lock().published.changelogs.len() as u32
    }

    fn with_changelog<T>(&self, partition: u32, work: impl FnOnce(&mut Changelog) -> T) -> T {
        work(&mut self.board.lock().published.changelogs[partition as usize])
    }
}
