//! An operator finds an open promise, completes it, and sees the handler's result.

use crate::operators::afdg::Afdg;
use afdg_agent::NativeHost;
use afdg_tests::{
    checkout::{Ledger, checkouts},
    grid,
};
use anyhow::{Context, Result, ensure};
use std::sync::Arc;

#[tokio::test(flavor = "multi_thread")]
async fn a_promise_is_described_and_completed() -> Result<()> {
    let (ledger, agent) = (Ledger::default(), "checkout.v1.Releasing/shop");
    let [_, releasing] = checkouts(ledger.clone(), "charge");
    let (grid, _folder) = grid(|options| {
        options.agents = Arc::new(NativeHost::new().with(releasing).with(afdg_example_counter::counter()));
        (options.size.nodes, options.size.regions) = (Some(1), Some(1));
    })
    .await?;
    let afdg = Afdg::new(grid.endpoint());
    afdg.well(&["send", agent, "Buy", r#"{"order":"o","timeout_ms":600000}"#]).await?;
    let promise = ledger.completion("o", "").await?.promise;
    ensure!(afdg.well(&["agent", "describe", agent]).await?.contains(&promise));

    afdg.fails_with(&["complete", &promise[..20], "1"], 2, &["copy the whole id"]).await?;
    afdg.fails_with(&["complete", &promise, "approved"], 2, &["double quotes"]).await?;
    let completed = afdg.json_value(&["complete", &promise, r#""approved""#]).await?;
    let id = completed["message_id"].as_str().context("no message id")?;
    for command in [&["attach", agent, "Buy", id][..], &["agent", "history", agent, "-ojson"]] {
        let text = afdg.well(command).await?;
        ensure!(text.contains("approved"), "{text}");
    }
    let (code, text) = afdg.run(&["complete", &promise, "--reject", "no"]).await?;
    ensure!(code != 0 && text.contains("another result"), "{text}");
    grid.stop().await;
    Ok(())
}
