//! An invoice that is paid through a provider outside of the grid.

use crate::{DAY, v1::*};
use afdg_agent::{Action, AgentError, AgentType, Context, async_trait};

/// The client of a payment provider.
#[async_trait]
pub trait Provider: Send + Sync + 'static {
    /// Asks the customer to complete this promise with `true` or `false`.
    async fn ask(&self, promise: &str) -> Result<(), AgentError>;

    /// Charges the customer once for each idempotency key, and returns the id of the charge. Retries until the outcome
    /// is known, so an error means that nothing was charged.
    async fn charge(&self, idempotency_key: &str, cents: u64) -> Result<String, AgentError>;
}

pub fn invoice(provider: impl Provider) -> AgentType {
    invoice_agent(Invoice { provider: Box::new(provider) }).with_promise::<bool>("approval")
}

struct Invoice {
    provider: Box<dyn Provider>,
}

#[async_trait]
impl InvoiceAgent for Invoice {
    async fn pay(&self, ctx: &mut Context, request: Charge) -> Result<Receipt, AgentError> {
        if ctx.entity("state").value::<String>().await?.is_some_and(|state| state != "declined") {
            let text = "the invoice is paid, or a payment is in progress";
            return Err(AgentError::refused("PAID", text).into_final());
        }
        ctx.entity("state").set_value("waiting").await?;

        let approval = ctx.promise_of::<bool>("approval").await?;
        ctx.run_action(Action::new("ask-customer", |_| self.provider.ask(approval.id()))).await?;
        if ctx.wait_for(&approval, 3 * DAY).await != Ok(Some(true)) {
            ctx.entity("state").set_value("declined").await?;
            return Ok(Receipt::default());
        }

        let charge = Action::new("charge-card", |attempt| async move {
            self.provider.charge(attempt.idempotency_key(), request.cents).await
        });
        let charged = ctx.run_action(charge).await;
        // A refusal would leave the state "waiting", which the wait has committed.
        ctx.entity("state").set_value(if charged.is_ok() { "paid" } else { "declined" }).await?;
        Ok(Receipt { id: charged.unwrap_or_default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_agent::testing::TestGrid;

    struct Fake;

    #[async_trait]
    impl Provider for Fake {
        async fn ask(&self, _: &str) -> Result<(), AgentError> {
            Ok(())
        }

        async fn charge(&self, _: &str, cents: u64) -> Result<String, AgentError> {
            Ok(format!("{cents} cents"))
        }
    }

    #[tokio::test]
    async fn only_an_approved_payment_is_charged() -> Result<(), Box<dyn std::error::Error>> {
        let grid = TestGrid::new([invoice(Fake)]);
        let pay = || InvoiceCalls::pay("vase", Charge { cents: 40, ..Default::default() });

        let unanswered = grid.start(pay()).await;
        assert_eq!(grid.call(pay()).await.unwrap_err().reason(), "PAID");
        grid.advance(3 * DAY).await;
        assert_eq!(unanswered.result()?.id, "");

        let approved = grid.start(pay()).await;
        grid.complete(&grid.open_promises()[0], &true).await?;
        assert_eq!(approved.result()?.id, "40 cents");
        Ok(())
    }
}
