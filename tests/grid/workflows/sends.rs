//! Messages that end without retries, and named sends.

use super::{
    HOUR_MS,
    api::{Api, refusal, summary},
    flow::Flow,
    script::Step::{self, *},
    size, start,
};
use afdg_proto::pb::admin::{MessageState, MessageSummary};
use afdg_tests::until;
use afdg_types::limits::MESSAGE_STEPS_MAX;
use anyhow::{Result, bail};

#[tokio::test(flavor = "multi_thread")]
async fn sends_are_refused_for_good_replaced_and_cancelled() -> Result<()> {
    let (grid, api, _folder) = start(size(1, 2)).await?;
    a_final_refusal_is_the_result_of_a_send(&api).await?;
    a_final_refusal_lets_the_next_send_continue(&api).await?;
    assert_eq!(api.dead_letters().await?, []);
    too_many_steps_end_the_message_and_free_the_agent(&api).await?;
    for receiver in ["owner", "other"] {
        a_named_send_is_replaced_or_cancelled(&api, &Flow::releasing(receiver)).await?;
    }
    let (cancelled, replaced) = (Flow::releasing("cancelled"), Flow::releasing("replaced"));
    assert_eq!(notes_after_changing_a_fired_send(&api, &cancelled, CancelSend("reminder")).await?, "");
    let replace = reminder(1, &replaced, "new");
    assert_eq!(notes_after_changing_a_fired_send(&api, &replaced, replace).await?, "new");
    grid.stop().await;
    Ok(())
}

fn reminder<'a>(delay_ms: u64, to: &Flow, note: &'a str) -> Step<'a> {
    SendNamed("reminder", delay_ms, to.clone(), vec![Note(note)])
}

async fn a_final_refusal_is_the_result_of_a_send(api: &Api) -> Result<()> {
    for (key, steps, notes) in [
        ("at-once", vec![Note("undone"), RefuseForGood("at-once")], ""),
        ("resumed", vec![Note("kept"), Sleep(1), Note("undone"), RefuseForGood("resumed")], "kept"),
    ] {
        let sent = api.send(&Flow::releasing(key), &steps).await?;
        assert_eq!(refusal(api.attach(&sent).await)?.reason(), "TAKEN");
        api.until_nothing_remains(&sent.flow).await?;
        let ended = api.describe(&sent.flow.name(), &sent.id).await?;
        assert_eq!((summary(&ended).state(), &*summary(&ended).reason), (MessageState::Failed, "TAKEN"));
        assert_eq!((&*api.notes(&sent.flow).await?, api.outside.requests(key)), (notes, 1));
    }
    Ok(())
}

async fn a_final_refusal_lets_the_next_send_continue(api: &Api) -> Result<()> {
    let seat = Flow::holding("seat");
    let sends = [Send(seat.clone(), vec![RefuseForGood("seat")]), Send(seat.clone(), vec![Note("next")])];
    api.call(&Flow::releasing("sender"), &sends).await?;
    until("the second send has taken effect", async || Ok(api.notes(&seat).await? == "next")).await?;
    api.until_nothing_remains(&seat).await?;
    assert_eq!(api.outside.requests("seat"), 1);
    Ok(())
}

async fn too_many_steps_end_the_message_and_free_the_agent(api: &Api) -> Result<()> {
    let failed = refusal(api.call(&Flow::releasing("endless"), &[Sleep(1), TooManySteps]).await)?;
    assert_eq!(failed.reason(), "WORKFLOW_TOO_LONG", "{failed}");
    assert!(failed.message().contains(&format!("more than {MESSAGE_STEPS_MAX} actions")), "{failed}");
    let holding = Flow::holding("endless");
    assert_eq!(refusal(api.call(&holding, &[Sleep(1), TooManySteps]).await)?.reason(), "WORKFLOW_TOO_LONG");
    api.call(&holding, &[Note("the agent is free")]).await?;
    assert!(api.dead_letters().await?.is_empty());

    let sent = api.send(&holding, &[TooManySteps]).await?;
    assert_eq!(refusal(api.attach(&sent).await)?.reason(), "WORKFLOW_TOO_LONG");
    assert_eq!(Vec::from_iter(api.dead_letters().await?.iter().map(|letter| letter.attempts)), [1]);
    Ok(())
}

async fn a_named_send_is_replaced_or_cancelled(api: &Api, receiver: &Flow) -> Result<()> {
    let owner = Flow::releasing("owner");
    for (change, notes) in [(CancelSend("reminder"), ""), (reminder(1, receiver, "new"), "new")] {
        api.call(&owner, &[reminder(HOUR_MS, receiver, "old")]).await?;
        let listed = api.messages_of(&owner).await?;
        let [delayed] = &listed[..] else { bail!("not one message: {listed:?}") };
        assert_eq!((delayed.state(), &*delayed.name), (MessageState::Delayed, "reminder"));
        assert_eq!(delayed.receiver, if receiver.key == owner.key { String::new() } else { receiver.name() });

        api.call(&owner, &[change]).await?;
        until("the receiver has its notes", async || Ok(api.notes(receiver).await? == notes)).await?;
        api.until_nothing_remains(&owner).await?;
    }
    Ok(())
}

/// Lets a named send fire while a turn holds its agent. That turn then carries out `change`.
async fn notes_after_changing_a_fired_send(api: &Api, flow: &Flow, change: Step<'_>) -> Result<String> {
    let [before_set, before_change] = ["set", "change"].map(|gate| format!("{gate} {}", flow.key));
    // The second turn is queued before the named send exists, so it comes first.
    let set = api.send(flow, &[Gate(&before_set), reminder(1, flow, "old")]).await?;
    let changed = api.send(flow, &[Gate(&before_change), change]).await?;
    until("the second turn is queued", async || Ok(api.inspect(flow).await?.waiting == 1)).await?;
    api.outside.open(&before_set);
    let is_fired = |it: &MessageSummary| {
        it.state() == MessageState::Queued && it.message_id != set.id && it.message_id != changed.id
    };
    until("the named send has fired", async || Ok(api.messages_of(flow).await?.iter().any(is_fired))).await?;
    api.outside.open(&before_change);
    api.attach(&changed).await?;
    api.until_nothing_remains(flow).await?;
    Ok(api.notes(flow).await?)
}
