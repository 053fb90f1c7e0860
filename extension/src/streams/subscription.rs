//! One client's stream.

use super::{
    StreamMetrics,
    feed::{Command, Commands},
    groups::{Identity, Key, Member, Reply},
    pages::{Page, Pushed},
    permits::Payer,
};
use afdg_proto::status::of_call_error;
use afdg_types::shares::Taken;
use afdg_types::{AgentRef, CallError, GridError, Reason};
use futures::{FutureExt, Stream};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    sync::{
        oneshot::{self, error::TryRecvError},
        watch,
    },
    time::{Instant, Sleep},
};
use tonic::Status;

/// Time limit for the first run of a stream, including retries.
const OPEN_TIME_MAX: Duration = Duration::from_secs(10);
/// Interval at which the access of an idle stream is checked. It is also checked before each message.
const ACCESS_CHECK_EVERY: Duration = Duration::from_secs(10);

/// Fails if the client may no longer read the stream.
pub(crate) type CheckAccess = Box<dyn Fn() -> Result<(), GridError> + Send + Sync>;

/// The messages of a server-streaming method. Ends after the first error. Dropping it unsubscribes.
pub(crate) struct Subscription {
    agent: AgentRef,
    feed: Commands,
    /// Has the cursor of the last message that the client has taken.
    key: Key,
    identity: Identity,
    state: State,
    check_access: CheckAccess,
    next_check: Pin<Box<Sleep>>,
    admitted: Admitted,
}

enum State {
    Waiting(oneshot::Receiver<Reply>),
    Reading { page: Arc<Page>, taken: usize },
    Ended,
}

/// The share of one stream in the extension's limits. Released when dropped.
pub(super) struct Admitted {
    id: u64,
    metrics: StreamMetrics,
    payer: Option<Arc<Payer>>,
    _held: [Taken; 2],
}

impl Admitted {
    pub(super) fn new(id: u64, held: [Taken; 2], payer: Option<Arc<Payer>>, metrics: StreamMetrics) -> Self {
        metrics.open.inc();
        Self { id, metrics, payer, _held: held }
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.metrics.open.dec();
    }
}

impl Subscription {
    /// Joins the feed, and waits until the first run has ended.
    pub(super) async fn open(
        agent: AgentRef,
        feed: Commands,
        key: Key,
        identity: Identity,
        admitted: Admitted,
        check_access: CheckAccess,
    ) -> Result<Self, CallError> {
        let next_check = Box::pin(tokio::time::sleep(ACCESS_CHECK_EVERY));
        let mut this =
            Self { agent, feed, key, identity, state: State::Ended, check_access, next_check, admitted };
        let (opening, mut cause) = watch::channel(None);
        let mut reply = this.join(Some(opening));
        let has_run = async { while cause.changed().await.is_ok() {} };
        if tokio::time::timeout(OPEN_TIME_MAX, has_run).await.is_err() {
            let cause = cause.borrow().clone();
            return Err(cause.unwrap_or_else(|| unanswered(&this.agent)).into());
        }
        this.state = match reply.try_recv() {
            Ok(page) => State::Reading { page: page?, taken: 0 },
            Err(TryRecvError::Empty) => State::Waiting(reply),
            Err(TryRecvError::Closed) => return Err(draining().into()),
        };
        Ok(this)
    }

    /// Asks for the page after the cursor.
    fn join(&self, opening: Option<watch::Sender<Option<GridError>>>) -> oneshot::Receiver<Reply> {
        let (reply, receiver) = oneshot::channel();
        let member =
            Member { identity: self.identity.clone(), payer: self.admitted.payer.clone(), reply, opening };
        // If the feed has ended, the receiver is closed.
        let _ = self.feed.send(Command::Join(Box::new((self.key.clone(), self.admitted.id, member))));
        receiver
    }

    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Arc<Pushed>>, CallError>> {
        loop {
            match &mut self.state {
                State::Ended => return Poll::Ready(Ok(None)),
                State::Waiting(reply) => {
                    let Poll::Ready(reply) = reply.poll_unpin(cx) else {
                        return self.poll_refusal(cx).map(|refusal| Err(refusal.into()));
                    };
                    // An error of the handler may reveal data too.
                    (self.check_access)()?;
                    let page = reply.map_err(|_| draining())??;
                    self.state = State::Reading { page, taken: 0 };
                }
                State::Reading { page, taken } => {
                    if let Some(message) = page.get(*taken) {
                        (self.check_access)()?;
                        *taken += 1;
                        self.key.cursor = Some(message.cursor.clone());
                        self.admitted.metrics.messages.inc();
                        return Poll::Ready(Ok(Some(message)));
                    }
                    if page.ends_after(*taken) {
                        return Poll::Ready(Ok(None));
                    }
                    self.key.identity = page.is_personal().then(|| self.identity.clone());
                    self.state = State::Waiting(self.join(None));
                }
            }
        }
    }

    /// Checks the client's access at intervals, until it is refused.
    fn poll_refusal(&mut self, cx: &mut Context<'_>) -> Poll<GridError> {
        loop {
            ready!(self.next_check.as_mut().poll(cx));
            if let Err(refusal) = (self.check_access)() {
                return Poll::Ready(refusal);
            }
            self.next_check.as_mut().reset(Instant::now() + ACCESS_CHECK_EVERY);
        }
    }
}

impl Stream for Subscription {
    type Item = Result<Arc<Pushed>, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.poll_message(cx));
        if !matches!(next, Ok(Some(_))) {
            self.state = State::Ended;
        }
        Poll::Ready(next.map_err(|error| of_call_error(&error, self.agent.agent_type())).transpose())
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        // Closes the reply first. The feed relies on that for a member whose run is in progress.
        self.state = State::Ended;
        let leaving = (self.key.clone(), self.admitted.id, self.identity.clone());
        let _ = self.feed.send(Command::Leave(Box::new(leaving)));
    }
}

fn draining() -> GridError {
    GridError::new(Reason::Draining, "this extension is stopping; open the stream again with the last cursor")
}

fn unanswered(agent: &AgentRef) -> GridError {
    let text = format!(
        "the stream has not begun within {} s: the region of {agent} has no leader, or the handler is slow; try again",
        OPEN_TIME_MAX.as_secs()
    );
    GridError::new(Reason::NotReady, text)
}
