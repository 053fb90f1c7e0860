//! Tests that operators can list held agents, read conflicts in a timeline, and cancel a transaction.

use super::{Lists, append_to_both};
use afdg_proto::pb::admin::{
    BlockedAgent, CancelMessagesRequest, DescribeMessageRequest, InspectAgentRequest,
    ListBlockedAgentsRequest, agents_client::AgentsClient, describe_message_request::Message,
    messages_client::MessagesClient,
};
use afdg_proto::pb::v1::{CallRequest, grid_client::GridClient};
use afdg_tests::{
    eventually,
    lists::v1::{Plan, Seen},
};
use anyhow::{Context, Result, ensure};
use prost::Message as _;

const ROOT: &str = "lists.v1.Left/root";
const OTHER: &str = "lists.v1.Right/other";

/// Returns a transaction that holds [`OTHER`] until it is cancelled.
fn slow() -> Plan {
    Plan { takes_ms: 600_000, ..append_to_both(ROOT, OTHER) }
}

async fn await_held(grid: &Lists) -> Result<BlockedAgent> {
    eventually(async || {
        let request = ListBlockedAgentsRequest::default();
        let blocked =
            AgentsClient::new(grid.client.channel()).list_blocked_agents(request).await?.into_inner();
        blocked.agents.into_iter().find(|blocked| blocked.chain == [OTHER, ROOT]).context("no agent is held")
    })
    .await
}

async fn cancel_root(grid: &Lists) -> Result<()> {
    let (agent, actor, reason) = (ROOT.to_owned(), "ann".to_owned(), "a test".to_owned());
    let request = CancelMessagesRequest { agent, actor, reason, ..Default::default() };
    AgentsClient::new(grid.client.channel()).cancel_messages(request).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_agent_names_the_root_whose_cancellation_undoes_everything() -> Result<()> {
    let (grid, plan) = (Lists::start().await?, slow());
    let operate = async {
        let held = await_held(&grid).await?;
        let turn = held.turn.context("no turn")?;
        assert_eq!((&*turn.method, &*turn.calls[0].method), ("Run", "$transaction"));
        let request = InspectAgentRequest { agent: OTHER.to_owned(), ..Default::default() };
        let found = AgentsClient::new(grid.client.channel()).inspect_agent(request).await?.into_inner();
        assert_eq!((&*found.activity, found.entities), ("held", Vec::new()));
        cancel_root(&grid).await
    };
    let (result, operated) = tokio::join!(grid.run(&plan), operate);
    operated?;
    assert_eq!(result.unwrap_err().reason(), "MESSAGE_CANCELLED");
    assert_eq!((grid.read(ROOT).await?, grid.read(OTHER).await?), (vec![], vec![]));
    grid.run(&append_to_both(ROOT, OTHER)).await?;
    assert_eq!((grid.read(ROOT).await?, grid.read(OTHER).await?), (vec![16], vec![17]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_and_the_timeline_name_the_holder_that_a_transaction_has_met() -> Result<()> {
    let (grid, older, younger) = (Lists::start().await?, slow(), append_to_both("younger", OTHER));
    let holder = format!("an older transaction of {ROOT} holds {OTHER}");
    let meet = async {
        await_held(&grid).await?;
        let path = younger.path();
        let patient = grid.client.call_once::<_, Seen>(&path, younger.clone(), "patient");
        let impatient = async {
            eventually(async || {
                let plan = append_to_both("impatient", OTHER);
                let (agent, method, request) =
                    (plan.agent(), plan.method.clone(), plan.encode_to_vec().into());
                let call = CallRequest { agent, method, request, timeout_ms: 2_000, ..Default::default() };
                let status =
                    GridClient::new(grid.client.channel()).call(call).await.err().context("no conflict")?;
                ensure!(status.message().contains(&holder), "{status}");
                Ok(())
            })
            .await?;
            cancel_root(&grid).await
        };
        let (answer, ended) = tokio::join!(patient, impatient);
        ended.and(answer.map_err(Into::into))
    };
    tokio::join!(grid.run(&older), meet).1?;
    let message = Some(Message::IdempotencyKey("patient".to_owned()));
    let request = DescribeMessageRequest { agent: younger.agent(), message, ..Default::default() };
    let events =
        MessagesClient::new(grid.client.channel()).describe_message(request).await?.into_inner().events;
    let shown: Vec<_> = events.iter().map(|event| (&*event.kind, &*event.reason)).collect();
    assert_eq!(shown, [("turn", "TRANSACTION_CONFLICT"), ("turn", ""), ("call", "")]);
    assert_eq!((events[1].attempts, &*events[2].agent), (events[0].attempts + 1, OTHER));
    Ok(())
}
