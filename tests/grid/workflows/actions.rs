//! Actions in parallel, with retries and time limits.

use super::{
    HOUR_MS,
    api::{Api, refusal},
    flow::{Flow, RELEASING},
    outside::Answer::*,
    script::Step::*,
    signature, size, start,
};
use afdg_proto::pb::admin::{SetTypeLimitsRequest, SetTypeLimitsResponse};
use afdg_tests::until;
use anyhow::Result;
use std::time::Duration;

const TURN_MS_MAX: u64 = 500;

#[tokio::test(flavor = "multi_thread")]
async fn actions_have_their_own_retries_and_time_limits() -> Result<()> {
    let (grid, api, _folder) = start(size(1, 1)).await?;
    results_keep_the_order_of_their_actions(&api).await?;
    attempts_end_with_a_success_a_final_error_or_the_last_one(&api).await?;
    an_action_outlasts_the_time_limit_of_its_turn(&api).await?;
    grid.stop().await;
    Ok(())
}

async fn results_keep_the_order_of_their_actions(api: &Api) -> Result<()> {
    let actions = vec![("slow", vec![Gated]), ("quick", vec![Down, Gated])];
    let sent = api.send(&Flow::holding("parallel"), &[Actions(HOUR_MS, actions)]).await?;
    api.until(&sent, |it| it.waits_for == "action slow and action quick").await?;
    api.outside.open("quick");
    api.until(&sent, |it| it.waits_for == "action slow").await?;
    api.outside.open("slow");
    assert_eq!(api.attach(&sent).await?, "1, 2");
    Ok(())
}

async fn attempts_end_with_a_success_a_final_error_or_the_last_one(api: &Api) -> Result<()> {
    let actions = vec![
        ("flaky", vec![Down, Silence, Success, Down]),
        ("down", vec![Silence, Down]),
        ("silent", vec![Silence]),
        ("declined", vec![Declined, Success]),
    ];
    // The handler is replayed after the sleep, which must not repeat any action.
    let sent = api.send(&Flow::releasing("retried"), &[Actions(50, actions), Sleep(1)]).await?;
    assert_eq!(api.attach(&sent).await?, "3, DOWN, ACTION_TIMED_OUT, DECLINED");
    assert_eq!(["flaky", "down", "silent", "declined"].map(|name| api.outside.requests(name)), [3, 2, 1, 1]);

    let events = api.describe(&sent.flow.name(), &sent.id).await?.events;
    let actions = events.iter().filter(|event| event.kind == "action");
    assert_eq!(
        Vec::from_iter(actions.map(|action| (&*action.name, action.attempts, &*action.reason))),
        [
            ("flaky", 3, ""),
            ("down", 2, "DOWN"),
            ("silent", 1, "ACTION_TIMED_OUT"),
            ("declined", 1, "DECLINED")
        ]
    );
    Ok(())
}

async fn an_action_outlasts_the_time_limit_of_its_turn(api: &Api) -> Result<()> {
    let (set, (actor, reason)) = ([("turn_ms_max".to_owned(), TURN_MS_MAX)].into(), signature());
    let lower = SetTypeLimitsRequest { r#type: RELEASING.into(), set, reset: Vec::new(), actor, reason };
    let _: SetTypeLimitsResponse = api.ask("/afdg.admin.v1.Cluster/SetTypeLimits", lower).await?;
    // A turn that has begun under the old limit keeps its agent.
    let (impatient, mut number) = (api.client.with_timeout(Duration::from_millis(3 * TURN_MS_MAX)), 0);
    until("the node has the lower limit", async || {
        number += 1;
        let hanging = impatient.call(Flow::releasing(&format!("probe-{number}")).run(&[Hang])).await;
        Ok(refusal(hanging)?.reason() == "HANDLER_TIMED_OUT")
    })
    .await?;

    let sent =
        api.send(&Flow::releasing("patient"), &[Actions(HOUR_MS, vec![("long", vec![Gated])])]).await?;
    api.outside.until_requested("long").await?;
    // Other turns use up the limit twice meanwhile.
    for _ in 0..2 {
        let timed_out = refusal(api.call(&Flow::releasing("hanging"), &[Hang]).await)?;
        assert_eq!(timed_out.reason(), "HANDLER_TIMED_OUT");
    }
    api.outside.open("long");
    assert_eq!((&*api.attach(&sent).await?, api.outside.requests("long")), ("1", 1));
    Ok(())
}
