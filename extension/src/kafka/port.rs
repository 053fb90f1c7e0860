//! The services and resources that all Kafka connections share.

use super::{
    Brokers, KafkaMetrics,
    errors::{Closed, Refusal},
    limits::*,
    memory::Memory,
};
use crate::{
    access::Access,
    caller::Caller,
    groups::Groups,
    memory::{Budget, KafkaSizes, Share},
    topics::TopicDirectory,
};
use afdg_kafka_wire::ErrorCode;
use afdg_records::Batch;
use afdg_router::Router;
use afdg_runtime::{Blocking, LogLimiter, blocking};
use afdg_types::{Remote, topic_options::TopicOptions};
use bytes::Bytes;
use std::sync::Arc;
use tokio::{sync::Semaphore, time::Instant};

/// Uncompressed batches up to this size are validated faster than another thread wakes up.
const INLINE_BATCH_BYTES_MAX: usize = 64 * 1024;

pub(crate) struct KafkaPort {
    pub(super) router: Router,
    pub(super) access: Arc<Access>,
    pub(super) directory: TopicDirectory,
    pub(super) groups: Groups,
    pub(super) brokers: Brokers,
    pub(super) creates_topics: bool,
    pub(super) metrics: KafkaMetrics,
    pub(super) incoming: Memory,
    pub(super) outgoing: Memory,
    working: Budget,
    waiting: Budget,
    threads: Arc<dyn Blocking>,
    decompressions: Arc<Semaphore>,
    problems: LogLimiter,
}

impl KafkaPort {
    pub(crate) fn new(
        brokers: Brokers,
        creates_topics: bool,
        caller: &Caller,
        directory: TopicDirectory,
        threads: Arc<dyn Blocking>,
        sizes: &KafkaSizes,
    ) -> Self {
        Self {
            router: caller.router.clone(),
            access: Arc::clone(&caller.access),
            groups: directory.groups(),
            directory,
            brokers,
            creates_topics,
            metrics: caller.access.metrics.kafka.clone(),
            incoming: Memory::new(sizes.incoming),
            outgoing: Memory::new(sizes.outgoing),
            working: Budget::new(sizes.working),
            waiting: Budget::new(sizes.waiting),
            threads,
            decompressions: Arc::new(Semaphore::new(DECOMPRESSIONS_MAX)),
            problems: LogLimiter::default(),
        }
    }

    /// Returns the use of the port's pool.
    pub(crate) fn used_bytes(&self) -> usize {
        self.incoming.used() + self.outgoing.used() + self.working.used() + self.waiting.used()
    }

    /// Accounts for a decoded request or a response.
    pub(super) fn charge(&self, bytes: usize) -> Result<Share, Closed> {
        Self::charge_to(&self.working, bytes)
    }

    /// Accounts for a request that may wait for long.
    pub(super) fn charge_waiting(&self, bytes: usize) -> Result<Share, Closed> {
        Self::charge_to(&self.waiting, bytes)
    }

    fn charge_to(budget: &Budget, bytes: usize) -> Result<Share, Closed> {
        let mut share = budget.share();
        if bytes <= UNCOUNTED_BYTES_MAX || share.grow(bytes) { Ok(share) } else { Err(Closed::Unavailable) }
    }

    /// Validates a producer's batch and applies the topic's options, without delaying other tasks.
    pub(super) async fn validate(
        &self,
        bytes: Bytes,
        options: TopicOptions,
        deadline: Instant,
    ) -> Result<Batch, Refusal> {
        // A small request can contain gigabytes of compressed records.
        if Instant::now() >= deadline {
            return Err(Refusal::new(
                ErrorCode::REQUEST_TIMED_OUT,
                "the batches before this one have taken all the time",
            ));
        }
        let is_quick = !Batch::new(bytes.clone())?.is_compressed() && bytes.len() <= INLINE_BATCH_BYTES_MAX;
        let now_ms = self.router.now_ms();
        let admit = move || Batch::validate(bytes)?.admit(&options, now_ms);
        if is_quick {
            return Ok(admit()?);
        }
        let permit = Arc::clone(&self.decompressions).acquire_owned().await;
        let validated = blocking(&self.threads, move || {
            let _permit = permit;
            admit()
        })
        .await;
        Ok(validated.map_err(|error| Refusal::new(ErrorCode::UNKNOWN_SERVER_ERROR, error.to_string()))??)
    }

    /// Tells operators about a problem, since the client sees only that its connection is closed.
    pub(super) fn report(&self, remote: &Remote, why: &Closed) {
        let Some(label) = why.label() else { return };
        self.metrics.count_closed(label);
        if self.problems.may_log() {
            tracing::warn!(%remote, %why, "closing the connection of a Kafka client");
        }
    }
}
