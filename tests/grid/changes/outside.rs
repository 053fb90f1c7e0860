//! Actions and promises on a grid: through restarts, deployments, restores and operators' commands.

use crate::changes::{
    backups::{restore_into, start_later},
    connect, deploy, program,
};
use afdg_agent::{AgentError, async_trait};
use afdg_backup::{Grid, Repository};
use afdg_dev_grid::{DevGrid, Size};
use afdg_example_counter::v1::{Count, GetRequest};
use afdg_proto::{
    pb::{
        admin::{self, InspectAgentResponse, settle_dead_letters_request::Action},
        v1::{CompleteRequest, CompleteResponse, SendRequest, SendResponse, complete_request},
    },
    status::to_call_error,
};
use afdg_tests::{
    checkout::{
        Charge, HOLDING, Ledger, Provider, RELEASING, checkouts,
        v1::{BuyRequest, Note, Notes, ReadRequest},
    },
    client::Client,
    until,
};
use afdg_types::{CHANGED_OTHERS, CallError, MessageId, steps::PromiseId};
use anyhow::{Context, Result};
use prost::Message;
use std::path::Path;
use tempfile::TempDir;
use tonic::Status;

const HOUR_MS: u64 = 3_600_000;

/// The client of one checkout.
#[derive(Clone)]
struct Shop {
    client: Client,
    agent_type: &'static str,
    ledger: Ledger,
}

/// A provider whose first response for the order `flaky` gets lost.
struct Flaky(Ledger);

#[async_trait]
impl Provider for Flaky {
    async fn charge(&self, charge: Charge) -> Result<u64, AgentError> {
        match (charge.order == "flaky", self.0.charge(charge).await?) {
            (true, 1) => Err(AgentError::refused("PROVIDER_DOWN", "no response")),
            (_, receipt) => Ok(receipt),
        }
    }
}

async fn open(agent_type: &'static str) -> Result<(Shop, DevGrid, TempDir)> {
    let ledger = Ledger::default();
    let (grid, folder) = afdg_tests::grid(|options| {
        options.agents = program(checkouts(Flaky(ledger.clone()), "charge"));
        options.size = Size { catalogs: Some(1), nodes: Some(1), regions: Some(1) };
    })
    .await?;
    Ok((Shop { client: connect(&grid).await?, agent_type, ledger }, grid, folder))
}

fn request(order: &str, timeout_ms: u64) -> BuyRequest {
    BuyRequest { checkout: "shop".into(), order: order.into(), timeout_ms }
}

fn reason<T>(result: Result<T, Status>) -> String {
    result.err().map_or("OK".into(), |status| to_call_error(&status).reason().into())
}

impl Shop {
    fn agent(&self) -> String {
        format!("{}/shop", self.agent_type)
    }

    async fn buy(&self, order: &str, timeout_ms: u64) -> Result<Note, Status> {
        self.client.call_once(&format!("/{}/Buy", self.agent_type), request(order, timeout_ms), order).await
    }

    /// Calls the checkout, and disconnects once its handler waits. Returns the completion.
    async fn begin(&self, order: &str, timeout_ms: u64) -> Result<CompleteRequest> {
        let waiting = async {
            let completion = self.ledger.completion(order, "paid").await?;
            let is_awaited = |open: &admin::OpenPromise| open.id == completion.promise && open.until_ms > 0;
            until("the handler waits", async || Ok(self.inspect().await?.promises.iter().any(is_awaited)))
                .await?;
            Ok(completion)
        };
        tokio::select! {
            result = self.buy(order, timeout_ms) => anyhow::bail!("the call has ended: {result:?}"),
            completion = waiting => completion,
        }
    }

    async fn complete(&self, request: &CompleteRequest) -> String {
        reason(self.client.call::<_, CompleteResponse>("/afdg.v1.Grid/Complete", request.clone()).await)
    }

    async fn inspect(&self) -> Result<InspectAgentResponse> {
        Ok(self
            .client
            .call(
                "/afdg.admin.v1.Agents/InspectAgent",
                admin::InspectAgentRequest { agent: self.agent(), items_max: 1, ..Default::default() },
            )
            .await?)
    }

    async fn notes(&self) -> Result<Notes> {
        Ok(self
            .client
            .call(&format!("/{}/Read", self.agent_type), ReadRequest { checkout: "shop".into() })
            .await?)
    }

    async fn count(&self, order: &str) -> Result<i64> {
        Ok(self
            .client
            .call::<_, Count>("/counter.v1.Counter/Get", GetRequest { counter: order.into() })
            .await?
            .value)
    }

    /// Waits for the end of a purchase that was paid with one request, and checks all of its effects.
    async fn check(&self, order: &str, timeout_ms: u64) -> Result<()> {
        assert_eq!(self.buy(order, timeout_ms).await?.receipt, 1);
        assert_eq!(self.ledger.check(order, &self.notes().await?)?, "paid");
        until("each call and send has taken effect once", async || Ok(self.count(order).await? == 4)).await
    }

    /// Settles the only dead letter, and returns it.
    async fn settle(&self, action: Action) -> Result<admin::DeadLetter> {
        let mut letters = admin::dead_letters_client::DeadLettersClient::new(self.client.channel());
        let letter = letters
            .list_dead_letters(admin::ListDeadLettersRequest::default())
            .await?
            .into_inner()
            .letters
            .pop()
            .context("no dead letter")?;
        let (names, actor, reason) = (vec![letter.name.clone()], "a test".into(), "a test".into());
        letters
            .settle_dead_letters(admin::SettleDeadLettersRequest {
                names,
                action: action.into(),
                actor,
                reason,
                ..Default::default()
            })
            .await?;
        Ok(letter)
    }

    /// Cancels the message of the first open promise.
    async fn cancel(&self) -> Result<()> {
        let message_ids = vec![self.inspect().await?.promises.remove(0).message_id];
        let request = admin::CancelMessagesRequest {
            agent: self.agent(),
            message_ids,
            actor: "a test".into(),
            reason: "a test".into(),
            ..Default::default()
        };
        let cancelled: admin::CancelMessagesResponse =
            self.client.call("/afdg.admin.v1.Agents/CancelMessages", request).await?;
        assert_eq!(cancelled.messages.len(), 1);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_holds_or_releases_its_agent_and_the_first_result_counts() -> Result<()> {
    for agent_type in [HOLDING, RELEASING] {
        let (shop, mut grid, _folder) = open(agent_type).await?;
        let completion = shop.begin("first", HOUR_MS).await?;
        let promises = shop.inspect().await?.promises;
        deploy(&mut grid, &["node-1"], &program(checkouts(shop.ledger.clone(), "charge"))).await?;
        assert_eq!(shop.inspect().await?.promises, promises, "the deadline remains");

        let other = shop.clone();
        let second = tokio::spawn(async move { other.buy("second", 0).await });
        until("the second purchase waits or has ended", async || {
            Ok(second.is_finished() || agent_type == HOLDING && shop.inspect().await?.waiting == 1)
        })
        .await?;
        assert_eq!(shop.notes().await?.notes.len(), if agent_type == HOLDING { 0 } else { 3 });

        let with = |json: String| CompleteRequest {
            result: Some(complete_request::Result::ValueJson(json)),
            ..completion.clone()
        };
        for malformed in [with("paid".into()), with("1".repeat(300_000)), CompleteRequest::default()] {
            assert_eq!(shop.complete(&malformed).await, "REQUEST_MALFORMED");
        }
        assert_eq!(shop.complete(&completion).await, "OK");
        shop.check("first", HOUR_MS).await?;
        assert_eq!(shop.complete(&completion).await, "OK");
        assert_eq!(shop.complete(&with("2".into())).await, "ID_REUSED");
        second.await??;

        assert_eq!(shop.buy("late", 20).await?.verdict, "PROMISE_TIMED_OUT");
        assert_eq!(shop.complete(&shop.ledger.completion("late", "paid").await?).await, "NOT_FOUND");

        let rejection = Some(complete_request::Result::Rejection("no".into()));
        shop.complete(&CompleteRequest { result: rejection, ..shop.begin("rejected", HOUR_MS).await? }).await;
        let refusal = to_call_error(&shop.buy("rejected", HOUR_MS).await.err().context("not refused")?);
        assert_eq!(
            refusal,
            CallError::Agent(AgentError::refused("PROMISE_REJECTED", "no").with(CHANGED_OTHERS, true))
        );
        assert!(shop.settle(Action::Drop).await.is_err(), "a refused call is no dead letter");
        grid.stop().await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_of_a_send_repeats_a_failed_action_with_its_key_and_its_promise() -> Result<()> {
    let (shop, grid, _folder) = open(RELEASING).await?;
    let send = SendRequest {
        agent: shop.agent(),
        method: "Buy".into(),
        request: request("flaky", HOUR_MS).encode_to_vec().into(),
        idempotency_key: "flaky".into(),
        ..Default::default()
    };
    let _: SendResponse = shop.client.call("/afdg.v1.Grid/Send", send).await?;
    assert_eq!(shop.complete(&shop.ledger.completion("flaky", "paid").await?).await, "OK");
    assert_eq!(shop.buy("flaky", HOUR_MS).await?.receipt, 2);
    assert_eq!(shop.ledger.check("flaky", &shop.notes().await?)?, "paid");
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_action_is_not_run_again_and_the_old_version_finishes() -> Result<()> {
    for (agent_type, error) in [(HOLDING, "TURN_STUCK"), (RELEASING, "TURN_ABANDONED")] {
        let (shop, mut grid, _folder) = open(agent_type).await?;
        let completion = shop.begin("order", HOUR_MS).await?;
        let renamed = || checkouts(shop.ledger.clone(), "pay").map(|one| one.with_version(2));
        deploy(&mut grid, &["node-1"], &program(renamed())).await?;
        assert_eq!(shop.complete(&completion).await, "OK");
        assert_eq!(reason(shop.buy("order", HOUR_MS).await), error);

        deploy(
            &mut grid,
            &["node-1"],
            &program(checkouts(shop.ledger.clone(), "charge").into_iter().chain(renamed())),
        )
        .await?;
        if agent_type == RELEASING {
            let letter = shop.settle(Action::Retry).await?;
            assert_eq!(
                (&*letter.method, BuyRequest::decode(letter.request)?),
                ("Buy", request("order", HOUR_MS))
            );
        }
        shop.check("order", HOUR_MS).await?;
        grid.stop().await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_end_waits_and_nothing_remains() -> Result<()> {
    let (shop, grid, _folder) = open(RELEASING).await?;
    let cancelled = shop.begin("cancelled", HOUR_MS).await?;
    shop.cancel().await?;
    assert_eq!(reason(shop.buy("cancelled", HOUR_MS).await), "TURN_ABANDONED");
    shop.settle(Action::Retry).await?;
    until("the message is suspended again", async || {
        let agent = shop.inspect().await?;
        Ok(agent.next_due_ms == agent.promises[0].until_ms)
    })
    .await?;
    assert_eq!(shop.notes().await?.notes.len(), 1);
    shop.cancel().await?;
    shop.settle(Action::Drop).await?;

    let deleted = shop.begin("deleted", HOUR_MS).await?;
    let delete = admin::DeleteAgentsRequest {
        agents: vec![shop.agent()],
        actor: "a test".into(),
        reason: "a test".into(),
        ..Default::default()
    };
    let _: admin::DeleteAgentsResponse =
        shop.client.call("/afdg.admin.v1.Agents/DeleteAgents", delete).await?;
    assert_eq!(reason(shop.buy("deleted", HOUR_MS).await), "TURN_ABANDONED");

    let holding = Shop { agent_type: HOLDING, ..shop.clone() };
    let held = holding.begin("held", HOUR_MS).await?;
    holding.cancel().await?;
    for completion in [cancelled, deleted, held] {
        assert_eq!(shop.complete(&completion).await, "NOT_FOUND");
    }
    grid.stop().await;
    Ok(())
}

/// The stored backup contains the same purchase. It shows that this program can continue the journal of an earlier one.
#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_handler_continues_after_a_restore_a_week_later() -> Result<()> {
    let (shop, grid, _folder) = open(RELEASING).await?;
    let timeout_ms = 30 * 24 * HOUR_MS;
    let completion = shop.begin("order", timeout_ms).await?;
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/backups/format-6");

    let (fresh, stored) = (Repository::in_memory(), Repository::open(&stored.to_string_lossy(), None)?);
    afdg_backup::create(&Grid::new(shop.client.channel(), None), &fresh, false).await?;

    grid.stop().await;

    // The stored purchase has the id that all callers have shared. Its repeat must still find it.
    let mut promise: PromiseId = completion.promise.parse()?;
    promise.message_id = MessageId::from_idempotency_key(&promise.agent, "order");
    let earlier = CompleteRequest { promise: promise.to_string(), ..completion.clone() };

    for (repository, completion, may_be_late) in [(fresh, completion, false), (stored, earlier, true)] {
        let (grid, client, _folder) = start_later(checkouts(shop.ledger.clone(), "charge"), 1, 3).await?;
        let manifest = repository.manifest(repository.ids().await?.last().context("no backup")?).await?;
        restore_into(&client, &repository, &manifest).await?;
        let shop = Shop { client, ..shop.clone() };
        let is_late = shop.complete(&completion).await != "OK" && may_be_late;
        assert_eq!(shop.buy("order", timeout_ms).await?.receipt, 1);
        assert_eq!(
            shop.ledger.check("order", &shop.notes().await?)?,
            if is_late { "PROMISE_TIMED_OUT" } else { "paid" }
        );
        grid.stop().await;
    }
    Ok(())
}
