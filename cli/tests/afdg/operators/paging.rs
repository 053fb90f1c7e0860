//! Long lists are complete, or say that there is more.

use crate::operators::afdg::Afdg;
use afdg_agent::NativeHost;
use afdg_example_counter::v1::AddRequest;
use afdg_proto::pb::admin::{ListAuditRequest, cluster_client::ClusterClient};
use afdg_tests::{
    checkout::{Ledger, checkouts, v1::BuyRequest},
    client::Client,
    eventually, grid,
};
use anyhow::{Context, Result, ensure};
use futures::{FutureExt, future::join_all};
use serde_json::{Map, Value, json};
use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

const MANY: &str = "checkout.v1.Releasing/many";
const SHOP: &str = "checkout.v1.Releasing/shop";

/// Returns the JSON that a command prints, and the text that follows on standard error.
async fn json_and_notes(afdg: &Afdg, command: &str) -> Result<(Value, String)> {
    let text = run(afdg, &format!("{command} -o json")).await?;
    let mut values = serde_json::Deserializer::from_str(&text).into_iter();
    let value = values.next().context("no output")??;
    Ok((value, text[values.byte_offset()..].trim().to_owned()))
}

async fn run(afdg: &Afdg, command: &str) -> Result<String> {
    afdg.well(&Vec::from_iter(command.split(' '))).await
}

fn column<'a>(rows: &'a Value, field: &str) -> Vec<&'a str> {
    rows.as_array().into_iter().flatten().filter_map(|row| row[field].as_str()).collect()
}

async fn import(afdg: &Afdg, folder: &Path, agent: &str, entities: Map<String, Value>) -> Result<()> {
    let file = folder.join("import.jsonl");
    std::fs::write(&file, format!("{}\n", json!({"agent": agent, "entities": entities})))?;
    afdg.well(&["agent", "import", &file.to_string_lossy(), "--reason", "a test"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_are_paged_and_say_when_there_is_more() -> Result<()> {
    let [_, releasing] = checkouts(Ledger::default(), "charge");
    let (grid, folder) = grid(|options| {
        options.agents = Arc::new(NativeHost::new().with(releasing).with(afdg_example_counter::counter()));
        (options.size.nodes, options.size.regions) = (Some(1), Some(2));
    })
    .await?;
    let afdg = Afdg::new(grid.endpoint());
    entities(&afdg, folder.path()).await?;
    large_items(&afdg, folder.path()).await?;
    let client = Client::connect(&grid.endpoint()).await?;
    agents_and_audit(&afdg, &client).await?;
    errors(&afdg, &client).await?;
    promises(&afdg, &client).await?;
    grid.stop().await;
    Ok(())
}

async fn entities(afdg: &Afdg, folder: &Path) -> Result<()> {
    let keys: Vec<_> = (0..2_001).map(|number| format!("e/{number}")).collect();
    import(afdg, folder, MANY, keys.iter().map(|key| (key.clone(), json!([1]))).collect()).await?;
    let text = run(afdg, &format!("agent describe {MANY}")).await?;
    ensure!(text.contains("only the first 1,000 entities") && text.contains("--limit 0"), "{text}");
    let cases = [
        ("", 0..1_000, true),
        (" --limit 0", 0..2_001, false),
        (" --limit 1500 --after e/9", 10..1_510, true),
        (" --after e/1000", 1_001..2_001, false),
        (" --prefix e/200 --after e/200", 2_000..2_001, false),
        (" --prefix f", 0..0, false),
    ];
    for (options, range, has_more) in cases {
        let (found, notes) = json_and_notes(afdg, &format!("agent inspect {MANY}{options}")).await?;
        assert_eq!(column(&found["entities"], "key"), keys[range], "{options}");
        assert_eq!((&found["more_entities"], !notes.is_empty()), (&json!(has_more), has_more), "{options}");
    }
    afdg.fails_with(&["agent", "describe", MANY, "--after", &"k".repeat(256)], 2, &["255 bytes"]).await
}

/// The items fill more than one response.
async fn large_items(afdg: &Afdg, folder: &Path) -> Result<()> {
    // A control character has six bytes as JSON.
    let (agent, items) = ("checkout.v1.Releasing/large", json!(["\u{1}".repeat(150_000)]));
    import(afdg, folder, agent, (0..5).map(|key| (key.to_string(), items.clone())).collect()).await?;
    let found = afdg.json_value(&["agent", "inspect", agent]).await?;
    ensure!((0..5).all(|index| found["entities"][index]["items"] == items), "items are missing");
    Ok(())
}

async fn agents_and_audit(afdg: &Afdg, client: &Client) -> Result<()> {
    ensure!(run(afdg, "agent list --limit 1").await?.contains("only the first 1"));
    assert_eq!(run(afdg, "agent list --limit 2").await?.lines().count(), 2);
    ensure!(run(afdg, "agent list --largest --limit 1").await?.contains("only the 1 largest"));
    let (_, notes) = json_and_notes(afdg, "audit list --limit 1").await?;
    ensure!(notes.contains("only the latest 1"), "{notes}");
    // The catalog may add records of its own, but only newer ones.
    let (mut indexes, mut page_token) = (Vec::new(), String::new());
    while indexes.is_empty() || !page_token.is_empty() {
        let request = ListAuditRequest { limit: 1, page_token };
        let page = ClusterClient::new(client.channel()).list_audit(request).await?.into_inner();
        indexes.push(json!(page.records[0].index));
        page_token = page.next_page_token;
    }
    let all = afdg.json_value(&["audit", "list"]).await?;
    let all: Vec<_> = all.as_array().into_iter().flatten().map(|record| record["index"].clone()).collect();
    ensure!(indexes.len() >= 2 && all.ends_with(&indexes), "{indexes:?} of {all:?}");
    Ok(())
}

async fn errors(afdg: &Afdg, client: &Client) -> Result<()> {
    for _ in 0..3 {
        let add = AddRequest { counter: "full".to_owned(), delta: i64::MAX };
        let _ = client.call::<_, ()>("/counter.v1.Counter/Add", add).await;
    }
    eventually(async || {
        let (all, notes) = json_and_notes(afdg, "errors --limit 0").await?;
        ensure!(
            column(&all["errors"], "agent").len() == 2 && all["more"] == false && notes.is_empty(),
            "{all}"
        );
        Ok(())
    })
    .await?;
    let (first, notes) = json_and_notes(afdg, "errors --limit 1").await?;
    ensure!(first["more"] == true && notes.contains("--limit 0"), "{first} {notes}");
    Ok(())
}

/// The purchases have more actions and promises than one page checks.
async fn promises(afdg: &Afdg, client: &Client) -> Result<()> {
    const PURCHASES: usize = 130;
    let buy = |order: usize| {
        let request =
            BuyRequest { checkout: "shop".to_owned(), order: order.to_string(), timeout_ms: 600_000 };
        // A deadline drops the purchases that still wait for their turn.
        let mut request = tonic::Request::new(request);
        request.set_timeout(Duration::from_secs(300));
        client.request::<_, ()>("/checkout.v1.Releasing/Buy", request)
    };
    let listed = eventually(async || {
        let (found, _) = json_and_notes(afdg, &format!("agent describe {SHOP}")).await?;
        let ids = column(&found["promises"], "id");
        ensure!(
            ids.len() == PURCHASES && BTreeSet::from_iter(&ids).len() == PURCHASES,
            "{} promises",
            ids.len()
        );
        Ok(found)
    });
    // The calls wait for their promises.
    let calls = join_all((0..PURCHASES).map(buy)).then(|_| std::future::pending());
    let all = tokio::select! {
        listed = listed => listed?,
        never = calls => never,
    };
    assert_eq!(all["more_promises"], false);
    let (first, notes) = json_and_notes(afdg, &format!("agent describe {SHOP} --limit 129")).await?;
    ensure!(first["more_promises"] == true && notes.contains("129 open promises"), "{notes}");
    Ok(())
}
