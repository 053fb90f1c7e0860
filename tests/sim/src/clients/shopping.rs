//! Purchases at checkouts, whose handlers charge an outside service and wait for a promise.
//!
//! Each purchase must be charged once and end once. Its handler must get the verdict if, and only if, the completion was
//! acknowledged. Completions race with the waits and with their timeouts.

use super::{Client, Stage, limited};
use afdg_proto::{
    pb::v1::{CallRequest, SendRequest},
    status::to_call_error,
};
use afdg_tests::checkout::{HOLDING, RELEASING, v1::BuyRequest};
use afdg_types::{CallError, Reason};
use anyhow::{Result, bail, ensure};
use prost::Message;
use std::time::Duration;
use tokio::time::sleep;

const TIMEOUT_MS: u64 = 3_000;
const PAUSE: Duration = Duration::from_millis(100);
/// Maximum delay of a completion, and maximum timeout of half of the promises. The others must not time out.
const VERDICT_MS_MAX: u64 = 600;
const LONG_TIMEOUT_MS: u64 = 3_600_000;

impl Client {
    pub(super) async fn shop(self) {
        self.board.finish(Stage::Open).await;
        tokio::join!(
            self.keep_buying(HOLDING, "a"),
            self.keep_buying(RELEASING, "b"),
            self.keep_buying(RELEASING, "c")
        );
        self.board.finish(Stage::Settle).await;
        self.board.finish(Stage::Audit).await;
    }

    async fn keep_buying(&self, agent_type: &str, shopper: &str) {
        for number in (0..).take_while(|_| self.board.stage() == Stage::Load) {
            if let Err(error) =
                self.purchase(format!("{agent_type}/shop"), &format!("order-{shopper}{number}")).await
            {
                return self
                    .board
                    .events
                    .violation("actions and promises take effect once", format_args!("{error:#}"));
            }
        }
    }

    async fn purchase(&self, agent: String, order: &str) -> Result<()> {
        let (is_bought, verdict) = tokio::join!(self.buy(&agent, order), self.complete(order));
        if is_bought? {
            let (verdict, notes) = (verdict?, self.clone().read_all(agent).await);
            ensure!(self.board.ledger.check(order, &notes)? == verdict, "{order} has not got '{verdict}'");
            self.board.events.count(if verdict == "paid" {
                "promises completed"
            } else {
                "promises timed out"
            });
        }
        Ok(())
    }

    /// Waits for the end of a purchase. Returns `false` if it was refused for a permitted reason.
    async fn buy(&self, agent: &str, order: &str) -> Result<bool> {
        let timeout_ms = if self.random(2) == 0 { 1 + self.random(VERDICT_MS_MAX) } else { LONG_TIMEOUT_MS };
        let call = CallRequest {
            agent: agent.to_owned(),
            method: "Buy".to_owned(),
            request: BuyRequest { order: order.to_owned(), timeout_ms, ..Default::default() }
                .encode_to_vec()
                .into(),
            idempotency_key: order.to_owned(),
            timeout_ms: TIMEOUT_MS,
            max_staleness_ms: None,
        };
        let mut grid = self.grids[0].clone();
        if self.random(2) == 0 {
            // If the send is accepted, the call below only waits for its result.
            let CallRequest { agent, method, request, idempotency_key, timeout_ms, .. } = call.clone();
            let _ = grid
                .send(limited(
                    SendRequest { agent, method, request, idempotency_key, timeout_ms, delay_ms: 0 },
                    timeout_ms,
                ))
                .await;
        }
        loop {
            match grid.call(limited(call.clone(), TIMEOUT_MS)).await.map_err(|status| to_call_error(&status))
            {
                Ok(_) => return Ok(true),
                Err(CallError::Grid(error))
                    if !matches!(
                        error.reason,
                        Reason::TurnStuck | Reason::TurnAbandoned | Reason::IdReused
                    ) =>
                {
                    sleep(PAUSE).await
                }
                Err(error) => bail!("{order} has failed: {error}"),
            }
        }
    }

    /// Completes the order's promise, and returns the verdict that its handler must get.
    async fn complete(&self, order: &str) -> Result<&'static str> {
        let completion = self.board.ledger.completion(order, "paid").await?;
        sleep(Duration::from_millis(self.random(2) * self.random(VERDICT_MS_MAX))).await;
        loop {
            match self.grids[1].clone().complete(limited(completion.clone(), TIMEOUT_MS)).await {
                Ok(_) => return Ok("paid"),
                Err(status) if to_call_error(&status).reason() == "NOT_FOUND" => {
                    return Ok("PROMISE_TIMED_OUT");
                }
                Err(_) => sleep(PAUSE).await,
            }
        }
    }
}
