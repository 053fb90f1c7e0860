//! `afdg group` with readers that are not members. `tests/e2e/kafka_port` checks Kafka's consumers.

use crate::operators::afdg::Afdg;
use anyhow::Result;
use serde_json::json;

const AGENTS: usize = 8;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_listed_paused_moved_and_deleted() -> Result<()> {
    let (grid, _folder) = afdg_tests::grid(|options| options.size.regions = Some(2)).await?;
    let afdg = Afdg::new(grid.endpoint());
    let run = async |line: &str| afdg.well(&words(line)).await;
    let describe = async || afdg.json_value(&words("group describe billing")).await;
    let read = async || run("topic read orders --group billing --max 1").await;
    run("topic create orders").await?;
    for value in ["apple", "berry", "cherry"] {
        run(&format!("topic publish orders --partition 1 {value}")).await?;
    }
    afdg.fails_with(&words("group pause billing --reason x"), 2, &["no such group"]).await?;
    assert!(read().await?.contains("apple"));
    assert_eq!(describe().await?["lag"], 2);

    assert!(run("group pause billing --reason repairs").await?.contains("is paused"));
    assert!(!read().await?.contains("berry"));
    for (to, lag) in [("end", 0), ("1h", 3), ("2999-01-01", 0), ("beginning", 3), ("2 --partition 1", 1)] {
        run(&format!("group seek billing orders --to {to} --reason x")).await?;
        assert_eq!(describe().await?["lag"], lag, "{to}");
    }
    run("group seek billing orders --to end --dry-run").await?;
    let (code, text) = afdg.run(&words("group seek billing orders --to 1 --reason x")).await?;
    assert!(code != 0 && text.contains("partition 0"), "{text}");
    run("group resume billing --reason x").await?;
    assert!(read().await?.contains("cherry"));

    // Groups and other agents lie between each other, and each listing shows only its own kind.
    run("topic create other").await?;
    for number in 0..AGENTS {
        run(&format!("group seek g{number} other --to end --reason x")).await?;
        run(&format!(r#"call bank.v1.Account/a{number} Deposit {{"cents":1}}"#)).await?;
    }
    assert_eq!(afdg.json(&words("group list")).await?.len(), AGENTS + 1);
    let billing =
        json!({"name": "billing", "state": "empty", "member_count": 0, "topics": ["orders"], "lag": 0});
    assert_eq!(afdg.json(&words("group list orders")).await?, [billing]);
    for listing in ["agent list", "agent list --largest", "schedule list", "type list"] {
        assert!(!run(listing).await?.contains("afdg.internal"), "{listing}");
    }

    run("topic delete orders --reason x").await?;
    run("topic create orders").await?;
    assert_eq!(describe().await?["positions"], json!([]));
    run("topic publish orders --partition 1 damson").await?;
    assert!(read().await?.contains("damson"));
    run("group delete billing --reason x").await?;
    afdg.fails_with(&words("group describe billing"), 2, &["no such group"]).await?;
    let audit = run("audit list").await?;
    for entry in ["pause 1 group: billing", "partition 1 of orders to offset 2", "resume 1", "delete 1 group"]
    {
        assert!(audit.contains(entry), "{audit}");
    }
    assert!(!audit.contains("to offset 1"), "{audit}");
    grid.stop().await;
    Ok(())
}
