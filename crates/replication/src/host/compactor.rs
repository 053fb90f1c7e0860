//! Runs the compactions of the checkpoint store that the [`CompactionPlan`] asks for, between checkpoints.

use super::compaction_plan::{CompactionPlan, Decision, Room, copy_bytes};
use crate::{
    DiskLevel, DiskSpace,
    row_store::{CheckpointStore, Compaction, CompactionMethod, StoreUsage},
};
use afdg_runtime::{Blocking, blocking};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{sync::oneshot, time::Instant};

/// Receives the result of a copy.
type Answer = oneshot::Sender<Result<(), String>>;

/// The state that the compactor shares with its server.
#[derive(Default)]
pub(super) struct CompactionStatus {
    pub live_bytes: AtomicU64,
    pub file_bytes: AtomicU64,
    requested: Mutex<Option<Answer>>,
}

impl CompactionStatus {
    /// Waits for a compaction by a copy that begins after this call.
    pub async fn copy(&self) -> Result<(), String> {
        let (answer, result) = oneshot::channel();
        *self.requested.lock() = Some(answer);
        result.await.map_err(|_| "the server stops".to_owned())?
    }
}

pub(super) struct Compactor {
    store: Arc<dyn CheckpointStore>,
    threads: Arc<dyn Blocking>,
    disk: DiskSpace,
    status: Arc<CompactionStatus>,
    plan: Option<CompactionPlan>,
    running: Option<Running>,
    /// Set if the running compaction is a requested copy.
    answer: Option<Answer>,
    /// The log already says that a copy is needed.
    has_warned: bool,
}

struct Running {
    compaction: Box<dyn Compaction>,
    method: CompactionMethod,
    began: Instant,
    usage: StoreUsage,
}

impl Compactor {
    pub fn new(
        (store, threads): (Arc<dyn CheckpointStore>, Arc<dyn Blocking>),
        disk: DiskSpace,
        status: Arc<CompactionStatus>,
    ) -> Self {
        Self { store, threads, disk, status, plan: None, running: None, answer: None, has_warned: false }
    }

    /// Starts or continues a compaction if one is due, for about `time`. Returns `true` if it is not finished.
    ///
    /// A failure is only logged. If the store itself has failed, its next checkpoint stops the server.
    pub async fn work(&mut self, time: Duration) -> bool {
        let result = self.try_work(Instant::now() + time).await;
        if let Err(why) = &result {
            tracing::warn!(why, "the rows were not compacted");
            if let Some(plan) = &mut self.plan {
                plan.note_failure(Instant::now());
            }
        }
        if let Some(answer) = self.answer.take_if(|_| self.running.is_none()) {
            let _ = answer.send(result);
        }
        self.running.is_some()
    }

    async fn try_work(&mut self, until: Instant) -> Result<(), String> {
        let Some(usage) = self.store.usage() else {
            // The store has no files.
            self.answer = self.status.requested.lock().take();
            return Ok(());
        };
        self.status.live_bytes.store(usage.live_bytes, Relaxed);
        self.status.file_bytes.store(usage.file_bytes, Relaxed);
        let room = Room { spare_bytes: self.disk.spare_bytes(), is_short: self.disk.is_short() };
        self.store.set_tight(!room.fits_copy(usage));
        if usage.retired_trees > 0 && self.running.is_none() {
            let store = Arc::clone(&self.store);
            self.run(move || store.make_durable()).await?;
        }
        if self.running.is_none() {
            self.begin(usage, room).await?;
        }
        while Instant::now() < until
            && let Some(running) = self.running.take()
        {
            self.step(running).await?;
        }
        Ok(())
    }

    async fn begin(&mut self, usage: StoreUsage, room: Room) -> Result<(), String> {
        let (began, StoreUsage { live_bytes, file_bytes, .. }) = (Instant::now(), usage);
        let plan = self.plan.get_or_insert_with(|| CompactionPlan::new(usage, began));
        // A copy would include the retired trees.
        self.answer = self.status.requested.lock().take_if(|_| usage.retired_trees == 0);
        let decision = match self.answer {
            None => plan.decide(usage, room, began),
            Some(_) if !room.fits_copy(usage) => {
                let [needed, spare] =
                    [copy_bytes(usage), room.spare_bytes].map(|bytes| bytes.div_ceil(1 << 20));
                return Err(format!("that needs {needed} MiB of free disk space, and {spare} MiB are left"));
            }
            Some(_) => Decision::Compact(CompactionMethod::Copy),
        };
        match decision {
            Decision::Wait => {}
            Decision::NeedsCopy { .. } if self.has_warned => {}
            Decision::NeedsCopy { bytes: needed_bytes } => {
                self.has_warned = true;
                tracing::warn!(
                    live_bytes,
                    file_bytes,
                    needed_bytes,
                    "compacting the rows needs free disk space"
                );
            }
            Decision::Compact(method) => {
                self.has_warned = false;
                tracing::info!(live_bytes, file_bytes, ?method, "compacting the rows");
                let store = Arc::clone(&self.store);
                let compaction = self.run(move || store.begin_compaction(method)).await?;
                self.running = compaction.map(|compaction| Running { compaction, method, began, usage });
            }
        }
        Ok(())
    }

    async fn step(&mut self, running: Running) -> Result<(), String> {
        let Running { mut compaction, method, began, usage } = running;
        let is_out_of_room = method == CompactionMethod::Copy && self.disk.level() == DiskLevel::Exhausted;
        // A compaction that ends is dropped in this closure, where it may block.
        let step = move || match is_out_of_room {
            true => Err("the copy has filled the disk".to_owned()),
            false => {
                compaction.step().map(|more| more.then_some(compaction)).map_err(|error| error.to_string())
            }
        };
        match self.run(step).await? {
            Some(compaction) => self.running = Some(Running { compaction, method, began, usage }),
            None => {
                let file_bytes = self.store.usage().map(|usage| usage.file_bytes);
                tracing::info!(file_bytes, took = ?began.elapsed(), "the rows are compacted");
                if let Some(plan) = &mut self.plan {
                    plan.note_end(method, usage, began, Instant::now());
                }
            }
        }
        Ok(())
    }

    fn run<T: Send + 'static, E: ToString + Send + 'static, W>(
        &self,
        work: W,
    ) -> impl Future<Output = Result<T, String>> + use<T, E, W>
    where
        W: FnOnce() -> Result<T, E> + Send + 'static,
    {
        let threads = Arc::clone(&self.threads);
        async move {
            let result = blocking(&threads, work).await.map_err(|error| error.to_string())?;
            result.map_err(|error| error.to_string())
        }
    }
}
