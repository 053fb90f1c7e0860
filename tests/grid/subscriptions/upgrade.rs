//! A cluster whose format version has no subscriptions and indexes yet.

use super::{
    api::{Api, entry, signature},
    tally::{
        TALLY, program,
        v1::{Row, Rows, TallyCalls},
    },
};
use crate::old_cluster::with_upgrade;
use afdg_client::Condition;
use afdg_proto::pb::{
    admin::{CreateIndexRequest, indexes_client::IndexesClient},
    v1::{ScatterRequest, ScatterWhereRequest, grid_client::GridClient},
};
use afdg_tests::{eventually, until};
use afdg_types::Feature;
use anyhow::{Result, ensure};

#[tokio::test(flavor = "multi_thread")]
async fn declarations_and_searches_wait_for_the_upgrade() -> Result<()> {
    let before = async |endpoint: &str| {
        let api = Api::new(endpoint)?;
        only_topics_exist(&api).await?;
        Ok(api)
    };
    let after = async |api: Api| everything_works(&api).await;
    with_upgrade(Feature::Definitions.version() - 1, program(), before, after).await
}

async fn only_topics_exist(api: &Api) -> Result<()> {
    eventually(async || {
        ensure!(api.list_topics().await?.len() == 3, "the declared topics are missing");
        Ok(())
    })
    .await?;
    api.publish("entries", 0, vec![entry("ann", 1)]).await?;
    let subscription = api.subscription(TALLY, "entries").await?;
    assert_eq!(subscription.state, "waiting");

    let (actor, reason) = signature();
    let index = CreateIndexRequest { r#type: TALLY.into(), path: "last.created".into(), actor, reason };
    let scatter = Some(ScatterRequest { r#type: TALLY.into(), method: "Read".into(), ..Default::default() });
    let scatter = ScatterWhereRequest { scatter, conditions: vec!["last.declared = 1".into()] };
    let refusals = [
        subscription.problem,
        refusal(api.set_paused("entries", true).await),
        refusal(IndexesClient::new(api.channel.clone()).create_index(index).await),
        refusal(GridClient::new(api.channel.clone()).scatter_where(scatter).await),
        refusal(find(api).await),
        refusal(put(api).await),
    ];
    assert!(refusals.iter().all(|text| text.contains("afdg cluster upgrade")), "{refusals:#?}");
    assert!(api.notes(TALLY, "ann").await?.is_empty());
    Ok(())
}

async fn everything_works(api: &Api) -> Result<()> {
    assert_eq!(api.check_entries().await?, 1);
    until("the declared index answers", async || Ok(find(api).await? == (vec!["ann".to_owned()], false)))
        .await?;
    put(api).await?;
    until("the keyed record has arrived", async || Ok(api.numbers("bob").await? == [2])).await
}

fn refusal<T>(result: Result<T, impl ToString>) -> String {
    result.err().map(|error| error.to_string()).unwrap_or_default()
}

/// Returns the first keys that a search finds, and whether it has scanned.
async fn find(api: &Api) -> Result<(Vec<String>, bool)> {
    let mut finder = api.client.find(TALLY, [Condition::equal("last.declared", 1)]);
    let keys = Box::pin(finder.next_page()).await?.unwrap_or_default();
    Ok((keys, finder.has_scanned()))
}

async fn put(api: &Api) -> Result<()> {
    let rows = vec![Row { key: "bob".to_owned(), number: Some(2) }];
    Ok(api.client.call(TallyCalls::put("writer", Rows { rows })).await?)
}
