//! A payment that calls two accounts and then updates its own data, in any version.

use crate::changes::club::{PayRequest, PaymentAgent, Receipt, payment_agent};
use afdg_agent::{AgentError, AgentType, Context, async_trait};
use afdg_example_bank::v1::{AccountCalls, Balance, DepositRequest, GetBalanceRequest, WithdrawRequest};
use afdg_tests::client::Client;
use anyhow::Result;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, task::JoinHandle};
use tonic::Status;

/// The version with [`DEFECTS`].
pub const FAULTY: u32 = 13;
/// The keys of the payments that the faulty version can't finish.
pub const DEFECTS: [&str; 3] = ["refuses-at-once", "omits-a-call", "needs-a-field"];
/// The key of a payment that withdraws as many cents as its version says, and is refused until payments are released.
pub const RETRIED: &str = "retried";
const PAY: &str = "/club.v1.Payment/Pay";

#[derive(Default, Serialize, Deserialize)]
struct Totals {
    cents: i64,
}

#[derive(Serialize, Deserialize)]
pub struct FaultyTotals {
    cents: i64,
    currency: String,
}

/// Creates versions of the payment, and holds their turns. Cheap to clone.
#[derive(Clone, Default)]
pub struct Payments {
    is_open: watch::Sender<bool>,
}

impl Payments {
    pub fn version(&self, version: u32) -> AgentType {
        payment_agent(Payment { version, is_open: self.is_open.subscribe() }).with_version(version)
    }

    /// Starts a payment of 100 cents, and waits until its calls have taken effect.
    pub async fn hold(&self, client: &Client, key: &'static str) -> Result<JoinHandle<Result<u32, Status>>> {
        self.is_open.send_replace(false);
        let (before, caller) = (balance(client, "club").await?, client.clone());
        let held = tokio::spawn(async move { pay_held(&caller, key).await });
        afdg_tests::until("the club has the money", async || {
            Ok(balance(client, "club").await? == before + 100)
        })
        .await?;
        Ok(held)
    }

    pub fn release(&self) {
        self.is_open.send_replace(true);
    }
}

struct Payment {
    version: u32,
    is_open: watch::Receiver<bool>,
}

#[async_trait]
impl PaymentAgent for Payment {
    async fn pay(&self, ctx: &mut Context, request: PayRequest) -> Result<Receipt, AgentError> {
        let [refuses, omits, needs_field] = DEFECTS.map(|key| self.version == FAULTY && key == ctx.key());
        let (cents, receipt) = (request.cents, Receipt { version: self.version });
        if ctx.key() == RETRIED {
            ctx.call(AccountCalls::withdraw(
                "customer",
                WithdrawRequest { cents: self.version.into(), ..Default::default() },
            ))
            .await?;
            return if *self.is_open.borrow() {
                Ok(receipt)
            } else {
                Err(AgentError::refused("NOT_NOW", "try again"))
            };
        }
        if refuses {
            return Err(AgentError::invalid("NEW_RULE", "the payment has no currency"));
        }
        ctx.call(AccountCalls::withdraw("customer", WithdrawRequest { cents, ..Default::default() })).await?;
        if omits {
            return Ok(receipt);
        }
        ctx.call(AccountCalls::deposit("club", DepositRequest { cents, ..Default::default() })).await?;
        let _ = self.is_open.clone().wait_for(|is_open| *is_open || !request.is_held).await;
        if needs_field {
            ctx.entity("totals").value::<FaultyTotals>().await?;
        }
        let before: Totals = ctx.entity("totals").value().await?.unwrap_or_default();
        ctx.entity("totals").set_value(&Totals { cents: before.cents + cents }).await?;
        Ok(receipt)
    }
}

/// Pays 1 cent, and returns the version that has handled it.
pub async fn pay(client: &Client, key: &str) -> Result<u32, Status> {
    let request = PayRequest { payment: key.to_owned(), cents: 1, is_held: false };
    client.call(PAY, request).await.map(|receipt: Receipt| receipt.version)
}

/// Makes or repeats the payment of [`Payments::hold`].
pub async fn pay_held(client: &Client, key: &str) -> Result<u32, Status> {
    let request = PayRequest { payment: key.to_owned(), cents: 100, is_held: true };
    client.call_once(PAY, request, "held").await.map(|receipt: Receipt| receipt.version)
}

/// Deposits 1,000,000 cents, once per account. Returns the balance after that deposit.
pub async fn open(client: &Client, account: &str) -> Result<i64> {
    let request = DepositRequest { account: account.to_owned(), cents: 1_000_000 };
    Ok(client.call_once::<_, Balance>("/bank.v1.Account/Deposit", request, "open").await?.cents)
}

pub async fn balance(client: &Client, account: &str) -> Result<i64> {
    let request = GetBalanceRequest { account: account.to_owned() };
    Ok(client.call::<_, Balance>("/bank.v1.Account/GetBalance", request).await?.cents)
}
