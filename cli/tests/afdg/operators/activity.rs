//! Histories, errors, rates and searches.

use crate::operators::{afdg::Afdg, agents::until_told};
use afdg_tests::grid;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

const ALICE: &str = "bank.v1.Account/alice";
const BOB: &str = "bank.v1.Account/bob";
const BOX: &str = "mail.v1.Box/b";

/// Returns one field of each element of a list.
fn column(list: &Value, field: &str) -> Value {
    list.as_array().into_iter().flatten().map(|element| element[field].clone()).collect()
}

async fn history(afdg: &Afdg, agent: &str) -> Result<Value> {
    Ok(afdg.json_value(&["agent", "history", agent]).await?["messages"].take())
}

#[tokio::test(flavor = "multi_thread")]
async fn histories_and_errors_show_outcomes_until_they_are_deleted_or_turned_off() -> Result<()> {
    // With one node, no change of leader can empty a history.
    let (grid, _folder) =
        grid(|options| (options.size.nodes, options.size.regions) = (Some(1), Some(2))).await?;
    let afdg = Afdg::new(grid.endpoint());
    for _ in 0..2 {
        afdg.well(&["call", ALICE, "Deposit", r#"{"cents":500}"#, "--idempotency-key", "k"]).await?;
    }
    afdg.fails_with(&["call", ALICE, "Withdraw", r#"{"cents":900}"#], 1, &[]).await?;
    afdg.well(&["call", ALICE, "Transfer", r#"{"cents":1,"to":"bob"}"#]).await?;
    afdg.well(&["call", ALICE, "GetBalance"]).await?;
    until_told(&afdg, &["agent", "history", ALICE], "GetBalance").await?;
    let messages = history(&afdg, ALICE).await?;
    assert_eq!(column(&messages, "method"), json!(["GetBalance", "Transfer", "Withdraw", "Deposit"]));
    assert_eq!(column(&messages, "reason"), json!([null, null, "BALANCE_SHORT", null]));
    assert_eq!(messages[3]["response"], json!({"cents": "500"}));
    assert_eq!(column(&history(&afdg, BOB).await?, "sender"), json!([ALICE]));

    afdg.well(&["send", BOX, "Receive", &format!(r#"{{"refusedUntilMs":"{}"}}"#, u64::MAX)]).await?;
    until_told(&afdg, &["agent", "history", BOX], "NOT_NOW").await?;
    assert_eq!(history(&afdg, BOX).await?[0]["sent"], true);

    let errors = ["errors", "--type", "bank.v1.Account"];
    assert_eq!(column(&afdg.json_value(&errors).await?["errors"], "agent"), json!([ALICE]));
    afdg.well(&["agent", "delete", ALICE, "--reason", "a test"]).await?;
    assert_eq!(history(&afdg, ALICE).await?, json!([]));

    afdg.well(&["type", "limit", "bank.v1.Account", "history_messages_max=0", "--reason", "a test"]).await?;
    until_told(&afdg, &["agent", "history", BOB], "keeps no history").await?;
    afdg.fails_with(&["call", BOB, "Withdraw", r#"{"cents":900}"#], 1, &[]).await?;
    assert_eq!(history(&afdg, BOB).await?, json!([]));
    assert_eq!(column(&afdg.json_value(&errors).await?["errors"], "agent"), json!([BOB]));

    let top = ["top", "--type", "counter.v1.Counter"];
    let load = async {
        loop {
            afdg.well(&["call", "counter.v1.Counter/busy", "Get"]).await?;
        }
    };
    let shown: Result<String> = tokio::select! {
        shown = until_told(&afdg, &top, "Counter/busy") => shown,
        failed = load => failed,
    };
    ensure!(!shown?.contains(BOB));
    let top = afdg.json_value(&top).await?;
    assert_eq!(top["regions"][1]["leader_name"], grid.node_names()[0]);
    ensure!(top["nodes"][0]["memory_bytes"].as_u64() > Some(1 << 20) || !cfg!(target_os = "linux"), "{top}");
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_are_found_by_value_and_size_and_silent_regions_are_reported() -> Result<()> {
    let (mut grid, _folder) = grid(|options| options.size.regions = Some(2)).await?;
    let afdg = Afdg::new(grid.endpoint());
    // Neighbours are equal as floats.
    let cents = |number: i64| i64::MAX - number;
    for number in 0..6 {
        let request = format!(r#"{{"cents":"{}"}}"#, cents(number));
        afdg.well(&["call", &format!("bank.v1.Account/{number}"), "Deposit", &request]).await?;
    }
    afdg.well(&["call", BOX, "Receive", &json!({"from": "x".repeat(2_000)}).to_string()]).await?;

    let found = afdg.json(&["agent", "list", "--where", &format!("balance = {}", cents(2))]).await?;
    assert_eq!(found, [json!({"agent": "bank.v1.Account/2", "bytes": null, "values": [cents(2)]})]);
    let all = ["agent", "list", "--where", "balance>0"];
    let listed = afdg.well(&all).await?;
    ensure!(listed.lines().count() == 7 && listed.contains("checked, without an index"), "{listed}");
    let some = afdg.well(&[&all[..], &["--limit", "5"]].concat()).await?;
    ensure!(some.matches("Account/").count() == 5 && some.contains("only the first 5"), "{some}");
    ensure!(
        afdg.well(&["agent", "list", "--where", "balanse>0"]).await?.contains("no agent has such a field")
    );
    afdg.fails_with(&["agent", "list", "--where", "balance"], 2, &["operators"]).await?;

    let listed = afdg.well(&["agent", "list", "--largest", "--limit", "2", "-o", "json"]).await?;
    let (lines, note) = listed.trim_end().rsplit_once('\n').context("no note")?;
    assert_eq!(note, "only the 2 largest are shown; see --limit");
    let largest: Vec<serde_json::Value> =
        lines.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let bytes = largest[0]["bytes"].as_u64().context("no size")?;
    ensure!(
        largest.len() == 2 && largest[0]["agent"] == BOX && (2_000..2_500).contains(&bytes),
        "{largest:?}"
    );

    for node in grid.node_names() {
        grid.stop_node(&node).await?;
    }
    let silent = ["regions 1,2 did not respond"];
    tokio::try_join!(
        afdg.fails_with(&all, 1, &silent),
        afdg.fails_with(&["errors"], 1, &silent),
        afdg.fails_with(&["agent", "blocked"], 1, &silent)
    )?;
    grid.stop().await;
    Ok(())
}
