//! Reads the records of one partition.

use crate::{Client, Error, Record, internal::RawReader};
use afdg_proto::pb::v1::{ReadRequest, ReadResponse, topics_client::TopicsClient};
use afdg_types::{limits::FRAME_BYTES_MAX, topics::READ_WAIT_MS_MAX};
use std::time::Duration;

/// The first record of a [`Reader`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// The oldest record that is retained.
    Beginning,
    /// The next record that is published.
    End,
    /// The record with this offset.
    Offset(u64),
    /// The first record whose time is at least this, in milliseconds since the Unix epoch.
    TimeMs(u64),
}

/// Reads the records of one partition in order, each once. Created by [`Client::reader`].
#[derive(Clone, Debug)]
pub struct Reader {
    client: Client,
    raw: RawReader,
}

impl Reader {
    /// Returns the next records, about 1 MiB at most.
    ///
    /// If there are none, waits up to `wait` for new ones, and then returns an empty list. The wait is at most 60 s,
    /// and does not count towards the client's timeout. An error or a dropped future loses no records.
    ///
    /// # Errors
    ///
    /// The reason is `OFFSET_OUT_OF_RANGE` if the next record has been deleted, and `UNKNOWN_TOPIC` if the topic has
    /// been deleted, even if a new topic has its name.
    pub async fn read(&mut self, wait: Duration) -> Result<Vec<Record>, Error> {
        // A wait needs an offset. The retry of a wait at the end would skip the records published in between.
        if self.next_offset().is_none() {
            let records = self.advance(Duration::ZERO).await?;
            if !records.is_empty() || wait.is_zero() {
                return Ok(records);
            }
        }
        self.advance(wait.min(Duration::from_millis(READ_WAIT_MS_MAX))).await
    }

    /// Returns the offset of the next record, for [`Start::Offset`]. `None` until a read has resolved the start.
    pub fn next_offset(&self) -> Option<u64> {
        match self.raw.next_offset().map_or(self.raw.start, Start::Offset) {
            Start::Offset(offset) => Some(offset),
            Start::Beginning | Start::End | Start::TimeMs(_) => None,
        }
    }

    pub(crate) fn new(client: Client, topic: String, partition: u32, start: Start) -> Self {
        Self { client, raw: RawReader::new(topic, partition, start) }
    }

    async fn advance(&mut self, wait: Duration) -> Result<Vec<Record>, Error> {
        let response = self.fetch(wait).await?;
        self.raw.advance(&response);
        Ok(response.records.into_iter().map(Record::from_wire).collect())
    }

    async fn fetch(&self, wait: Duration) -> Result<ReadResponse, Error> {
        let request = ReadRequest { wait_ms: wait.as_millis() as u32, ..self.raw.request() };
        let send = |channel, request| async {
            TopicsClient::new(channel).max_decoding_message_size(FRAME_BYTES_MAX).read(request).await
        };
        self.client.waiting(wait).request(request, send).await.map_err(Error::of_read)
    }
}

pub(crate) async fn partitions(client: &Client, topic: &str) -> Result<u32, Error> {
    Ok(client.reader(topic, 0, Start::End).fetch(Duration::ZERO).await?.partitions)
}
