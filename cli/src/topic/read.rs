//! `afdg topic read`: prints the stored records of all partitions by time, then new ones as they arrive.

use super::{
    printer::Printer,
    registry::{RegistryArgs, fetch_schemas},
    retry::retry,
    show,
};
use crate::{
    arguments::{self, EndpointArgs, Format, OutputArgs, Start},
    client::{Client, Purpose},
    failure::{tell, usage},
    output::Output,
};
use afdg_client::internal::RawReader;
use afdg_proto::pb::v1::{CommitRequest, Position, ReadRequest, ReadResponse, Record};
use afdg_schemas::Registry;
use anyhow::Context;
use clap::Args;
use futures::{StreamExt, future::try_join_all, stream::FuturesUnordered};
use std::{collections::VecDeque, time::Duration};
use tokio::time::{Instant, timeout_at};

/// Maximum size of the responses for all partitions together.
const BUFFERED_BYTES_MAX: u32 = 4 * 1024 * 1024;
/// Larger limit for a partition whose records did not fit into one response. Each request loads a whole batch.
const BACKLOG_BYTES: u32 = 256 * 1024;
/// Wait of one request. Below the idle timeouts of common proxies.
const WAIT_MS: u32 = 20_000;

#[derive(Args, Debug)]
#[command(after_help = "Values are shown as JSON or text, or else in Base64. A protobuf message is shown
as JSON if the .proto files of an agent type contain it. With -o json, each line
is one record, with its headers.

Examples:
  afdg topic read orders --from 10m --max 20
  afdg topic read orders --from end --follow -o json
  afdg topic read orders --group billing --wait 5s
  afdg topic read bank.v1.Account/alice --entity balance")]
pub struct ReadArgs {
    /// Name of the topic; with --entity, an agent as TYPE/KEY
    topic: String,
    /// Read only this partition
    #[arg(long, value_name = "NUMBER")]
    partition: Option<u32>,
    /// First record of each partition: beginning, end, an offset, an age such as 10m, or a time such as 2026-12-17T09:00Z
    #[arg(long, value_name = "POSITION", default_value = "beginning", value_parser = arguments::start, allow_negative_numbers = true)]
    from: Start,
    /// Continue at the positions of this consumer group, and commit the printed records
    #[arg(long, conflicts_with = "from")]
    group: Option<String>,
    /// Stop after this many records
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    max: Option<u64>,
    /// Wait for new records until none has arrived for this long, such as 5s
    #[arg(long, value_name = "DURATION", value_parser = arguments::duration)]
    wait: Option<Duration>,
    /// Wait for new records until Ctrl-C
    #[arg(short, long, conflicts_with = "wait")]
    follow: bool,
    /// Full name of the values' protobuf message [default: the header afdg-message]
    #[arg(long, value_name = "MESSAGE")]
    decode: Option<String>,
    #[command(flatten)]
    registry: RegistryArgs,
    /// Read the items of this entity of an agent; their offsets are their indexes
    #[arg(long, conflicts_with_all = ["partition", "group", "decode"])]
    entity: Option<String>,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: ReadArgs, output: &mut Output) -> anyhow::Result<()> {
    if args.entity.is_none() && args.topic.contains('/') {
        return usage("a topic's name has no '/'; to read an agent's data, add --entity");
    }
    let registry = args.registry.open()?;
    let client = Client::connect(&args.endpoint).await?;
    let partitions = if args.entity.is_some() {
        0..1
    } else {
        let topic = show::find(&client, &args.topic, args.partition).await?;
        args.partition.map_or(0..topic.partitions, |index| index..index + 1)
    };
    let mut reader = Reader {
        args: &args,
        client: &client,
        registry: &registry,
        printer: Printer::new(&client, (args.decode.as_deref(), &registry), args.output.output, output)
            .await?,
        cursors: partitions.map(|partition| Cursor::new(&args, partition, args.from)).collect(),
        is_paused: false,
    };
    let result = reader.read().await;
    let positions = reader.cursors.iter().filter_map(|cursor| cursor.position(&args)).collect();
    result.and(commit(&client, &args, positions).await)?;
    if reader.printer.printed() == 0 && !reader.is_paused && args.output.output == Format::Table {
        tell("no records");
    }
    Ok(())
}

struct Reader<'a> {
    args: &'a ReadArgs,
    client: &'a Client,
    registry: &'a Registry,
    printer: Printer<'a>,
    cursors: Vec<Cursor>,
    is_paused: bool,
}

/// The progress in one partition or entity.
struct Cursor {
    reader: RawReader,
    partition: u32,
    /// Received and not yet printed.
    records: VecDeque<Record>,
    /// The end in the first response. A read that does not wait stops there, however fast records are published.
    end_offset: Option<u64>,
    has_backlog: bool,
    /// Offset after the printed records, until it is committed.
    uncommitted: Option<u64>,
}

impl Cursor {
    fn new(args: &ReadArgs, partition: u32, start: Start) -> Self {
        let reader = match args.entity.clone() {
            Some(entity) => RawReader::of_entity(args.topic.clone(), entity, start.into()),
            None => RawReader::new(args.topic.clone(), partition, start.into()),
        };
        Self {
            reader,
            partition,
            records: VecDeque::new(),
            end_offset: None,
            has_backlog: false,
            uncommitted: None,
        }
    }

    fn position(&self, args: &ReadArgs) -> Option<Position> {
        Some(Position {
            topic: args.topic.clone(),
            partition: self.partition,
            offset: self.uncommitted?,
            topic_id: self.reader.topic_id(),
        })
    }
}

/// The index of a cursor, and its next records.
type Fetched = (usize, ReadResponse);

impl<'a> Reader<'a> {
    async fn read(&mut self) -> anyhow::Result<()> {
        for fetched in try_join_all((0..self.cursors.len()).map(|index| self.fetch(index, 0))).await? {
            self.receive(fetched);
        }
        while let Some(index) = self.oldest() {
            self.print_next(index)?;
            if self.wanted() == 0 {
                return Ok(());
            }
            let cursor = &self.cursors[index];
            if cursor.records.is_empty() && cursor.reader.next_offset() < cursor.end_offset {
                let fetched = self.fetch(index, 0).await?;
                self.receive(fetched);
            }
        }
        if self.args.follow || self.args.wait.is_some() { self.read_new().await } else { Ok(()) }
    }

    async fn read_new(&mut self) -> anyhow::Result<()> {
        let mut fetches: FuturesUnordered<_> =
            (0..self.cursors.len()).map(|index| self.fetch(index, WAIT_MS)).collect();
        let mut printed_at = Instant::now();
        while self.wanted() > 0 {
            let fetched = match self.args.wait {
                Some(wait) => timeout_at(printed_at + wait, fetches.next()).await.unwrap_or_default(),
                None => fetches.next().await,
            };
            let Some(fetched) = fetched else { break };
            let fetched = fetched?;
            let partitions = if self.args.partition.is_some() { 0 } else { fetched.1.partitions };
            let index = self.receive(fetched);
            while self.wanted() > 0 && self.print_next(index)? {
                printed_at = Instant::now();
            }
            fetches.push(self.fetch(index, WAIT_MS));
            // All records of a partition that was added during the read are new.
            for partition in self.cursors.len() as u32..partitions {
                self.cursors.push(Cursor::new(self.args, partition, Start::Beginning));
                fetches.push(self.fetch(partition as usize, WAIT_MS));
            }
        }
        Ok(())
    }

    /// Returns the number of records that may still be printed.
    fn wanted(&self) -> u64 {
        if self.printer.is_closed() { 0 } else { self.args.max.unwrap_or(u64::MAX) - self.printer.printed() }
    }

    /// Returns the cursor whose next record is the oldest.
    fn oldest(&self) -> Option<usize> {
        let times = self
            .cursors
            .iter()
            .enumerate()
            .filter_map(|(index, cursor)| Some((cursor.records.front()?.time_ms, index)));
        times.min().map(|(_, index)| index)
    }

    /// Prints a cursor's next record. Returns `false` if it has none.
    fn print_next(&mut self, index: usize) -> anyhow::Result<bool> {
        let cursor = &mut self.cursors[index];
        let Some(record) = cursor.records.pop_front() else { return Ok(false) };
        self.printer.print(self.args.entity.is_none().then_some(cursor.partition), &record)?;
        if !self.printer.is_closed() {
            cursor.uncommitted = Some(record.offset + 1);
        }
        Ok(true)
    }

    /// Commits a cursor's printed records, and requests the next ones.
    fn fetch(&self, index: usize, wait_ms: u32) -> impl Future<Output = anyhow::Result<Fetched>> + use<'a> {
        let (args, client, registry, cursor) = (self.args, self.client, self.registry, &self.cursors[index]);
        let share = BUFFERED_BYTES_MAX / self.cursors.len() as u32;
        let request = ReadRequest {
            records_max: self.wanted().try_into().unwrap_or(0),
            bytes_max: if cursor.has_backlog { share.max(BACKLOG_BYTES) } else { share },
            wait_ms,
            ..cursor.reader.request_in(args.group.as_deref())
        };
        let positions = Vec::from_iter(cursor.position(args));
        let is_shared_offset = self.cursors.len() > 1 && matches!(args.from, Start::Offset(_));
        let hint = if is_shared_offset { " from one offset in all partitions (see --partition)" } else { "" };
        async move {
            commit(client, args, positions).await?;
            let response =
                retry(Purpose::Read, &request, async |request| client.topics().read(request).await);
            let response = response.await.with_context(|| format!("can't read {}{hint}", args.topic))?;
            Box::pin(fetch_schemas(registry, &response.records)).await?;
            Ok((index, response))
        }
    }

    /// Returns the index of the cursor.
    fn receive(&mut self, (index, response): Fetched) -> usize {
        if response.paused && !self.is_paused {
            tell("the group is paused, and gets no records");
        }
        self.is_paused = response.paused;
        let cursor = &mut self.cursors[index];
        cursor.has_backlog = response.next_offset < response.end_offset;
        cursor.end_offset.get_or_insert(response.end_offset);
        cursor.reader.advance(&response);
        cursor.uncommitted = None;
        cursor.records = response.records.into();
        index
    }
}

async fn commit(client: &Client, args: &ReadArgs, positions: Vec<Position>) -> anyhow::Result<()> {
    let Some(group) = args.group.clone().filter(|_| !positions.is_empty()) else { return Ok(()) };
    let request = CommitRequest { group, positions };
    let committed = retry(Purpose::Change, &request, async |request| client.topics().commit(request).await);
    committed.await.map(drop).context("can't commit the printed records")
}
