//! Reads all partitions of a topic, and remembers where each one continues.

use super::grid::Grid;
use crate::{client::Purpose, output::counted};
use afdg_client::{Start, internal::RawReader};
use afdg_proto::pb::{
    admin::{DescribeTopicRequest, PartitionState, Topic},
    v1::{CommitRequest, Position, ReadRequest, ReadResponse, Record},
};
use anyhow::{Context, bail};
use futures::{StreamExt, stream::FuturesUnordered};

const READS_AT_ONCE: usize = 8;

/// The part of each partition that a read returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// The records up to the end that was last looked up.
    All,
    Page,
}

#[derive(Clone)]
pub struct Reader {
    pub topic: Topic,
    /// A partition was read from its beginning, which was above offset 0.
    pub has_missed_records: bool,
    /// Each read begins at this group's positions.
    group: Option<String>,
    cursors: Vec<Cursor>,
}

#[derive(Clone)]
struct Cursor {
    state: PartitionState,
    reader: RawReader,
}

impl Cursor {
    fn has_news(&self) -> bool {
        !self.state.problem.is_empty()
            || self.reader.next_offset().is_none_or(|next| next < self.state.end_offset)
    }
}

impl Reader {
    /// Returns a reader at the beginning of a topic.
    pub async fn open(grid: &Grid, name: &str) -> anyhow::Result<Self> {
        let topic = Topic { name: name.to_owned(), ..Topic::default() };
        let mut reader = Self { topic, has_missed_records: false, group: None, cursors: Vec::new() };
        reader.refresh(grid).await?;
        Ok(reader)
    }

    /// Sets the start of the existing partitions. Those that are added later start at their beginning.
    pub fn start_at(&mut self, start: Start, group: Option<String>) {
        self.group = group;
        for cursor in &mut self.cursors {
            cursor.reader.start = start;
        }
    }

    /// Returns a reader of the last `count` offsets of each partition.
    pub fn newest(&self, count: u64) -> Self {
        let mut newest = Self { group: None, ..self.clone() };
        for Cursor { state, reader } in &mut newest.cursors {
            let offset = state.end_offset.saturating_sub(count);
            reader.start = if offset > state.first_offset { Start::Offset(offset) } else { Start::Beginning };
            reader.rewind();
        }
        newest
    }

    /// Looks up the topic's partitions and their ends.
    pub async fn refresh(&mut self, grid: &Grid) -> anyhow::Result<()> {
        let request = DescribeTopicRequest { name: self.topic.name.clone() };
        let describe = async |request| grid.client.topics_admin().describe_topic(request).await;
        let described = grid.ask(Purpose::Read, &request, describe).await;
        let described = described.with_context(|| format!("can't look up the topic {}", request.name))?;
        let topic = described.topic.context("the grid's response lacks the topic")?;
        if !self.cursors.is_empty() && topic.id != self.topic.id {
            bail!("the topic {} was deleted and created again; start the query again", topic.name);
        }
        self.topic = topic;
        for (index, state) in described.partitions.into_iter().enumerate() {
            match self.cursors.get_mut(index) {
                Some(cursor) => cursor.state = state,
                None => {
                    let reader = RawReader::new(self.topic.name.clone(), index as u32, Start::Beginning);
                    self.cursors.push(Cursor { state, reader: reader.with_topic_id(self.topic.id) });
                }
            }
        }
        Ok(())
    }

    pub fn has_news(&self) -> bool {
        self.cursors.iter().any(Cursor::has_news)
    }

    /// Passes the next records to `take`, with their partition. Returns their number.
    pub async fn read(
        &mut self,
        grid: &Grid,
        extent: Extent,
        take: &mut dyn FnMut(u32, Record) -> anyhow::Result<()>,
    ) -> anyhow::Result<u64> {
        let mut due: Vec<_> =
            (0..self.cursors.len()).rev().filter(|index| self.cursors[*index].has_news()).collect();
        let (mut fetches, mut count) = (FuturesUnordered::new(), 0);
        loop {
            while fetches.len() < READS_AT_ONCE
                && let Some(index) = due.pop()
            {
                fetches.push(fetch(grid, index, self.request(index)));
            }
            let Some(fetched) = fetches.next().await else { return Ok(count) };
            let (index, response) =
                fetched.with_context(|| format!("can't read the topic {}", self.topic.name))?;
            if response.paused {
                continue;
            }
            grid.fetch_schemas(&response.records).await?;
            self.advance(index, &response);
            count += response.records.len() as u64;
            response.records.into_iter().try_for_each(|record| take(index as u32, record))?;
            if extent == Extent::All && self.cursors[index].has_news() {
                due.push(index);
            }
            grid.show_progress(format_args!("reading {}: {}", self.topic.name, counted(count, "record")));
        }
    }

    /// Returns to the start, or to the last commit.
    pub fn rewind(&mut self) {
        for cursor in &mut self.cursors {
            cursor.reader.rewind();
        }
    }

    /// Makes the current positions the start, and stores them in the group.
    pub async fn commit(&mut self, grid: &Grid) -> anyhow::Result<()> {
        let mut positions = Vec::new();
        for (partition, Cursor { reader, .. }) in (0..).zip(&mut self.cursors) {
            if let Some(offset) = reader.next_offset().filter(|next| reader.start != Start::Offset(*next)) {
                reader.start = Start::Offset(offset);
                positions.push(Position {
                    topic: self.topic.name.clone(),
                    partition,
                    offset,
                    topic_id: self.topic.id,
                });
            }
        }
        let Some(group) = self.group.clone().filter(|_| !positions.is_empty()) else { return Ok(()) };
        let request = CommitRequest { group, positions };
        let commit = async |request| grid.client.topics().commit(request).await;
        grid.ask(Purpose::Change, &request, commit)
            .await
            .map(drop)
            .context("can't commit the group's positions")
    }

    fn request(&self, index: usize) -> ReadRequest {
        self.cursors[index].reader.request_in(self.group.as_deref())
    }

    fn advance(&mut self, index: usize, response: &ReadResponse) {
        let cursor = &mut self.cursors[index];
        let first = response.records.first().map_or(response.next_offset, |record| record.offset);
        // A rewind must return to the same record. A group may have been moved.
        if cursor.reader.start == Start::End || self.group.is_some() {
            cursor.reader.start = Start::Offset(first);
        }
        if cursor.reader.next_offset().is_none()
            && cursor.reader.start == Start::Beginning
            && response.first_offset > 0
        {
            self.has_missed_records = true;
        }
        if !std::mem::take(&mut cursor.state.problem).is_empty() {
            cursor.state.end_offset = response.end_offset;
        }
        cursor.reader.advance(response);
    }
}

async fn fetch(grid: &Grid, index: usize, request: ReadRequest) -> anyhow::Result<(usize, ReadResponse)> {
    let read = async |request| grid.client.topics().read(request).await;
    let response = grid.ask_for_page(&request, read).await?;
    Ok((index, response))
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::v1::read_request;

    fn reader(start: Start, problem: &str) -> Reader {
        let state = PartitionState { problem: problem.to_owned(), ..PartitionState::default() };
        let cursors = vec![Cursor { state, reader: RawReader::new(String::new(), 0, start) }];
        Reader { topic: Topic::default(), has_missed_records: false, group: None, cursors }
    }

    fn response(first_offset: u64, next_offset: u64, end_offset: u64) -> ReadResponse {
        ReadResponse { first_offset, next_offset, end_offset, ..ReadResponse::default() }
    }

    #[test]
    fn a_rewind_returns_to_the_former_end() {
        let mut reader = reader(Start::End, "");
        reader.advance(0, &response(2, 7, 7));
        reader.advance(0, &response(2, 9, 9));
        reader.rewind();
        assert_eq!(reader.request(0).from, Some(read_request::From::Offset(7)));
        assert!(!reader.has_missed_records);
    }

    #[test]
    fn a_partition_without_a_known_state_is_read_to_the_end_of_its_first_response() {
        let mut reader = reader(Start::Beginning, "no leader");
        reader.advance(0, &response(2, 5, 9));
        assert!(reader.has_news() && reader.has_missed_records);
        reader.advance(0, &response(2, 9, 20));
        assert!(!reader.has_news());
    }
}
