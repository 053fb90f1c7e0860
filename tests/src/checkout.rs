//! Agents that charge an outside provider and wait for its verdict, and a provider that counts.

use crate::PATIENCE;
use afdg_agent::{Action, AgentError, AgentType, Context, async_trait};
use afdg_example_counter::v1::{AddRequest, CounterCalls};
use afdg_proto::pb::v1::{CompleteRequest, complete_request};
use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::sync::watch;
use v1::{BuyRequest, HoldingAgent, Note, Notes, ReadRequest, ReleasingAgent};

pub mod v1 {
    afdg_agent::include_agent!("checkout.v1");
}

pub const HOLDING: &str = "checkout.v1.Holding";
pub const RELEASING: &str = "checkout.v1.Releasing";

/// A request to the provider.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Charge {
    pub order: String,
    pub idempotency_key: String,
    /// Id of the promise for the verdict. Empty if the purchase needs none.
    pub promise: String,
}

#[async_trait]
pub trait Provider: Send + Sync + 'static {
    /// Returns a receipt.
    async fn charge(&self, charge: Charge) -> Result<u64, AgentError>;
}

/// A provider in memory. Every request gets another receipt, which reveals a repeated action. Cheap to clone.
#[derive(Clone, Default)]
pub struct Ledger {
    requests: watch::Sender<Vec<Charge>>,
}

#[async_trait]
impl Provider for Ledger {
    async fn charge(&self, charge: Charge) -> Result<u64, AgentError> {
        let order = charge.order.clone();
        self.requests.send_modify(|requests| requests.push(charge));
        Ok(self.requests(&order).len() as u64)
    }
}

impl Ledger {
    pub fn requests(&self, order: &str) -> Vec<Charge> {
        self.requests.borrow().iter().filter(|charge| charge.order == order).cloned().collect()
    }

    /// Waits for the order's first request, and returns the completion of its promise.
    pub async fn completion(&self, order: &str, verdict: &str) -> Result<CompleteRequest> {
        let mut requests = self.requests.subscribe();
        let charged = requests.wait_for(|requests| requests.iter().any(|charge| charge.order == order));
        drop(
            tokio::time::timeout(PATIENCE, charged)
                .await
                .with_context(|| format!("{order} is not charged"))?,
        );
        let result = Some(complete_request::Result::ValueJson(serde_json::to_string(verdict)?));
        Ok(CompleteRequest { promise: self.requests(order).remove(0).promise, result })
    }

    /// Checks that a purchase was charged once, and has begun and ended once. Returns its verdict.
    pub fn check(&self, order: &str, Notes { notes }: &Notes) -> Result<String> {
        let keys: BTreeSet<_> =
            self.requests(order).into_iter().map(|charge| charge.idempotency_key).collect();
        ensure!(keys.len() == 1, "{order} was charged with the keys {keys:?}");
        let own: Vec<_> = (0..).zip(notes).filter(|(_, note)| note.order == order).collect();
        match own[..] {
            [(position, first), (_, last)]
                if [first.position, last.position] == [position; 2] && last.receipt > 0 =>
            {
                Ok(last.verdict.clone())
            }
            _ => bail!("{order} has the notes {own:?}"),
        }
    }
}

/// Returns both types. They need the counter. `action` is the name under which they charge.
pub fn checkouts(provider: impl Provider, action: &'static str) -> [AgentType; 2] {
    let checkout = Checkout { provider: Arc::new(provider), action };
    [v1::holding_agent(checkout.clone()), v1::releasing_agent(checkout)]
}

#[derive(Clone)]
struct Checkout {
    provider: Arc<dyn Provider>,
    action: &'static str,
}

impl Checkout {
    /// Adds the receipt to the order's counter four times: with a call and a send, before and after the wait.
    async fn purchase(
        &self,
        ctx: &mut Context,
        BuyRequest { order, timeout_ms, .. }: BuyRequest,
    ) -> Result<Note, AgentError> {
        let position = ctx.entity("notes").len().await?;
        ctx.entity("notes").push(&(&order, position, 0, "")).await?;
        let promise = if timeout_ms > 0 { Some(ctx.promise().await?) } else { None };
        let charge = Charge {
            order: order.clone(),
            idempotency_key: ctx.idempotency_key(self.action),
            promise: promise.as_ref().map_or("", |promise| promise.id()).to_owned(),
        };
        let receipt =
            ctx.run_action(Action::new(self.action, |_| self.provider.charge(charge.clone()))).await?;
        let add = || CounterCalls::add(&order, AddRequest { delta: receipt as i64, ..Default::default() });
        ctx.call(add()).await?;
        ctx.send(add())?;
        let mut verdict = String::new();
        if let Some(promise) = promise {
            verdict = match ctx.wait(promise, Duration::from_millis(timeout_ms)).await {
                Err(error) if error.reason == "PROMISE_TIMED_OUT" => error.reason,
                result => result?,
            };
        }
        ctx.call(add()).await?;
        ctx.send(add())?;
        ctx.entity("notes").push(&(&order, position, receipt, &verdict)).await?;
        Ok(Note { order, position, receipt, verdict })
    }
}

async fn notes(ctx: &mut Context) -> Result<Notes, AgentError> {
    let notes = ctx.entity("notes").range(0..u64::MAX).await?.into_iter();
    Ok(Notes {
        notes: notes
            .map(|(order, position, receipt, verdict)| Note { order, position, receipt, verdict })
            .collect(),
    })
}

#[async_trait]
impl HoldingAgent for Checkout {
    async fn buy(&self, ctx: &mut Context, request: BuyRequest) -> Result<Note, AgentError> {
        self.purchase(ctx, request).await
    }

    async fn read(&self, ctx: &mut Context, _: ReadRequest) -> Result<Notes, AgentError> {
        notes(ctx).await
    }
}

#[async_trait]
impl ReleasingAgent for Checkout {
    async fn buy(&self, ctx: &mut Context, request: BuyRequest) -> Result<Note, AgentError> {
        self.purchase(ctx, request).await
    }

    async fn read(&self, ctx: &mut Context, _: ReadRequest) -> Result<Notes, AgentError> {
        notes(ctx).await
    }
}
