//! Named and typed promises, and sleeps.

use super::{
    HOUR_MS,
    api::{Api, PAID, promise_of, refusal},
    flow::Flow,
    script::Step::*,
    signature, size, start,
};
use afdg_proto::pb::admin::{DeleteAgentsRequest, DeleteAgentsResponse};
use anyhow::{Context, Result};

#[tokio::test(flavor = "multi_thread")]
async fn waits_end_with_the_first_result_or_at_their_deadline() -> Result<()> {
    let (grid, api, _folder) = start(size(1, 1)).await?;
    a_name_wakes_all_handlers_that_wait_for_it(&api).await?;
    a_name_keeps_its_first_result_for_later_waits(&api).await?;
    the_first_promise_with_a_result_ends_the_wait(&api).await?;
    for flow in [Flow::releasing, Flow::holding] {
        a_timeout_and_a_wrong_value_leave_the_promise_open(&api, &flow("again")).await?;
        a_late_completion_counts_until_the_promise_is_closed(&api, &flow("late")).await?;
        a_sleep_ends_at_its_deadline(&api, &flow("sleeper")).await?;
    }
    a_sleep_holds_or_releases_its_agent(&api).await?;
    a_deletion_ends_waits_and_removes_names(&api).await?;
    grid.stop().await;
    Ok(())
}

async fn a_name_wakes_all_handlers_that_wait_for_it(api: &Api) -> Result<()> {
    let (flow, mut waiters) = (Flow::releasing("during"), Vec::new());
    for name in ["go", "go", "other"] {
        let sent = api.send(&flow, &[Note("begun"), WaitFor(name, HOUR_MS), Note(name)]).await?;
        api.until_waiting(&sent, &format!("promise {name}")).await?;
        waiters.push(sent);
    }
    // The completion is part of its turn's commit, so a refusal undoes it.
    let refused = refusal(api.call(&flow, &[Complete("go", "undone"), RefuseUntil("never")]).await)?;
    assert_eq!(refused.reason(), "NOT_NOW");
    assert_eq!(api.call(&flow, &[Complete("go", "now")]).await?, "true");
    assert_eq!([api.attach(&waiters[0]).await?, api.attach(&waiters[1]).await?], ["now", "now"]);
    api.until_waiting(&waiters[2], "promise other").await?;
    assert_eq!(api.notes(&flow).await?, "begun, begun, begun, go, go");
    Ok(())
}

async fn a_name_keeps_its_first_result_for_later_waits(api: &Api) -> Result<()> {
    for flow in [Flow::releasing("before"), Flow::holding("before")] {
        assert_eq!(api.call(&flow, &[Complete("go", "one"), Complete("go", "two")]).await?, "true, false");
        assert_eq!(api.call(&flow, &[WaitFor("go", HOUR_MS), WaitFor("go", 0)]).await?, "one, one");
        api.until_nothing_remains(&flow).await?;
    }
    // No other handler could complete the promise meanwhile.
    let refused = refusal(api.call(&Flow::holding("before"), &[WaitFor("open", HOUR_MS)]).await)?;
    assert!(refused.message().contains("release_while_waiting"), "{refused}");
    Ok(())
}

async fn the_first_promise_with_a_result_ends_the_wait(api: &Api) -> Result<()> {
    let (flow, waits_for) = (Flow::releasing("first"), "promise payment or cancelled");
    let steps = [Promise, WaitForPaymentOr("cancelled", HOUR_MS)];
    let paid = api.send(&flow, &steps).await?;
    assert_eq!(api.complete(&promise_of(&api.until_waiting(&paid, waits_for).await?)?, PAID).await?, "OK");
    assert_eq!(api.attach(&paid).await?, "7");

    let cancelled = api.send(&flow, &steps).await?;
    let promise = promise_of(&api.until_waiting(&cancelled, waits_for).await?)?;
    api.call(&flow, &[Complete("cancelled", "sorry")]).await?;
    assert_eq!(api.attach(&cancelled).await?, "sorry");
    assert_eq!(api.complete(&promise, PAID).await?, "NOT_FOUND", "the promise ends with its message");

    // The name is older than the payment, but the order of the branches decides.
    let both = api.send(&flow, &[Promise, Gate("both"), WaitForPaymentOr("cancelled", HOUR_MS)]).await?;
    let promise = promise_of(&api.until(&both, |it| it.waits_for == "action both").await?)?;
    assert_eq!(api.complete(&promise, PAID).await?, "OK");
    api.outside.open("both");
    assert_eq!(api.attach(&both).await?, "7");
    api.until_nothing_remains(&flow).await
}

async fn a_timeout_and_a_wrong_value_leave_the_promise_open(api: &Api, flow: &Flow) -> Result<()> {
    let sent = api.send(flow, &[Promise, WaitForPayment(20), WaitForPayment(HOUR_MS)]).await?;
    let promise = promise_of(&api.until_waiting(&sent, "promise payment").await?)?;
    for wrong in ["7", r#"{"cents":"seven"}"#, "{}"] {
        assert_eq!(api.complete(&promise, wrong).await?, "REQUEST_MALFORMED", "{wrong}");
    }
    assert_eq!(api.complete(&promise, PAID).await?, "OK");
    assert_eq!(api.attach(&sent).await?, "none, 7");
    api.until_nothing_remains(flow).await
}

async fn a_late_completion_counts_until_the_promise_is_closed(api: &Api, flow: &Flow) -> Result<()> {
    for (is_in_time, answer, results) in [(true, "OK", "none, 7"), (false, "NOT_FOUND", "none, none")] {
        let [late, closed] = ["late", "closed"].map(|gate| format!("{gate} {is_in_time} {}", flow.name()));
        let sent = api.send(flow, &[Promise, WaitForPayment(20), Gate(&late), Close, Gate(&closed)]).await?;
        let promise = promise_of(&api.until(&sent, |it| it.waits_for == format!("action {late}")).await?)?;
        if !is_in_time {
            api.outside.open(&late);
            api.outside.until_requested(&closed).await?;
        }
        assert_eq!(api.complete(&promise, PAID).await?, answer);
        api.outside.open(&late);
        api.outside.open(&closed);
        assert_eq!(api.attach(&sent).await?, results);
    }
    Ok(())
}

async fn a_sleep_ends_at_its_deadline(api: &Api, flow: &Flow) -> Result<()> {
    let sent = api.send(flow, &[Note("before"), Sleep(150), Note("after")]).await?;
    api.attach(&sent).await?;
    assert_eq!(api.notes(flow).await?, "before, after");
    let ended = api.describe(&flow.name(), &sent.id).await?;
    let sleep = ended.events.iter().find(|event| event.kind == "sleep").context("no sleep")?;
    assert!(ended.started_ms + 100 < sleep.until_ms && sleep.until_ms <= sleep.ended_ms, "{ended:?}");
    assert_eq!(sleep.reason, "");
    Ok(())
}

async fn a_sleep_holds_or_releases_its_agent(api: &Api) -> Result<()> {
    for (flow, notes, suspended) in [(Flow::releasing("long"), "before", 1), (Flow::holding("long"), "", 0)] {
        let sent = api.send(&flow, &[Note("before"), Sleep(HOUR_MS)]).await?;
        api.until_waiting(&sent, "sleep").await?;
        assert_eq!((&*api.notes(&flow).await?, api.inspect(&flow).await?.suspended), (notes, suspended));
    }
    Ok(())
}

async fn a_deletion_ends_waits_and_removes_names(api: &Api) -> Result<()> {
    let flow = Flow::releasing("deleted");
    let reminder = SendNamed("reminder", HOUR_MS, flow.clone(), vec![Note("reminded")]);
    let steps = [Complete("done", "yes"), reminder, Promise, WaitForPaymentOr("go", HOUR_MS), Note("woken")];
    let sent = api.send(&flow, &steps).await?;
    let promise = promise_of(&api.until_waiting(&sent, "promise payment or go").await?)?;

    let (actor, reason) = signature();
    let delete = DeleteAgentsRequest { agents: vec![flow.name()], actor, reason, ..Default::default() };
    let _: DeleteAgentsResponse = api.ask("/afdg.admin.v1.Agents/DeleteAgents", delete).await?;
    assert_eq!(refusal(api.attach(&sent).await)?.reason(), "TURN_ABANDONED");
    api.until_nothing_remains(&flow).await?;
    assert_eq!(api.complete(&promise, PAID).await?, "NOT_FOUND");
    assert_eq!(api.call(&flow, &[Complete("done", "again"), Complete("go", "now")]).await?, "true, true");
    api.until_nothing_remains(&flow).await?;
    assert_eq!(api.notes(&flow).await?, "");
    Ok(())
}
