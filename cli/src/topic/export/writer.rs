//! Writes the objects of one partition.

use super::exporter::{Exporter, View, has_reason};
use crate::{
    client::{CallFailure, Purpose},
    topic::retry::retry,
};
use afdg_backup::archive::{ArchiveError, LastRecord, TopicArchive};
use afdg_client::{Start, internal::RawReader};
use afdg_proto::pb::{
    admin::{PartitionState, TopicLimits},
    v1::ReadResponse,
};
use afdg_types::Reason;
use std::{fmt, time::Duration};
use tokio::{
    sync::{Semaphore, watch},
    time::Instant,
};

/// An object ends with the line that reaches this size.
const OBJECT_BYTES: usize = 16 * 1024 * 1024;
/// Maximum number of objects in memory, whatever the number of partitions.
const OBJECTS_AT_ONCE: usize = 8;

/// The destination and the memory limit, which are common to the writers of all of a topic's partitions.
pub struct Shared<'a> {
    exporter: &'a Exporter<'a>,
    archive: &'a TopicArchive<'a>,
    topic_id: u64,
    /// Fair, so a partition with a backlog does not starve the others. Never closed.
    permits: Semaphore,
}

impl<'a> Shared<'a> {
    pub fn new(exporter: &'a Exporter<'a>, archive: &'a TopicArchive<'a>, topic_id: u64) -> Self {
        Self { exporter, archive, topic_id, permits: Semaphore::new(OBJECTS_AT_ONCE) }
    }
}

/// One partition can't be exported, while the others can.
#[derive(Debug)]
pub struct PartitionFailure {
    pub partition: u32,
    why: String,
}

impl fmt::Display for PartitionFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {}: {}", self.partition, self.why)
    }
}

impl std::error::Error for PartitionFailure {}

pub struct Writer<'a> {
    shared: &'a Shared<'a>,
    partition: u32,
    /// The last record in the location, as far as this writer knows.
    last: Option<LastRecord>,
    /// `last` must be read from the location: at the start, and when an object was or may have been written.
    must_resume: bool,
    /// Records before this offset were deleted, and that is accepted.
    floor: u64,
    /// The partition's end when all of its records were exported, and the time. `None` during a backlog.
    caught_up: Option<(u64, Instant)>,
}

/// The lines of an object that is not written yet.
#[derive(Default)]
struct Draft {
    lines: Vec<u8>,
    records: u64,
    last: Option<LastRecord>,
    /// The partition's end, if the lines reach it.
    reached: Option<u64>,
}

impl<'a> Writer<'a> {
    pub fn new(shared: &'a Shared<'a>, partition: u32) -> Self {
        let floor = shared.archive.first_offset(partition);
        Self { shared, partition, last: None, must_resume: true, floor, caught_up: None }
    }

    /// Writes objects until the records of the last view are exported.
    pub async fn run(mut self, mut views: watch::Receiver<View>) -> anyhow::Result<()> {
        loop {
            let (state, limits, is_last) = {
                let view = views.borrow_and_update();
                let state = view.partitions.get(self.partition as usize).cloned();
                (state, view.topic.limits.unwrap_or_default(), view.is_last)
            };
            match state {
                Some(state) if !state.problem.is_empty() && is_last => {
                    return Err(self.failure(state.problem));
                }
                Some(state) if state.problem.is_empty() && self.is_due(&state, limits, is_last) => {
                    if let Err(error) = Box::pin(self.write_object(state.end_offset)).await {
                        (self.must_resume, self.caught_up) = (true, None);
                        self.shared.exporter.wait_out(error).await?;
                        continue;
                    }
                    // Producers may be faster than the export, which must end nevertheless.
                    let is_done = is_last && !self.must_resume && self.next_offset() >= state.end_offset;
                    if self.caught_up.is_none() && !is_done {
                        continue;
                    }
                }
                _ => {}
            }
            if is_last {
                return Ok(());
            }
            views.changed().await?;
        }
    }

    /// Returns `true` if records have waited long enough, fill an object, or will soon be deleted.
    fn is_due(&self, state: &PartitionState, limits: TopicLimits, is_last: bool) -> bool {
        let Some((end, time)) = self.caught_up else { return true };
        let exporter = self.shared.exporter;
        let half_retention = limits.retain_ms.map_or(Duration::MAX, |ms| Duration::from_millis(ms / 2));
        let wait_max = exporter.args.write_within.min(half_retention);
        let bytes_max = limits.retain_bytes.map_or(u64::MAX, |bytes| bytes / 2).min(OBJECT_BYTES as u64);
        let retained = state.end_offset.saturating_sub(state.first_offset).max(1);
        let bytes = (state.stored_bytes / retained).saturating_mul(state.end_offset.saturating_sub(end));
        state.end_offset != end
            && (is_last || time.elapsed() + exporter.poll_pause() >= wait_max || bytes >= bytes_max)
    }

    /// Writes the next object, unless there are no records or another exporter is faster.
    async fn write_object(&mut self, end_offset: u64) -> anyhow::Result<()> {
        let Shared { exporter, archive, permits, .. } = self.shared;
        let _permit = permits.acquire().await?;
        let (began, is_resumed) = (Instant::now(), self.must_resume);
        self.caught_up = None;
        if self.must_resume {
            self.resume(end_offset).await?;
        }
        let Some(draft) = self.read_draft(is_resumed).await? else {
            self.must_resume = true;
            return Ok(());
        };
        if draft.last.is_some() {
            let (start, bytes) = (LastRecord::start_after(self.last), draft.lines.len() as u64);
            let name = archive.object_name(self.partition, start);
            if !archive.append(self.partition, self.last, draft.lines.into()).await? {
                self.resume(end_offset).await?;
                if LastRecord::start_after(self.last) <= start {
                    return Err(ArchiveError::Unavailable(format!("{name} exists, but is not listed")).into());
                }
                return Ok(());
            }
            if self.last.is_none() && archive.first_offset(self.partition) > 0 {
                exporter.report.warn_of_late_start(self.partition, archive.first_offset(self.partition));
            }
            self.last = draft.last;
            exporter.report.object(&name, draft.records, bytes)?;
        }
        self.caught_up = draft.reached.map(|end| (end, began));
        Ok(())
    }

    async fn resume(&mut self, end_offset: u64) -> anyhow::Result<()> {
        self.last = match self.shared.archive.last_record(self.partition, end_offset).await {
            Err(error @ ArchiveError::Damaged { .. }) => return Err(self.failure(error)),
            found => found?,
        };
        self.must_resume = false;
        Ok(())
    }

    /// Reads the records of the next object. Returns `None` if records are deleted that another exporter may have written.
    async fn read_draft(&mut self, is_resumed: bool) -> anyhow::Result<Option<Draft>> {
        // The last exported record is read again, to check that the topic still has the same history.
        let again = self.last.map(|last| last.offset).filter(|offset| *offset >= self.floor);
        let (mut draft, mut from, mut end) = (Draft::default(), again.unwrap_or(self.next_offset()), None);
        loop {
            let response = match self.read(from).await {
                Ok(response) => response,
                // These records may be gone at the next attempt, which reports the failure.
                Err(_) if draft.last.is_some() => return Ok(Some(draft)),
                Err(failure) if has_reason(&failure, Reason::OffsetOutOfRange) => {
                    let first =
                        failure.metadata.get("first_offset").and_then(|text| text.parse::<u64>().ok());
                    let Some(first) = first.filter(|first| *first > from) else {
                        return Err(self.other_history(format_args!("it ends before offset {from}")));
                    };
                    if first > self.next_offset() && !is_resumed {
                        return Ok(None);
                    }
                    self.skip_to(first)?;
                    from = first;
                    continue;
                }
                Err(failure) => {
                    return Err(anyhow::Error::from(failure)
                        .context(format!("can't read partition {}", self.partition)));
                }
            };
            for record in &response.records {
                match self.last.filter(|last| last.offset == record.offset) {
                    Some(last) if last.time_ms == record.time_ms => continue,
                    Some(last) => {
                        return Err(self
                            .other_history(format_args!("it has another record at offset {}", last.offset)));
                    }
                    None => self.shared.exporter.lines.write(self.partition, record, &mut draft.lines)?,
                }
                draft.records += 1;
                draft.last = Some(LastRecord { offset: record.offset, time_ms: record.time_ms });
                if draft.lines.len() >= OBJECT_BYTES {
                    return Ok(Some(draft));
                }
            }
            let end = *end.get_or_insert(response.end_offset);
            // After a recovery, the last offsets may have no records.
            if response.next_offset >= end || response.next_offset <= from {
                let reached = response.next_offset.clamp(end, response.end_offset.max(end));
                return Ok(Some(Draft { reached: Some(reached), ..draft }));
            }
            from = response.next_offset;
        }
    }

    async fn read(&self, offset: u64) -> Result<ReadResponse, CallFailure> {
        let Shared { exporter, topic_id, .. } = self.shared;
        let reader = RawReader::new(exporter.args.topic.clone(), self.partition, Start::Offset(offset));
        let request = reader.with_topic_id(*topic_id).request();
        retry(Purpose::Read, &request, async |request| exporter.client.topics().read(request).await).await
    }

    /// Continues at the partition's first offset. Fails if that leaves out records, unless the user allows it.
    fn skip_to(&mut self, first: u64) -> anyhow::Result<()> {
        let (exporter, next) = (self.shared.exporter, self.next_offset());
        if first > next {
            let loss = format!("offsets {next} to {} were deleted before they were exported", first - 1);
            if !exporter.args.skip_deleted {
                return Err(self.failure(format_args!(
                    "{loss}; raise the topic's retention, and continue without them with --skip-deleted"
                )));
            }
            exporter.report.skipped(first - next, format_args!("partition {}: {loss}", self.partition));
        }
        self.floor = first;
        Ok(())
    }

    /// Returns the lowest offset that is still to be exported.
    fn next_offset(&self) -> u64 {
        LastRecord::start_after(self.last).max(self.floor)
    }

    fn other_history(&self, evidence: impl fmt::Display) -> anyhow::Error {
        self.failure(format_args!(
            "{evidence}, so the topic was restored or has lost records since {} was written; export to another location",
            self.shared.archive.folder()
        ))
    }

    fn failure(&self, why: impl fmt::Display) -> anyhow::Error {
        PartitionFailure { partition: self.partition, why: why.to_string() }.into()
    }
}
