//! Resumed handlers keep the guarantees of their calls: through failures, retries, deadlocks and deletions.

use crate::changes::{connect, deploy, program};
use afdg_agent::{Action, AgentError, Context, async_trait};
use afdg_dev_grid::{DevGrid, Size};
use afdg_example_counter::v1::{AddRequest, CounterCalls};
use afdg_proto::{
    pb::{
        admin::{InspectAgentRequest, InspectAgentResponse},
        v1::{SendRequest, SendResponse},
    },
    status::to_call_error,
};
use afdg_tests::{
    checkout::{
        RELEASING,
        v1::{BuyRequest, Note, Notes, ReadRequest, ReleasingAgent, ReleasingCalls, releasing_agent},
    },
    client::Client,
    until,
};
use anyhow::Result;
use prost::Message;
use std::{sync::Arc, time::Duration};
use tempfile::TempDir;
use tokio::sync::{Notify, Semaphore};

/// Runs the words of a request's order as a script.
#[derive(Clone)]
struct Script {
    at_gate: Arc<Notify>,
    gate: Arc<Semaphore>,
}

#[async_trait]
impl ReleasingAgent for Script {
    async fn buy(&self, ctx: &mut Context, BuyRequest { order, .. }: BuyRequest) -> Result<Note, AgentError> {
        let mut note = Note::default();
        let is_marked = !ctx.entity("mark").is_empty().await?;
        for word in order.split(' ') {
            match word.split_once('=').unwrap_or((word, "")) {
                ("count", _) => {
                    note.receipt = ctx
                        .call(CounterCalls::add("calls", AddRequest { delta: 1, ..Default::default() }))
                        .await?
                        .value as u64
                }
                ("gate", _) => ctx.run_action(Action::new("gate", |_| self.pass_gate())).await?,
                ("mark", _) => ctx.entity("mark").set_value(&true).await?,
                ("delete", _) => ctx.delete_self().await?,
                ("needs-mark", _) if !is_marked => return Err(AgentError::refused("NO_MARK", "not yet")),
                ("needs-mark", _) => {}
                ("wait-if-marked", _) if !is_marked => {}
                ("wait" | "wait-if-marked", ms) => {
                    let promise = ctx.promise().await?;
                    let _ =
                        ctx.wait::<()>(promise, Duration::from_millis(ms.parse().unwrap_or(3_600_000))).await;
                }
                (key, script) => {
                    drop(ctx.call(ReleasingCalls::buy(key, request(key, &script.replace(',', " ")))).await?)
                }
            }
        }
        Ok(note)
    }

    async fn read(&self, _: &mut Context, _: ReadRequest) -> Result<Notes, AgentError> {
        Ok(Notes::default())
    }
}

impl Script {
    async fn pass_gate(&self) -> Result<(), AgentError> {
        self.at_gate.notify_one();
        if let Ok(permit) = self.gate.acquire().await {
            permit.forget();
        }
        Ok(())
    }

    /// Sends `first`, and opens its gate once `second` waits for the agent. Returns the results of both.
    async fn run_in_order(
        &self,
        client: &Client,
        first: (&str, &str),
        second: (&str, &str),
    ) -> Result<[String; 2]> {
        send(client, first).await?;
        self.at_gate.notified().await;
        let open = async {
            until("the second message waits", async || {
                let request = InspectAgentRequest {
                    agent: format!("{RELEASING}/{}", second.0),
                    items_max: 1,
                    ..Default::default()
                };
                Ok(client
                    .call::<_, InspectAgentResponse>("/afdg.admin.v1.Agents/InspectAgent", request)
                    .await?
                    .waiting
                    == 1)
            })
            .await
            .map(|()| self.gate.add_permits(1))
        };
        let (first, second, opened) = tokio::join!(result(client, first), result(client, second), open);
        opened.map(|()| [first, second])
    }
}

fn request(key: &str, script: &str) -> BuyRequest {
    BuyRequest { checkout: key.into(), order: script.into(), timeout_ms: 0 }
}

async fn send(client: &Client, (key, script): (&str, &str)) -> Result<SendResponse> {
    let send = SendRequest {
        agent: format!("{RELEASING}/{key}"),
        method: "Buy".into(),
        request: request(key, script).encode_to_vec().into(),
        idempotency_key: script.into(),
        ..Default::default()
    };
    Ok(client.call("/afdg.v1.Grid/Send", send).await?)
}

/// Returns the count that the script has got, or the reason of its error.
async fn result(client: &Client, (key, script): (&str, &str)) -> String {
    let result = client.call_once(&format!("/{RELEASING}/Buy"), request(key, script), script).await;
    result.map_or_else(|status| to_call_error(&status).reason().into(), |note: Note| note.receipt.to_string())
}

async fn start() -> Result<(Script, Client, DevGrid, TempDir)> {
    let script = Script { at_gate: Arc::default(), gate: Arc::new(Semaphore::new(0)) };
    let (grid, folder) = afdg_tests::grid(|options| {
        options.agents = program([releasing_agent(script.clone())]);
        options.size = Size { catalogs: Some(1), nodes: Some(1), regions: Some(1) };
    })
    .await?;
    Ok((script, connect(&grid).await?, grid, folder))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_does_not_take_a_call_before_the_wait_for_an_omitted_one() -> Result<()> {
    let (script, client, mut grid, _folder) = start().await?;
    let message = ("a", "count wait=0 gate");
    send(&client, message).await?;
    script.at_gate.notified().await;
    deploy(&mut grid, &["node-1"], &program([releasing_agent(script.clone())])).await?;
    script.gate.close();
    assert_eq!(result(&client, message).await, "1");
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspension_is_safe_from_the_message_behind_it() -> Result<()> {
    let (script, client, grid, _folder) = start().await?;
    let retried =
        script.run_in_order(&client, ("a", "wait-if-marked=0 count gate needs-mark"), ("a", "mark")).await?;
    assert_eq!(retried, ["1", "0"], "the call of the refused attempt is not made again");
    let deleted = script.run_in_order(&client, ("b", "gate wait mark"), ("b", "delete")).await?;
    assert_eq!(deleted, ["TURN_ABANDONED", "0"]);
    // Several times, because the ids decide which call of a deadlock is refused.
    for number in 0..6 {
        let (c, d) = (format!("c{number}"), format!("d{number}"));
        let deadlock = script
            .run_in_order(&client, (&c, &format!("{d}=gate,wait=0")), (&d, &format!("{c}=mark")))
            .await?;
        assert_eq!(deadlock, ["0", "CALL_CYCLE"]);
    }
    grid.stop().await;
    Ok(())
}
