//! Backups, exports and restores while slots change regions.

use super::{merge, split};
use afdg_agent::NativeHost;
use afdg_backup::{
    Actor, Grid, Manifest, Repository, RestoreOptions, Restored,
    agents::{Selection, export, export_backup},
    create, restore, verify,
};
use afdg_dev_grid::DevGrid;
use afdg_example_bank::v1::{Balance, DepositRequest, GetBalanceRequest, TransferRequest, TransferResponse};
use afdg_proto::pb::admin::{
    CreateSnapshotRequest, ReadSnapshotRequest, Snapshot, UpdateSnapshotRequest,
    backups_client::BackupsClient,
};
use afdg_tests::{client::Client, cluster::Cluster, eventually, until};
use afdg_types::{AgentRef, Slot, SlotRange, SlotSet, limits::FORMAT_VERSION};
use anyhow::{Context, Result};
use futures::future::try_join_all;
use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};
use tempfile::TempDir;

const TYPE: &str = "bank.v1.Account";
const ACCOUNTS: u64 = 32;
const CENTS: i64 = 1_000_000;

async fn start() -> Result<(DevGrid, Client, TempDir)> {
    let (grid, folder) = afdg_tests::grid(|options| {
        let agents = NativeHost::new().with(afdg_example_bank::account());
        options.agents = Arc::new(agents.with(afdg_example_counter::counter()));
        options.size.regions = Some(2);
    })
    .await?;
    let client = Client::connect(&grid.endpoint()).await?;
    Ok((grid, client, folder))
}

/// Returns the balance after the first deposit, also if it is repeated.
async fn open(client: &Client, account: u64) -> Result<i64> {
    let request = DepositRequest { account: account.to_string(), cents: CENTS };
    Ok(client.call_once::<_, Balance>("/bank.v1.Account/Deposit", request, "open").await?.cents)
}

async fn balance(client: &Client, account: u64) -> Result<i64> {
    let request = GetBalanceRequest { account: account.to_string() };
    Ok(client.call::<_, Balance>("/bank.v1.Account/GetBalance", request).await?.cents)
}

async fn transfer_forever(client: &Client, first: u64) -> Result<Infallible> {
    let mut from = first;
    loop {
        // Only in one direction, because opposite transfers can deadlock.
        from = (from + 5) % (ACCOUNTS / 2);
        let request =
            TransferRequest { from: from.to_string(), to: (ACCOUNTS - 1 - from).to_string(), cents: 1 };
        client.call::<_, TransferResponse>("/bank.v1.Account/Transfer", request).await?;
    }
}

/// Returns the number of accounts in a backup. An account that is in two regions counts twice.
async fn accounts_in(repository: &Repository, manifest: &Manifest) -> Result<u64> {
    verify(repository, manifest).await?;
    Ok(export_backup(repository, manifest, &Selection::Type(TYPE.to_owned()), &mut Vec::new()).await?.agents)
}

/// Returns the keys of a region's rows in a snapshot.
async fn keys_in(client: &Client, snapshot: &Snapshot, region: u64) -> Result<Vec<bytes::Bytes>> {
    let (node, mut keys, mut next) = (snapshot.nodes[&region], Vec::new(), Some(Default::default()));
    while let Some(from) = next {
        let request = ReadSnapshotRequest { snapshot: snapshot.id, region, node, from, ..Default::default() };
        let page = BackupsClient::new(client.channel()).read_snapshot(request).await?.into_inner();
        keys.extend(page.rows.into_iter().map(|row| row.key));
        next = page.next;
    }
    Ok(keys)
}

async fn update(client: &Client, snapshot: &Snapshot, delete: bool) -> Result<()> {
    let nodes = snapshot.nodes.clone().into_iter().collect();
    let request = UpdateSnapshotRequest { snapshot: snapshot.id, nodes, delete };
    BackupsClient::new(client.channel()).update_snapshot(request).await?;
    Ok(())
}

async fn keep_forever(client: &Client, snapshot: &Snapshot) -> Result<Infallible> {
    loop {
        update(client, snapshot, false).await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Splits region 1 and merges region 2 into the new one while a snapshot exists. Returns the new region.
async fn shift_under_a_snapshot(grid: &DevGrid, client: &Client, repository: &Repository) -> Result<u64> {
    let taken = eventually(async || {
        let request = CreateSnapshotRequest { format_version: FORMAT_VERSION, ..Default::default() };
        Ok(BackupsClient::new(client.channel()).create_snapshot(request).await?)
    });
    let snapshot = taken.await?.into_inner().snapshot.context("no snapshot")?;
    let before = keys_in(client, &snapshot, 2).await?;
    let shifts = async {
        let new = split(grid, 1).await?;
        merge(grid, 2, new).await?;
        // The snapshot delays the purge, so region 1 still has the rows that it has given away.
        let manifest = create(&Grid::new(client.channel(), None), repository, false).await?;
        assert_eq!(accounts_in(repository, &manifest).await?, ACCOUNTS);
        assert!(!before.is_empty() && keys_in(client, &snapshot, 2).await? == before);
        anyhow::Ok(new)
    };
    let new = tokio::select! {
        Err(error) = keep_forever(client, &snapshot) => return Err(error),
        new = shifts => new?,
    };
    update(client, &snapshot, true).await?;
    Ok(new)
}

/// Takes backups and exports until a split and a merge are over. Returns the last backup that began before that.
async fn back_up_during_shifts(
    grid: &DevGrid,
    client: &Client,
    repository: &Repository,
    region: u64,
) -> Result<Manifest> {
    let (is_over, source) = (AtomicBool::new(false), Grid::new(client.channel(), None));
    let shifts = async {
        split(grid, region).await?;
        merge(grid, 1, region).await?;
        is_over.store(true, SeqCst);
        anyhow::Ok(())
    };
    let backups = async {
        let named = (0..ACCOUNTS).map(|account| AgentRef::new(TYPE, &account.to_string()));
        let named = Selection::Agents(named.collect::<Result<_, _>>()?);
        loop {
            let manifest = create(&source, repository, false).await?;
            assert_eq!(accounts_in(repository, &manifest).await?, ACCOUNTS);
            assert_eq!(export(&source, &named, &[], &mut Vec::new()).await?.agents, ACCOUNTS);
            if is_over.load(SeqCst) {
                return anyhow::Ok(manifest);
            }
        }
    };
    tokio::select! {
        Err(error) = try_join_all((0..2).map(|first| transfer_forever(client, first))) => Err(error),
        done = futures::future::try_join(shifts, backups) => Ok(done?.1),
    }
}

async fn check_export_of_slots(repository: &Repository, manifest: &Manifest) -> Result<()> {
    let slots = SlotSet::from(SlotRange { first: Slot(3_000), last: Slot(11_000) });
    let is_inside = |account: &u64| {
        AgentRef::new(TYPE, &account.to_string()).is_ok_and(|it| slots.contains(Slot::of(&it)))
    };
    let expected = (0..ACCOUNTS).filter(is_inside).count() as u64;
    assert!((1..ACCOUNTS).contains(&expected));
    assert_eq!(accounts_in(repository, &manifest.clone().only_slots(&slots)).await?, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bank_is_backed_up_and_restored_during_shifts() -> Result<()> {
    let ((grid, client, _folder), repository) = (start().await?, Repository::in_memory());
    try_join_all((0..ACCOUNTS).map(|account| open(&client, account))).await?;
    let new = shift_under_a_snapshot(&grid, &client, &repository).await?;
    let manifest = back_up_during_shifts(&grid, &client, &repository, new).await?;
    check_export_of_slots(&repository, &manifest).await?;
    grid.stop().await;

    let (grid, client, _folder) = start().await?;
    let (target, cluster) = (Grid::new(client.channel(), None), Cluster::new(&grid.endpoint())?);
    let actor = Actor { actor: "a test".into(), reason: "a test".into() };
    let options = RestoreOptions { actor, ..Default::default() };
    eventually(async || cluster.request_split(1).await).await?;
    assert_eq!(restore(&target, &repository, &manifest, &options).await?, Restored::Now);
    until("the interrupted transfers have ended without a loss", async || {
        let balances = try_join_all((0..ACCOUNTS).map(|account| balance(&client, account))).await?;
        Ok(balances.iter().sum::<i64>() == CENTS * ACCOUNTS as i64)
    })
    .await?;
    // The new region has data, but knows no backup.
    split(&grid, 2).await?;
    assert_eq!(restore(&target, &repository, &manifest, &options).await?, Restored::Before);
    let replies = try_join_all((0..ACCOUNTS).map(|account| open(&client, account))).await?;
    assert_eq!(replies, [CENTS; ACCOUNTS as usize], "the recorded replies");
    grid.stop().await;
    Ok(())
}
