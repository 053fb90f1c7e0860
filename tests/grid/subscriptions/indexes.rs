//! Searches with an index find the same agents as scans.

use super::{
    api::{Api, PARTITIONS, entry, signature},
    during, size, start,
    tally::{
        TALLY, program,
        v1::{Entry, TallyCalls},
    },
};
use afdg_backup::Repository;
use afdg_client::Condition;
use afdg_proto::pb::admin::{
    CreateIndexRequest, DropIndexRequest, ListIndexesRequest, indexes_client::IndexesClient,
};
use afdg_tests::{cluster::Cluster, eventually, until};
use anyhow::{Context, Result, ensure};
use futures::{FutureExt, future::try_join_all};

/// A build takes several steps for so many agents.
const AGENTS: i64 = 1_200;
/// The agents have the numbers below this one.
const VALUES: i64 = 7;
/// Number of agents that each step of the writer changes.
const WRITES: i64 = 16;
const DECLARED: &str = "last.declared";
const CREATED: &str = "last.created";
const SCANNED: &str = "last.scanned";

#[tokio::test(flavor = "multi_thread")]
async fn indexes_equal_scans_after_a_build_and_shifts_during_writes_and_after_a_restore() -> Result<()> {
    let (grid, api, _folder) = start(program(), size(1, 1)).await?;
    for partition in 0..PARTITIONS {
        let own = (i64::from(partition)..AGENTS).step_by(PARTITIONS as usize);
        api.publish("entries", partition, own.map(|key| entry(&key.to_string(), key % VALUES)).collect())
            .await?;
    }
    api.until_delivered("entries").await?;
    let (keys, has_scanned) = find(&api, "", vec![Condition::equal(CREATED, 3)]).await?;
    assert_eq!((keys.len(), has_scanned), ((0..AGENTS).filter(|key| key % VALUES == 3).count(), true));

    during(create_index(&api).boxed_local(), async |step| write(&api, step).await).await?;
    compare_with_scans(&api).await?;

    // The merge returns the agents to the region that has indexed them before.
    let cluster = Cluster::new(&grid.endpoint())?;
    let new = during(cluster.split(1).boxed_local(), async |step| write(&api, 100 + step).await).await?;
    compare_with_scans(&api).await?;
    during(cluster.merge(new, 1).boxed_local(), async |step| write(&api, 300 + step).await).await?;
    let before = compare_with_scans(&api).await?;
    let repository = Repository::in_memory();
    let manifest = api.back_up(&repository).await?;
    grid.stop().await;

    let (grid, api, _folder) = start(program(), size(1, 3)).await?;
    api.restore(&repository, &manifest).await?;
    assert_eq!(compare_with_scans(&api).await?, before);
    only_an_undeclared_index_can_be_dropped(&api).await?;
    grid.stop().await;
    Ok(())
}

/// Gives some agents all over the slots another number.
async fn write(api: &Api, step: i64) -> Result<()> {
    let calls = (step * WRITES..(step + 1) * WRITES).map(|count| {
        let entry = Entry { number: count % VALUES, ..Default::default() };
        api.client.call(TallyCalls::on_entry(&(count * 37 % AGENTS).to_string(), entry)).into_future()
    });
    try_join_all(calls).await?;
    Ok(())
}

async fn create_index(api: &Api) -> Result<()> {
    let (actor, reason) = signature();
    let request = CreateIndexRequest { r#type: TALLY.into(), path: CREATED.into(), actor, reason };
    IndexesClient::new(api.channel.clone()).create_index(request).await?;
    until_built(api).await
}

async fn until_built(api: &Api) -> Result<()> {
    let mut client = IndexesClient::new(api.channel.clone());
    eventually(async || {
        let indexes = client.list_indexes(ListIndexesRequest::default()).await?.into_inner().indexes;
        let built = indexes.iter().filter(|index| index.regions > 0 && index.regions_built == index.regions);
        ensure!(built.count() == 2, "{indexes:?}");
        Ok(())
    })
    .await
}

/// Returns the sorted keys of all pages, and whether any page was scanned.
async fn find(api: &Api, prefix: &str, conditions: Vec<Condition>) -> Result<(Vec<String>, bool)> {
    let (mut finder, mut keys) = (api.client.find(TALLY, conditions).key_prefix(prefix), Vec::new());
    while let Some(page) = Box::pin(finder.next_page()).await? {
        keys.extend(page);
    }
    keys.sort();
    Ok((keys, finder.has_scanned()))
}

/// Returns key prefixes with conditions on a path. The first two searches match each agent once.
fn searches(path: &str) -> [(&'static str, Vec<Condition>); 4] {
    [
        ("", vec![Condition::equal(path, 0)]),
        ("", vec![Condition::greater(path, 0)]),
        ("1", vec![Condition::at_least(path, 2), Condition::less(path, 4)]),
        ("", vec![Condition::equal(path, 5), Condition::at_most(SCANNED, 4)]),
    ]
}

/// Checks both indexes, and returns the results of the scans.
async fn compare_with_scans(api: &Api) -> Result<Vec<Vec<String>>> {
    until_built(api).await?;
    let mut scans = Vec::new();
    for (prefix, conditions) in searches(SCANNED) {
        let (keys, has_scanned) = find(api, prefix, conditions).await?;
        assert!(has_scanned);
        scans.push(keys);
    }
    assert_eq!(scans[0].len() + scans[1].len(), AGENTS as usize);
    for path in [DECLARED, CREATED] {
        for ((prefix, conditions), scanned) in searches(path).into_iter().zip(&scans) {
            let (keys, has_scanned) = find(api, prefix, conditions.clone()).await?;
            assert_eq!((&keys, has_scanned), (scanned, false), "{conditions:?}");
        }
    }
    Ok(scans)
}

async fn only_an_undeclared_index_can_be_dropped(api: &Api) -> Result<()> {
    let request = |path: &str| {
        let (actor, reason) = signature();
        DropIndexRequest { r#type: TALLY.into(), path: path.into(), actor, reason }
    };
    let mut client = IndexesClient::new(api.channel.clone());
    let refusal = client.drop_index(request(DECLARED)).await.err().context("a declared index was dropped")?;
    assert!(refusal.message().contains("declares the index"), "{refusal}");
    let (indexed, _) = find(api, "", vec![Condition::equal(CREATED, 0)]).await?;
    client.drop_index(request(CREATED)).await?;
    until("the search scans", async || {
        let (keys, has_scanned) = find(api, "", vec![Condition::equal(CREATED, 0)]).await?;
        assert_eq!(keys, indexed);
        Ok(has_scanned)
    })
    .await
}
