//! The handlers of desks and gates. They report what each run sees to the [`Agency`], which never changes their course.

use super::{
    Agency, DECLINED, OFFICE,
    notes::{BEGUN, CANCELLED, CLOSED, ENDED, REFUSED, REPLACED, REPLACEMENT, SENT, WAITED},
    v1::{
        self, Change, DeskAgent, DeskCalls, GateAgent, GateCalls, Note, Notes, Outcome, Plan, ReadRequest,
        WatchRequest,
    },
};
use afdg_agent::{
    Action, AgentError, AgentType, Attempt, Call, Context, Cursor, NamedPromise, RetryPolicy, Signal, Tasks,
    TypedPromise, Updates, async_trait,
};
use afdg_types::limits::HOLDING_WAIT_MS_MAX;
use futures::FutureExt;
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

const LOG: &str = "log";
const PAYMENT: &str = "payment";

/// The first attempts of these actions fail and time out. The last action is refused for good.
const FLAKY: &str = "flaky";
const SLOW: &str = "slow";
const HOPELESS: &str = "hopeless";
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(30);
const ATTEMPT_PAUSE: Duration = Duration::from_millis(10);

const FIRST_WAIT: &str = "the first wait";
const SLEEP: &str = "the sleep";

/// The handlers of one process. Cheap to clone.
#[derive(Clone)]
pub struct Clerk {
    agency: Agency,
    /// The actions whose results this process has seen. Another process may be a deposed leader, and repeat them.
    recorded: Arc<Mutex<BTreeSet<(u64, &'static str)>>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Desk,
    Gate,
}

/// The promise that has ended a wait, with its value.
#[derive(Clone, Copy, Debug)]
enum First {
    Paid(u64),
    Cancelled(u64),
}

impl Clerk {
    pub fn new(agency: Agency) -> Self {
        Self { agency, recorded: Arc::default() }
    }

    pub fn types(&self, version: u32) -> [AgentType; 2] {
        [v1::desk_agent(self.clone()), v1::gate_agent(self.clone())]
            .map(|agent_type| agent_type.with_promise::<u64>(PAYMENT).with_version(version))
    }

    async fn make_trip(&self, ctx: &mut Context, plan: Plan, kind: Kind) -> Result<Outcome, AgentError> {
        let (trip, delay) = (plan.trip, Duration::from_millis(plan.delay_ms));
        let (reminder, expiry) = (format!("reminder-{trip}"), format!("expiry-{trip}"));
        let key = ctx.key().to_owned();
        append(ctx, note(trip, BEGUN)).await?;
        let paid = ctx.promise_of::<u64>(PAYMENT).await?;
        self.agency.set_promise(trip, paid.id());
        self.run_actions(ctx, &plan).await?;
        ctx.send(DeskCalls::refuse(OFFICE, note(trip, REFUSED)))?;
        ctx.send(DeskCalls::add(OFFICE, note(trip, SENT)))?;
        ctx.send_named(&reminder, delay, kind.add(&key, note(trip, REPLACED)))?;
        ctx.send_named(&expiry, 2 * delay, kind.add(&key, note(trip, CANCELLED)))?;

        self.agency.reach(trip, FIRST_WAIT);
        let mut first = kind.wait(ctx, trip, &paid, plan.wait_ms).await?;
        if first.is_none() {
            self.agency.expect_late(trip, FIRST_WAIT, plan.wait_ms);
            self.agency.expect_uncompleted(trip, FIRST_WAIT, plan.wait_ms);
        }
        append(ctx, note(trip, WAITED)).await?;
        ctx.send_named(&reminder, delay, kind.add(&key, note(trip, REPLACEMENT)))?;
        if first.is_none() && plan.waits_again {
            first = kind.wait(ctx, trip, &paid, HOLDING_WAIT_MS_MAX).await?;
            self.agency.expect(trip, first.is_some(), "the long wait has timed out");
        }

        let payment = ctx.close(paid).await?;
        self.check_end(trip, first, payment);
        append(ctx, note(trip, CLOSED)).await?;
        ctx.cancel_send(expiry)?;

        self.agency.reach(trip, SLEEP);
        ctx.sleep(Duration::from_millis(plan.sleep_ms)).await?;
        self.agency.expect_late(trip, SLEEP, plan.sleep_ms);
        // Earlier programs take part in some runs.
        if ctx.overlaps() {
            self.race(ctx, trip, kind).await?;
        }
        append(ctx, note(trip, ENDED)).await?;
        Ok(Outcome { is_paid: payment.is_some(), is_cancelled: matches!(first, Some(First::Cancelled(_))) })
    }

    /// Lets actions, a call, a timer and signals overlap. Once an action has seen their order, every run must see the same.
    async fn race(&self, ctx: &mut Context, trip: u64, kind: Kind) -> Result<(), AgentError> {
        let (numbers, mut tasks) = (Signal::<u64>::named(format!("numbers/{trip}")), Tasks::new());
        for number in 0..2 {
            ctx.signal(&numbers, &number).await?;
            let (agency, name) = (self.agency.clone(), format!("racer {number}"));
            // Its time differs between runs.
            let run =
                move |_| tokio::time::sleep(ATTEMPT_PAUSE * (agency.issue_receipt() % 5) as u32).map(Ok);
            tasks.run_action(Action::new(name.clone(), run), move |result| result.map(|()| name));
        }
        tasks.call(GateCalls::read(&format!("nobody-{trip}"), ReadRequest::default()), |_| {
            Ok("call".to_owned())
        });
        tasks.sleep(2 * ATTEMPT_PAUSE, Ok("timer".to_owned()));
        let mut order = Vec::new();
        while let Some(name) = tasks.join_next(ctx).await? {
            order.push(name?);
            let (agency, seen) = (self.agency.clone(), order.clone());
            let tell = move |_| {
                agency.expect_same(trip, format!("the first {} results", seen.len()), seen.join(", "));
                async { Ok(()) }
            };
            ctx.run_action(Action::new(format!("order {}", order.len()), tell)).await?;
        }
        // While a gate is held, nobody could send a third value.
        for expected in [Some(0), Some(1)].into_iter().chain((kind == Kind::Desk).then_some(None)) {
            let value = ctx.wait_for(&numbers, ATTEMPT_PAUSE).await?;
            self.agency.expect(
                trip,
                value == expected,
                format!("a signal is {value:?} instead of {expected:?}"),
            );
        }
        Ok(())
    }

    /// Checks the result of the last wait, and that of closing the promise.
    fn check_end(&self, trip: u64, first: Option<First>, payment: Option<u64>) {
        let fits = match first {
            Some(First::Paid(value)) => value == trip && payment.is_some(),
            Some(First::Cancelled(value)) => value == trip,
            None => true,
        };
        let end = format!("{first:?} with the payment {payment:?}");
        self.agency.expect(trip, fits && payment.is_none_or(|value| value == trip), &end);
        self.agency.expect_same(trip, "the end of the waits".to_owned(), end);
    }

    async fn run_actions(&self, ctx: &mut Context, plan: &Plan) -> Result<(), AgentError> {
        let actions = vec![self.action(plan, FLAKY), self.action(plan, SLOW), self.action(plan, HOPELESS)];
        let results = ctx.run_all(actions).await;
        for (name, result) in [FLAKY, SLOW, HOPELESS].into_iter().zip(results) {
            if name == HOPELESS && result.as_ref().is_err_and(|error| error.reason == DECLINED) {
                continue;
            }
            self.agency.expect_same(plan.trip, format!("the result of '{name}'"), result?);
            self.recorded.lock().insert((plan.trip, name));
        }
        Ok(())
    }

    fn action(&self, plan: &Plan, name: &'static str) -> Action<'_, u64> {
        let (trip, failures) = (plan.trip, plan.failures);
        Action::new(name, move |attempt| self.attempt(trip, name, failures, attempt))
            .retry(RetryPolicy::attempts(failures + 1).backoff(ATTEMPT_PAUSE, 4 * ATTEMPT_PAUSE))
            .timeout(ATTEMPT_TIMEOUT)
    }

    async fn attempt(
        &self,
        trip: u64,
        name: &'static str,
        failures: u32,
        attempt: Attempt,
    ) -> Result<u64, AgentError> {
        let has_ended =
            self.recorded.lock().contains(&(trip, name)) || (name == HOPELESS && attempt.number() > 1);
        self.agency.expect(trip, !has_ended, format!("'{name}' runs again after its result"));
        self.agency.expect_same(trip, format!("the key of '{name}'"), attempt.idempotency_key());
        match name {
            HOPELESS => Err(declined()),
            _ if attempt.number() > failures => Ok(self.agency.issue_receipt()),
            SLOW => std::future::pending().await,
            _ => Err(AgentError::refused("NOT_NOW", "the agency is busy")),
        }
    }
}

impl Kind {
    fn add(self, key: &str, note: Note) -> Call<()> {
        match self {
            Self::Desk => DeskCalls::add(key, note),
            Self::Gate => GateCalls::add(key, note),
        }
    }

    async fn wait(
        self,
        ctx: &mut Context,
        trip: u64,
        paid: &TypedPromise<u64>,
        timeout_ms: u64,
    ) -> Result<Option<First>, AgentError> {
        let timeout = Duration::from_millis(timeout_ms);
        if self == Self::Gate {
            return Ok(ctx.wait_for(paid, timeout).await?.map(First::Paid));
        }
        let cancelled = cancellation(trip);
        ctx.wait_for_first([paid.map(First::Paid), cancelled.map(First::Cancelled)], timeout).await
    }
}

#[async_trait]
impl DeskAgent for Clerk {
    async fn travel(&self, ctx: &mut Context, plan: Plan) -> Result<Outcome, AgentError> {
        self.make_trip(ctx, plan, Kind::Desk).await
    }

    async fn cancel(&self, ctx: &mut Context, note: Note) -> Result<(), AgentError> {
        let is_first = ctx.complete(&cancellation(note.trip), &note.trip).await?;
        is_first.then_some(()).ok_or_else(|| AgentError::refused("TWICE", "the trip is cancelled already"))
    }

    async fn add(&self, ctx: &mut Context, note: Note) -> Result<(), AgentError> {
        append(ctx, note).await
    }

    async fn refuse(&self, ctx: &mut Context, note: Note) -> Result<(), AgentError> {
        append(ctx, note).await?;
        Err(declined())
    }

    async fn read(&self, ctx: &mut Context, _: ReadRequest) -> Result<Notes, AgentError> {
        read_log(ctx).await
    }

    async fn watch(
        &self,
        ctx: &mut Context,
        _: WatchRequest,
        cursor: Option<Cursor>,
    ) -> Result<Updates<Change>, AgentError> {
        let change = |item: (u64, String)| Change { note: Some(note(item.0, &item.1)), ..Change::default() };
        Updates::follow(ctx, LOG, cursor, change).await
    }
}

#[async_trait]
impl GateAgent for Clerk {
    async fn travel(&self, ctx: &mut Context, plan: Plan) -> Result<Outcome, AgentError> {
        self.make_trip(ctx, plan, Kind::Gate).await
    }

    async fn add(&self, ctx: &mut Context, note: Note) -> Result<(), AgentError> {
        append(ctx, note).await
    }

    async fn read(&self, ctx: &mut Context, _: ReadRequest) -> Result<Notes, AgentError> {
        read_log(ctx).await
    }
}

async fn append(ctx: &mut Context, note: Note) -> Result<(), AgentError> {
    ctx.entity(LOG).push(&(note.trip, note.text)).await
}

async fn read_log(ctx: &mut Context) -> Result<Notes, AgentError> {
    let items: Vec<(u64, String)> = ctx.entity(LOG).range(0..u64::MAX).await?;
    Ok(Notes { notes: items.iter().map(|(trip, text)| note(*trip, text)).collect() })
}

fn note(trip: u64, text: &str) -> Note {
    Note { trip, text: text.to_owned(), ..Note::default() }
}

fn cancellation(trip: u64) -> NamedPromise<u64> {
    NamedPromise::named(format!("cancelled/{trip}"))
}

fn declined() -> AgentError {
    AgentError::refused(DECLINED, "the request is refused for good").into_final()
}
