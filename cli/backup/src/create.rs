//! Creates a backup.

use crate::{
    Error, Grid, Manifest, REGIONS_AT_ONCE, Repository,
    error::unless_damaged,
    parts::{Part, PartWriter},
    repository::manifest_name,
    segments::SegmentCheck,
};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream};
use std::time::Duration;

/// Number of snapshots that are tried. A snapshot is lost when one of its nodes stops.
const ATTEMPTS: u32 = 3;
/// Pause before another attempt, in which a node can repair a damaged segment.
const PAUSE: Duration = Duration::from_secs(2);

/// Takes a snapshot of the grid and stores it. Unless `is_full`, stores only what differs from the cluster's last backup.
///
/// After an error or an interruption, there is no new backup. [`prune`](crate::prune()) deletes what was written.
pub fn create<'a>(
    grid: &'a Grid,
    repository: &'a Repository,
    is_full: bool,
) -> BoxFuture<'a, Result<Manifest, Error>> {
    create_without(grid, repository, is_full, &[])
}

/// Like [`create`], but leaves out the regions `without`. The backup is then [partial](Manifest::is_partial).
pub fn create_without<'a>(
    grid: &'a Grid,
    repository: &'a Repository,
    is_full: bool,
    without: &'a [u64],
) -> BoxFuture<'a, Result<Manifest, Error>> {
    async move {
        let mut attempt = 1;
        loop {
            let snapshot = grid.take_snapshot(&[], without).await?;
            let stored = store(grid, repository, Manifest::new(snapshot.clone()), is_full).boxed();
            match grid.keep_snapshot(&snapshot, stored).await {
                Err(Error::Grid(_) | Error::BaseDeleted) if attempt < ATTEMPTS => attempt += 1,
                result => return result,
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    .boxed()
}

async fn store(
    grid: &Grid,
    repository: &Repository,
    mut manifest: Manifest,
    is_full: bool,
) -> Result<Manifest, Error> {
    // Also for a full backup, because reading checks that the location's backups have the same key.
    let previous = last_backup(repository, &manifest).await?.filter(|_| !is_full);
    let mut regions = Vec::new();
    for &region in manifest.snapshot.nodes.keys() {
        let parts = previous.as_ref().and_then(|previous| previous.regions.get(&region));
        let writer = PartWriter::new(repository, &manifest.id, region, parts.map_or(&[], Vec::as_slice));
        regions.push(store_region(grid, &manifest, region, writer));
    }
    manifest.regions = stream::iter(regions).buffer_unordered(REGIONS_AT_ONCE).try_collect().await?;
    commit(repository, &manifest, previous.as_ref()).await?;
    Ok(manifest)
}

async fn last_backup(repository: &Repository, new: &Manifest) -> Result<Option<Manifest>, Error> {
    for id in repository.ids().await?.iter().rev() {
        let manifest = unless_damaged(repository.manifest(id).await)?;
        if manifest.as_ref().is_some_and(|manifest| manifest.series() == new.series()) {
            return Ok(manifest);
        }
    }
    Ok(None)
}

async fn store_region(
    grid: &Grid,
    manifest: &Manifest,
    region: u64,
    mut writer: PartWriter<'_>,
) -> Result<(u64, Vec<Part>), Error> {
    let (mut next, mut segments) = (Some(Bytes::new()), SegmentCheck::new(manifest));
    while let Some(from) = next {
        let page = grid.read_snapshot(&manifest.snapshot, region, from, None).await?;
        for row in page.rows {
            manifest.check_defined(&row.key)?;
            segments.push(&row)?;
            writer.push(row).await?;
        }
        next = page.next;
    }
    segments.finish()?;
    grid.release_region(&manifest.snapshot, region).await;
    Ok((region, writer.finish().await?))
}

/// Writes the manifest, which completes the backup.
///
/// A prune deletes manifests before it looks for unused objects. So if the previous manifest still exists after this one
/// is written, no prune will delete the objects that they share.
pub(crate) async fn commit(
    repository: &Repository,
    manifest: &Manifest,
    previous: Option<&Manifest>,
) -> Result<(), Error> {
    let name = manifest_name(&manifest.id);
    repository.put(&name, manifest).await?;
    if let Some(previous) = previous
        && unless_damaged(repository.manifest(&previous.id).await)?.is_none()
    {
        repository.delete(&name).await?;
        return Err(Error::BaseDeleted);
    }
    Ok(())
}
