//! Streams of a fake agent, with paused time.

use super::*;
use afdg_proto::status::to_call_error;
use afdg_types::{
    AgentError, Reason,
    streams::{StreamMessage, StreamPage, split_cursor},
};
use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
};
use std::{sync::atomic::AtomicBool, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

const PAGE_MESSAGES: u64 = 2;
const PAGE_BYTES: usize = 400;
/// Longer than any backoff or watch.
const LONG: Duration = Duration::from_secs(100);
/// Shorter than any watch.
const SOON: Duration = Duration::from_secs(1);

/// An agent with a list of the numbers from 1 to `length`. Each number is the cursor of its message.
#[derive(Default)]
struct List {
    length: watch::Sender<u64>,
    /// The error of all runs, and that of all watches.
    failing: Mutex<(Option<CallError>, Option<CallError>)>,
    /// Watches report no changes.
    is_cut_off: AtomicBool,
}

impl List {
    fn page(&self, method: &str, request: &Bytes, caller: &str) -> Result<Bytes, CallError> {
        let after = split_cursor(request).unwrap().0.map_or(0, |cursor| cursor.parse::<u64>().unwrap());
        let last = (*self.length.borrow()).min(after + PAGE_MESSAGES);
        let is_personal = method == "Mine";
        let message = |number: u64| StreamMessage {
            cursor: if method == "Stuck" { "0".to_owned() } else { number.to_string() },
            response: if is_personal { format!("{caller} {number}") } else { number.to_string() }.into(),
        };
        if caller == "eve" {
            return Err(AgentError::refused("BANNED", "eve is banned").into());
        }
        let messages = (after + 1..=last).map(message).collect();
        Ok(StreamPage { messages, is_end: method == "Three" && last == 3, is_personal }.encode().unwrap())
    }
}

impl Source for Arc<List> {
    fn watch(&self, _: AgentRef, seen: u64, deadline: Instant) -> BoxFuture<'_, Result<u64, CallError>> {
        Box::pin(async move {
            let failure = self.failing.lock().1.clone();
            failure.map_or(Ok(()), Err)?;
            let mut length = self.length.subscribe();
            let has_changed = |length: &u64| length + 1 != seen && !self.is_cut_off.load(Relaxed);
            let changed = async { length.wait_for(has_changed).await.map(|length| *length + 1).unwrap() };
            Ok(timeout_at(deadline, changed).await.unwrap_or(seen))
        })
    }

    fn run(
        &self,
        _: AgentRef,
        method: String,
        request: Bytes,
        origin: Origin,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        let failure = self.failing.lock().0.clone();
        let page = failure.map_or_else(|| self.page(&method, &request, origin.caller().unwrap()), Err);
        Box::pin(async move {
            sleep(Duration::from_millis(10)).await;
            page
        })
    }

    fn jittered(&self, time: Duration) -> Duration {
        time
    }
}

struct Extension {
    list: Arc<List>,
    streams: Streams,
    is_revoked: Arc<AtomicBool>,
}

impl Extension {
    /// Has memory for one full page.
    fn new(length: u64, streams_max: usize) -> Self {
        let list = Arc::new(List::default());
        list.length.send_replace(length);
        let (source, metrics) = (Box::new(Arc::clone(&list)), StreamMetrics::default());
        let sizes = crate::memory::StreamSizes { requests: usize::MAX, pages: PAGE_BYTES };
        let streams = Streams::with_limits(source, Tasks::new(), metrics, streams_max, &sizes);
        Self { list, streams, is_revoked: Arc::default() }
    }

    async fn try_open(&self, method: &str, caller: &str, cursor: &str) -> Result<Subscription, CallError> {
        let request = StreamRequest {
            agent: "t.List/a".parse().unwrap(),
            method: method.to_owned(),
            request: Bytes::new(),
            cursor: Some(cursor.to_owned()),
        };
        let is_revoked = Arc::clone(&self.is_revoked);
        let check_access = Box::new(move || match is_revoked.load(Relaxed) {
            true => Err(GridError::new(Reason::AccessDenied, "revoked")),
            false => Ok(()),
        });
        let origin = Origin::new(Some(caller.into()), BTreeMap::new()).unwrap();
        let holder = Holder::from(caller);
        let holder = caller.starts_with("jwt:").then_some(&holder);
        let client = Client { origin: &origin, holder, per_second_max: holder.map(|_| 1), check_access };
        self.streams.open(request, CursorFields::default(), client).await
    }

    async fn open(&self, method: &str, caller: &str) -> Subscription {
        self.try_open(method, caller, "").await.unwrap()
    }

    async fn refusal(&self, method: &str, caller: &str, cursor: &str) -> String {
        self.try_open(method, caller, cursor).await.err().unwrap().reason().to_owned()
    }

    fn append(&self) {
        self.list.length.send_modify(|length| *length += 1);
    }

    fn fail_runs(&self, reason: Option<Reason>) {
        self.list.failing.lock().0 = reason.map(|reason| GridError::new(reason, "by the test").into());
    }

    fn runs(&self) -> u64 {
        self.streams.0.metrics.runs.get()
    }
}

/// Returns what the stream delivers until it is silent for `time`: responses, the reason of an error, and `end`.
async fn take(stream: &mut Subscription, time: Duration) -> String {
    let mut taken = Vec::new();
    while let Ok(next) = timeout(time, stream.next()).await {
        match next {
            Some(Ok(pushed)) => taken.push(String::from_utf8(pushed.response.to_vec()).unwrap()),
            Some(Err(status)) => taken.push(to_call_error(&status).reason().to_owned()),
            None => {
                taken.push("end".to_owned());
                break;
            }
        }
    }
    taken.join(", ")
}

#[tokio::test(start_paused = true)]
async fn a_stream_begins_at_its_cursor_follows_changes_and_ends_with_its_handler() {
    let extension = Extension::new(2, 9);
    let mut stream = extension.try_open("Three", "ann", "1").await.unwrap();
    assert_eq!(take(&mut stream, SOON).await, "2");
    extension.append();
    assert_eq!(take(&mut stream, SOON).await, "3, end");
}

#[tokio::test(start_paused = true)]
async fn a_change_during_a_run_is_not_missed() {
    let extension = Extension::new(0, 9);
    let append = async {
        sleep(Duration::from_millis(1)).await;
        extension.append();
    };
    let (mut stream, ()) = tokio::join!(extension.open("All", "ann"), append);
    assert_eq!(take(&mut stream, SOON).await, "1");
}

#[tokio::test(start_paused = true)]
async fn different_callers_share_runs_once_they_have_caught_up() {
    let extension = Extension::new(1, 100);
    let mut streams = Vec::new();
    for number in 0..100 {
        let mut stream = extension.open("All", &format!("user-{number}")).await;
        assert_eq!(take(&mut stream, Duration::from_millis(50)).await, "1");
        streams.push(stream);
    }
    let before = extension.runs();
    extension.append();
    let taken = join_all(streams.iter_mut().map(|stream| take(stream, SOON))).await;
    assert_eq!(taken, ["2"; 100]);
    // One finds the message. Those after it find nothing, for the fastest clients and for the others.
    assert!((2..=3).contains(&(extension.runs() - before)), "{} runs", extension.runs() - before);
}

#[tokio::test(start_paused = true)]
async fn personal_pages_and_refusals_reach_only_their_caller() {
    let extension = Extension::new(1, 9);
    let (mut ann, mut bob) = tokio::join!(extension.open("Mine", "ann"), extension.open("Mine", "bob"));
    assert_eq!([take(&mut ann, SOON).await, take(&mut bob, SOON).await], ["ann 1", "bob 1"]);
    extension.append();
    assert_eq!([take(&mut ann, SOON).await, take(&mut bob, SOON).await], ["ann 2", "bob 2"]);

    let opened = join_all(["eve", "cid"].map(|caller| extension.try_open("All", caller, "2"))).await;
    let reasons: Vec<_> = opened.iter().map(|opened| opened.as_ref().err().map(CallError::reason)).collect();
    assert_eq!(reasons, [Some("BANNED"), None]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_client_delays_nobody_and_continues_after_its_page_was_evicted() {
    let extension = Extension::new(5, 9);
    let mut slow = extension.open("All", "ann").await;
    assert_eq!(slow.next().await.unwrap().unwrap().cursor, "1");
    let mut fast = extension.open("All", "bob").await;
    assert!(extension.streams.0.pages.bytes() <= PAGE_BYTES);
    assert_eq!(take(&mut fast, SOON).await, "1, 2, 3, 4, 5");
    assert_eq!(extension.streams.0.pages.bytes(), 0);
    assert_eq!(take(&mut slow, SOON).await, "2, 3, 4, 5");
}

#[tokio::test(start_paused = true)]
async fn transient_errors_are_retried_and_others_end_the_stream() {
    let extension = Extension::new(0, 9);
    let mut stream = extension.open("All", "ann").await;
    extension.fail_runs(Some(Reason::Paused));
    extension.append();
    assert_eq!(take(&mut stream, LONG).await, "");
    assert_eq!(extension.refusal("Three", "bob", "").await, "PAUSED");
    extension.fail_runs(None);
    assert_eq!(take(&mut stream, LONG).await, "1");
    extension.fail_runs(Some(Reason::HandlerPanicked));
    extension.append();
    assert_eq!(take(&mut stream, SOON).await, "HANDLER_PANICKED, end");
}

#[tokio::test(start_paused = true)]
async fn changes_arrive_although_watches_are_refused_or_report_nothing() {
    let extension = Extension::new(0, 9);
    extension.list.failing.lock().1 = Some(GridError::new(Reason::UnknownMethod, "an earlier node").into());
    let mut stream = extension.open("All", "ann").await;
    extension.append();
    assert_eq!(take(&mut stream, SOON).await, "1");
    extension.list.failing.lock().1 = None;
    sleep(LONG).await;
    extension.list.is_cut_off.store(true, Relaxed);
    extension.append();
    assert_eq!(take(&mut stream, LONG).await, "2");
}

#[tokio::test(start_paused = true)]
async fn idle_and_busy_streams_end_with_their_permission() {
    let extension = Extension::new(2, 9);
    let mut idle = extension.try_open("All", "ann", "2").await.unwrap();
    let mut busy = extension.open("All", "ann").await;
    extension.is_revoked.store(true, Relaxed);
    assert_eq!(take(&mut busy, SOON).await, "ACCESS_DENIED, end");
    assert_eq!(take(&mut idle, LONG).await, "ACCESS_DENIED, end");
}

#[tokio::test(start_paused = true)]
async fn streams_end_when_the_extension_drains() {
    let extension = Extension::new(0, 9);
    let mut stream = extension.open("All", "ann").await;
    assert!(extension.streams.0.tasks.drain(SOON).await);
    assert_eq!(take(&mut stream, SOON).await, "DRAINING, end");
}

#[tokio::test(start_paused = true)]
async fn invalid_cursors_and_pages_without_progress_are_refused() {
    let extension = Extension::new(1, 9);
    assert_eq!(extension.refusal("All", "ann", "a b").await, "REQUEST_MALFORMED");
    assert_eq!(extension.refusal("Stuck", "ann", "0").await, "INTERNAL");
}

#[tokio::test(start_paused = true)]
async fn streams_are_limited_and_leave_nothing_behind() {
    let extension = Extension::new(1, 2);
    let hub = &extension.streams.0;
    let (mut first, second) = (extension.open("All", "ann").await, extension.open("Mine", "ann").await);
    assert_eq!(extension.refusal("All", "ann", "").await, "OVERLOADED");
    assert_eq!((take(&mut first, SOON).await.as_str(), hub.metrics.open.get()), ("1", 2));
    drop(first);
    assert!(extension.try_open("All", "ann", "").now_or_never().is_none());
    sleep(SOON).await;
    // Neither the stream that has left nor the one that holds a page needs a run.
    let runs = extension.runs();
    extension.append();
    sleep(LONG).await;
    assert_eq!(extension.runs(), runs);
    drop(second);
    sleep(SOON).await;
    assert_eq!((hub.feeds.lock().len(), hub.pages.bytes(), hub.metrics.open.get()), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn the_runs_of_one_client_follow_its_rate_and_delay_no_other() {
    let extension = Extension::new(0, 1_000);
    let mut of_mallory = Vec::new();
    for number in 0..100 {
        of_mallory.push(extension.open(&format!("Method{number}"), "jwt:mallory").await);
    }
    let before = extension.runs();
    extension.append();
    sleep(SOON).await;
    // Her rule allows one message per second.
    assert!(extension.runs() - before <= 21, "{}", extension.runs() - before);
    // The same request as that of a run which still waits.
    let mut of_ann = timeout(SOON, extension.open("Method99", "jwt:ann")).await.unwrap();
    assert_eq!(take(&mut of_ann, SOON).await, "1");
    assert_eq!(take(&mut of_mallory[99], LONG).await, "1");
}
