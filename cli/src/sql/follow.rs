//! `--follow`: looks for new records once a second, and runs the query if its result may have changed.
//!
//! A *table* runs the query over all records, and emits the difference to its previous result. A *stream* runs it over the
//! new records, emits all rows, and then commits its positions. Neither has state of its own that a restart would need.

use super::{
    SqlArgs,
    changes::Known,
    datum::Datum,
    decoder::Decoder,
    duckdb::DuckDb,
    grid::Grid,
    inference::Typing,
    input::Input,
    name::{Schema, TableName},
    printer::Printer,
    query::{self, Query},
    reader::Reader,
    spool::next_typing,
    stream, syntax, tables,
    target::Target,
    topic::{Offsets, TopicTable},
    warnings::Repeats,
};
use crate::{
    arguments::Start,
    failure::usage,
    output::{Output, counted},
    topic::options_of,
};
use afdg_proto::pb::admin::AgentType;
use afdg_types::topic_options::Cleanup;
use anyhow::bail;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep_until};

const ROUND_PERIOD: Duration = Duration::from_secs(1);
/// While records arrive or have unknown fields, the types are compared this often with those of the decoders.
const TYPES_PERIOD: Duration = Duration::from_secs(5);
/// A stream learns its columns from this many records of each partition, since its first new records may lack some.
const SAMPLED_RECORDS: u64 = 100;

/// Returns when the output is closed or `stop` is ready, or with an error that waiting can't resolve.
pub async fn run(
    args: &SqlArgs,
    grid: &Grid,
    (duckdb, query): (&mut DuckDb, &Query),
    output: &mut Output,
    stop: impl Future,
) -> anyhow::Result<()> {
    check_tables(args, &query.tables)?;
    let mut follower = Follower {
        args,
        grid,
        query,
        duckdb,
        printer: Printer::new(output, args.output),
        types: Vec::new(),
        types_check: TypesCheck { last: Instant::now(), is_needed: false },
        inputs: Vec::new(),
        target: None,
        known: Known::default(),
        keyless: Default::default(),
        typing: Default::default(),
        changes_by_itself: !args.append && syntax::changes_by_itself(query.tree(), &query.names),
        is_outdated: true,
        is_waiting: false,
    };
    let result = tokio::select! {
        result = Box::pin(follower.follow()) => result,
        _ = stop => Ok(()),
    };
    follower.inputs.iter_mut().for_each(|input| input.warn(grid, true));
    follower.warn_of_keyless(true);
    match result {
        Err(error) if tables::is_about_values(&error) => {
            let streams = follower.inputs.iter().map(|input| &input.table).filter(|table| table.is_stream);
            let read: Vec<_> = streams.map(|table| (table.name.name.as_str(), &table.offsets)).collect();
            bail!("{error:#}\n{}", poison_advice(&read, args.group.as_deref()))
        }
        Err(error) => Err(Box::pin(tables::explain(grid, error, &[])).await),
        Ok(()) => Ok(()),
    }
}

/// Says where the record is on which a query has failed, and how to continue. `read` has the offsets of a stream's round.
fn poison_advice(read: &[(&str, &Offsets)], group: Option<&str>) -> String {
    let tolerate =
        "A restart fails again, unless the query tolerates the value, for example with try_cast or try.";
    let ranges = read.iter().flat_map(|(topic, offsets)| {
        offsets.iter().map(move |(partition, (first, last))| {
            format!("\n  offsets {first} to {last} of partition {partition} of {topic}")
        })
    });
    let ranges: String = ranges.collect();
    if ranges.is_empty() {
        return tolerate.to_owned();
    }
    let skip = match group {
        Some(group) => format!("'afdg group seek {group} TOPIC --partition NUMBER --to OFFSET'"),
        None => "--from".to_owned(),
    };
    format!(
        "The query has failed on a record among:{ranges}\n{tolerate} {skip} skips all records before an offset."
    )
}

fn check_tables(args: &SqlArgs, names: &[TableName]) -> anyhow::Result<()> {
    if let Some(other) = names.iter().find(|name| name.schema != Schema::Topics) {
        return usage(format!("--follow reads only topics, and {other} is none"));
    }
    if names.is_empty() {
        return usage("--follow needs a query that reads a topic, such as 'from topics.orders'");
    }
    if names.iter().any(|name| Some(&name.name) == args.into.as_ref()) {
        return usage("the query reads the topic of --into, so it would follow its own result");
    }
    Ok(())
}

async fn open_target(args: &SqlArgs, grid: &Grid) -> anyhow::Result<Option<Target>> {
    let Some(name) = &args.into else { return Ok(None) };
    let reader = Reader::open(grid, name).await?;
    if !args.append && options_of(&reader.topic).cleanup != Cleanup::Compact {
        return usage(format!(
            "a table needs a topic that is compacted and has no retention; create one with 'afdg topic create NAME --compact', \
             or add --append to publish a stream to {name}"
        ));
    }
    Ok(Some(Target::new(reader)))
}

/// Decides when to look for new descriptors. Records don't always show that there are any, as with a new value of an enum.
struct TypesCheck {
    last: Instant,
    is_needed: bool,
}

impl TypesCheck {
    /// Returns `true` if the caller has to check now. Remembers `is_needed` until the next check.
    fn start_check(&mut self, now: Instant, is_needed: bool, is_urgent: bool) -> bool {
        self.is_needed |= is_needed;
        let is_due = is_urgent || (self.is_needed && now >= self.last + TYPES_PERIOD);
        if is_due {
            *self = Self { last: now, is_needed: false };
        }
        is_due
    }
}

struct Follower<'a> {
    args: &'a SqlArgs,
    grid: &'a Grid,
    query: &'a Query,
    duckdb: &'a mut DuckDb,
    printer: Printer<'a>,
    types: Vec<AgentType>,
    types_check: TypesCheck,
    /// The streams come first.
    inputs: Vec<Input>,
    target: Option<Target>,
    known: Known,
    /// Number of rows of the last result without a key.
    keyless: (u64, Repeats),
    /// The typing that has worked, and the columns of [`Typing::Lossless`] at that time.
    typing: (Typing, Vec<Datum>),
    changes_by_itself: bool,
    /// The query has to run, even without new records.
    is_outdated: bool,
    /// The query needs columns of a topic that has no values yet.
    is_waiting: bool,
}

impl Follower<'_> {
    async fn follow(&mut self) -> anyhow::Result<()> {
        self.types = self.grid.types().await?;
        self.target = Box::pin(open_target(self.args, self.grid)).await?;
        let mut readers = Vec::new();
        for name in &self.query.tables {
            let Some(reader) = Box::pin(tables::open(self.grid, name)).await? else {
                bail!("{name} is no topic")
            };
            readers.push((name.clone(), reader));
        }
        let streams = self.find_streams(&readers).await?;
        for (name, reader) in readers {
            let is_stream = streams.contains(&name.name);
            Box::pin(self.add_input(name, reader, is_stream)).await?;
        }
        self.inputs.sort_by_key(|input| !input.table.is_stream);
        while !self.printer.is_closed() {
            Box::pin(self.round()).await?;
        }
        Ok(())
    }

    async fn find_streams(&mut self, readers: &[(TableName, Reader)]) -> anyhow::Result<BTreeSet<String>> {
        if !self.args.append {
            return Ok(BTreeSet::new());
        }
        let compacted = readers.iter().filter(|(_, reader)| options_of(&reader.topic).cleanup.compacts());
        let compacted = compacted.map(|(name, _)| name.name.clone()).collect();
        let roles = stream::check(self.query.tree(), &compacted, &query::aggregates(self.duckdb).await?)?;
        if roles.has_partial_totals {
            self.grid.warn("each row aggregates only the records of one round; for totals, remove --append");
        }
        Ok(roles.streams)
    }

    async fn add_input(&mut self, name: TableName, reader: Reader, is_stream: bool) -> anyhow::Result<()> {
        let (args, grid) = (self.args, self.grid);
        let limits = reader.topic.limits.unwrap_or_default();
        let has_retention =
            options_of(&reader.topic).cleanup.deletes() && limits.retain_ms.or(limits.retain_bytes).is_some();
        if has_retention && !is_stream && args.from == Start::Beginning {
            grid.warn(format_args!(
                "retention deletes old records of {name}, which a restart needs; see 'afdg topic update {} --retain forever'",
                name.name
            ));
        }
        let mut table = TopicTable::new(
            name,
            (reader, is_stream),
            &self.types,
            (args, self.query),
            self.duckdb.folder(),
        )?;
        if is_stream {
            table.sample(grid, SAMPLED_RECORDS).await?;
        }
        self.inputs.push(Input::new(table));
        Ok(())
    }

    async fn round(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        let mut records = self.read().await?;
        while self.renew_decoders(records).await? {
            records = self.read().await?;
        }
        if let Some(target) = self.target.as_mut().filter(|_| !self.args.append) {
            self.is_outdated |= target.read_into(self.grid, &mut self.known).await?;
        }
        if records > 0 || self.is_outdated || self.changes_by_itself {
            Box::pin(self.update()).await?;
        }
        self.inputs.iter_mut().try_for_each(|input| input.end_round(self.grid))?;
        self.warn_of_keyless(false);
        self.grid.end_progress();
        let has_backlog = records > 0 && self.inputs.iter().any(|input| input.table.reader.has_news());
        if !has_backlog || self.is_waiting {
            sleep_until(began + ROUND_PERIOD).await;
        }
        self.refresh().await
    }

    async fn read(&mut self) -> anyhow::Result<u64> {
        let mut records = 0;
        for input in &mut self.inputs {
            // A stream's record must meet all that was published to a table before it.
            if self.args.append && records > 0 && !input.table.is_stream {
                input.refresh(self.grid).await?;
            }
            records += input.read(self.grid).await?;
        }
        Ok(records)
    }

    /// Rewinds all inputs if the types have changed. Returns `true` then.
    async fn renew_decoders(&mut self, records: u64) -> anyhow::Result<bool> {
        let doubts: Vec<_> = self.inputs.iter_mut().map(|input| input.table.decoder.take_doubts()).collect();
        let is_needed = records > 0 || self.inputs.iter().any(|input| input.table.decoder.has_doubts());
        if !self.types_check.start_check(Instant::now(), is_needed, !doubts.iter().all(Vec::is_empty)) {
            return Ok(false);
        }
        let types = self.grid.types().await?;
        if types.iter().map(|new| &new.descriptors).eq(self.types.iter().map(|old| &old.descriptors)) {
            for (input, doubts) in self.inputs.iter().zip(doubts) {
                input.table.warn_of_doubts(self.grid, &doubts);
            }
            return Ok(false);
        }
        for input in &mut self.inputs {
            let TopicTable { decoder, name, spool, .. } = &mut input.table;
            *decoder = Decoder::new(&types, &name.name, self.args.decode.as_deref(), spool)?;
            input.rewind()?;
        }
        (self.types, self.is_outdated) = (types, true);
        Ok(true)
    }

    /// Loads the new records, and emits the result of the first typing with which the query works.
    async fn update(&mut self) -> anyhow::Result<()> {
        self.is_outdated = false;
        let lossless: Vec<_> =
            self.inputs.iter().map(|input| input.table.spool.structure(Typing::Lossless)).collect();
        if lossless != self.typing.1 {
            tables::check_spellings(self.query, self.inputs.iter().map(|input| &input.table.spool))?;
            self.typing = (Typing::Lossless, lossless);
        }
        loop {
            for input in &mut self.inputs {
                input.load(self.args, self.grid, self.duckdb, self.typing.0).await?;
            }
            let Err(error) = Box::pin(self.evaluate()).await else { return Ok(()) };
            let spools = self.inputs.iter().map(|input| &input.table.spool);
            match tables::is_about_types(&error).then(|| next_typing(spools, self.typing.0)).flatten() {
                Some(next) => self.typing.0 = next,
                None => return self.wait_for_columns(error),
            }
        }
    }

    async fn evaluate(&mut self) -> anyhow::Result<()> {
        let columns = query::columns(self.duckdb).await?;
        self.is_waiting = false;
        // An aggregate of no records would add a row to a stream.
        if self.args.append
            && !self.inputs.iter().any(|input| input.table.is_stream && input.table.spool.rows() > 0)
        {
            return Ok(());
        }
        let mut rows = query::rows(self.duckdb, &columns).await?;
        self.grid.end_progress();
        match (&mut self.target, self.args.append) {
            (Some(target), false) => {
                let changes = self.known.replace(&columns, &mut rows, target.reader.topic.partitions)?;
                self.keyless.0 = changes.keyless;
                target.publish_changes(self.grid, &columns, changes).await?;
            }
            (None, false) => {
                let changes = self.known.replace(&columns, &mut rows, 1)?;
                self.keyless.0 = changes.keyless;
                let (columns, changes) = changes.into_rows(&columns);
                self.printer.print(&columns, &mut changes.into_iter().map(Ok))?;
            }
            (Some(target), true) => target.publish_rows(self.grid, &columns, rows).await?,
            (None, true) => self.printer.print(&columns, &mut rows)?,
        }
        if self.args.append && !self.printer.is_closed() {
            for input in self.inputs.iter_mut().filter(|input| input.table.is_stream) {
                input.table.reader.commit(self.grid).await?;
            }
        }
        Ok(())
    }

    /// Returns the error, unless the first value of a topic may resolve it.
    fn wait_for_columns(&mut self, error: anyhow::Error) -> anyhow::Result<()> {
        let bare = self.inputs.iter().find(|input| input.table.spool.lacks_fields());
        let Some(bare) = bare.filter(|_| tables::is_about_columns(&error)) else { return Err(error) };
        if !std::mem::replace(&mut self.is_waiting, true) {
            self.grid
                .warn(format_args!("waiting for the first value of {}, because: {error}", bare.table.name));
        }
        // A stream must not lose the records of its other topics meanwhile.
        let is_kept = |input: &&mut Input| input.table.is_stream && !input.table.spool.lacks_fields();
        self.inputs.iter_mut().filter(is_kept).try_for_each(Input::rewind)
    }

    fn warn_of_keyless(&mut self, is_urgent: bool) {
        let (count, repeats) = &mut self.keyless;
        if repeats.start_warning(*count, is_urgent) {
            self.grid.warn(format_args!(
                "the result lacks {} whose key is NULL; use coalesce to keep such rows",
                counted(*count, "row")
            ));
        }
    }

    async fn refresh(&mut self) -> anyhow::Result<()> {
        for input in &mut self.inputs {
            input.refresh(self.grid).await?;
        }
        if let Some(Target { reader, .. }) = &mut self.target {
            let partitions = reader.topic.partitions;
            reader.refresh(self.grid).await?;
            self.is_outdated |= reader.topic.partitions != partitions;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_stream_names_its_offsets_and_the_remedies() {
        let advice = poison_advice(&[("sales", &Offsets::from([(2, (5, 9))]))], Some("large"));
        for part in ["offsets 5 to 9 of partition 2 of sales\n", "try_cast", "'afdg group seek large "] {
            assert!(advice.contains(part), "{advice}");
        }
        assert!(!poison_advice(&[], None).contains("skips"));
    }

    #[test]
    fn types_are_checked_after_records_but_not_while_idle() {
        let (start, period) = (Instant::now(), TYPES_PERIOD);
        let mut check = TypesCheck { last: start, is_needed: false };
        assert!(!check.start_check(start, true, false));
        assert!(check.start_check(start + period, false, false));
        assert!(!check.start_check(start + period * 9, false, false));
        assert!(check.start_check(start + period * 9, false, true));
    }
}
