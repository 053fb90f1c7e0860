//! Transactions in a cluster of an earlier format version.

use super::{append_to_both, program};
use crate::old_cluster::with_upgrade;
use afdg_tests::{
    client::Client,
    eventually,
    lists::v1::{Plan, Seen, Values},
};
use afdg_types::Feature;
use anyhow::Result;

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_refused_until_the_upgrade() -> Result<()> {
    let (plan, read) = (append_to_both("a", "b"), Plan::of("b", "Read"));
    let transact = async |client: &Client| client.call::<_, Seen>(&plan.path(), plan.clone()).await;
    let values = async |client: &Client| {
        anyhow::Ok(client.call::<_, Values>(&read.path(), read.clone()).await?.values)
    };
    let before = async |endpoint: &str| {
        let client = Client::lazy(endpoint)?;
        eventually(async || values(&client).await).await?;
        let status = transact(&client).await.unwrap_err();
        assert!(status.message().contains("run 'afdg cluster upgrade'"), "{status}");
        assert!(values(&client).await?.is_empty());
        Ok(client)
    };
    let after = async |client: Client| {
        eventually(async || Ok(transact(&client).await?)).await?;
        assert_eq!(values(&client).await?, [17]);
        Ok(())
    };
    with_upgrade(Feature::Transactions.version() - 1, program(), before, after).await
}
