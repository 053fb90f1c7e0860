//! `afdg.admin.v1.Messages`: listings, descriptions, retries and series.

use super::{
    HOUR_MS,
    api::{Api, PAID, promise_of, refusal, summary},
    flow::{ATTEMPTS, Flow, HOLDING, RELEASING},
    outside::Answer::*,
    script::Step::*,
    size, start,
};
use afdg_proto::pb::admin::{
    DescribeMessageResponse, GetSeriesRequest, GetSeriesResponse, ListAuditRequest, ListAuditResponse,
    ListMessagesRequest,
    MessageState::{self, Dead, Delayed, Queued, Retrying, Running, Stuck, Succeeded, Waiting},
    SeriesPoint,
    describe_message_request::Message as Named,
};
use afdg_proto::{
    pb::v1::{CallRequest, CallResponse},
    status::to_call_error,
};
use afdg_tests::eventually;
use afdg_types::limits::SERIES_INTERVALS;
use anyhow::{Result, ensure};
use prost::Message;
use std::time::Duration;
use tonic::Code;

#[tokio::test(flavor = "multi_thread")]
async fn operators_list_describe_and_retry_messages() -> Result<()> {
    let (grid, api, _folder) = start(size(1, 2)).await?;
    // The series shows these once their interval has ended. Until then, the cases use only the other type.
    for key in ["a", "b", "c"] {
        api.call(&Flow::holding(key), &[Note("counted")]).await?;
    }
    refusal(api.call(&Flow::holding("d"), &[RefuseUntil("never")]).await)?;
    a_message_has_one_timeline_until_after_its_end(&api).await?;
    a_retry_ends_the_backoff_and_is_audited(&api).await?;
    a_dead_letter_shows_its_attempts(&api).await?;
    the_series_counts_the_messages_and_errors_of_a_type(&api).await?;
    the_listing_has_each_state(&api).await?;
    grid.stop().await;
    Ok(())
}

/// Returns the kind and the name of each event.
fn events(description: &DescribeMessageResponse) -> Vec<String> {
    description.events.iter().map(|event| format!("{} {}", event.kind, event.name).trim().into()).collect()
}

async fn a_message_has_one_timeline_until_after_its_end(api: &Api) -> Result<()> {
    let [booking, seat, mail] = ["booking", "seat", "mail"].map(Flow::releasing);
    let steps = [
        Call(seat.clone(), vec![Note("held")]),
        Actions(HOUR_MS, vec![("charge", vec![Down, Success])]),
        Promise,
        Send(mail.clone(), vec![Note("sent")]),
        WaitForPaymentOr("cancelled", HOUR_MS),
    ];
    let sent = api.send(&booking, &steps).await?;
    let waiting = api.until_waiting(&sent, "promise payment or cancelled").await?;
    assert_eq!(api.describe("", &sent.id).await?, waiting);
    let key = Named::IdempotencyKey(sent.idempotency_key.clone());
    assert_eq!(api.describe_named(&booking.name(), key).await?, waiting);
    assert_eq!(refusal(api.describe(&seat.name(), &sent.id).await)?.code(), Code::NotFound);

    let first_turn = [
        "turn",
        "call Run",
        "action charge",
        "retry charge",
        "promise payment",
        "send Run",
        "wait payment, cancelled",
    ];
    assert_eq!(events(&waiting), first_turn);
    let [_, call, charge, _, _, send, wait] = &waiting.events[..] else { unreachable!("checked above") };
    assert_eq!((charge.attempts, &*charge.result_json), (2, "2"));
    let message = summary(&waiting);
    assert_eq!((wait.started_ms, wait.until_ms, wait.ended_ms), (message.since_ms, message.due_ms, 0));
    assert_eq!((&*message.method, &*waiting.promises[0].label), ("Run", "payment"));
    assert_eq!(waiting.request, Some(booking.run(&steps).into_parts()?.2));
    for (event, receiver) in [(call, seat), (send, mail)] {
        let expected = (Succeeded, receiver.name(), booking.name());
        eventually(async || {
            let caused = api.describe("", &event.message_id).await?.message.unwrap_or_default();
            ensure!((caused.state(), caused.agent.clone(), caused.sender.clone()) == expected, "{caused:?}");
            Ok(())
        })
        .await?;
    }

    assert_eq!(api.complete(&promise_of(&waiting)?, PAID).await?, "OK");
    let results = api.attach(&sent).await?;
    let ended = api.describe("", &sent.id).await?;
    assert_eq!((summary(&ended).state(), &summary(&ended).agent), (Succeeded, &booking.name()));
    assert_eq!((&ended.request, ended.is_partial), (&waiting.request, false));
    assert_eq!(ended.response, Some(results.encode_to_vec().into()));
    assert_eq!(events(&ended), [&first_turn[..], &["completion payment", "turn"]].concat());
    assert_eq!((&*ended.events[6].text, &*ended.events[6].result_json), ("payment", PAID));
    assert!(ended.promises.is_empty() && ended.events.iter().all(|event| event.ended_ms > 0), "{ended:?}");
    Ok(())
}

async fn a_retry_ends_the_backoff_and_is_audited(api: &Api) -> Result<()> {
    let sent = api.send(&Flow::releasing("retried"), &[RefuseUntil("fixed")]).await?;
    let failed = api.until(&sent, |it| it.state() == Retrying).await?;
    assert_eq!((summary(&failed).attempts, &*summary(&failed).reason), (1, "NOT_NOW"));
    api.outside.open("fixed");
    api.retry(&sent).await?;
    api.attach(&sent).await?;
    let ended = api.describe("", &sent.id).await?;
    assert_eq!((summary(&ended).state(), summary(&ended).attempts), (Succeeded, 1));
    assert_eq!(refusal(api.retry(&sent).await)?.code(), Code::NotFound);

    let audit: ListAuditResponse =
        api.ask("/afdg.admin.v1.Cluster/ListAudit", ListAuditRequest::default()).await?;
    let retries = audit.records.into_iter().filter(|record| record.action.starts_with("retry"));
    assert_eq!(
        Vec::from_iter(retries.map(|it| format!("{}: {}, because {}", it.actor, it.action, it.reason))),
        [format!("ann: retry 1 message: {} to {}, because a test", sent.id, sent.flow.name())]
    );
    Ok(())
}

async fn a_dead_letter_shows_its_attempts(api: &Api) -> Result<()> {
    let sent = api.send(&Flow::releasing("dead"), &[RefuseUntil("never")]).await?;
    for attempts in 1..ATTEMPTS {
        api.until(&sent, |it| it.state() == Retrying && it.attempts == attempts).await?;
        api.retry(&sent).await?;
    }
    assert_eq!(refusal(api.attach(&sent).await)?.reason(), "NOT_NOW");
    let dead = api.describe("", &sent.id).await?;
    assert_eq!((summary(&dead).state(), summary(&dead).attempts), (Dead, ATTEMPTS));
    assert_eq!(
        Vec::from_iter(dead.events.iter().map(|turn| (turn.attempts, turn.folded, &*turn.reason))),
        [(ATTEMPTS, ATTEMPTS - 1, "NOT_NOW")]
    );
    assert_eq!(Vec::from_iter(api.dead_letters().await?.iter().map(|letter| &letter.name)), [&dead.letter]);
    let refused = refusal(api.retry(&sent).await)?;
    assert!(refused.message().contains(&format!("afdg dead-letter retry {}", dead.letter)), "{refused}");
    Ok(())
}

async fn the_series_counts_the_messages_and_errors_of_a_type(api: &Api) -> Result<()> {
    let series = eventually(async || {
        let request = GetSeriesRequest { r#type: HOLDING.into() };
        let series: GetSeriesResponse = api.ask("/afdg.admin.v1.Messages/GetSeries", request).await?;
        let count = |rate: fn(&SeriesPoint) -> f64| {
            (series.points.iter().map(rate).sum::<f64>() * series.interval_ms as f64 / 1_000.0).round() as u64
        };
        let counts = (count(|point| point.messages_per_second), count(|point| point.errors_per_second));
        ensure!(counts == (4, 1), "the series has {counts:?} messages and errors");
        Ok(series)
    })
    .await?;
    assert_eq!((series.points.len(), series.silent_regions.len()), (SERIES_INTERVALS, 0));
    for point in &series.points {
        assert_eq!(point.p50_us > 0, point.messages_per_second > 0.0, "{point:?}");
        assert!(point.p50_us <= point.p99_us, "{point:?}");
    }
    Ok(())
}

/// Creates a message in each listed state. Returns their agents and states.
async fn create_each_state(api: &Api) -> Result<Vec<(String, MessageState)>> {
    let [busy, waiting, delayed, retrying] = ["busy", "waiting", "delayed", "retrying"].map(Flow::releasing);
    let [holder, stuck] = ["holder", "stuck"].map(Flow::holding);
    api.send(&busy, &[Gate("busy")]).await?;
    api.send(&busy, &[Note("behind")]).await?;
    api.send(&waiting, &[WaitFor("go", HOUR_MS)]).await?;
    api.send(&holder, &[Promise, WaitForPayment(HOUR_MS)]).await?;
    api.client.send(delayed.run(&[])).delay(Duration::from_millis(HOUR_MS)).await?;
    api.call(&delayed, &[SendNamed("reminder", HOUR_MS, delayed.clone(), Vec::new())]).await?;
    api.send(&retrying, &[RefuseUntil("never")]).await?;
    // The promise records the turn, so its failure can't end it. `Api::call` would wait for a fixed program.
    let (agent, method, request) =
        stuck.run(&[Promise, WaitFor("unreachable while held", HOUR_MS)]).into_parts()?;
    let call = CallRequest { agent: agent.to_string(), method, request, ..Default::default() };
    let failed = refusal(api.ask::<_, CallResponse>("/afdg.v1.Grid/Call", call).await)?;
    assert_eq!(to_call_error(&failed).reason(), "TURN_STUCK");
    let mut created = [
        (&busy, Running),
        (&busy, Queued),
        (&waiting, Waiting),
        (&holder, Waiting),
        (&delayed, Delayed),
        (&delayed, Delayed),
        (&retrying, Retrying),
        (&stuck, Stuck),
    ]
    .map(|(flow, state)| (flow.name(), state));
    created.sort();
    Ok(created.into())
}

async fn the_listing_has_each_state(api: &Api) -> Result<()> {
    let all = create_each_state(api).await?;
    let listed = async |request: ListMessagesRequest| {
        let messages = api.list(request).await?;
        let mut found = Vec::from_iter(messages.iter().map(|it| (it.agent.clone(), it.state())));
        found.sort();
        anyhow::Ok(found)
    };
    eventually(async || {
        let found = listed(ListMessagesRequest::default()).await?;
        ensure!(found == all, "the listing has {found:?}");
        Ok(())
    })
    .await?;

    let busy = Flow::releasing("busy").name();
    let each_state = [Queued, Running, Waiting, Delayed, Retrying, Stuck].map(|state| ("", "", vec![state]));
    let others = [
        ("", "", vec![]),
        (HOLDING, "", vec![]),
        (RELEASING, "", vec![Waiting, Delayed, Stuck]),
        ("", &*busy, vec![]),
        ("", &*busy, vec![Queued]),
    ];
    for (agent_type, agent, states) in each_state.into_iter().chain(others) {
        let mut expected = all.clone();
        expected.retain(|(name, state)| {
            name.starts_with(agent_type)
                && name.starts_with(agent)
                && (states.is_empty() || states.contains(state))
        });
        for page_size in [0, 1, 3] {
            let (r#type, agent) = (agent_type.to_owned(), agent.to_owned());
            let states = states.iter().map(|state| i32::from(*state)).collect();
            let request = ListMessagesRequest { r#type, agent, states, page_size, page_token: String::new() };
            assert_eq!(listed(request.clone()).await?, expected, "{request:?}");
        }
    }

    for (request, code) in [
        (ListMessagesRequest { states: vec![Dead.into()], ..Default::default() }, Code::InvalidArgument),
        (ListMessagesRequest { page_token: "junk".into(), ..Default::default() }, Code::InvalidArgument),
        (ListMessagesRequest { r#type: "flow.v1.Unknown".into(), ..Default::default() }, Code::NotFound),
    ] {
        assert_eq!(refusal(api.page(request.clone()).await)?.code(), code, "{request:?}");
    }
    Ok(())
}
