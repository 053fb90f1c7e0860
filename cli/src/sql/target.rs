//! The topic of `--into`. Each run is a new producer, so its retries store no record twice.

use super::{
    changes::{Changes, Known},
    column::{Column, key_at, key_index, row_to_json},
    duckdb::Rows,
    grid::Grid,
    reader::{Extent, Reader},
};
use crate::{client::Purpose, topic::options_of};
use afdg_client::internal::Batches;
use afdg_proto::pb::v1::{PublishRequest, Record};
use afdg_types::topics::key_hash;
use anyhow::Context;
use bytes::Bytes;
use futures::future::try_join_all;

pub struct Target {
    pub reader: Reader,
    batches: Batches,
}

impl Target {
    pub fn new(reader: Reader) -> Self {
        Self { batches: Batches::new(reader.topic.name.clone()), reader }
    }

    /// Reads the topic's new records. Returns `true` if they differ from the known rows.
    ///
    /// Also needed after startup, because a record from an earlier run that was killed can arrive late.
    pub async fn read_into(&mut self, grid: &Grid, known: &mut Known) -> anyhow::Result<bool> {
        let mut differs = false;
        let mut note = |partition: u32, record: Record| {
            // A copy, so that the key does not keep its whole response in memory.
            let key = record.key.as_deref().map(Bytes::copy_from_slice);
            differs |= key.is_some_and(|key| known.note((partition, key), record.value.as_deref()));
            anyhow::Ok(())
        };
        self.reader.read(grid, Extent::All, &mut note).await?;
        Ok(differs)
    }

    /// Publishes the tombstones first, so that a key that moves to another partition has its value last.
    pub async fn publish_changes(
        &mut self,
        grid: &Grid,
        columns: &[Column],
        changes: Changes,
    ) -> anyhow::Result<()> {
        for (partition, key) in changes.deleted {
            self.push(grid, partition, Some(key), None).await?;
        }
        self.flush(grid).await?;
        for ((partition, key), row) in changes.set {
            self.push(grid, partition, Some(key), Some(row_to_json(columns, &row)?.into())).await?;
        }
        self.flush(grid).await
    }

    /// Publishes all rows. Those without a key go to one partition, so that they keep their order.
    pub async fn publish_rows(&mut self, grid: &Grid, columns: &[Column], rows: Rows) -> anyhow::Result<()> {
        let index = key_index(columns);
        for row in rows {
            let row = row?;
            let key = index.and_then(|index| key_at(index, columns, &row)).map(Bytes::from);
            let partition = key.as_deref().map_or(0, key_hash) % self.reader.topic.partitions;
            self.push(grid, partition, key, Some(row_to_json(columns, &row)?.into())).await?;
        }
        self.flush(grid).await
    }

    async fn push(
        &mut self,
        grid: &Grid,
        partition: u32,
        key: Option<Bytes>,
        value: Option<Bytes>,
    ) -> anyhow::Result<()> {
        let record = Record { key, value, ..Record::default() };
        let batch_bytes_max = options_of(&self.reader.topic).batch_bytes_max as usize;
        if !self.batches.has_room_for(&record, batch_bytes_max) {
            self.flush(grid).await?;
        }
        self.batches.push(partition, record);
        Ok(())
    }

    async fn flush(&mut self, grid: &Grid) -> anyhow::Result<()> {
        let sends = self.batches.take().into_iter().map(|request| send(grid, request));
        try_join_all(sends)
            .await
            .map(drop)
            .with_context(|| format!("can't publish to {}", self.reader.topic.name))
    }
}

async fn send(grid: &Grid, request: PublishRequest) -> anyhow::Result<()> {
    grid.ask(Purpose::Change, &request, async |request| grid.client.topics().publish(request).await).await?;
    Ok(())
}
