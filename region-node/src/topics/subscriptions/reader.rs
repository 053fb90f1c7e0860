//! The loop that delivers the records of one partition for one subscription.

use super::{
    ReaderId,
    active::ReaderState,
    cursor::Cursor,
    decoding::{self, Decoded, Loaded},
    delivery::{self, Answer},
    led_region::LedRegion,
    positions, rollout,
};
use crate::{store::unreadable, topics::partitions};
use afdg_declarations::Subscriber;
use afdg_region_machine::table::partitions::{Head, head};
use afdg_runtime::blocking;
use afdg_types::{
    Backoff, GridError, Reason,
    planted::{Bug, planted},
    subscriptions::{RECORD_METHOD, SubscriptionMode},
    topics::topic_deleted,
};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep},
};

/// Size of the batches that are loaded at once, unless the first one is larger.
const LOAD_BYTES: usize = 256 * 1024;
const RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));
/// Pause after a region has accepted only some records, so that its inbox has room for more than a few.
const ROOM_PAUSE: Duration = Duration::from_millis(50);
/// Failures are reported once they have lasted this long. Elections and shifts cause shorter ones.
const PROBLEM_AFTER: Duration = Duration::from_secs(5);

pub(super) struct Reader<'a> {
    region: &'a LedRegion,
    id: ReaderId,
    state: Arc<ReaderState>,
    cursor: Cursor,
    kept: Option<Kept>,
    /// The time of the first failure since the last progress, and the number of failures.
    failing: Option<(Instant, u32)>,
}

/// Loaded records from the cursor's offset on, with the permit to keep them.
struct Kept(Loaded, OwnedSemaphorePermit);

/// The event that starts a reader's next step. New routes end every wait.
#[derive(Clone, Copy)]
enum Wait {
    Nothing,
    Time(Duration),
    Records,
    Routes,
}

enum Problem {
    /// Another attempt may succeed.
    Failed(GridError),
    /// Only a seek or another program helps.
    Stopped(String),
}

impl From<GridError> for Problem {
    fn from(error: GridError) -> Self {
        Self::Failed(error)
    }
}

impl<'a> Reader<'a> {
    pub fn new(region: &'a LedRegion, id: ReaderId, state: Arc<ReaderState>) -> Self {
        let cursor = Cursor::at(state.status().offset);
        Self { region, id, state, cursor, kept: None, failing: None }
    }

    /// Returns when the source of the routes is closed.
    pub async fn run(mut self) {
        let region = self.region;
        let mut routes = region.here.routes.clone();
        let mut watch = region.here.storage.readers.follow(self.id.partition);
        loop {
            routes.mark_unchanged();
            watch.appended.mark_unchanged();
            let wait = match self.step().await {
                Ok(wait) => {
                    self.clear_problem();
                    wait
                }
                Err(problem) => self.note_problem(problem),
            };
            let waited = async {
                match wait {
                    Wait::Nothing => {}
                    Wait::Time(time) => sleep(time).await,
                    // The sender lives as long as the watch.
                    Wait::Records => watch.appended.changed().await.unwrap_or_default(),
                    Wait::Routes => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = waited => {}
                changed = routes.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Makes one attempt to deliver the next records.
    async fn step(&mut self) -> Result<Wait, Problem> {
        let (region, subscribed) = (self.region, Arc::clone(&self.state.subscribed));
        let (kept, is_halted) = (self.kept.take(), self.must_halt());
        let was_halted = self.state.update(|status| std::mem::replace(&mut status.is_halted, is_halted));
        if is_halted {
            if !was_halted {
                region.saver.note_halt();
            }
            return Ok(Wait::Routes);
        }
        let Some(subscriber) = self.subscriber()? else { return Ok(Wait::Routes) };
        if !self.prepare_read()? {
            return Ok(Wait::Records);
        }
        let of_subscription = subscribed.deliveries.acquire().await;
        let of_node = region.registration.active().deliveries.acquire().await;
        if self.must_halt() {
            return Ok(Wait::Nothing);
        }

        let (Decoded { records, skipped, next, is_held, missing_schema }, rest) =
            self.decode(subscriber, kept).await?;
        self.state.update(|status| status.follows_first_offset = false);
        if is_held && records.is_empty() {
            return Err(rollout::held(&subscribed.agent_type, next).into());
        }
        if let Some(id) = missing_schema.filter(|_| records.is_empty()) {
            // A silent registry must not hold up the deliveries of other topics.
            drop((of_subscription, of_node));
            let fetched = region.here.hosted.registry.fetch(id).await;
            fetched.map_err(|error| GridError::new(Reason::NotReady, error.to_string()))?;
            return Ok(Wait::Nothing);
        }
        let is_retry = self.cursor.has_open_records();
        subscribed.skipped.inc_by(skipped);
        self.cursor.begin_attempt(records.iter().map(|routed| routed.record.offset), next);
        let answers = delivery::deliver(&region.here.router, self.id, records).await;
        let failures: Vec<_> = answers.into_iter().filter_map(|answer| self.note_answer(answer)).collect();
        let offset = self.cursor.offset();
        if self.state.update(|status| std::mem::replace(&mut status.offset, offset)) < offset {
            region.saver.note_advance();
        }
        if let Some(error) = failures.into_iter().next() {
            return Err(error.into());
        }
        if self.cursor.has_open_records() {
            return Ok(Wait::Time(ROOM_PAUSE));
        }
        self.kept = rest.filter(|_| !is_retry);
        Ok(Wait::Nothing)
    }

    /// Returns `true` if the subscription is paused. A delivery that may be partly accepted is finished first.
    fn must_halt(&self) -> bool {
        let routes = self.region.here.router.routes();
        let subscription = routes.definitions.subscriptions.get(&self.id.subscription);
        let is_running = subscription.is_some_and(|subscription| {
            subscription.generation == self.id.generation && subscription.mode == SubscriptionMode::Running
        });
        !is_running && self.cursor.is_exact()
    }

    /// Returns `None` if the type in the routes does not subscribe to the topic.
    fn subscriber(&self) -> Result<Option<Subscriber>, Problem> {
        let (routes, subscribed) = (self.region.here.router.routes(), &self.state.subscribed);
        let Some(info) = routes.types.get(&subscribed.agent_type) else { return Ok(None) };
        subscribed.subscriber(info).map_err(|error| Problem::Stopped(error.to_string()))
    }

    /// Moves a reader that has no position yet to the partition's oldest record.
    ///
    /// Returns `false` at the end of the partition. Fails if the reader must not continue at its offset.
    fn prepare_read(&mut self) -> Result<bool, Problem> {
        let rows = self.region.handle.replica.rows().as_ref();
        if positions::is_outdated(rows, self.id).map_err(unreadable)? {
            // Not stopped at once, because this node's routes may only be late.
            let text =
                "the catalog has lost a seek or rebuild; pause the subscription, then seek or rebuild it";
            return Err(GridError::new(Reason::NotReady, text).into());
        }
        let head = head(rows, self.id.partition).map_err(unreadable)?.ok_or_else(topic_deleted)?;
        if self.state.status().follows_first_offset {
            let offset = head.first_offset;
            self.cursor = Cursor::at(offset);
            self.state.update(|status| (status.offset, status.saved_offset) = (offset, offset));
        }
        has_records_from(head, self.cursor.offset())
    }

    /// Loads the next records, unless they are `kept`, and routes them on a thread that may block.
    async fn decode(
        &self,
        subscriber: Subscriber,
        kept: Option<Kept>,
    ) -> Result<(Decoded, Option<Kept>), Problem> {
        let LedRegion { here, handle, registration, .. } = self.region;
        let (id, cursor, offset) = (self.id, self.cursor.clone(), self.cursor.offset());
        let (mut loaded, may_keep) = match kept {
            Some(Kept(loaded, permit)) => (loaded, Some(permit)),
            None => {
                let (batches, end) = partitions::load(here, handle, id.partition, offset, LOAD_BYTES).await?;
                (Loaded::new(batches, end), None)
            }
        };
        // Checked after loading, so that the routes are not much older than the records.
        let (agent_type, topic) = (&self.state.subscribed.agent_type, &self.state.subscribed.topic);
        let (routes, code) = (here.router.routes(), here.hosted.code());
        loaded.must_hold = routes.apps.current_with(agent_type).is_none()
            && rollout::is_behind(&routes, here.node, &here.hosted.versions, agent_type);
        let own = code.declared.subscriber(agent_type, topic).cloned();
        let (keeping, registry) =
            (Arc::clone(&registration.active().keeping), Arc::clone(&here.hosted.registry));
        // The thread holds the permit, because it continues if the reader ends.
        let permit = Arc::clone(&registration.active().decoding).acquire_owned().await;
        let decode = move || {
            let _permit = permit;
            let keep = |rest| Some(Kept(rest, may_keep.or_else(|| keeping.try_acquire_owned().ok())?));
            let decoded = loaded
                .decode(&cursor, |record| decoding::route(id, &subscriber, own.as_ref(), &registry, record));
            decoded.map(|(decoded, rest)| (decoded, rest.and_then(keep))).map_err(|error| error.to_string())
        };
        let decoded = blocking(&here.world.threads, decode).await;
        decoded.unwrap_or_else(|error| Err(error.to_string())).map_err(|why| {
            Problem::Stopped(format!(
                "the batch at offset {offset} can't be decoded: {why}; continue behind it with `afdg subscription seek`"
            ))
        })
    }

    /// Returns the error of a request that has failed.
    fn note_answer(&mut self, Answer { records, accepted, is_uncertain }: Answer) -> Option<GridError> {
        let count = match &accepted {
            _ if planted(Bug::UnacceptedRecordsSkipped) => records.len(),
            Ok(count) => *count,
            Err(_) => 0,
        };
        for record in &records[..count] {
            self.cursor.note_accepted(record.offset);
        }
        if let Some(last) = records.last().filter(|_| is_uncertain) {
            self.cursor.note_possibly_accepted(last.offset);
        }
        let undecodable = records[..count].iter().filter(|record| record.method == RECORD_METHOD).count();
        self.state.subscribed.undecodable.inc_by(undecodable as u64);
        self.state.subscribed.delivered.inc_by((count - undecodable) as u64);
        accepted.err()
    }

    fn clear_problem(&mut self) {
        self.failing = None;
        self.state.update(|status| status.problem = None);
    }

    fn note_problem(&mut self, problem: Problem) -> Wait {
        let (text, wait) = match problem {
            Problem::Stopped(text) => (Some(text), Wait::Routes),
            Problem::Failed(error) => {
                let (since, failures) = self.failing.get_or_insert_with(|| (Instant::now(), 0));
                *failures = failures.saturating_add(1);
                let is_lasting = since.elapsed() >= PROBLEM_AFTER;
                let text = is_lasting.then(|| format!("delivery fails and is retried: {error}"));
                (text, Wait::Time(RETRY.pause(*failures)))
            }
        };
        if let Some(text) = &text {
            self.state.subscribed.warn(self.id.partition.index, text);
        }
        self.state.update(|status| status.problem = text);
        wait
    }
}

/// Returns `false` if the reader is at the end. After a recovery, the end includes the offsets of lost records.
fn has_records_from(head: Head, offset: u64) -> Result<bool, Problem> {
    if offset < head.first_offset {
        return Err(Problem::Stopped(format!(
            "the records from offset {offset} to {} were deleted before their delivery; continue with \
             `afdg subscription seek`",
            head.first_offset - 1
        )));
    }
    Ok(!(head.end_offset..=head.next_offset()).contains(&offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_records_stop_a_reader_and_lost_ones_do_not() {
        let head = Head { first_offset: 5, end_offset: 9, last_segment: 100, ..Head::default() };
        let results = [4, 5, 8, 9, 100].map(|offset| has_records_from(head, offset).ok());
        assert_eq!(results, [None, Some(true), Some(true), Some(false), Some(false)]);
        assert!(matches!(has_records_from(head, 2), Err(Problem::Stopped(text)) if text.contains("2 to 4")));
    }
}
