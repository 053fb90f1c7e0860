//! Example agents: an auction, and the wallets of its bidders. `docs/agents/writing.md` explains this code.

pub mod invoice;
#[cfg(test)]
mod tests;

use afdg_agent::{AgentError, AgentType, Context, Schedule, async_trait};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("auction.v1");
}

pub fn auction() -> AgentType {
    auction_agent(Auction).with_entity::<Bid>("bids").with_entity::<bool>("closed")
}

pub fn wallet() -> AgentType {
    wallet_agent(Wallet).with_entity::<u64>("cents")
}

/// The time from the first bid to the end of an auction.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

struct Auction;

#[async_trait]
impl AuctionAgent for Auction {
    async fn bid(&self, ctx: &mut Context, request: BidRequest) -> Result<Standing, AgentError> {
        let BidRequest { bidder, cents, .. } = request;
        if is_closed(ctx).await? {
            return Err(AgentError::refused("CLOSED", "the auction is over").into_final());
        }
        let previous = last_bid(ctx).await?;
        let to_beat = previous.as_ref().map_or(0, |bid| bid.cents);
        if cents <= to_beat {
            let refusal = AgentError::refused("TOO_LOW", "the bid is too low");
            return Err(refusal.with("to_beat", to_beat).into_final());
        }
        // If the wallet refuses, `?` refuses the bid with the same reason.
        ctx.call(WalletCalls::withdraw(&bidder, amount(cents))).await?;
        match previous {
            Some(outbid) => ctx.send(WalletCalls::deposit(&outbid.bidder, amount(outbid.cents)))?,
            None => ctx.send_after(DAY, AuctionCalls::close(ctx.key(), Lot::default()))?,
        };
        ctx.entity("bids").push(&Bid { bidder, cents }).await?;
        standing(ctx).await
    }

    async fn close(&self, ctx: &mut Context, _: Lot) -> Result<Standing, AgentError> {
        ctx.entity("closed").set_value(&true).await?;
        standing(ctx).await
    }

    async fn get(&self, ctx: &mut Context, _: Lot) -> Result<Standing, AgentError> {
        standing(ctx).await
    }
}

#[derive(Serialize, Deserialize)]
struct Bid {
    bidder: String,
    cents: u64,
}

async fn last_bid(ctx: &mut Context) -> Result<Option<Bid>, AgentError> {
    let count = ctx.entity("bids").len().await?;
    ctx.entity("bids").get(count.saturating_sub(1)).await
}

async fn is_closed(ctx: &mut Context) -> Result<bool, AgentError> {
    Ok(ctx.entity("closed").value().await?.unwrap_or(false))
}

async fn standing(ctx: &mut Context) -> Result<Standing, AgentError> {
    let leader = last_bid(ctx).await?.map(|bid| bid.bidder).unwrap_or_default();
    Ok(Standing { leader, closed: is_closed(ctx).await? })
}

fn amount(cents: u64) -> Amount {
    Amount { cents, ..Default::default() }
}

struct Wallet;

#[async_trait]
impl WalletAgent for Wallet {
    async fn deposit(&self, ctx: &mut Context, request: Amount) -> Result<Balance, AgentError> {
        let cents = balance(ctx).await?.checked_add(request.cents);
        let cents = cents.ok_or_else(|| AgentError::refused("WALLET_FULL", "the balance would overflow"))?;
        ctx.entity("cents").set_value(&cents).await?;
        Ok(Balance { cents })
    }

    async fn withdraw(&self, ctx: &mut Context, request: Amount) -> Result<Balance, AgentError> {
        let cents = balance(ctx).await?.checked_sub(request.cents);
        let cents = cents
            .ok_or_else(|| AgentError::refused("BALANCE_SHORT", "the balance is too low").into_final())?;
        ctx.entity("cents").set_value(&cents).await?;
        Ok(Balance { cents })
    }

    async fn set_allowance(&self, ctx: &mut Context, request: Amount) -> Result<Balance, AgentError> {
        if request.cents == 0 {
            ctx.cancel_schedule("allowance")?;
        } else {
            let mondays = Schedule::cron("0 9 * * MON", "Europe/Berlin");
            ctx.schedule("allowance", mondays, WalletCalls::deposit(ctx.key(), request))?;
        }
        Ok(Balance { cents: balance(ctx).await? })
    }
}

async fn balance(ctx: &mut Context) -> Result<u64, AgentError> {
    Ok(ctx.entity("cents").value().await?.unwrap_or(0))
}
