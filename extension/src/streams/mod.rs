//! Live streams: runs server-streaming methods again whenever their agents change, and passes the messages to clients.
//!
//! | file | contents |
//! | --- | --- |
//! | `subscription` | one client's stream, with its cursor and its current page |
//! | `feed` | the task of one agent, which watches the agent and starts runs |
//! | `groups` | the subscriptions that wait for a page, and which of them share a run |
//! | `run` | one run, with its retries |
//! | `permits` | the limits on runs |
//! | `pages` | the messages that clients have not taken yet |
//! | `methods` | which methods stream, and their cursor fields |
//! | `source` | the requests to the grid |
//!
//! A subscription asks for the next page only after its client has taken the previous one. So a slow client delays nobody.
//! Only the cursor is essential state: any page can be dropped and read again. The protocols belong to the ports.

mod feed;
mod groups;
mod methods;
mod metrics;
mod pages;
mod permits;
mod run;
mod source;
mod subscription;
#[cfg(test)]
mod tests;

pub(crate) use methods::{CursorFields, cursor_fields};
pub(crate) use metrics::StreamMetrics;
pub(crate) use pages::Pushed;
pub(crate) use subscription::{CheckAccess, Subscription};

use crate::{memory::StreamSizes, metrics::Metrics, who::Holder};
use afdg_router::{Router, Shares};
use afdg_runtime::{OnEnd, Tasks};
use afdg_types::{
    AgentRef, CallError, GridError, Origin,
    planted::{Bug, planted},
    shares::ByCaller,
    streams::check_cursor,
};
use bytes::Bytes;
use feed::{Command, Commands, Feed};
use groups::{Identity, Key, Read};
use pages::Pages;
use parking_lot::Mutex;
use permits::{Pace, Payer, Permits};
use source::Source;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use subscription::Admitted;
use tokio::sync::mpsc;

/// Maximum number of open streams of one extension.
const STREAMS_MAX: usize = 50_000;
/// Maximum number of runs of one agent type at the same time. So a slow handler does not delay other types.
const TYPE_RUNS_MAX: usize = 256;
const FULL_RETRY_AFTER: Duration = Duration::from_secs(1);

/// A client's request for a stream.
pub(crate) struct StreamRequest {
    pub(crate) agent: AgentRef,
    pub(crate) method: String,
    pub(crate) request: Bytes,
    /// From a header. Takes precedence over the request's `(afdg.cursor)` field.
    pub(crate) cursor: Option<String>,
}

/// The client of a stream.
pub(crate) struct Client<'a> {
    /// The identity, claims and metadata that the handler gets.
    pub(crate) origin: &'a Origin,
    /// Set if the client has only a share of the limits.
    pub(crate) holder: Option<&'a Holder>,
    /// The `--per-second` of the client's access rule when the stream was opened.
    pub(crate) per_second_max: Option<u32>,
    pub(crate) check_access: CheckAccess,
}

/// The streams of one extension. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Streams(Arc<Hub>);

struct Hub {
    source: Box<dyn Source>,
    tasks: Tasks,
    metrics: StreamMetrics,
    open: Shares,
    /// The bytes of the open streams' requests.
    requests: Shares,
    paces: Mutex<ByCaller<Pace>>,
    pages: Pages,
    /// The agents that have subscriptions. Each task removes its own entry.
    feeds: Mutex<BTreeMap<AgentRef, mpsc::WeakUnboundedSender<Command>>>,
    /// Permits for runs, by agent type.
    runs: Mutex<BTreeMap<String, Arc<Permits>>>,
    last_subscription: AtomicU64,
}

impl Streams {
    /// All streams end when `tasks` drain.
    pub(crate) fn new(router: Router, tasks: Tasks, metrics: Metrics, sizes: &StreamSizes) -> Self {
        Self::with_limits(Box::new(router), tasks, metrics.streams, STREAMS_MAX, sizes)
    }

    fn with_limits(
        source: Box<dyn Source>,
        tasks: Tasks,
        metrics: StreamMetrics,
        streams_max: usize,
        sizes: &StreamSizes,
    ) -> Self {
        Self(Arc::new(Hub {
            source,
            tasks,
            metrics,
            open: Shares::new("open streams", streams_max, FULL_RETRY_AFTER),
            requests: Shares::new(
                "memory for the requests of open streams",
                sizes.requests,
                FULL_RETRY_AFTER,
            ),
            paces: Mutex::default(),
            pages: Pages::new(sizes.pages),
            feeds: Mutex::default(),
            runs: Mutex::default(),
            last_subscription: AtomicU64::new(0),
        }))
    }

    /// Returns the use of the pool `streams`.
    pub(crate) fn used_bytes(&self) -> usize {
        self.0.requests.used() + self.0.pages.bytes()
    }

    /// Opens a stream, and waits until its first run has succeeded.
    pub(crate) async fn open(
        &self,
        request: StreamRequest,
        fields: CursorFields,
        client: Client<'_>,
    ) -> Result<Subscription, CallError> {
        let StreamRequest { agent, method, request, cursor } = request;
        let (request, in_request) = fields.split_request(&request)?;
        let cursor =
            cursor.filter(|cursor| !cursor.is_empty() && !planted(Bug::CursorHeaderIgnored)).or(in_request);
        cursor.as_deref().map_or(Ok(()), check_cursor)?;
        let admitted = self.admit(&client, request.len())?;
        let read = Arc::new(Read { method, request, response_field: fields.response });
        let key = Key { read, cursor, identity: None };
        let (feed, identity) = (self.feed_of(&agent), Identity::of(client.origin));
        Subscription::open(agent, feed, key, identity, admitted, client.check_access).await
    }

    fn admit(&self, client: &Client<'_>, request_bytes: usize) -> Result<Admitted, GridError> {
        let Hub { open, requests, paces, .. } = &*self.0;
        let held = [open.take(client.holder, 1)?, requests.take(client.holder, request_bytes)?];
        let payer = client
            .holder
            .map(|holder| Payer::new(Arc::clone(holder), client.per_second_max, &mut paces.lock()));
        let id = self.0.last_subscription.fetch_add(1, Relaxed) + 1;
        Ok(Admitted::new(id, held, payer.map(Arc::new), self.0.metrics.clone()))
    }

    /// Returns the queue of the agent's task. Spawns the task if there is none.
    fn feed_of(&self, agent: &AgentRef) -> Commands {
        let mut feeds = self.0.feeds.lock();
        let known = feeds.get(agent).and_then(mpsc::WeakUnboundedSender::upgrade);
        if let Some(commands) = known.filter(|commands| !commands.is_closed()) {
            return commands;
        }
        let (commands, received) = mpsc::unbounded_channel();
        feeds.insert(agent.clone(), commands.downgrade());
        drop(feeds);
        let mut runs = self.0.runs.lock();
        let of_type = runs.entry(agent.agent_type().to_owned());
        let of_type = Arc::clone(of_type.or_insert_with(|| Arc::new(Permits::new(TYPE_RUNS_MAX))));
        drop(runs);
        let feed = Feed::new(Arc::clone(&self.0), agent.clone(), of_type);
        self.0.tasks.spawn("feed streams", OnEnd::Finish, feed.serve(received));
        commands
    }
}

impl Hub {
    /// Removes the agent's entry, unless a new task has replaced it.
    fn remove_feed(&self, agent: &AgentRef) {
        let mut feeds = self.feeds.lock();
        if feeds.get(agent).is_some_and(|commands| commands.strong_count() == 0) {
            feeds.remove(agent);
        }
    }
}
