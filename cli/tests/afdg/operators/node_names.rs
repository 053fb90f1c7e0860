//! Operators see the names of region nodes, never bare ids.

use crate::operators::afdg::Afdg;
use afdg_tests::eventually;
use anyhow::{Context, Result, ensure};

/// Waits until the output contains `part`, with any spacing. Panics if a bare number follows a word for a node.
async fn shows(afdg: &Afdg, line: &str, part: &str) -> Result<()> {
    eventually(async || {
        let (_, text) = afdg.run(&line.split(' ').collect::<Vec<_>>()).await?;
        let words: Vec<_> = text.split_whitespace().collect();
        for pair in
            words.windows(2).filter(|pair| ["node", "leader", "follower", "replicas"].contains(&pair[0]))
        {
            assert!(!pair[1].starts_with(|c: char| c.is_ascii_digit()), "{line}: {text}");
        }
        ensure!(words.join(" ").contains(part), "{line} lacks '{part}': {text}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn outputs_refusals_and_the_audit_log_name_nodes() -> Result<()> {
    let (mut grid, _folder) = afdg_tests::grid(|options| options.size.regions = Some(1)).await?;
    let afdg = Afdg::new(grid.endpoint());
    for (line, part) in [
        ("region list", ", node-"),
        ("region describe 1", "follower node-"),
        ("type describe bank.v1.Account", "on node-1, node-2, node-3"),
        ("node drain 2 --dry-run", "give its name, or id:2"),
        ("node drain node-2 --dry-run", "node-2 has replicas"),
        ("node forget node-2 --dry-run", "node-2 is live"),
        ("region move 1 --from node-1 --to node-2 --dry-run", "node-2 has a replica"),
        ("type remove bank.v1.Account --reason x", "message node-"),
        ("region transfer-leader 1 node-2 --reason x", "transferring"),
        ("audit list", "the lead of region 1 to node-2"),
    ] {
        shows(&afdg, line, part).await?;
    }
    grid.add_node().await?;
    shows(&afdg, "node drain node-1 --reason x --wait", "node-1 can be stopped").await?;
    shows(&afdg, "audit list", "replica on node-1 to node-4 node-1 is drained").await?;
    grid.stop_node("node-1").await?;
    shows(&afdg, "node forget node-1 --reason x", "forgot node-1.").await?;
    shows(&afdg, "audit list", "was node-1)").await?;

    // The name of an agent's leader is also known while the catalog is down.
    grid.stop_catalog(1).await?;
    grid.stop_catalog(2).await?;
    shows(&afdg, "agent describe bank.v1.Account/a", "leader node-").await?;
    eventually(async || {
        let agent = afdg.json_value(&["agent", "describe", "bank.v1.Account/a"]).await?;
        ensure!(agent["leader_name"] == grid.leader_of(1).context("no leader")?, "{agent}");
        Ok(())
    })
    .await?;
    grid.stop().await;
    Ok(())
}
