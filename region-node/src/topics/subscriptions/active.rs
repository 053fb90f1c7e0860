//! The state and the limits that the readers of a node share.

use super::ReaderId;
use afdg_catalog_client::TypeInfo;
use afdg_declarations::{DeclarationError, Declarations, Subscriber};
use afdg_replication::RowStore;
use afdg_types::RegionId;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{sync::Semaphore, time::Instant};

/// Maximum number of deliveries in progress. Each holds about 1 MiB, or a few for the largest records.
const DELIVERIES_MAX: usize = 64;
/// The same for one subscription, so that one whose deliveries fail slowly leaves permits for others.
const SUBSCRIPTION_DELIVERIES_MAX: usize = 16;
/// Maximum number of readers that decode at the same time. A decompressed batch has up to 32 MiB.
const DECODING_MAX: usize = 4;
/// Maximum number of readers that keep a decompressed batch for their next delivery. Others decompress it again.
const KEEPING_MAX: usize = 4;
/// Minimum time between two warnings about one subscription.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The readers that run on a node. The semaphores are never closed.
pub struct ActiveReaders {
    regions: Mutex<BTreeMap<RegionId, RegionReaders>>,
    /// By agent type and the name of the topic.
    subscribed: Mutex<BTreeMap<(String, String), Weak<Subscribed>>>,
    pub(super) deliveries: Semaphore,
    pub(super) decoding: Arc<Semaphore>,
    pub(super) keeping: Arc<Semaphore>,
}

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct RegionReaders {
    pub rows: Arc<RowStore>,
    pub readers: Arc<Readers>,
}

pub(super) type Readers = BTreeMap<ReaderId, Arc<ReaderState>>;

/// Lists the readers of one region until it is dropped.
pub(super) struct Registration {
    active: Arc<ActiveReaders>,
    region: RegionId,
}

/// State shared by the readers of one subscription. Exists as long as the node runs one of them.
pub(super) struct Subscribed {
    pub agent_type: String,
    pub topic: String,
    pub delivered: Counter,
    pub skipped: Counter,
    pub undecodable: Counter,
    pub deliveries: Semaphore,
    /// The description of the type that was read last, and its result.
    declared: Mutex<Option<(Arc<TypeInfo>, SubscriberResult)>>,
    warned_at: Mutex<Option<Instant>>,
}

type SubscriberResult = Result<Option<Subscriber>, DeclarationError>;

/// The part of a reader's state that the node's other tasks read.
pub(super) struct ReaderState {
    pub subscribed: Arc<Subscribed>,
    status: Mutex<Status>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Status {
    /// All earlier records are skipped or accepted.
    pub offset: u64,
    /// The offset at which the next leader's reader would begin.
    pub saved_offset: u64,
    /// The reader has neither a position nor a start, and has read nothing. It begins with the oldest record of that time.
    pub follows_first_offset: bool,
    /// The subscription is paused, and no record from `offset` on was accepted.
    pub is_halted: bool,
    /// Why the offset does not advance.
    pub problem: Option<String>,
}

impl Default for ActiveReaders {
    fn default() -> Self {
        Self {
            regions: Mutex::default(),
            subscribed: Mutex::default(),
            deliveries: Semaphore::new(DELIVERIES_MAX),
            decoding: Arc::new(Semaphore::new(DECODING_MAX)),
            keeping: Arc::new(Semaphore::new(KEEPING_MAX)),
        }
    }
}

impl ActiveReaders {
    /// Returns `None` if the region is registered already.
    pub(super) fn register(self: &Arc<Self>, region: RegionId, rows: &Arc<RowStore>) -> Option<Registration> {
        let mut regions = self.regions.lock();
        if regions.contains_key(&region) {
            return None;
        }
        regions.insert(region, RegionReaders { rows: Arc::clone(rows), readers: Arc::default() });
        Some(Registration { active: Arc::clone(self), region })
    }

    pub(super) fn of_region(&self, region: RegionId) -> Arc<Readers> {
        self.regions.lock().get(&region).map(|found| Arc::clone(&found.readers)).unwrap_or_default()
    }

    pub(super) fn all(&self) -> Vec<RegionReaders> {
        self.regions.lock().values().cloned().collect()
    }

    /// Returns the state of a reader that begins at `offset`.
    pub(super) fn new_state(&self, agent_type: &str, topic: &str, offset: u64) -> Arc<ReaderState> {
        let (mut all, key) = (self.subscribed.lock(), (agent_type.to_owned(), topic.to_owned()));
        let subscribed = all.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let subscribed = Arc::new(Subscribed::new(agent_type, topic));
            all.retain(|_, other| other.strong_count() > 0);
            all.insert(key, Arc::downgrade(&subscribed));
            subscribed
        });
        let status = Mutex::new(Status { offset, saved_offset: offset, ..Status::default() });
        Arc::new(ReaderState { subscribed, status })
    }
}

impl Registration {
    pub fn active(&self) -> &ActiveReaders {
        &self.active
    }

    pub fn readers(&self) -> Arc<Readers> {
        self.active.of_region(self.region)
    }

    pub fn set_readers(&self, readers: Readers) {
        if let Some(region) = self.active.regions.lock().get_mut(&self.region) {
            region.readers = Arc::new(readers);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.active.regions.lock().remove(&self.region);
    }
}

impl Subscribed {
    fn new(agent_type: &str, topic: &str) -> Self {
        Self {
            agent_type: agent_type.to_owned(),
            topic: topic.to_owned(),
            delivered: Counter::default(),
            skipped: Counter::default(),
            undecodable: Counter::default(),
            deliveries: Semaphore::new(SUBSCRIPTION_DELIVERIES_MAX),
            declared: Mutex::default(),
            warned_at: Mutex::default(),
        }
    }

    /// Returns the topic's subscriber in this description of the type, or `None` if the type no longer subscribes.
    pub fn subscriber(&self, info: &Arc<TypeInfo>) -> SubscriberResult {
        let mut declared = self.declared.lock();
        if let Some((_, subscriber)) = declared.as_ref().filter(|(known, _)| Arc::ptr_eq(known, info)) {
            return subscriber.clone();
        }
        let declarations = Declarations::of(&info.name, &info.descriptors);
        let subscriber = declarations.map(|declarations| declarations.subscriber(&self.topic).cloned());
        *declared = Some((Arc::clone(info), subscriber.clone()));
        subscriber
    }

    /// Logs the problem of a partition, unless one of the subscription's was logged recently.
    pub fn warn(&self, partition: u32, problem: &str) {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            *warned_at = Some(Instant::now());
            let (agent_type, topic) = (self.agent_type.as_str(), self.topic.as_str());
            afdg_types::sometimes!("subscription: does not advance");
            tracing::warn!(agent_type, topic, partition, problem, "a subscription does not advance");
        }
    }
}

impl ReaderState {
    pub fn status(&self) -> Status {
        self.status.lock().clone()
    }

    pub fn update<T>(&self, change: impl FnOnce(&mut Status) -> T) -> T {
        change(&mut self.status.lock())
    }
}
