//! `afdg` with dead letters and stuck turns: the errors that senders see, and the commands for operators.

use crate::operators::afdg::Afdg;
use afdg_agent::NativeHost;
use afdg_tests::{grid, visit};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::sync::Arc;

const BOX: &str = "mail.v1.Box/b";

#[tokio::test(flavor = "multi_thread")]
async fn who_asks_for_a_message_that_was_given_up_is_told_so() -> Result<()> {
    let (grid, _folder) = grid(|options| options.size.regions = Some(2)).await?;
    let afdg = Afdg { endpoint: grid.endpoint(), actor: None };
    let letter = format!(r#"{{"number":1,"refusedUntilMs":"{}"}}"#, u64::MAX);
    let send = ["send", BOX, "Receive", &letter, "--idempotency-key", "k"];
    let (code, id) = afdg.run(&send).await?;
    ensure!(code == 0, "{id}");
    let id = id.trim();

    // Returns after the message's last attempt.
    let by_key = ["attach", BOX, "Receive", "--idempotency-key", "k", "--timeout", "60s"];
    let given_up =
        ["the message is a dead letter", "'afdg dead-letter show ", &format!("@{BOX}'"), "NOT_NOW"];
    afdg.fails_with(&by_key, 1, &given_up).await?;
    afdg.fails_with(&["attach", BOX, "Receive", id], 1, &given_up).await?;
    afdg.fails_with(&["attach", id], 1, &given_up).await?;
    afdg.fails_with(&send, 1, &given_up).await?;
    let call = ["call", BOX, "Receive", &letter, "--idempotency-key", "k"];
    afdg.fails_with(&call, 1, &given_up).await?;
    afdg.fails_with(&["dead-letter", "show", ""], 2, &["the name is empty"]).await?;
    let (_, json) = afdg.run(&[&send[..], &["-o", "json"]].concat()).await?;
    let name = serde_json::from_str::<Value>(&json)?["dead_letter"].as_str().unwrap_or_default().to_owned();
    let (code, shown) = afdg.run(&["dead-letter", "show", &name]).await?;
    ensure!(code == 0 && shown.contains(id), "{shown}");

    for command in [&["list"][..], &["retry", "--dry-run"], &["drop", "--dry-run", "--agent", BOX]] {
        let with = |code| [&["dead-letter"], command, &["--error", code]].concat();
        afdg.fails_with(&with("NOT_NOW"), 0, &[&name]).await?;
        afdg.fails_with(&with("OVERLOADED"), 0, &["none found"]).await?;
    }
    let drop_others = ["dead-letter", "drop", "--agent", BOX, "--error", "OVERLOADED", "--reason", "a test"];
    afdg.fails_with(&drop_others, 0, &["0 dropped"]).await?;
    let retry = ["dead-letter", "retry", "--error", "NOT_NOW", "--reason", "its time has come"];
    afdg.fails_with(&retry, 0, &["1 retried"]).await?;
    afdg.fails_with(&["audit", "list", "-o", "json"], 0, &["its time has come"]).await?;
    afdg.fails_with(&by_key, 1, &given_up).await?;
    let name = afdg.json(&["dead-letter", "list"]).await?[0]["name"].as_str().unwrap_or_default().to_owned();

    // Without a user name in the environment, the actor is the user id.
    let uid = format!("uid-{}", rustix::process::getuid());
    let (code, dropped) = afdg.run(&["dead-letter", "drop", &name, "--reason", "a test"]).await?;
    ensure!(code == 0, "{dropped}");
    let (_, audit) = afdg.run(&["audit", "list"]).await?;
    ensure!(audit.contains(&format!("  {uid}  ")), "{audit}");
    afdg.fails_with(&by_key, 1, &["NOT_NOW", "the message was a call, or its dead letter was dropped"])
        .await?;
    afdg.fails_with(&send, 1, &["NOT_NOW", "the message was a call, or its dead letter was dropped"]).await?;
    // An unknown message is not reported as a dead letter.
    let unknown = ["attach", "01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33", "-o", "json"];
    afdg.fails_with(&unknown, 1, &[r#""reason":"NOT_FOUND""#, r#""dead_letter":null"#]).await?;
    let (_, text) = afdg.run(&unknown[..2]).await?;
    ensure!(!text.contains("dead letter"), "{text}");
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_turn_is_shown_and_ended_by_hand() -> Result<()> {
    let (grid, _folder) = grid(|options| {
        let agents = NativeHost::new().with(visit::open(&visit::Doors::default()));
        options.agents = Arc::new(agents.with(afdg_example_counter::counter()));
        options.size.regions = Some(1);
    })
    .await?;
    let afdg = Afdg { endpoint: grid.endpoint(), actor: None };
    let adds = r#"{"script":{"agent":"b","steps":[{"add":{"entity":"x","number":"1"}}]}}"#;
    let script = format!(r#"{{"steps":[{{"calls":{{"calls":[{adds}]}}}},{{"panic":"a defect"}}]}}"#);
    let call = ["call", "visit.v1.Open/a", "Do", &script, "--idempotency-key", "k"];
    afdg.fails_with(&call, 1, &["TURN_STUCK", "a defect", "afdg stuck-turn show "]).await?;
    afdg.until_status(1, &["impaired", "stuck turns: 1; "]).await?;
    afdg.fails_with(&["call", "visit.v1.Open/a", "Do", "{}"], 1, &["AGENT_STUCK", "a defect"]).await?;

    let (_, listed) = afdg.run(&["stuck-turn", "list", "--error", "HANDLER_PANICKED", "-o", "json"]).await?;
    let turn = serde_json::from_str::<Value>(&listed)?;
    let name = turn["name"].as_str().unwrap_or_default();
    let (code, shown) = afdg.run(&["stuck-turn", "show", name]).await?;
    ensure!(code == 0 && shown.contains("visit.v1.Open/b  Do") && shown.contains("answered"), "{shown}");
    afdg.fails_with(&["dead-letter", "show", name], 2, &["there is no dead letter"]).await?;

    let (code, retried) = afdg.run(&["stuck-turn", "retry", name, "--reason", "a test"]).await?;
    ensure!(code == 0 && retried.contains("1 retried"), "{retried}");
    afdg.fails_with(&call, 1, &["TURN_STUCK"]).await?;
    let (code, ended) = afdg.run(&["stuck-turn", "abandon", "--all", "--reason", "a test"]).await?;
    ensure!(code == 0 && ended.contains("1 abandoned"), "{ended}");
    afdg.fails_with(&call, 1, &["TURN_ABANDONED", "a defect"]).await?;
    let (_, audit) = afdg.run(&["audit", "list"]).await?;
    ensure!(audit.contains("abandon 1 stuck turn: ") && audit.contains("retry 1 stuck turn: "), "{audit}");
    afdg.until_status(0, &["no problems"]).await?;
    grid.stop().await;
    Ok(())
}
