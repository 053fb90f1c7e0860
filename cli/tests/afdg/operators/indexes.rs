//! `afdg index`, and the commands for subscriptions and events in a grid without any.

use crate::operators::afdg::Afdg;
use afdg_tests::eventually;
use anyhow::{Result, ensure};
use serde_json::{Value, json};

const ACCOUNTS: u32 = 6;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Returns the keys of the accounts that meet a condition, in order.
async fn find(afdg: &Afdg, condition: &str) -> Result<String> {
    let found = afdg.well(&["agent", "list", "--type", "bank.v1.Account", "--where", condition]).await?;
    let mut keys: Vec<_> = found.lines().filter_map(|line| line.strip_prefix("bank.v1.Account/")).collect();
    keys.sort_unstable();
    Ok(keys.join(" "))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_is_built_follows_changes_and_is_dropped() -> Result<()> {
    let (grid, _folder) =
        afdg_tests::grid(|options| (options.size.nodes, options.size.regions) = (Some(1), Some(2))).await?;
    let afdg = Afdg::new(grid.endpoint());
    let run = async |line: &str| afdg.well(&words(line)).await;
    let list = async || afdg.json(&words("index list")).await;
    for number in 1..=ACCOUNTS {
        run(&format!(r#"call bank.v1.Account/a{number} Deposit {{"cents":{number}}}"#)).await?;
    }
    assert!(run("index list").await?.contains("none found"));

    assert!(run("index create bank.v1.Account balance").await?.contains("on balance is ready"));
    let ready = json!({
        "type": "bank.v1.Account", "path": "balance", "state": "ready", "is_declared": false,
        "regions_built": 2, "regions": 2, "silent_regions": [],
    });
    assert_eq!(afdg.json_value(&words("index create bank.v1.Account balance")).await?, ready);
    assert_eq!(list().await?, [ready]);
    assert_eq!(find(&afdg, "balance > 4").await?, "a5 a6");
    run(r#"call bank.v1.Account/a1 Deposit {"cents":9}"#).await?;
    run("agent delete bank.v1.Account/a6 --reason x").await?;
    assert_eq!(find(&afdg, "balance > 4").await?, "a1 a5");
    assert_eq!(find(&afdg, "balance = 1").await?, "");

    run("index create shop.v1.Customer total.cents --no-wait --reason spenders").await?;
    eventually(async || {
        let found = afdg.json(&words("index list --type shop.v1.Customer")).await?;
        ensure!(found.len() == 1 && found[0]["state"] == "ready", "{found:?}");
        Ok(())
    })
    .await?;

    assert!(run("index drop bank.v1.Account balance --reason unused").await?.contains("is dropped"));
    let paths: Vec<Value> = list().await?.iter().map(|index| index["path"].clone()).collect();
    assert_eq!(paths, ["total.cents"]);
    assert_eq!(find(&afdg, "balance > 4").await?, "a1 a5");
    let audit = run("audit list").await?;
    assert_eq!(
        ["new index", "spenders", "unused"].map(|reason| audit.matches(reason).count()),
        [1; 3],
        "{audit}"
    );

    wrong_names_change_nothing(&afdg).await?;
    assert_eq!(list().await?.len(), 1);
    assert_eq!(find(&afdg, "balance > 4").await?, "a1 a5");
    grid.stop().await;
    Ok(())
}

async fn wrong_names_change_nothing(afdg: &Afdg) -> Result<()> {
    for (line, told) in [
        ("index create bank.v1.Acount balance", "no agent type"),
        ("index list --type bank.v1.Acount", "no agent type"),
        ("index create bank.v1.Account balance>1", "write ENTITY[.field]"),
        ("index drop bank.v1.Account balance --reason x", "has no index 'balance'"),
        ("subscription list --type bank.v1.Acount", "no agent type"),
        ("subscription list --topic orders", "there is no topic 'orders'"),
        ("subscription describe bank.v1.Account", "has no subscription"),
        ("subscription pause bank.v1.Account --reason x", "has no subscription"),
        ("subscription seek bank.v1.Account orders --to end --dry-run", "has no subscription to 'orders'"),
        ("subscription rebuild bank.v1.Account --yes --reason x", "has no subscription"),
        ("subscription delete bank.v1.Account a/b --reason x", "a topic's name has"),
        ("agent events bank.v1.Acount/a1", "no agent type"),
    ] {
        afdg.fails_with(&words(line), 2, &[told]).await?;
    }
    Ok(())
}
