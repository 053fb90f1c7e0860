//! `afdg topic publish`. Each run is a new producer, so its retries store no record twice.

use super::{lines::Lines, options, retry::retry, screening::Screening, show};
use crate::{
    arguments::{EndpointArgs, Format, OutputArgs},
    client::{CallFailure, Client, Purpose},
    failure::{Usage, tell, usage},
    output::{Output, counted},
};
use afdg_client::internal::Batches;
use afdg_proto::pb::v1::{PublishRequest, PublishResponse, Record, RecordHeader};
use afdg_types::topics::{RECORD_BYTES_MAX, key_hash};
use anyhow::Context;
use bytes::Bytes;
use clap::{Args, builder::NonEmptyStringValueParser};
use futures::future::join_all;
use serde_json::json;
use std::{
    io::IsTerminal,
    time::{Duration, Instant},
};
use tokio::task::spawn_blocking;

/// Age at which the number of partitions is looked up again, so that keys go where other producers send them.
const PARTITIONS_AGE_MAX: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
#[command(after_help = r#"Each record is stored once, even if a server fails meanwhile. Records with the
same key keep their order, and so do all records without a key.

Standard input is UTF-8, or UTF-16 with a byte-order mark. Marks, line ends and
blank lines are dropped, and with --key-separator also lines of only separators.

Examples:
  afdg topic publish orders --key o1 '{"cents":500}'
  afdg topic publish orders --key-separator , < orders.csv
  afdg topic publish totals --tombstone ann bob"#)]
pub struct PublishArgs {
    /// Name of the topic
    topic: String,
    /// One record each [default: the lines of standard input, except blank ones]
    #[arg(value_name = "VALUE", allow_negative_numbers = true)]
    values: Vec<String>,
    /// Key of all records
    #[arg(long)]
    key: Option<String>,
    /// Split each value into a key and a value where this text first occurs
    #[arg(long, value_name = "TEXT", conflicts_with = "key", value_parser = NonEmptyStringValueParser::new())]
    key_separator: Option<String>,
    /// Delete keys from a compacted topic: publish --key, or each VALUE or line, as a key without a value
    #[arg(long, conflicts_with = "key_separator")]
    tombstone: bool,
    /// Split standard input at line feeds only, and change no other byte; for binary records
    #[arg(long)]
    raw: bool,
    /// Partition of all records [default: selected by the key]
    #[arg(long, value_name = "NUMBER")]
    partition: Option<u32>,
    /// Header of all records; can be repeated
    #[arg(long = "header", value_name = "NAME=TEXT", value_parser = parse_header)]
    headers: Vec<RecordHeader>,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

fn parse_header(text: &str) -> Result<RecordHeader, &'static str> {
    let (name, value) = text.split_once('=').ok_or("a header needs a '=' after its name")?;
    Ok(RecordHeader { name: name.to_owned(), value: Some(value.to_owned().into()) })
}

pub async fn run(args: PublishArgs, output: &mut Output) -> anyhow::Result<()> {
    if args.tombstone && args.key.is_some() && !args.values.is_empty() {
        return usage("a tombstone has no value; give either --key, or the keys as arguments");
    }
    let client = Client::connect(&args.endpoint).await?;
    let topic = show::find(&client, &args.topic, args.partition).await?;
    let mut publisher = Publisher {
        args: &args,
        client,
        batches: Batches::new(args.topic.clone()),
        batch_bytes_max: options::of(&topic).batch_bytes_max as usize,
        keyless_partition: rand::random::<u32>() % topic.partitions,
        partitions: topic.partitions,
        looked_up: Instant::now(),
        published: 0,
        first: None,
    };
    let result = publisher.publish_all().await;
    let count = publisher.published;
    let published = format!("published {}", counted(count, "record"));
    match result {
        // Not the exit code of invalid input, which promises that nothing was done.
        Err(error) if count > 0 => anyhow::bail!("{published}, then failed: {error:#}"),
        result => result.context("can't publish")?,
    }
    match (args.output.output, publisher.first.filter(|_| count == 1)) {
        (Format::Json, Some(at)) => {
            output.json(&json!({ "records": count, "partition": at.partition, "offset": at.offset }))
        }
        (Format::Json, None) => output.json(&json!({ "records": count })),
        (Format::Table, Some(at)) => {
            output.line(format_args!("{published}: partition {}, offset {}", at.partition, at.offset))
        }
        (Format::Table, None) => output.line(published),
    }?;
    Ok(())
}

struct Publisher<'a> {
    args: &'a PublishArgs,
    client: Client,
    batches: Batches,
    batch_bytes_max: usize,
    /// Gets all records without a key, so that they keep their order.
    keyless_partition: u32,
    partitions: u32,
    /// When the number of partitions was looked up.
    looked_up: Instant,
    /// Number of acknowledged records.
    published: u64,
    first: Option<PublishResponse>,
}

impl Publisher<'_> {
    async fn publish_all(&mut self) -> anyhow::Result<()> {
        if let Some(key) = self.args.key.as_ref().filter(|_| self.args.tombstone) {
            self.push(key.as_bytes(), "key", 1).await?;
        } else if self.args.values.is_empty() || self.args.values == ["-"] {
            self.push_lines().await?;
        } else {
            for (number, value) in (1..).zip(&self.args.values) {
                self.push(value.as_bytes(), "value", number).await?;
            }
        }
        self.flush().await
    }

    async fn push_lines(&mut self) -> anyhow::Result<()> {
        if std::io::stdin().is_terminal() {
            tell("Type one record per line. Ctrl-D ends the input.");
        }
        let is_raw = self.args.raw;
        let mut lines = spawn_blocking(move || Lines::open(std::io::stdin(), is_raw)).await??;
        let mut screening = Screening::new(self.args.key_separator.as_deref());
        loop {
            let next;
            if lines.has_buffered_line() {
                next = lines.next();
            } else {
                // The next line may take long, as with `tail -f`.
                self.flush().await?;
                (next, lines) = spawn_blocking(move || (lines.next(), lines)).await?;
            }
            if next.is_err() {
                self.flush().await?;
            }
            let Some(line) = next? else { return Ok(()) };
            // `push` refuses a line that is too long, even a blank one.
            let is_skipped = line.bytes.is_empty()
                || (!is_raw && line.bytes.len() <= RECORD_BYTES_MAX && !screening.admit(&line));
            if !is_skipped {
                self.push(&line.bytes, "line", line.number).await?;
            }
        }
    }

    /// Adds a record. If it is invalid, publishes those before it, so that the user knows where to continue.
    async fn push(&mut self, text: &[u8], noun: &str, number: u64) -> anyhow::Result<()> {
        let record = self.record_of(text);
        if !record.as_ref().is_ok_and(|record| self.batches.has_room_for(record, self.batch_bytes_max)) {
            self.flush().await?;
        }
        let record = record.map_err(|problem| Usage(format!("{noun} {number} {problem}")))?;
        let partition = match (self.args.partition, &record.key) {
            (Some(partition), _) => partition,
            (None, Some(key)) => key_hash(key) % self.partitions().await,
            (None, None) => self.keyless_partition,
        };
        self.batches.push(partition, record);
        Ok(())
    }

    /// Returns the number of partitions, which can grow. It stays the same for records that are sent together.
    async fn partitions(&mut self) -> u32 {
        if self.batches.is_empty() && self.looked_up.elapsed() > PARTITIONS_AGE_MAX {
            // A failed lookup keeps the old number. The next publication retries or reports the cause.
            if let Ok(topic) = show::find(&self.client, &self.args.topic, None).await {
                self.partitions = self.partitions.max(topic.partitions);
            }
            self.looked_up = Instant::now();
        }
        self.partitions
    }

    fn record_of(&self, text: &[u8]) -> Result<Record, String> {
        if text.len() > RECORD_BYTES_MAX {
            return Err(format!("has more than {RECORD_BYTES_MAX} bytes, the maximum of a record"));
        }
        let (key, value) = match &self.args.key_separator {
            None if self.args.tombstone => (Some(text), None),
            None => (self.args.key.as_deref().map(str::as_bytes), Some(text)),
            Some(separator) => {
                let at = text.windows(separator.len()).position(|part| part == separator.as_bytes());
                let at = at.ok_or_else(|| format!("lacks the key separator '{separator}'"))?;
                (Some(&text[..at]), Some(&text[at + separator.len()..]))
            }
        };
        let [key, value] = [key, value].map(|part| part.map(Bytes::copy_from_slice));
        Ok(Record { key, value, headers: self.args.headers.clone(), ..Record::default() })
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        let results = join_all(self.batches.take().into_iter().map(|request| self.send(request))).await;
        for (response, count) in results.iter().flatten() {
            self.published += count;
            self.first.get_or_insert(*response);
        }
        results.into_iter().find_map(Result::err).map_or(Ok(()), |failure| Err(failure.into()))
    }

    /// Returns the response and the number of records.
    async fn send(&self, request: PublishRequest) -> Result<(PublishResponse, u64), CallFailure> {
        let response =
            retry(Purpose::Change, &request, async |request| self.client.topics().publish(request).await);
        Ok((response.await?, request.records.len() as u64))
    }
}
