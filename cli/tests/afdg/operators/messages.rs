//! An operator finds out where a message waits, and retries one that has failed.

use crate::operators::afdg::Afdg;
use afdg_agent::NativeHost;
use afdg_tests::{
    checkout::{Ledger, checkouts},
    eventually, grid,
};
use anyhow::{Context, Result, ensure};
use std::sync::Arc;

const SHOP: &str = "checkout.v1.Releasing/shop";

#[tokio::test(flavor = "multi_thread")]
async fn two_commands_show_where_a_message_waits_and_since_when() -> Result<()> {
    let ledger = Ledger::default();
    let [_, releasing] = checkouts(ledger.clone(), "charge");
    let (grid, _folder) = grid(|options| {
        options.agents = Arc::new(NativeHost::new().with(releasing).with(afdg_example_counter::counter()));
        (options.size.nodes, options.size.regions) = (Some(1), Some(2));
    })
    .await?;
    let afdg = Afdg::new(grid.endpoint());
    let order = r#"{"order":"o","timeout_ms":600000}"#;
    afdg.well(&["send", SHOP, "Buy", order, "--idempotency-key", "k"]).await?;
    let promise = ledger.completion("o", "").await?.promise;
    eventually(async || {
        ensure!(afdg.json_value(&["agent", "describe", SHOP]).await?["suspended"] == 1);
        Ok(())
    })
    .await?;
    let agent = afdg.well(&["agent", "describe", SHOP]).await?;
    ensure!(!agent.contains("idle") && agent.contains("afdg message list --agent"), "{agent}");

    let listed = afdg.json(&["message", "list", "--agent", SHOP, "--state", "waiting,stuck"]).await?;
    let id = listed.first().and_then(|message| message["message_id"].as_str()).context("none is listed")?;
    let text = afdg.well(&["message", "describe", id]).await?;
    for part in ["waiting", "since", "action charge", "call Add", r#""order": "o""#, promise.as_str()] {
        ensure!(text.contains(part), "{part}:\n{text}");
    }
    afdg.fails_with(&["message", "list", "--state", "stuck"], 0, &["none found"]).await?;
    afdg.fails_with(&["message", "retry", id, "--reason", "a test"], 2, &["'waiting'"]).await?;
    afdg.fails_with(&["message", "describe", &id[..20]], 2, &["all 36 characters"]).await?;
    afdg.fails_with(&["message", "list", "--type", "no.Such"], 2, &["no.Such"]).await?;

    afdg.well(&["complete", &promise, r#""approved""#]).await?;
    afdg.well(&["attach", SHOP, "Buy", id]).await?;
    let ended = afdg.json_value(&["message", "describe", "--agent", SHOP, "--idempotency-key", "k"]).await?;
    ensure!(ended["state"] == "succeeded" && ended["response"]["verdict"] == "approved", "{ended}");
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_send_is_retried_and_audited() -> Result<()> {
    let (grid, _folder) =
        grid(|options| (options.size.nodes, options.size.regions) = (Some(1), Some(1))).await?;
    let afdg = Afdg::new(grid.endpoint());
    let id = afdg.well(&["send", "bank.v1.Account/empty", "Withdraw", r#"{"cents":1}"#]).await?;
    let id = id.trim();
    // The message is not in its backoff while an attempt runs.
    for (option, told) in [("--dry-run", "BALANCE_SHORT"), ("--reason=is it fixed", "1 retried")] {
        eventually(async || afdg.fails_with(&["message", "retry", id, option], 0, &[told]).await).await?;
    }
    ensure!(afdg.well(&["audit", "list"]).await?.contains("is it fixed"));
    grid.stop().await;
    Ok(())
}
