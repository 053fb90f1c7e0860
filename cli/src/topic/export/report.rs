//! The output of an export, and its warnings.

use super::ExportArgs;
use crate::{
    arguments::Format,
    failure::{tell, tell_prose},
    output::{Output, bytes, counted},
};
use serde_json::json;
use std::{cell::RefCell, fmt::Display, io, time::Duration};
use tokio::time::Instant;

/// An outage affects many partitions and attempts, and is reported at this interval.
const OUTAGE_WARNING_EVERY: Duration = Duration::from_secs(30);

pub struct Report<'a> {
    args: &'a ExportArgs,
    state: RefCell<State>,
}

struct State {
    output: Output,
    totals: Totals,
    outage_told_at: Option<Instant>,
    has_told_late_start: bool,
}

#[derive(Default)]
struct Totals {
    /// The folder of the topic's latest id.
    folder: Option<String>,
    objects: u64,
    records: u64,
    bytes: u64,
    skipped_offsets: u64,
}

impl<'a> Report<'a> {
    /// Takes over `output`, because all writers print to it.
    pub fn new(args: &'a ExportArgs, output: &mut Output) -> Self {
        let output = std::mem::replace(output, Output::to(Box::new(io::sink())));
        let state =
            State { output, totals: Totals::default(), outage_told_at: None, has_told_late_start: false };
        Self { args, state: RefCell::new(state) }
    }

    pub fn begin(&self, folder: &str) {
        self.state.borrow_mut().totals.folder = Some(folder.to_owned());
    }

    /// Counts an object, and prints it if the export follows the topic.
    pub fn object(&self, name: &str, records: u64, size: u64) -> io::Result<()> {
        let State { output, totals, .. } = &mut *self.state.borrow_mut();
        totals.objects += 1;
        totals.records += records;
        totals.bytes += size;
        match self.args.output.output {
            _ if !self.args.follow => Ok(()),
            Format::Json => output.json_line(&json!({ "object": name, "records": records, "bytes": size })),
            Format::Table => {
                output.prose(format_args!("{name}: {}, {}", counted(records, "record"), bytes(size)))
            }
        }
    }

    pub fn summary(&self) -> io::Result<()> {
        let State { output, totals, .. } = &mut *self.state.borrow_mut();
        match (self.args.output.output, &totals.folder) {
            (Format::Json, folder) => output.json_line(&json!({
                "topic": self.args.topic, "folder": folder, "objects": totals.objects, "records": totals.records,
                "bytes": totals.bytes, "skipped_offsets": totals.skipped_offsets,
            })),
            (Format::Table, Some(folder)) if totals.objects > 0 => output.prose(format_args!(
                "exported {} to {folder}: {}, {}",
                counted(totals.records, "record"),
                counted(totals.objects, "object"),
                bytes(totals.bytes)
            )),
            (Format::Table, _) => output.line("no new records"),
        }
    }

    pub fn skipped(&self, offsets: u64, what: impl Display) {
        self.state.borrow_mut().totals.skipped_offsets += offsets;
        self.warn(what);
    }

    pub fn warn_of_late_start(&self, partition: u32, offset: u64) {
        if !std::mem::replace(&mut self.state.borrow_mut().has_told_late_start, true) {
            self.warn(format_args!(
                "the oldest records were deleted before the export began; for example, partition {partition} \
                 begins at offset {offset}"
            ));
        }
    }

    pub fn warn_of_outage(&self, cause: impl Display) {
        let told_at = &mut self.state.borrow_mut().outage_told_at;
        if told_at.is_none_or(|time| time.elapsed() >= OUTAGE_WARNING_EVERY) {
            *told_at = Some(Instant::now());
            self.warn(format_args!("{cause}; retrying"));
        }
    }

    pub fn warn(&self, text: impl Display) {
        self.tell("warning", text);
    }

    pub fn note(&self, text: impl Display) {
        self.tell("note", text);
    }

    fn tell(&self, kind: &str, text: impl Display) {
        match self.args.output.output {
            Format::Json => tell(json!({ kind: text.to_string() })),
            Format::Table => tell_prose(format_args!("{kind}: {text}")),
        }
    }
}
