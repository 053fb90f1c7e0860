//! The node's part in a rollout: it asks the catalog before it stops, and is not ready while its new code is broken. See
//! ADR 0069.

use crate::{
    apps::code::Code,
    executor::{broken_handlers::BrokenHandlers, hosted::Hosted},
};
use afdg_catalog_client::Heartbeat;
use afdg_proto::pb::internal::ProcessReport;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{sync::watch, time::timeout};

/// A node that wants to stop waits this long for an answer. A longer silence probably means that the whole grid stops.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// State that the heartbeats, the health checks and the stop of a node share.
pub struct Rollout {
    revision: String,
    broken_handlers: Arc<BrokenHandlers>,
    code: watch::Receiver<Arc<Code>>,
    wants_to_stop: AtomicBool,
    is_stopping: AtomicBool,
    is_held: AtomicBool,
    /// The catalog's last answer to the wish to stop. Empty if the node may.
    obstacle: watch::Sender<String>,
}

impl Rollout {
    pub fn new(revision: String, hosted: &Hosted) -> Self {
        let (broken_handlers, code) = (Arc::clone(&hosted.broken_handlers), hosted.watch_code());
        let (wants_to_stop, is_stopping, is_held, obstacle) = Default::default();
        Self { revision, broken_handlers, code, wants_to_stop, is_stopping, is_held, obstacle }
    }

    /// Returns `true` while a handler is broken or suspected here, but not on the nodes with another revision.
    pub fn is_held(&self) -> bool {
        self.is_held.load(Relaxed)
    }

    /// See [`Code::is_starting`].
    pub fn is_starting_releases(&self) -> bool {
        self.code.borrow().is_starting()
    }

    /// Returns the parts of a heartbeat that concern rollouts.
    pub fn report(&self) -> ProcessReport {
        ProcessReport {
            revision: self.revision.clone(),
            broken_handlers: self.broken_handlers.report(self.is_held()),
            release_problems: self.code.borrow().problems(),
            wants_to_stop: self.wants_to_stop.load(Relaxed),
            is_stopping: self.is_stopping.load(Relaxed),
            ..ProcessReport::default()
        }
    }

    /// Notes the answer to a heartbeat, in which the node `has_asked` whether it may stop.
    pub fn note(&self, has_asked: bool, answer: &Heartbeat) {
        if has_asked {
            self.obstacle.send_replace(answer.obstacle_to_stop.clone());
        }
        if let Some(holds) = answer.holds_rollout
            && self.is_held.swap(holds, Relaxed) != holds
            && holds
        {
            tracing::error!(
                "a handler fails only with this node's revision, so the node is not ready; see 'afdg status'"
            );
        }
    }

    /// Waits at most `limit` until the catalog confirms that all regions keep their majority without this node.
    pub async fn await_permission(&self, limit: Duration) {
        if limit.is_zero() {
            return;
        }
        let mut answers = self.obstacle.subscribe();
        self.wants_to_stop.store(true, Relaxed);
        let mut last = String::new();
        let asking = async {
            while let Ok(Ok(())) = timeout(SILENCE_MAX, answers.changed()).await {
                let obstacle = answers.borrow_and_update().clone();
                if obstacle.is_empty() {
                    return;
                }
                if obstacle != last {
                    tracing::info!(obstacle, "the node continues until it can stop safely");
                    last = obstacle;
                }
            }
            tracing::warn!("the catalog does not answer, so the node stops without its permission");
        };
        if timeout(limit, asking).await.is_err() {
            tracing::warn!(obstacle = last, "the node stops because 'stop_wait_ms' is over");
        }
    }

    /// Tells the catalog that others must no longer count on this node.
    pub fn begin_stop(&self) {
        self.is_stopping.store(true, Relaxed);
    }
}
