//! Backups of a bank under load, restored into other clusters.

use crate::changes::{
    connect,
    payment::{Payments, balance, open, pay_held},
    program,
};
use afdg_agent::AgentType;
use afdg_backup::{Actor, Grid, Manifest, Repository, RestoreOptions, Restored, create, restore};
use afdg_dev_grid::{DevGrid, Size};
use afdg_example_bank::v1::{TransferRequest, TransferResponse};
use afdg_proto::pb::{
    admin::{
        BeginRestoreRequest, ListAgentsRequest, RestoreRowsRequest, Row, agents_client::AgentsClient,
        backups_client::BackupsClient,
    },
    v1::{CallRequest, grid_client::GridClient},
};
use afdg_tests::{
    alarm::v1::{ReadRequest, Rings, SetRequest, SetResponse},
    client::Client,
    until,
};
use anyhow::{Context, Result};
use futures::future::try_join_all;
use std::{
    collections::BTreeSet,
    convert::Infallible,
    path::Path,
    time::{Duration, UNIX_EPOCH},
};
use tempfile::TempDir;

const ACCOUNTS: usize = 32;
const RINGS: u64 = 100;
/// Longer than message ids are kept.
const WEEK_MS: i64 = 7 * 24 * 60 * 60 * 1_000;

/// Starts a grid whose time is a week later.
pub async fn start_later(
    types: impl IntoIterator<Item = AgentType>,
    nodes: u16,
    regions: u16,
) -> Result<(DevGrid, Client, TempDir)> {
    let (grid, folder) = afdg_tests::grid(|options| {
        options.agents = program(types);
        options.size = Size { catalogs: Some(1), nodes: Some(nodes), regions: Some(regions) };
        options.clocks_ahead_ms = (1..=nodes)
            .map(|node| format!("node-{node}"))
            .chain(["catalog-1".into(), "extension-1".into()])
            .map(|server| (server, WEEK_MS))
            .collect();
    })
    .await?;
    let client = connect(&grid).await?;
    Ok((grid, client, folder))
}

pub async fn restore_into(client: &Client, repository: &Repository, manifest: &Manifest) -> Result<Restored> {
    let options = RestoreOptions {
        actor: Actor { actor: "a test".into(), reason: "a test".into() },
        ..Default::default()
    };
    Ok(restore(&Grid::new(client.channel(), None), repository, manifest, &options).await?)
}

async fn transfer_forever(client: &Client, from: usize) -> Result<Infallible> {
    let request =
        TransferRequest { from: from.to_string(), to: (ACCOUNTS - 1 - from).to_string(), cents: 1 << from };
    loop {
        client.call::<_, TransferResponse>("/bank.v1.Account/Transfer", request.clone()).await?;
    }
}

async fn rings(client: &Client) -> Result<Vec<String>> {
    let rings: Rings = client.call("/alarm.v1.Alarm/Read", ReadRequest { alarm: "bell".to_owned() }).await?;
    Ok(rings.rings.into_iter().map(|ring| ring.message_id).collect())
}

/// Takes a full and an incremental backup while transfers, a payment and a schedule are in progress.
async fn back_up_a_bank(repository: &Repository) -> Result<Manifest> {
    let payments = Payments::default();
    let (grid, _folder) = afdg_tests::grid(|options| options.agents = program([payments.version(1)])).await?;
    let client = connect(&grid).await?;
    for account in (0..ACCOUNTS).map(|number| number.to_string()).chain(["customer".to_owned()]) {
        open(&client, &account).await?;
    }
    payments.hold(&client, "held").await?;
    let start_ms = UNIX_EPOCH.elapsed()?.as_millis() as u64 + 2_000;
    let set = SetRequest {
        alarm: "clock".into(),
        name: "tick".into(),
        to: "bell".into(),
        missed: "all".into(),
        period_ms: 100,
        start_ms,
        until_ms: start_ms + 100 * (RINGS - 1),
        ..Default::default()
    };
    let SetResponse { at_ms } = client.call("/alarm.v1.Alarm/Set", set).await?;
    assert!(at_ms <= start_ms);
    let backups = async {
        let grid = Grid::new(client.channel(), None);
        create(&grid, repository, false).await?;
        until("the schedule has begun", async || Ok(rings(&client).await?.len() > 2)).await?;
        anyhow::Ok(create(&grid, repository, false).await?)
    };
    let manifest = tokio::select! {
        Err(error) = try_join_all((0..8).map(|from| transfer_forever(&client, from))) => return Err(error),
        manifest = backups => manifest?,
    };
    let refusal = restore_into(&client, repository, &manifest).await.err().context("data was overwritten")?;
    assert!(refusal.to_string().contains("has data"), "{refusal}");
    payments.release();
    grid.stop().await;
    Ok(manifest)
}

async fn check_bank(client: &Client) -> Result<()> {
    assert_eq!(pay_held(client, "held").await?, 1);
    assert_eq!((balance(client, "customer").await?, balance(client, "club").await?), (999_900, 100));
    until("the schedule has ended", async || Ok(rings(client).await?.len() as u64 >= RINGS)).await?;
    let accounts: Vec<_> = (0..ACCOUNTS).map(|number| number.to_string()).collect();
    until("the interrupted transfers have ended without a loss", async || {
        let balances = try_join_all(accounts.iter().map(|account| balance(client, account))).await?;
        Ok(balances.iter().sum::<i64>() == 1_000_000 * ACCOUNTS as i64)
    })
    .await?;
    assert!(balance(client, "0").await? < 1_000_000);
    for account in &accounts {
        assert_eq!(open(client, account).await?, 1_000_000, "the recorded reply");
    }
    let rings = rings(client).await?;
    assert_eq!([rings.len(), BTreeSet::from_iter(&rings).len()], [RINGS as usize; 2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bank_under_load_is_restored_a_week_later_with_more_regions() -> Result<()> {
    let (repository, payments) = (Repository::in_memory(), Payments::default());
    let manifest = back_up_a_bank(&repository).await?;
    let (grid, client, _folder) = start_later([payments.version(1)], 4, 5).await?;
    payments.release();
    assert_eq!(restore_into(&client, &repository, &manifest).await?, Restored::Now);
    check_bank(&client).await?;
    assert_eq!(restore_into(&client, &repository, &manifest).await?, Restored::Before);
    grid.stop().await;
    Ok(())
}

/// The stored backup is a result of [`back_up_a_bank`]. Add one for each format version, and never change one.
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_restore_of_an_old_backup_continues_with_fewer_regions() -> Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/backups/format-5");
    let (repository, payments) =
        (Repository::open(&folder.to_string_lossy(), Some("5".repeat(64).parse()?))?, Payments::default());
    let manifest = repository.manifest(repository.ids().await?.last().context("no backup")?).await?;
    let (mut grid, client, _folder) = start_later([payments.version(1)], 1, 1).await?;

    let (mut backups, backup) = (BackupsClient::new(client.channel()), manifest.id.clone());
    let (time_ms, actor, reason) = (manifest.snapshot.time_ms, "a test".to_owned(), "a test".to_owned());
    backups
        .begin_restore(BeginRestoreRequest {
            backup: backup.clone(),
            time_ms,
            actor,
            reason,
            ..Default::default()
        })
        .await?;
    for table in [0x01, 0x02, 0x10, 0x20, 0x21, 0x27, 0x31, 0x40, 0x60, 0xf0, 0xf1] {
        let rows = vec![Row { key: vec![table].into(), value: "junk".into() }];
        let refusal =
            backups.restore_rows(RestoreRowsRequest { backup: backup.clone(), region: 1, rows }).await;
        assert_eq!(refusal.err().map(|status| status.code()), Some(tonic::Code::InvalidArgument));
    }
    grid.stop_node("node-1").await?;
    grid.start_node("node-1").await?;
    for max_staleness_ms in [None, Some(60_000)] {
        let read = CallRequest {
            agent: "bank.v1.Account/0".into(),
            method: "GetBalance".into(),
            timeout_ms: 300,
            max_staleness_ms,
            ..Default::default()
        };
        until("the region says why it refuses", async || {
            let refusal = GridClient::new(client.channel())
                .call(read.clone())
                .await
                .err()
                .context("incomplete data was read")?;
            Ok(refusal.message().contains("a backup is being restored"))
        })
        .await?;
    }
    let mut list = tonic::Request::new(ListAgentsRequest::default());
    list.set_timeout(Duration::from_millis(300));
    assert!(AgentsClient::new(client.channel()).list_agents(list).await.is_err());
    payments.release();
    restore_into(&client, &repository, &manifest).await?;
    check_bank(&client).await?;
    grid.stop().await;
    Ok(())
}
