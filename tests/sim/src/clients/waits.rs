//! Starts trips, and pays or cancels them before, during and after their waits.
//!
//! Each trip must end, and be paid if, and only if, its payment was acknowledged. All requests can be repeated. So a restored
//! grid gets those of all earlier trips again, whether its backup has them finished, in progress or not at all.

use super::{
    Client, Stage, limited,
    topics::{AUDITS_MAX, TIMEOUT_MS},
};
use crate::travel::{
    DECLINED, DESK, GATE, OFFICE, notes,
    v1::{Note, Notes, Outcome, Plan},
};
use afdg_proto::{
    pb::v1::{CallRequest, CompleteRequest, SendRequest, complete_request},
    status::to_call_error,
};
use afdg_types::{CallError, Reason, sometimes};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use prost::Message;
use std::{collections::BTreeMap, time::Duration};
use tokio::{sync::watch, time::sleep};

/// Keys of the desks.
pub(super) const DESKS: [&str; 3] = ["north", "south", OFFICE];
const GATE_KEY: &str = "gate";
/// Number of trips at the same time. One of them is at the gate.
const TRAVELLERS: u64 = 5;
/// Maximum of the short timeouts and delays in a plan.
const TIMER_MS_MAX: u64 = 400;
/// Maximum delay of a payment or a cancellation. Most long waits are in progress for a while, so that faults hit them.
const COMPLETION_MS_MAX: u64 = 1_500;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What the clients know about trips.
#[derive(Clone, Default)]
pub(super) struct Trips {
    pub planned: Vec<Trip>,
    pub ended: Vec<u64>,
    /// The notes that the stream of each desk has delivered.
    pub followed: BTreeMap<&'static str, Vec<Note>>,
    /// The cursor of each desk's last note.
    pub cursors: BTreeMap<&'static str, String>,
}

#[derive(Clone, Debug)]
pub(super) struct Trip {
    agent: String,
    plan: Plan,
    is_sent: bool,
    /// At least one of the two is set.
    pay_after_ms: Option<u64>,
    cancel_after_ms: Option<u64>,
}

impl Client {
    pub(super) async fn use_waits(self) {
        self.await_desks().await;
        self.board.finish(Stage::Open).await;
        let work = async {
            try_join_all((0..TRAVELLERS).map(|number| self.keep_travelling(number == 0))).await?;
            self.board.finish(Stage::Settle).await;
            self.audit_notes().await
        };
        self.while_following(Box::pin(work)).await;
        self.board.finish(Stage::Audit).await;
    }

    /// Waits until the grid answers.
    async fn await_desks(&self) {
        self.read_notes(format!("{DESK}/{OFFICE}")).await;
    }

    /// Finishes the trips of a backup, and continues the streams at their cursors from before it.
    pub(super) async fn audit_restored_trips(&self) {
        let planned = self.board.lock().trips.planned.clone();
        let work = async {
            try_join_all(planned.into_iter().map(|trip| self.make_trip(trip))).await?;
            self.audit_notes().await
        };
        self.while_following(Box::pin(work)).await;
    }

    async fn while_following(&self, work: impl Future<Output = Result<()>>) {
        let result = tokio::select! {
            biased;
            result = self.follow_desks() => result,
            result = work => result,
        };
        if let Err(error) = result {
            self.board.events.violation("workflows", format_args!("{error:#}"));
        }
    }

    async fn keep_travelling(&self, is_at_gate: bool) -> Result<()> {
        loop {
            self.make_trip(self.plan_trip(is_at_gate)).await?;
            if !self.pause().await {
                return Ok(());
            }
        }
    }

    fn plan_trip(&self, is_at_gate: bool) -> Trip {
        let timer_ms = || 1 + self.random(TIMER_MS_MAX);
        let delay_ms = || if self.random(4) == 0 { 0 } else { self.random(COMPLETION_MS_MAX) };
        let desk = format!("{DESK}/{}", DESKS[self.random(DESKS.len() as u64) as usize]);
        let (agent, kind) =
            if is_at_gate { (format!("{GATE}/{GATE_KEY}"), 0) } else { (desk, self.random(3)) };
        let mut shared = self.board.lock();
        let plan = Plan {
            key: String::new(),
            trip: shared.trips.planned.len() as u64 + 1,
            failures: self.random(3) as u32,
            wait_ms: timer_ms(),
            waits_again: self.random(4) > 0,
            delay_ms: timer_ms(),
            sleep_ms: timer_ms(),
        };
        let (pay_after_ms, cancel_after_ms) = ((kind != 1).then(delay_ms), (kind != 0).then(delay_ms));
        let trip = Trip { agent, plan, is_sent: self.random(2) == 0, pay_after_ms, cancel_after_ms };
        shared.trips.planned.push(trip.clone());
        trip
    }

    async fn make_trip(&self, trip: Trip) -> Result<()> {
        let (number, events) = (trip.plan.trip, &self.board.events);
        events.note("client", format_args!("begins {trip:?}"));
        let (end, mut ended) = watch::channel(false);
        let travel = async {
            let outcome = self.travel(&trip).await;
            end.send_replace(true);
            outcome
        };
        let steer = async {
            let (is_paid, (), ()) =
                tokio::try_join!(self.pay(&trip, &end), self.cancel(&trip), self.send_in_vain(&trip))?;
            tokio::select! {
                biased;
                _ = ended.changed() => anyhow::Ok(is_paid),
                () = self.give_time(&trip) => bail!("it does not end, although its wait is over"),
            }
        };
        let (outcome, is_paid) =
            tokio::try_join!(Box::pin(travel), Box::pin(steer)).with_context(|| format!("trip {number}"))?;
        events.note("client", format_args!("trip {number} ends with {outcome:?}"));
        ensure!(outcome.is_paid == is_paid, "trip {number} has {outcome:?}; payment acknowledged: {is_paid}");
        sometimes!("trips paid", is_paid);
        sometimes!("trips cancelled", outcome.is_cancelled);
        self.board.lock().trips.ended.push(number);
        Ok(())
    }

    /// Starts a trip, and waits for its end.
    async fn travel(&self, trip: &Trip) -> Result<Outcome> {
        // Lets a cancellation arrive first.
        sleep(Duration::from_millis(self.random(20))).await;
        let call = call_of(trip, "Travel", trip.plan.encode_to_vec());
        if trip.is_sent {
            self.send_surely(&call).await?;
        }
        loop {
            let mut grid = self.grids[self.any_extension()].clone();
            let error = match grid.call(limited(call.clone(), TIMEOUT_MS)).await {
                Ok(response) => return Ok(Outcome::decode(response.into_inner().response)?),
                Err(status) => to_call_error(&status),
            };
            let is_final = match &error {
                CallError::Grid(error) => {
                    matches!(error.reason, Reason::TurnStuck | Reason::TurnAbandoned | Reason::IdReused)
                }
                CallError::Agent(_) => true,
            };
            ensure!(!is_final, "{error}");
            self.board.events.note("client", format_args!("trip {} hears {error}", trip.plan.trip));
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns `true` if the payment is acknowledged. `end` says whether the trip has ended.
    async fn pay(&self, trip: &Trip, end: &watch::Sender<bool>) -> Result<bool> {
        let (Some(delay_ms), number) = (trip.pay_after_ms, trip.plan.trip) else { return Ok(false) };
        self.newest_promise(number).await;
        sleep(Duration::from_millis(delay_ms)).await;
        let is_restored = self.board.lock().is_restored;
        if self.random(3) == 0 {
            match self.complete_with(number, "\"no number\"".to_owned()).await? {
                Some(Reason::RequestMalformed) => sometimes!("payments of a wrong shape refused"),
                Some(Reason::NotFound) => {}
                Some(Reason::IdReused) if is_restored => {}
                refusal => bail!("a payment of a wrong shape has got the refusal {refusal:?}"),
            }
        }
        loop {
            // A restored grid may not have created the promise yet.
            let is_created = !is_restored || *end.borrow();
            match self.complete_with(number, number.to_string()).await? {
                None => {
                    self.board.agency.acknowledge(number);
                    return Ok(true);
                }
                Some(Reason::NotFound) if is_created => return Ok(false),
                // A delayed copy of the wrong payment has the same id while it is in flight.
                Some(Reason::NotFound | Reason::IdReused) => sleep(RETRY_PAUSE).await,
                Some(reason) => bail!("the payment is refused with {reason}"),
            }
        }
    }

    /// Waits until a trip has a promise, and returns its id. A trip that began before the upgrade, and that the backup lacks,
    /// has another id in the restored grid, and so has its promise.
    async fn newest_promise(&self, trip: u64) -> String {
        loop {
            match self.board.agency.promise(trip) {
                Some(promise) => return promise,
                None => sleep(Duration::from_millis(10)).await,
            }
        }
    }

    /// Returns the reason of the refusal, if there is one.
    async fn complete_with(&self, trip: u64, json: String) -> Result<Option<Reason>> {
        let result = Some(complete_request::Result::ValueJson(json));
        let request = CompleteRequest { promise: self.newest_promise(trip).await, result };
        let send = || async {
            self.grids[self.any_extension()].clone().complete(limited(request.clone(), TIMEOUT_MS)).await
        };
        match self.retry(send).await {
            Ok(_) => Ok(None),
            Err(CallError::Grid(error)) => Ok(Some(error.reason)),
            Err(error) => bail!("a payment has failed: {error}"),
        }
    }

    async fn cancel(&self, trip: &Trip) -> Result<()> {
        let Some(delay_ms) = trip.cancel_after_ms else { return Ok(()) };
        sleep(Duration::from_millis(delay_ms)).await;
        let note = Note { trip: trip.plan.trip, ..Note::default() };
        self.call_surely(&call_of(trip, "Cancel", note.encode_to_vec())).await.context("a cancellation")?;
        self.board.agency.acknowledge(trip.plan.trip);
        Ok(())
    }

    /// For some trips, sends a message that the desk refuses for good, and waits for the refusal.
    async fn send_in_vain(&self, trip: &Trip) -> Result<()> {
        if trip.pay_after_ms.is_some() {
            return Ok(());
        }
        let note = Note { trip: trip.plan.trip, text: notes::REFUSED.to_owned(), ..Note::default() };
        let call = call_of(trip, "Refuse", note.encode_to_vec());
        // A repeated send may get the recorded refusal.
        let result = match self.send_surely(&call).await {
            Ok(()) => self.call_surely(&call).await.map(drop),
            refusal => refusal,
        };
        let is_declined = result.as_ref().is_err_and(|error| error.reason() == DECLINED);
        ensure!(is_declined, "a send that is refused for good has ended with {result:?}");
        Ok(())
    }

    /// Returns once the agent has been available for long enough to finish the trip, even after a jump of the cluster time.
    async fn give_time(&self, trip: &Trip) {
        while self.pause().await {}
        for _ in 0..AUDITS_MAX {
            sleep(Duration::from_secs(1)).await;
            self.read_notes(trip.agent.clone()).await;
        }
    }

    /// Reads the logs until the sends of all trips have taken effect, and the streams have delivered every note.
    async fn audit_notes(&self) -> Result<()> {
        let mut attempts = 1..AUDITS_MAX;
        while let Some(missing) = self.find_missing().await? {
            ensure!(attempts.next().is_some(), "{missing}");
            sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    async fn find_missing(&self) -> Result<Option<String>> {
        // Copied before the logs are read, which therefore contain all of it.
        let Trips { ended, mut followed, .. } = self.board.lock().trips.clone();
        let (mut all, mut missing) = (self.read_notes(format!("{GATE}/{GATE_KEY}")).await, None);
        for desk in DESKS {
            let log = self.read_notes(format!("{DESK}/{desk}")).await;
            let streamed = followed.remove(desk).unwrap_or_default();
            ensure!(log.starts_with(&streamed), "the stream of {desk} has {streamed:?}, and its log {log:?}");
            if streamed.len() < log.len() {
                missing = Some(format!("the stream of {desk} lacks change {}", streamed.len()));
            }
            all.extend(log);
        }
        for trip in ended {
            missing = notes::check(trip, &all)?.map(|note| format!("trip {trip} lacks '{note}'")).or(missing);
        }
        Ok(missing)
    }

    async fn read_notes(&self, agent: String) -> Vec<Note> {
        self.clone().read_all::<Notes>(agent).await.notes
    }

    pub(super) async fn call_surely(&self, call: &CallRequest) -> Result<Bytes, CallError> {
        let send = || async {
            self.grids[self.any_extension()].clone().call(limited(call.clone(), TIMEOUT_MS)).await
        };
        Ok(self.retry(send).await?.response)
    }

    /// Sends the message of a call. The call then only waits for its result.
    async fn send_surely(&self, call: &CallRequest) -> Result<(), CallError> {
        let CallRequest { agent, method, request, idempotency_key, timeout_ms, .. } = call.clone();
        let request = SendRequest { agent, method, request, idempotency_key, timeout_ms, delay_ms: 0 };
        let send = || async {
            self.grids[self.any_extension()].clone().send(limited(request.clone(), TIMEOUT_MS)).await
        };
        self.retry(send).await.map(drop)
    }
}

fn call_of(trip: &Trip, method: &str, request: Vec<u8>) -> CallRequest {
    CallRequest {
        agent: trip.agent.clone(),
        method: method.to_owned(),
        request: request.into(),
        idempotency_key: format!("{method}-{}", trip.plan.trip),
        timeout_ms: TIMEOUT_MS,
        max_staleness_ms: None,
    }
}
