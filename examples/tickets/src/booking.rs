//! A booking: holds a seat, and waits for the payment, a cancellation or the timeout.

use crate::{provider::Provider, v1::*};
use afdg_agent::{
    Action, AgentError, AgentRef, AgentType, Context, Cursor, NamedPromise, RetryPolicy, TypedPromise,
    Updates, async_trait,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const PRICE_CENTS: u64 = 4_500;
const HOLD_DEFAULT: Duration = Duration::from_secs(120);
const HOLD_MAX: Duration = Duration::from_secs(3_600);
const CHARGE_TIMEOUT: Duration = Duration::from_secs(10);
const CHARGE_RETRIES: RetryPolicy = RetryPolicy::attempts(5);

/// `Cancel` completes this promise with the customer's reason.
const CANCELLED: NamedPromise<String> = NamedPromise::new("cancelled");

pub fn booking(provider: Box<dyn Provider>) -> AgentType {
    booking_agent(Booking { provider }).with_entity::<Progress>("progress").with_promise::<Payment>("payment")
}

/// The body of the provider's webhook. The grid refuses any other shape, and the booking keeps waiting.
#[derive(Deserialize)]
struct Payment {
    id: String,
}

/// The stored form of a [`Status`].
#[derive(Default, Serialize, Deserialize)]
struct Progress {
    state: String,
    seat: u32,
    webhook: String,
    is_reminded: bool,
    detail: String,
}

enum Outcome {
    Paid(Payment),
    Cancelled(String),
    Expired,
}

struct Booking {
    provider: Box<dyn Provider>,
}

#[async_trait]
impl BookingAgent for Booking {
    async fn book(&self, ctx: &mut Context, request: BookRequest) -> Result<Status, AgentError> {
        let (show, seat) = (request.show.as_str(), request.seat);
        if let Err(error) = AgentRef::new("tickets.v1.Show", show) {
            return Err(AgentError::invalid("SHOW_INVALID", error.to_string()).into_final());
        }
        if read(ctx).await?.is_some() {
            return Err(AgentError::refused("BOOKED", "this booking exists; choose another key").into_final());
        }
        let held = SeatRequest { seat, booking: ctx.key().to_owned(), ..SeatRequest::default() };
        ctx.call(ShowCalls::hold(show, held.clone())).await?;

        // A refusal would leave the seat held, so an error becomes a state.
        let (state, detail) = match self.collect_payment(ctx, &request).await {
            Ok(Outcome::Paid(payment)) => ("paid", payment.id),
            Ok(Outcome::Cancelled(reason)) => ("cancelled", reason),
            Ok(Outcome::Expired) => ("expired", String::new()),
            Err(error) => ("failed", error.message),
        };
        tracing::info!(seat, state, "the booking has ended");
        ctx.cancel_send("reminder")?;
        ctx.send(if state == "paid" { ShowCalls::sell(show, held) } else { ShowCalls::release(show, held) })?;

        // Other handlers have run during the wait, so the data is read again.
        let is_reminded = read(ctx).await?.is_some_and(|progress| progress.is_reminded);
        let progress =
            Progress { state: state.to_owned(), seat, webhook: String::new(), is_reminded, detail };
        ctx.entity("progress").set_value(&progress).await?;
        Ok(progress.into())
    }

    async fn cancel(&self, ctx: &mut Context, request: CancelRequest) -> Result<(), AgentError> {
        read_waiting(ctx).await?;
        // Only `Book` ends the booking, because only `Book` can rule out a payment.
        ctx.complete(&CANCELLED, &request.reason).await?;
        Ok(())
    }

    async fn remind(&self, ctx: &mut Context, _: BookingRequest) -> Result<(), AgentError> {
        let progress = read_waiting(ctx).await?;
        tracing::info!(seat = progress.seat, "reminding the customer");
        ctx.entity("progress").set_value(&Progress { is_reminded: true, ..progress }).await
    }

    async fn watch(
        &self,
        ctx: &mut Context,
        _: BookingRequest,
        cursor: Option<Cursor>,
    ) -> Result<Updates<Status>, AgentError> {
        let Some(status) = read(ctx).await?.map(Status::from) else { return Ok(Updates::new()) };
        let updates = Updates::latest(cursor, &status);
        Ok(if status.state == "waiting" { updates } else { updates.end() })
    }
}

impl Booking {
    async fn collect_payment(&self, ctx: &mut Context, request: &BookRequest) -> Result<Outcome, AgentError> {
        let paid = ctx.promise_of::<Payment>("payment").await?;
        let outcome = self.charge_and_wait(ctx, request, &paid).await;
        // The webhook may arrive just after a cancellation, the timeout or a failed request. Either it arrives
        // before `close` and wins, or it gets NOT_FOUND, so that the provider knows to refund the payment.
        match ctx.close(paid).await? {
            Some(payment) => Ok(Outcome::Paid(payment)),
            None => outcome,
        }
    }

    async fn charge_and_wait(
        &self,
        ctx: &mut Context,
        request: &BookRequest,
        paid: &TypedPromise<Payment>,
    ) -> Result<Outcome, AgentError> {
        let webhook = format!("/promises/{}", paid.id());
        let (provider, path) = (&*self.provider, webhook.as_str());
        let charge = Action::new("charge", move |attempt| async move {
            provider.charge(attempt.idempotency_key(), PRICE_CENTS, path).await
        });
        ctx.run_action(charge.retry(CHARGE_RETRIES).timeout(CHARGE_TIMEOUT)).await?;

        let hold = duration_or(request.hold_ms, HOLD_DEFAULT).min(HOLD_MAX);
        let remind = BookingCalls::remind(ctx.key(), BookingRequest::default());
        ctx.send_named("reminder", duration_or(request.reminder_ms, hold / 2), remind)?;
        let seat = request.seat;
        let progress = Progress { state: "waiting".to_owned(), seat, webhook, ..Progress::default() };
        ctx.entity("progress").set_value(&progress).await?;
        tracing::info!(seat, "waiting for the payment");

        // The wait commits the changes so far, and lets `Cancel` and `Remind` run.
        let first =
            ctx.wait_for_first([paid.map(Outcome::Paid), CANCELLED.map(Outcome::Cancelled)], hold).await?;
        Ok(first.unwrap_or(Outcome::Expired))
    }
}

impl From<Progress> for Status {
    fn from(Progress { state, seat, webhook, is_reminded, detail }: Progress) -> Self {
        Self { state, seat, webhook, is_reminded, detail }
    }
}

async fn read_waiting(ctx: &mut Context) -> Result<Progress, AgentError> {
    let waiting = read(ctx).await?.filter(|progress| progress.state == "waiting");
    waiting.ok_or_else(|| AgentError::refused("NOT_WAITING", "the booking waits for no payment").into_final())
}

async fn read(ctx: &mut Context) -> Result<Option<Progress>, AgentError> {
    ctx.entity("progress").value().await
}

fn duration_or(time_ms: u32, default: Duration) -> Duration {
    if time_ms == 0 { default } else { Duration::from_millis(time_ms.into()) }
}
