//! The workflow of one order, from `Place` to a final state.
//!
//! ```text
//! Place ── all reserved ──► AWAITING_PAYMENT ── Pay ──► charged ──► PAID      (sell, confirm)
//!   │           └─ pay_at_once ──────────────────────────┘ └──► DECLINED     (release)
//!   └── a product refused ──► REJECTED (release)       timer ──► EXPIRED     (release)
//! Buy ──► PAID, or nothing has happened
//! ```
//!
//! An order handles one message at a time, so a payment and the timer never run concurrently. The first one
//! decides the outcome, and the other one finds the order in its new state.

use crate::{
    LINES_MAX, ORDER_BYTES_MAX, UNITS_MAX,
    v1::{
        self, AccountCalls, ChargeRequest, Confirmation, ExpireRequest, GetOrderRequest, InboxCalls,
        OrderAgent, OrderCalls, OrderState, PayRequest, PlaceRequest, ProductCalls, RefundRequest,
        ReleaseRequest, ReserveRequest, SellRequest,
    },
};
use afdg_agent::{AgentError, AgentRef, AgentType, CallError, Code, Context, async_trait};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, time::Duration};

/// Returns the agent type `order.v1.Order`, to register it with a host.
pub fn order() -> AgentType {
    v1::order_agent(Order).with_entity::<Record>(ORDER)
}

/// Entity that holds the [`Record`].
const ORDER: &str = "order";
/// The topic of [`Event`]s.
const ORDERS_TOPIC: &str = "orders";
const PAY_WITHIN_MS_DEFAULT: u64 = 15 * 60 * 1_000;
const PAY_WITHIN_MS_MAX: u64 = 30 * 24 * 60 * 60 * 1_000;

/// The stored state of an order.
#[derive(Serialize, Deserialize)]
struct Record {
    status: Status,
    reason: String,
    total_cents: i64,
    pay_by_ms: u64,
    customer: String,
    account: String,
    lines: Vec<Line>,
    /// Absent in orders that an earlier program has stored.
    #[serde(default)]
    publish: bool,
}

/// A new status of an order, for consumers such as `report.py`. The record's key is the order.
///
/// It is a separate type, so that the stored state can change without breaking consumers.
#[derive(Serialize)]
struct Event<'a> {
    status: Status,
    customer: &'a str,
    cents: i64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    product: String,
    units: i64,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum Status {
    AwaitingPayment,
    Paid,
    Rejected,
    Declined,
    Expired,
}

struct Order;

#[async_trait]
impl OrderAgent for Order {
    /// If the leader fails during this turn, the next leader runs the handler again before the order handles
    /// any other message. The turn was recorded before the first reservation was requested. The handler calls
    /// the same products with the same message ids, and those that have already reserved return the same
    /// answer. This works even if the caller has disconnected.
    async fn place(&self, ctx: &mut Context, request: PlaceRequest) -> Result<OrderState, AgentError> {
        // Validate the request before calling any other agent. At this point, an error has no side effects.
        let (mut record, pay_at_once, wait) = checked(ctx, request)?;
        check_new(ctx).await?;
        let answers = reserve(ctx, &record.lines).await;

        // Lines whose units are reserved, or may be.
        let (mut reserved, mut refusal) = (Vec::new(), None);
        for (line, answer) in record.lines.iter().zip(answers) {
            match answer {
                Ok(reservation) => {
                    record.total_cents += reservation.cents;
                    reserved.push(line.clone());
                }
                Err(error) => {
                    refusal.get_or_insert_with(|| error.reason().to_owned());
                    if may_have_happened(&error) {
                        reserved.push(line.clone());
                    }
                }
            }
        }
        if let Some(reason) = refusal {
            record.total_cents = 0;
            abandon(ctx, &mut record, Status::Rejected, &reason, &reserved)?;
        } else if pay_at_once {
            take_payment(ctx, &mut record).await?;
        } else {
            // The timer is committed with the order, so no order can wait forever.
            ctx.send_after(wait, OrderCalls::expire(ctx.key(), ExpireRequest::default()))?;
        }
        store(ctx, &record).await
    }

    /// If the leader fails during this turn, the next leader calls the account again with the same message
    /// id, and gets the same answer. If the leader fails after the turn was committed, all of its sends are
    /// still delivered.
    async fn pay(&self, ctx: &mut Context, _: PayRequest) -> Result<OrderState, AgentError> {
        let mut record = known(ctx).await?;
        if record.status != Status::AwaitingPayment {
            return Err(AgentError::refused("ORDER_CLOSED", "the order does not wait for payment")
                .with("status", record.status.shown().as_str_name()));
        }
        take_payment(ctx, &mut record).await?;
        store(ctx, &record).await
    }

    /// Calls no other agent, so a failure of the leader loses nothing: the timer's message is
    /// delivered again.
    async fn expire(&self, ctx: &mut Context, _: ExpireRequest) -> Result<OrderState, AgentError> {
        let mut record = known(ctx).await?;
        if record.status != Status::AwaitingPayment {
            return Ok(record.shown(ctx));
        }
        if ctx.now_ms() < record.pay_by_ms {
            // Either the call did not come from the timer, or this node's clock is behind. In the second
            // case, the refused send is retried a little later.
            return Err(AgentError::refused("ORDER_NOT_DUE", "the order may still be paid")
                .with("pay_by_ms", record.pay_by_ms));
        }
        let lines = record.lines.clone();
        abandon(ctx, &mut record, Status::Expired, "", &lines)?;
        store(ctx, &record).await
    }

    async fn get_order(&self, ctx: &mut Context, _: GetOrderRequest) -> Result<OrderState, AgentError> {
        Ok(known(ctx).await?.shown(ctx))
    }

    /// A transaction needs no compensation: each `?` undoes the reservations and the charge.
    async fn buy(&self, ctx: &mut Context, request: PlaceRequest) -> Result<OrderState, AgentError> {
        let (mut record, ..) = checked(ctx, request)?;
        check_new(ctx).await?;
        for reservation in reserve(ctx, &record.lines).await {
            record.total_cents += reservation?.cents;
        }
        charge(ctx, &record).await?;
        complete_sale(ctx, &mut record)?;
        store(ctx, &record).await
    }
}

async fn check_new(ctx: &mut Context) -> Result<(), AgentError> {
    match stored(ctx).await? {
        Some(_) => Err(AgentError::refused("ORDER_PLACED", "the order already exists")),
        None => Ok(()),
    }
}

/// Reserves all lines in parallel.
async fn reserve(ctx: &mut Context, lines: &[Line]) -> Vec<Result<v1::Reservation, CallError>> {
    let call = |line: &Line| {
        let (order, units) = (ctx.key().to_owned(), line.units);
        ProductCalls::reserve(&line.product, ReserveRequest { order, units, ..Default::default() })
    };
    let calls = lines.iter().map(call).collect();
    ctx.call_all(calls).await
}

async fn charge(ctx: &mut Context, record: &Record) -> Result<v1::Balance, CallError> {
    let request =
        ChargeRequest { order: ctx.key().to_owned(), cents: record.total_cents, ..Default::default() };
    ctx.call(AccountCalls::charge(&record.account, request)).await
}

/// Marks a charged order as paid, and tells its products and its customer.
fn complete_sale(ctx: &mut Context, record: &mut Record) -> Result<(), AgentError> {
    let order = ctx.key().to_owned();
    record.status = Status::Paid;
    for line in &record.lines {
        let sell = SellRequest { order: order.clone(), ..Default::default() };
        ctx.send(ProductCalls::sell(&line.product, sell))?;
    }
    let confirmation = Confirmation { order, total_cents: record.total_cents, ..Default::default() };
    ctx.send(InboxCalls::receive(&record.customer, confirmation))?;
    Ok(())
}

/// Charges the account and sends the messages that follow from the result. They are committed together with
/// the order's new state, so no agent learns of a payment that the order has not stored.
async fn take_payment(ctx: &mut Context, record: &mut Record) -> Result<(), AgentError> {
    match charge(ctx, record).await {
        Ok(_) => complete_sale(ctx, record),
        Err(error) => {
            if may_have_happened(&error) {
                let refund = RefundRequest { order: ctx.key().to_owned(), ..Default::default() };
                ctx.send(AccountCalls::refund(&record.account, refund))?;
            }
            let lines = record.lines.clone();
            abandon(ctx, record, Status::Declined, error.reason(), &lines)
        }
    }
}

/// Ends the order without a sale, and returns the units of the `reserved` lines to the stock of their
/// products.
///
/// The `Release` messages are committed together with the order's new state. Each one takes effect exactly
/// once, as soon as its product can be reached.
fn abandon(
    ctx: &mut Context,
    record: &mut Record,
    status: Status,
    reason: &str,
    reserved: &[Line],
) -> Result<(), AgentError> {
    (record.status, record.reason) = (status, reason.to_owned());
    for line in reserved {
        let release = ReleaseRequest { order: ctx.key().to_owned(), ..Default::default() };
        ctx.send(ProductCalls::release(&line.product, release))?;
    }
    Ok(())
}

/// Returns `false` only if the called agent refused, since it has then changed nothing. After an error of the
/// grid, the outcome can be unknown, and compensation is correct either way.
fn may_have_happened(error: &CallError) -> bool {
    matches!(error, CallError::Grid(_))
}

/// Validates the request. Returns the new order, whether to charge it at once, and how long to wait for the
/// payment otherwise.
fn checked(ctx: &Context, request: PlaceRequest) -> Result<(Record, bool, Duration), AgentError> {
    let PlaceRequest { customer, account, lines, pay_at_once, pay_within_ms, publish, .. } = request;
    let invalid = |message: String| Err(AgentError::invalid("ORDER_INVALID", message));
    if ctx.key().len() > ORDER_BYTES_MAX {
        return invalid(format!("an order's key has at most {ORDER_BYTES_MAX} bytes"));
    }
    if lines.is_empty() || lines.len() > LINES_MAX {
        return invalid(format!("an order has 1 to {LINES_MAX} lines; this one has {}", lines.len()));
    }
    let mut products = BTreeSet::new();
    for (number, line) in (1..).zip(&lines) {
        if !(1..=UNITS_MAX).contains(&line.units) {
            return invalid(format!("line {number} must have 1 to {UNITS_MAX} units; got {}", line.units));
        }
        if !products.insert(&line.product) {
            return invalid(format!("line {number} has the same product as another line; combine them"));
        }
        check_key("order.v1.Product", &line.product)?;
    }
    check_key("order.v1.Inbox", &customer)?;
    check_key("order.v1.Account", &account)?;
    let wait_ms = if pay_within_ms == 0 { PAY_WITHIN_MS_DEFAULT } else { pay_within_ms };
    if wait_ms > PAY_WITHIN_MS_MAX {
        return invalid(format!("an order waits for payment {PAY_WITHIN_MS_MAX} ms at most; got {wait_ms}"));
    }
    let lines = lines.into_iter().map(|line| Line { product: line.product, units: line.units }).collect();
    let record = Record {
        status: Status::AwaitingPayment,
        reason: String::new(),
        total_cents: 0,
        pay_by_ms: ctx.now_ms() + wait_ms,
        customer,
        account,
        lines,
        publish,
    };
    Ok((record, pay_at_once, Duration::from_millis(wait_ms)))
}

/// Refuses an invalid key at the start. Otherwise, a later step of the workflow would fail.
fn check_key(agent_type: &str, key: &str) -> Result<(), AgentError> {
    let invalid = |why: String| Err(AgentError::invalid("ORDER_INVALID", why));
    match AgentRef::new(agent_type, key) {
        Ok(_) if !key.is_empty() => Ok(()),
        Ok(_) => invalid(format!("the order has an empty key for its {agent_type}")),
        Err(error) => invalid(error.to_string()),
    }
}

async fn stored(ctx: &mut Context) -> Result<Option<Record>, AgentError> {
    ctx.entity(ORDER).value().await
}

async fn known(ctx: &mut Context) -> Result<Record, AgentError> {
    let unknown = || AgentError::new(Code::NotFound, "ORDER_UNKNOWN", "no such order was placed");
    stored(ctx).await?.ok_or_else(unknown)
}

/// Stores and publishes a new status. Both are committed together, so the topic has each status exactly once.
async fn store(ctx: &mut Context, record: &Record) -> Result<OrderState, AgentError> {
    ctx.entity(ORDER).set_value(record).await?;
    if record.publish {
        let event = Event { status: record.status, customer: &record.customer, cents: record.total_cents };
        ctx.publish_json(ORDERS_TOPIC, &event)?;
    }
    Ok(record.shown(ctx))
}

impl Record {
    fn shown(&self, ctx: &Context) -> OrderState {
        let line = |Line { product, units }| v1::OrderLine { product, units };
        OrderState {
            order: ctx.key().to_owned(),
            status: self.status.shown().into(),
            reason: self.reason.clone(),
            total_cents: self.total_cents,
            lines: self.lines.iter().cloned().map(line).collect(),
            customer: self.customer.clone(),
            account: self.account.clone(),
        }
    }
}

impl Status {
    fn shown(self) -> v1::Status {
        match self {
            Self::AwaitingPayment => v1::Status::AwaitingPayment,
            Self::Paid => v1::Status::Paid,
            Self::Rejected => v1::Status::Rejected,
            Self::Declined => v1::Status::Declined,
            Self::Expired => v1::Status::Expired,
        }
    }
}
