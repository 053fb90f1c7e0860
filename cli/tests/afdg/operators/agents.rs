//! Agents whose messages are cancelled, and agents that are deleted.

use crate::operators::afdg::Afdg;
use afdg_agent::NativeHost;
use afdg_dev_grid::DevGrid;
use afdg_tests::{
    PATIENCE,
    client::Client,
    eventually, grid,
    relay::{
        relay,
        v1::{Errand, KeepRequest, Kept, Marks, ReadRequest, errand::Way},
    },
    until,
};
use anyhow::{Result, ensure};
use std::{sync::Arc, time::Duration};
use tempfile::TempDir;
use tokio::time::Instant;
use tonic::Status;

async fn relays(regions: u16) -> Result<(DevGrid, TempDir)> {
    grid(|options| {
        options.agents = Arc::new(NativeHost::new().with(relay()).with(afdg_example_counter::counter()));
        options.size.regions = Some(regions);
    })
    .await
}

async fn keep(client: &Client, relay: &str, request: KeepRequest) -> Result<Kept, Status> {
    client.call("/relay.v1.Relay/Keep", KeepRequest { relay: relay.to_owned(), ..request }).await
}

async fn marks(client: &Client, relay: &str) -> Result<Vec<String>, Status> {
    let request = ReadRequest { relay: relay.to_owned() };
    Ok(client.call::<_, Marks>("/relay.v1.Relay/Read", request).await?.marks)
}

fn slow(takes_ms: u64) -> KeepRequest {
    KeepRequest { mark: "slow".to_owned(), takes_ms, ..KeepRequest::default() }
}

/// Repeats a command until its output contains `part`.
pub async fn until_told(afdg: &Afdg, arguments: &[&str], part: &str) -> Result<String> {
    eventually(async || {
        let text = afdg.well(arguments).await?;
        ensure!(text.contains(part), "afdg {} does not say '{part}': {text}", arguments.join(" "));
        Ok(text)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_turn_that_hangs_is_cancelled_and_the_next_one_begins() -> Result<()> {
    let (grid, _folder) = relays(1).await?;
    let (client, afdg) = (Client::connect(&grid.endpoint()).await?, Afdg::new(grid.endpoint()));
    // A turn that has called another agent can't simply fail.
    for (relay, errands) in [("plain", vec![]), ("caller", vec![Way::Call])] {
        let name = format!("relay.v1.Relay/{relay}");
        let errand = |way: Way| Errand { way: way.into(), to: "called".to_owned(), ..Errand::default() };
        let mut errands: Vec<_> = errands.into_iter().map(errand).collect();
        errands.push(Errand { takes_ms: 50_000, ..errand(Way::Wait) });
        let hanging = keep(&client, relay, KeepRequest { errands, ..KeepRequest::default() });
        let next = async {
            until_told(&afdg, &["agent", "describe", &name], "running").await?;
            let next = keep(&client, relay, slow(0));
            let cancel = async {
                until_told(&afdg, &["agent", "describe", &name], "NEXT").await?;
                let dry = afdg.well(&["agent", "cancel", &name, "--dry-run"]).await?;
                ensure!(dry.contains("Keep") && dry.contains("1 would be cancelled"), "{dry}");
                afdg.fails_with(&["agent", "cancel", &name], 2, &["--reason"]).await?;
                let done = afdg.well(&["agent", "cancel", &name, "--reason", "it hangs"]).await?;
                ensure!(done.contains("CANCELLED") && done.contains("Keep"), "{done}");
                Ok(())
            };
            let (next, cancelled) = tokio::join!(next, cancel);
            cancelled?;
            Ok::<_, anyhow::Error>(next?)
        };
        let (hung, next) = tokio::join!(hanging, next);
        assert_eq!(next?.marks, 1, "{relay}: only the second message has taken effect");
        let expected = if relay == "plain" { "the message was cancelled" } else { "cancelled the turn" };
        let error = hung.unwrap_err();
        assert!(error.message().contains(expected), "{relay}: {error}");
    }
    assert_eq!(marks(&client, "called").await?.len(), 1, "what the cancelled turn has done to others stays");
    let audit = afdg.well(&["audit", "list"]).await?;
    assert!(audit.contains("cancel 1 message: relay.v1.Relay/plain (the current turn)"), "{audit}");
    afdg.well(&["agent", "cancel", "relay.v1.Relay/plain", "--reason", "again"]).await?;
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_messages_are_cancelled_and_failing_ones_are_shown() -> Result<()> {
    let (grid, _folder) = relays(1).await?;
    let (client, afdg) = (Client::connect(&grid.endpoint()).await?, Afdg::new(grid.endpoint()));
    let relay = "relay.v1.Relay/r";
    let refused = format!(r#"{{"mark":"m","refusedUntilMs":"{}"}}"#, u64::MAX);
    afdg.well(&["send", relay, "Keep", &refused]).await?;
    let shown = until_told(&afdg, &["agent", "describe", relay], "FAILING").await?;
    assert!(shown.contains("NOT_NOW: the mark is refused for now"), "{shown}");

    let turn = keep(&client, "r", slow(3_000));
    let others = async {
        until_told(&afdg, &["agent", "describe", relay], "running").await?;
        let waiting = keep(&client, "r", slow(0));
        let cancel = async {
            until_told(&afdg, &["agent", "describe", relay], "NEXT").await?;
            let done = afdg.well(&["agent", "cancel", relay, "--waiting", "--reason", "a test"]).await?;
            ensure!(done.contains("call") && done.contains("send"), "{done}");
            Ok(())
        };
        let (waiting, cancelled) = tokio::join!(waiting, cancel);
        cancelled?;
        let error = waiting.unwrap_err();
        ensure!(error.message().contains("cancelled"), "{error}");
        Ok(())
    };
    let (turn, others) = tokio::join!(turn, others);
    others?;
    assert_eq!(turn?.marks, 1, "the running turn goes on");
    let letters = afdg.json(&["dead-letter", "list"]).await?;
    assert_eq!(letters.len(), 1, "{letters:?}");
    assert_eq!(letters[0]["reason"], "MESSAGE_CANCELLED");
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_agent_has_no_data_and_no_schedules() -> Result<()> {
    let (grid, _folder) = relays(2).await?;
    let (client, afdg) = (Client::connect(&grid.endpoint()).await?, Afdg::new(grid.endpoint()));
    for relay in 0..4 {
        // More marks than fit into one row.
        for _ in 0..20 {
            keep(&client, &relay.to_string(), slow(0)).await?;
        }
    }
    let ring = Errand {
        way: Way::Schedule.into(),
        mark: "ring".to_owned(),
        delay_ms: 60_000,
        times: 9,
        ..Errand::default()
    };
    keep(&client, "0", KeepRequest { errands: vec![ring], ..KeepRequest::default() }).await?;
    let all = ["agent", "list", "--type", "relay.v1.Relay"];
    assert_eq!(afdg.json(&all).await?.len(), 4);
    // The agent sends this message to itself, after it is deleted.
    const DELAY: Duration = Duration::from_secs(10);
    let send = |mark: &str, delay: Duration| {
        let (to, mark, delay_ms) = ("0".to_owned(), mark.to_owned(), delay.as_millis() as u64);
        let errand = Errand { way: Way::Send.into(), to, mark, delay_ms, ..Errand::default() };
        KeepRequest { errands: vec![errand], ..KeepRequest::default() }
    };
    let before_sending = Instant::now();
    keep(&client, "0", send("late", DELAY)).await?;
    let after_sending = Instant::now();
    until_told(&afdg, &["agent", "describe", "relay.v1.Relay/0", "-o", "json"], r#""sends": 1"#).await?;
    assert_eq!(afdg.json(&["schedule", "list"]).await?.len(), 1);

    let one = ["agent", "delete", "relay.v1.Relay/0", "--reason", "she has left"];
    assert!(afdg.well(&one).await?.contains("1 deleted"));
    assert!(before_sending.elapsed() < DELAY, "the message was due before the agent was deleted");
    assert_eq!(marks(&client, "0").await?, Vec::<String>::new());
    assert_eq!(afdg.json(&["schedule", "list"]).await?.len(), 0);
    // This message is due after the agent's own, and finds the agent without data.
    keep(&client, "1", send("later", DELAY.saturating_sub(after_sending.elapsed()))).await?;
    until("the later message has arrived", async || Ok(!marks(&client, "0").await?.is_empty())).await?;
    assert_eq!(marks(&client, "0").await?, ["later"]);
    let dry = afdg.well(&["agent", "delete", "--type", "relay.v1.Relay", "--dry-run"]).await?;
    assert!(dry.contains("4 would be deleted"), "{dry}");
    let dry = afdg.well(&["agent", "delete", "--type", "relay.v1.Relay", "--dry-run", "-o", "json"]).await?;
    assert_eq!(dry.matches(r#"{"agent":"relay.v1.Relay/"#).count(), 4, "{dry}");
    let rest = ["agent", "delete", "--type", "relay.v1.Relay", "--reason", "a test"];
    assert!(afdg.well(&rest).await?.contains("4 deleted"));
    until_told(&afdg, &["agent", "delete", "--type", "relay.v1.Relay", "--dry-run"], "0 would be deleted")
        .await?;
    let audit = afdg.well(&["audit", "list"]).await?;
    assert!(audit.contains("delete 1 agent: relay.v1.Relay/0"), "{audit}");
    assert!(audit.contains("(type relay.v1.Relay)"), "{audit}");
    // Clients can't call what deletes an agent.
    afdg.fails_with(&["call", "relay.v1.Relay/0", "$delete", "{}"], 2, &["no method"]).await?;
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_that_is_faster_than_its_handler_has_one_message_at_a_time() -> Result<()> {
    let (grid, _folder) = relays(2).await?;
    let (client, afdg) = (Client::connect(&grid.endpoint()).await?, Afdg::new(grid.endpoint()));
    // One relay sends to itself, the other to a relay in another region.
    for (relay, to) in [("a", "a"), ("b", "c")] {
        let ring = Errand {
            way: Way::Schedule.into(),
            to: to.to_owned(),
            mark: "ring".to_owned(),
            delay_ms: 100,
            times: 1_000,
            takes_ms: 1_000,
            one_at_a_time: true,
            ..Errand::default()
        };
        keep(&client, relay, KeepRequest { errands: vec![ring], ..KeepRequest::default() }).await?;
        let (name, receiver) = (format!("relay.v1.Relay/{relay}"), format!("relay.v1.Relay/{to}"));
        let give_up = Instant::now() + PATIENCE;
        while marks(&client, to).await?.iter().filter(|mark| *mark == "ring").count() < 3 {
            let shown = &afdg.json_value(&["agent", "describe", &receiver]).await?;
            let (sends, waiting) = (shown["sends"].as_u64(), shown["waiting"].as_u64());
            ensure!(sends <= Some(1) && waiting == Some(0), "{relay}: {shown}");
            ensure!(Instant::now() < give_up, "{relay} rings too slowly");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        afdg.well(&["schedule", "cancel", &name, "ring", "--reason", "enough"]).await?;
        let before = marks(&client, to).await?.len();
        until("the schedule and its last message are gone", async || {
            let mut is_quiet = true;
            for agent in [&name, &receiver] {
                let shown = afdg.json_value(&["agent", "describe", agent]).await?;
                is_quiet &= shown["activity"] == "idle" && shown["sends"] == 0 && shown["schedules"] == 0;
            }
            Ok(is_quiet)
        })
        .await?;
        let after = marks(&client, to).await?.len();
        assert!(after <= before + 1, "{relay} has rung {} times since it was cancelled", after - before);
    }
    grid.stop().await;
    Ok(())
}
