//! Operators split and merge regions.

use crate::operators::afdg::Afdg;
use afdg_tests::eventually;
use anyhow::{Context, Result, ensure};
use serde_json::Value;

const ACCOUNTS: usize = 6;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Returns the id and the number of slots of each region.
async fn slots(afdg: &Afdg) -> Result<Vec<(u64, u64)>> {
    let number = |value: &Value| value.as_u64().unwrap();
    let regions = afdg.json_value(&["region", "list"]).await?;
    let regions = regions.as_array().context("no list")?.iter().map(|region| {
        let ranges = region["slots"].as_array().unwrap().iter();
        (
            number(&region["id"]),
            ranges.map(|range| number(&range["last"]) - number(&range["first"]) + 1).sum(),
        )
    });
    Ok(regions.collect())
}

async fn check_balances(afdg: &Afdg) -> Result<()> {
    for account in 0..ACCOUNTS {
        let text = afdg.well(&["call", &format!("bank.v1.Account/{account}"), "GetBalance"]).await?;
        ensure!(text.contains("500"), "{account}: {text}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_is_split_and_merged_and_the_grid_restarts_in_between() -> Result<()> {
    let (grid, folder) = afdg_tests::grid(|options| options.size.regions = Some(1)).await?;
    let afdg = Afdg::new(grid.endpoint());
    for account in 0..ACCOUNTS {
        afdg.well(&["call", &format!("bank.v1.Account/{account}"), "Deposit", r#"{"cents":500}"#]).await?;
    }
    // A new cluster needs a moment to reach the floor.
    let plan = eventually(async || afdg.json_value(&words("region split 1 --dry-run")).await).await?;
    ensure!(plan["new_region"] == 2 && plan["shifts"][0]["phase"] == "planned", "{plan}");
    for (line, code, part) in [
        ("region split 9 --dry-run", 2, "there is no region 9"),
        ("region merge 1 --into 9 --dry-run", 2, "there is no region 9"),
        ("region merge 1 --into 1 --dry-run", 2, "into itself"),
        ("region merge 1 --dry-run", 2, "no other region"),
        ("region split 1", 2, "--reason"),
    ] {
        afdg.fails_with(&words(line), code, &[part]).await?;
    }

    assert_eq!(slots(&afdg).await?, [(1, 16_384)]);
    // The catalog refuses a split while a node is suspect.
    let text = eventually(async || afdg.well(&words("region split 1 --reason busy --wait")).await).await?;
    ensure!(text.contains("the new region is 2") && text.ends_with("done\n"), "{text}");
    assert_eq!(slots(&afdg).await?, [(1, 8_192), (2, 8_192)]);
    check_balances(&afdg).await?;

    grid.stop().await;
    let (grid, _unused) = afdg_tests::grid(|options| {
        options.data = Some(folder.path().to_owned());
        options.size.regions = None;
    })
    .await?;
    ensure!(grid.size().ends_with("2 regions"), "{}", grid.size());
    let afdg = Afdg::new(grid.endpoint());
    let done = afdg.json_value(&words("region merge 1 --into 2 --reason idle --wait")).await?;
    ensure!(done["is_complete"] == true && done["shifts"][0]["to_region"] == 2, "{done}");
    assert_eq!(slots(&afdg).await?, [(2, 16_384)]);
    check_balances(&afdg).await?;

    let audit = afdg.well(&["audit", "list"]).await?;
    for (action, reason) in [("split", "busy"), ("merge", "idle")] {
        ensure!(audit.lines().any(|line| line.contains(action) && line.contains(reason)), "{audit}");
    }
    afdg.until_status(0, &["no problems", "1, 1 with a leader"]).await?;
    grid.stop().await;
    Ok(())
}
