//! Tests of actions, promises and waits, with a real state machine in place of the region.

use super::*;
use crate::executor::{
    testing::{agent, caller_of, router},
    turn_handle::{TurnEvent, TurnProgress},
};
use afdg_agent::host::{AwaitedPromise, FirstWait, TimedAction, WaitState};
use afdg_region_machine::{
    Command, Op, RegionMachine,
    op::{CompletePromise, RecordTurn},
    table::{fence, recorded_turns::RecordedTurn, steps::StepKey},
};
use afdg_types::{
    Rows, RowsError,
    steps::{StepResult, promise_step, timed_out},
    timeline::EventKind,
    waits::WaitEnd,
};
use futures::{FutureExt, future::BoxFuture};
use std::{collections::BTreeMap, sync::atomic::AtomicU32};
use tokio::sync::{mpsc, oneshot};

const HOUR: Duration = Duration::from_secs(3_600);

/// The rows of a region in which the only message's turn is recorded.
#[derive(Default)]
struct Region(Mutex<BTreeMap<Bytes, Bytes>>);

impl Rows for Region {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RowsError> {
        Rows::get(&*self.0.lock(), key)
    }

    fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Bytes)>, RowsError> {
        self.0.lock().last_at_or_before(from, at)
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
        Rows::scan(&*self.0.lock(), from, to, limit)
    }
}

impl Region {
    fn new() -> Arc<Self> {
        let turn = RecordedTurn {
            message_id: caller_of(&agent("a")).message_id,
            method: "Do".to_owned(),
            request: Bytes::new(),
            digest: 0,
            chain: Vec::new(),
            now_ms: 0,
            seed: 0.into(),
            reentries: Vec::new(),
            stuck: None,
            origin: Origin::EMPTY,
            version: None,
            overlaps: false,
            parent: None,
        };
        let region = Arc::<Self>::default();
        region.apply(Op::RecordTurn(RecordTurn { agent: agent("a"), turn }));
        region
    }

    fn apply(&self, op: Op) {
        let (mut rows, mut machine) = (self.0.lock(), RegionMachine::default());
        machine.restore(&*rows).unwrap();
        let command = Command { term: 1, sequence: fence::get(&*rows).unwrap().next_in(1), ops: vec![op] };
        machine.apply(1, &command.encode().unwrap(), &mut *rows).unwrap();
    }

    fn complete(&self, number: u16, value: &'static str) {
        let message_id = caller_of(&agent("a")).message_id;
        self.apply(Op::CompletePromise(CompletePromise {
            key: StepKey { agent: agent("a"), message_id, name: promise_step(number) },
            result: Ok(value.into()),
            now_ms: 0,
            message_id: MessageId::derived(message_id, 1),
            digest: 0,
            expires_at_s: 0,
        }));
    }

    /// Begins a run of a turn. Another seed means a later turn of the message.
    fn run(self: &Arc<Self>, seed: u64) -> Calls {
        let (events, mut receiver) = mpsc::unbounded_channel::<TurnEvent>();
        let region = Arc::clone(self);
        tokio::spawn(async move {
            while let Some(TurnEvent { event, .. }) = receiver.recv().await {
                if let TurnProgress::WantsRecord { step, recorded } = event {
                    if let Some(step) = step {
                        region.apply(Op::RecordStep(step.op));
                    }
                    let _ = recorded.send(());
                }
            }
        });
        let handle =
            TurnHandle { leadership: 1, agent: agent("a"), number: 1, origin: Instant::now(), events };
        let caller = Caller { seed, is_recorded: true, ..caller_of(&agent("a")) };
        Calls::new(caller, router(), Arc::default(), Some(handle))
    }
}

fn action<'a>(name: &'a str, run: BoxFuture<'a, Result<StepResult, TurnFailure>>) -> TimedAction<'a> {
    TimedAction { name, run, time_max: HOUR, attempts: Arc::new(AtomicU32::new(2)) }
}

fn returning<'a>(name: &'a str, value: &'static str) -> TimedAction<'a> {
    action(name, std::future::ready(Ok(Ok(Bytes::from(value)))).boxed())
}

/// Returns a wait for promise 0 and for a name with this result.
fn wait(number: u16, timeout_ms: u64, holds_agent: bool, named: Option<&'static str>) -> FirstWait {
    let named = AwaitedPromise::Named { name: "x".to_owned(), result: named.map(|value| Ok(value.into())) };
    let promises = vec![AwaitedPromise::Own { number: 0, label: Some("p".to_owned()) }, named];
    FirstWait { number, promises, timeout_ms, holds_agent }
}

fn first(index: u16, value: &'static str) -> Result<WaitState, TurnFailure> {
    Ok(WaitState::Ended(WaitEnd::First { index, result: Ok(value.into()) }))
}

/// Returns a region with promise 0, and the run that has created it.
async fn with_promise() -> (Arc<Region>, Calls) {
    let region = Region::new();
    let calls = region.run(0);
    assert_eq!(calls.create_promise(&*region, 0, "p").await, Ok(Ok(())));
    (region, calls)
}

#[tokio::test(start_paused = true)]
async fn after_a_failover_only_the_unrecorded_actions_run_again() {
    let region = Region::new();
    let (calls, started) = (region.run(0), Instant::now());
    let actions = vec![action("slow", std::future::pending().boxed()), returning("fast", "1")];
    tokio::select! {
        results = calls.run_actions(&*region, actions) => panic!("{results:?}"),
        () = tokio::time::sleep(HOUR / 2) => {}
    }
    let timeline = calls.timeline();
    let events: Vec<_> =
        timeline.events().iter().map(|event| (event.attempts, event.end.is_some())).collect();
    assert_eq!(events, [(2, false), (2, true)]);
    assert_eq!(calls.computes_since(started), Some(Instant::now()));

    let calls = region.run(0);
    let results = calls.run_actions(&*region, vec![returning("slow", "2"), returning("fast", "3")]).await;
    assert_eq!(results, Ok(vec![Ok("2".into()), Ok("1".into())]));
    assert_eq!(calls.check_steps(&*region), Ok(()));

    let renamed =
        region.run(0).run_actions(&*region, vec![returning("slow", "4"), returning("other", "5")]).await;
    assert!(renamed.unwrap_err().to_string().contains("did not reach '$run fast'"));
}

#[tokio::test(start_paused = true)]
async fn the_handlers_time_counts_from_the_deadline_of_its_actions() {
    let region = Region::new();
    let (calls, started, (sender, receiver)) = (region.run(0), Instant::now(), oneshot::channel::<()>());
    let first = action("first", receiver.map(|_| Ok(Ok(Bytes::new()))).boxed());
    let second = async {
        assert_eq!(calls.computes_since(started), Some(started + HOUR));
        drop(sender);
        Err(TurnFailure::Abandoned)
    };
    let results = calls.run_actions(&*region, vec![first, action("second", second.boxed())]).await;
    assert_eq!(results, Err(TurnFailure::Abandoned));
    // The failure has not kept the other action from being recorded.
    let results = region.run(0).run_actions(&*region, vec![returning("first", "again")]).await;
    assert_eq!(results, Ok(vec![Ok(Bytes::new())]));
}

#[tokio::test]
async fn a_holding_wait_ends_once_and_leaves_its_promise_open() {
    let (region, calls) = with_promise().await;
    let (short, long) = (wait(0, 0, true, None), wait(1, 3_600_000, true, None));
    assert_eq!(calls.wait_for_first(&*region, &short).await, Ok(WaitState::Ended(WaitEnd::TimedOut)));
    let complete = async {
        region.complete(0, "1");
        calls.promise_completed();
    };
    assert_eq!(tokio::join!(calls.wait_for_first(&*region, &long), complete).0, first(0, "1"));
    assert_eq!(calls.close_promise(&*region, 0).await, Ok(Ok("1".into())));
    let kinds: Vec<_> = calls.timeline().events().iter().map(|event| event.kind).collect();
    assert_eq!(kinds, [EventKind::Promise, EventKind::Wait, EventKind::Wait]);

    let again = region.run(0).wait_for_first(&*region, &short).await;
    assert_eq!(again, Ok(WaitState::Ended(WaitEnd::TimedOut)));
}

#[tokio::test]
async fn a_closed_promise_takes_no_value() {
    let (region, calls) = with_promise().await;
    assert_eq!(calls.close_promise(&*region, 0).await, Ok(Err(timed_out())));
    region.complete(0, "1");
    assert_eq!(region.run(0).close_promise(&*region, 0).await, Ok(Err(timed_out())));
}

#[tokio::test]
async fn a_releasing_wait_keeps_its_deadline_and_its_end_in_later_turns() {
    let (region, calls) = with_promise().await;
    assert_eq!(calls.wait_for_first(&*region, &wait(0, 3_600_000, false, None)).await, Ok(WaitState::Open));
    let notes = calls.take_notes().unwrap();
    assert_eq!(notes.wait_name, "p, x");

    let woken = region.run(1);
    assert_eq!(woken.wait_for_first(&*region, &wait(0, 0, false, None)).await, Ok(WaitState::Open));
    let (summary, again) = woken.end();
    assert_eq!((summary, again.unwrap().awaiting), (None, notes.awaiting));

    let last = region.run(2);
    assert_eq!(last.wait_for_first(&*region, &wait(0, 0, false, Some("2"))).await, first(1, "2"));
    assert_eq!(last.take_notes().unwrap().wait_end.unwrap().text, "x");
    region.complete(0, "1");
    assert_eq!(region.run(3).wait_for_first(&*region, &wait(0, 0, false, None)).await, first(1, "2"));
}

#[tokio::test]
async fn a_timeout_follows_the_time_of_its_check_and_keeps_its_deadline() {
    let sleep = FirstWait { number: 0, promises: Vec::new(), timeout_ms: 300, holds_agent: false };
    let region = Region::new();
    let check = async |seed, clock_ms| {
        let checked = region.run(seed).check_wait(&*region, &sleep, clock_ms).await.unwrap();
        (checked.state, checked.until_ms)
    };
    assert_eq!(check(0, 1_000).await, (WaitState::Open, 1_300));
    assert_eq!(check(1, 1_299).await, (WaitState::Open, 1_300));
    assert_eq!(check(2, 1_300).await, (WaitState::Ended(WaitEnd::TimedOut), 1_300));
    assert_eq!(check(3, 2_000).await, (WaitState::Ended(WaitEnd::TimedOut), 1_300));
}

#[tokio::test]
async fn a_retried_turn_finds_a_name_that_was_completed_during_its_backoff() {
    let (region, calls) = with_promise().await;
    assert_eq!(calls.wait_for_first(&*region, &wait(0, 3_600_000, false, None)).await, Ok(WaitState::Open));
    let retried = region.run(0).wait_for_first(&*region, &wait(0, 3_600_000, false, Some("2"))).await;
    assert_eq!(retried, first(1, "2"));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_handler_repeats_only_the_action_that_it_has_lost() {
    let region = Region::new();
    let (calls, lost) = (region.run(0), std::future::ready(Err(TurnFailure::Abandoned)).boxed());
    let results = calls.run_actions(&*region, vec![returning("done", "1"), action("lost", lost)]).await;
    assert_eq!(results, Err(TurnFailure::Abandoned));

    calls.report_restart();
    assert!(calls.check_steps(&*region).is_err(), "the new run has not reached 'done' yet");
    let results = calls.run_actions(&*region, vec![returning("done", "2"), returning("lost", "3")]).await;
    assert_eq!(results, Ok(vec![Ok("1".into()), Ok("3".into())]));
    assert_eq!((calls.check_steps(&*region), calls.timeline().events().len()), (Ok(()), 2));
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_worker_is_load_and_not_the_handlers_time() {
    let (calls, started) = (Region::new().run(0), Instant::now());
    for _ in 0..2 {
        calls.set_queued(true);
        tokio::time::sleep(HOUR).await;
        assert_eq!(calls.computes_since(started), None);
        calls.set_queued(false);
    }
    assert_eq!((calls.queued(), calls.computes_since(started)), (2 * HOUR, Some(Instant::now())));
}
