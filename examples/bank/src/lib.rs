//! Example agent: a bank account that can transfer money to other accounts.
//!
//! The example shows how to refuse a request with a reason that programs can read, and how to call another
//! agent. A transfer takes the money from its own balance and calls `Deposit` of the other account. If the
//! deposit is refused, the transfer is refused too, and its own balance stays the same. So no money is
//! created or lost.
//!
//! The messages and methods are defined in `proto/bank/v1/bank.proto`, and the handlers are below. The tests
//! at the end show how to test agents without a cluster. A program hosts this agent with
//! `NativeHost::new().with(account())`.

use afdg_agent::{AgentError, AgentType, Context, async_trait};
use v1::{
    AccountAgent, AccountCalls, Balance, DepositRequest, Deposited, GetBalanceRequest, GetTotalRequest,
    TransferRequest, TransferResponse, WithdrawRequest,
};

/// The package `bank.v1`: messages, the agent's trait, and callers.
pub mod v1 {
    afdg_agent::include_agent!("bank.v1");
}

/// Returns the agent type `bank.v1.Account`, to register it with a host.
pub fn account() -> AgentType {
    v1::account_agent(Account).with_entity::<i64>(BALANCE)
}

/// The topic of [`Deposited`] events.
pub const DEPOSITS_TOPIC: &str = "deposits";

/// Entity that holds the balance in cents, an `i64`. Money is never a float.
const BALANCE: &str = "balance";

struct Account;

#[async_trait]
impl AccountAgent for Account {
    async fn deposit(&self, ctx: &mut Context, request: DepositRequest) -> Result<Balance, AgentError> {
        check_positive(request.cents)?;
        let cents = add(balance(ctx).await?, request.cents)?;
        ctx.entity(BALANCE).set_value(&cents).await?;
        Ok(Balance { cents })
    }

    async fn withdraw(&self, ctx: &mut Context, request: WithdrawRequest) -> Result<Balance, AgentError> {
        let cents = take(ctx, request.cents).await?;
        Ok(Balance { cents })
    }

    async fn get_balance(&self, ctx: &mut Context, _: GetBalanceRequest) -> Result<Balance, AgentError> {
        let cents = balance(ctx).await?;
        Ok(Balance { cents })
    }

    async fn transfer(
        &self,
        ctx: &mut Context,
        request: TransferRequest,
    ) -> Result<TransferResponse, AgentError> {
        let from_cents = take(ctx, request.cents).await?;
        let deposit = DepositRequest { cents: request.cents, ..Default::default() };
        let to = ctx.call(AccountCalls::deposit(&request.to, deposit)).await?;
        Ok(TransferResponse { from_cents, to_cents: to.cents })
    }

    /// The event is committed together with the balance, so no crash can leave one without the other.
    async fn deposit_and_publish(
        &self,
        ctx: &mut Context,
        request: DepositRequest,
    ) -> Result<Balance, AgentError> {
        let cents = request.cents;
        let balance = self.deposit(ctx, request).await?;
        ctx.publish(DEPOSITS_TOPIC, &Deposited { cents, balance_cents: balance.cents })?;
        Ok(balance)
    }

    /// Only the method's option in the `.proto` differs.
    async fn transfer_atomically(
        &self,
        ctx: &mut Context,
        request: TransferRequest,
    ) -> Result<TransferResponse, AgentError> {
        self.transfer(ctx, request).await
    }

    async fn get_total(&self, ctx: &mut Context, request: GetTotalRequest) -> Result<Balance, AgentError> {
        let calls =
            request.others.iter().map(|key| AccountCalls::get_balance(key, GetBalanceRequest::default()));
        let mut cents = balance(ctx).await?;
        for other in ctx.call_all(calls.collect()).await {
            cents = add(cents, other?.cents)?;
        }
        Ok(Balance { cents })
    }
}

fn add(cents: i64, more: i64) -> Result<i64, AgentError> {
    cents
        .checked_add(more)
        .ok_or_else(|| AgentError::refused("BALANCE_OVERFLOW", "the balance would not fit 64 bits of cents"))
}

async fn balance(ctx: &mut Context) -> Result<i64, AgentError> {
    Ok(ctx.entity(BALANCE).value().await?.unwrap_or(0))
}

/// Subtracts `cents` from the balance and returns the new balance.
async fn take(ctx: &mut Context, cents: i64) -> Result<i64, AgentError> {
    check_positive(cents)?;
    let balance = balance(ctx).await?;
    // Both numbers are non-negative, so the subtraction can't overflow.
    let left = balance - cents;
    if left < 0 {
        return Err(AgentError::refused("BALANCE_SHORT", "the account does not hold that much")
            .with("balance_cents", balance)
            .with("short_by_cents", -left));
    }
    ctx.entity(BALANCE).set_value(&left).await?;
    Ok(left)
}

fn check_positive(cents: i64) -> Result<(), AgentError> {
    match cents {
        1.. => Ok(()),
        _ => Err(AgentError::invalid(
            "AMOUNT_NOT_POSITIVE",
            format!("an amount is positive; got {cents} cents"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_agent::{Call, CallError, Code, prost::Message, testing::TestGrid};

    fn deposit(account: &str, cents: i64) -> Call<Balance> {
        AccountCalls::deposit(account, DepositRequest { cents, ..Default::default() })
    }

    fn withdraw(account: &str, cents: i64) -> Call<Balance> {
        AccountCalls::withdraw(account, WithdrawRequest { cents, ..Default::default() })
    }

    fn transfer(from: &str, to: &str, cents: i64) -> Call<TransferResponse> {
        AccountCalls::transfer(from, TransferRequest { to: to.to_owned(), cents, ..Default::default() })
    }

    async fn cents(grid: &TestGrid, account: &str) -> i64 {
        grid.call(AccountCalls::get_balance(account, GetBalanceRequest::default())).await.unwrap().cents
    }

    fn refusal<R>(result: Result<R, CallError>) -> AgentError {
        match result {
            Err(CallError::Agent(refusal)) => refusal,
            Err(CallError::Grid(error)) => panic!("the grid failed: {error}"),
            Ok(_) => panic!("it was done"),
        }
    }

    #[test]
    fn the_agent_type_is_what_its_proto_says() {
        let agent_type = account();
        let description = agent_type.description();
        assert_eq!(description.name, "bank.v1.Account");
        let read_only: Vec<_> = description
            .methods
            .iter()
            .filter(|method| method.read_only)
            .map(|method| &*method.name)
            .collect();
        assert_eq!((description.methods.len(), read_only), (7, vec!["GetBalance", "GetTotal"]));
        assert!(description.methods.iter().all(|method| method.key_field == Some(1)));
        let holds = |text: &[u8]| description.descriptors.windows(text.len()).any(|part| part == text);
        assert!(holds(b"bank/v1/bank.proto") && holds(b"afdg/options.proto"));
    }

    #[tokio::test]
    async fn money_goes_in_and_out() {
        let grid = TestGrid::new([account()]);
        assert_eq!(cents(&grid, "alice").await, 0);
        assert_eq!(grid.call(deposit("alice", 500)).await.unwrap().cents, 500);
        assert_eq!(grid.call(withdraw("alice", 500)).await.unwrap().cents, 0);
        assert_eq!(cents(&grid, "alice").await, 0);
    }

    #[tokio::test]
    async fn only_accepted_deposits_are_published() {
        let grid = TestGrid::new([account()]);
        let publish = |cents| {
            AccountCalls::deposit_and_publish("alice", DepositRequest { cents, ..Default::default() })
        };
        grid.call(deposit("alice", 500)).await.unwrap();
        grid.call(publish(20)).await.unwrap();
        refusal(grid.call(publish(i64::MAX)).await);
        let event = Deposited { cents: 20, balance_cents: 520 }.encode_to_vec();
        assert_eq!(grid.published(DEPOSITS_TOPIC), [("alice".to_owned(), event.into())]);
    }

    #[tokio::test]
    async fn no_more_than_the_balance_can_be_taken() {
        let grid = TestGrid::new([account()]);
        grid.call(deposit("alice", 250)).await.unwrap();
        for refused in [
            refusal(grid.call(withdraw("alice", 300)).await),
            refusal(grid.call(transfer("alice", "bob", 300)).await),
        ] {
            assert_eq!((refused.code, &*refused.reason), (Code::FailedPrecondition, "BALANCE_SHORT"));
            assert_eq!(refused.metadata["balance_cents"], "250");
            assert_eq!(refused.metadata["short_by_cents"], "50");
        }
        assert_eq!((cents(&grid, "alice").await, cents(&grid, "bob").await), (250, 0));
    }

    #[tokio::test]
    async fn amounts_are_positive() {
        let grid = TestGrid::new([account()]);
        for cents in [0, -1, i64::MIN] {
            for refused in [
                refusal(grid.call(deposit("alice", cents)).await),
                refusal(grid.call(withdraw("alice", cents)).await),
                refusal(grid.call(transfer("alice", "bob", cents)).await),
            ] {
                assert_eq!((refused.code, &*refused.reason), (Code::InvalidArgument, "AMOUNT_NOT_POSITIVE"));
            }
        }
    }

    #[tokio::test]
    async fn a_transfer_moves_money_once() {
        let grid = TestGrid::new([account()]);
        grid.call(deposit("alice", 1_000)).await.unwrap();
        let moved = grid.call(transfer("alice", "bob", 300)).await.unwrap();
        assert_eq!(moved, TransferResponse { from_cents: 700, to_cents: 300 });
        assert_eq!((cents(&grid, "alice").await, cents(&grid, "bob").await), (700, 300));
    }

    #[tokio::test]
    async fn a_transfer_whose_deposit_is_refused_takes_nothing() {
        let grid = TestGrid::new([account()]);
        grid.call(deposit("alice", 10)).await.unwrap();
        grid.call(deposit("rich", i64::MAX)).await.unwrap();
        let refused = refusal(grid.call(transfer("alice", "rich", 1)).await);
        assert_eq!((refused.code, &*refused.reason), (Code::FailedPrecondition, "BALANCE_OVERFLOW"));
        assert_eq!((cents(&grid, "alice").await, cents(&grid, "rich").await), (10, i64::MAX));
    }

    #[tokio::test]
    async fn a_transfer_to_itself_or_to_nobody_is_refused() {
        let grid = TestGrid::new([account()]);
        grid.call(deposit("alice", 10)).await.unwrap();
        assert_eq!(refusal(grid.call(transfer("alice", "alice", 1)).await).reason, "CALL_CYCLE");
        assert_eq!(refusal(grid.call(transfer("alice", "", 1)).await).reason, "KEY_MISSING");
        assert_eq!(cents(&grid, "alice").await, 10);
    }
}
