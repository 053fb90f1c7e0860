//! A cluster whose format version has no named promises, sleeps and timelines yet.

use super::{
    HOUR_MS,
    access::{own_agent_rule, rule},
    api::{Api, PAID, Sent, promise_of, refusal},
    flow::{Flow, program},
    outside::{Answer::Success, Outside},
    script::Step::{self, *},
};
use crate::old_cluster::with_upgrade;
use afdg_proto::pb::admin::{MessageState, rule::Permission};
use afdg_tests::{eventually, until};
use afdg_types::Feature;
use anyhow::Result;
use futures::future::join_all;

/// Messages that have begun before the upgrade.
struct Unfinished {
    api: Api,
    waiting: Vec<(Sent, String)>,
    retrying: Sent,
}

#[tokio::test(flavor = "multi_thread")]
async fn new_waits_need_the_upgrade_and_old_ones_continue_after_it() -> Result<()> {
    let outside = Outside::default();
    let program = program(&outside)?;
    let before = async |endpoint: &str| before_the_upgrade(Api::new(endpoint, outside, None)?).await;
    with_upgrade(Feature::Workflows.version() - 1, program, before, after_the_upgrade).await
}

/// Returns scripts that need the new format, each with its own agent and its results.
fn new_scripts() -> [(Flow, Vec<Step<'static>>, &'static str); 5] {
    [
        (Flow::releasing("sleep"), vec![Sleep(1)], ""),
        (Flow::holding("sleep"), vec![Sleep(1)], ""),
        (Flow::releasing("named"), vec![Complete("go", "now"), WaitFor("go", HOUR_MS)], "true, now"),
        (Flow::releasing("typed"), vec![Promise, Close], "none"),
        (Flow::holding("action"), vec![Actions(HOUR_MS, vec![("action", vec![Success])])], "1"),
    ]
}

async fn before_the_upgrade(api: Api) -> Result<Unfinished> {
    let (paid, reminded) = (Flow::releasing("paid"), Flow::releasing("reminded"));
    eventually(async || Ok(api.notes(&paid).await?)).await?;
    let (sent, promise) = begin_plain_wait(&api, &paid, &[PlainWait(HOUR_MS)]).await?;
    assert_eq!(api.complete(&promise, PAID).await?, "OK");
    assert_eq!(api.attach(&sent).await?, "7");
    // Final refusals and named sends need no new operations.
    assert_eq!(
        refusal(api.attach(&api.send(&paid, &[RefuseForGood("paid")]).await?).await)?.reason(),
        "TAKEN"
    );
    api.call(&reminded, &[SendNamed("reminder", 1, reminded.clone(), vec![Note("due")])]).await?;
    until("the named send has arrived", async || Ok(api.notes(&reminded).await? == "due")).await?;

    let mut waiting = Vec::new();
    for flow in [Flow::releasing("waiting"), Flow::holding("waiting")] {
        let steps = [Note("begun"), PlainWait(HOUR_MS), Sleep(1), Note("ended")];
        waiting.push(begin_plain_wait(&api, &flow, &steps).await?);
    }
    let retrying = api.send(&Flow::releasing("retrying"), &[RefuseUntil("upgraded")]).await?;
    api.until(&retrying, |it| it.state() == MessageState::Retrying).await?;
    api.add_rule(rule("anonymous", Permission::Administer)).await?;

    let mut refusals = vec![
        refusal(api.add_rule(own_agent_rule()).await)?.message().to_owned(),
        refusal(api.retry(&retrying).await)?.message().to_owned(),
    ];
    // Concurrently, because each turn waits some seconds for newer routes.
    let scripts = new_scripts();
    for result in join_all(scripts.iter().map(|(flow, steps, _)| api.call(flow, steps))).await {
        refusals.push(refusal(result)?.message().to_owned());
    }
    assert!(refusals.iter().all(|text| text.contains("afdg cluster upgrade")), "{refusals:#?}");
    assert_eq!(api.outside.requests("action"), 0);
    Ok(Unfinished { api, waiting, retrying })
}

/// Returns the message and the id of its promise, once the handler waits.
async fn begin_plain_wait(api: &Api, flow: &Flow, steps: &[Step<'_>]) -> Result<(Sent, String)> {
    let sent = api.send(flow, steps).await?;
    let promise = promise_of(&api.until(&sent, |it| it.state() == MessageState::Waiting).await?)?;
    Ok((sent, promise))
}

async fn after_the_upgrade(Unfinished { api, waiting, retrying }: Unfinished) -> Result<()> {
    eventually(async || Ok(api.call(&Flow::holding("probe"), &[Sleep(1)]).await?)).await?;
    for (flow, steps, results) in new_scripts() {
        assert_eq!(api.call(&flow, &steps).await?, results, "{flow:?}");
    }
    for (sent, promise) in waiting {
        assert_eq!(api.complete(&promise, PAID).await?, "OK");
        assert_eq!((&*api.attach(&sent).await?, &*api.notes(&sent.flow).await?), ("7", "begun, ended"));
        api.until_nothing_remains(&sent.flow).await?;
    }
    api.outside.open("upgraded");
    // The extension may not have the new routes yet.
    eventually(async || Ok(api.retry(&retrying).await?)).await?;
    api.attach(&retrying).await?;
    api.add_rule(own_agent_rule()).await?;
    Ok(())
}
