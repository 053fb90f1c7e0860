//! Verifies a backup, and restores it into a new cluster.

mod catalog;
pub(crate) mod missing;
mod targets;

use crate::{
    Actor, Error, Grid, Manifest, REGIONS_AT_ONCE, Repository,
    parts::{Part, Rows},
    segments::SegmentCheck,
};
use afdg_proto::pb::admin::{BeginRestoreRequest, BeginRestoreResponse, FinishRestoreRequest, Row};
use afdg_region_machine::table::backup_row::BackupRow;
use afdg_types::{Slot, definitions::Definitions, limits::FORMAT_VERSION};
use catalog::CatalogChanges;
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream};
use targets::Targets;

#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    pub actor: Actor,
    /// Only checks the backup and the cluster.
    pub dry_run: bool,
    /// Leaves the cluster's access rules as they are.
    pub skip_rules: bool,
    /// Continues although the cluster lacks agent types of the backup, or has only older versions of them.
    pub allow_missing_types: bool,
    /// Continues although the backup lacks regions. Their agents and partitions start empty.
    pub allow_partial: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restored {
    /// The backup is restored, or a dry run has found no obstacle.
    Now,
    /// The cluster was restored from this backup before. Nothing was changed.
    Before,
}

/// Reads all objects of a backup, decodes each row, and checks the checksums of objects and segments.
pub async fn verify(repository: &Repository, manifest: &Manifest) -> Result<(), Error> {
    if manifest.snapshot.format_version > FORMAT_VERSION {
        return Err(Error::Invalid(format!("backup {} needs a newer version of afdg", manifest.id)));
    }
    Definitions::decode(&manifest.snapshot.definitions)
        .map_err(|error| Error::damaged(&manifest.id, error))?;
    let reads: Vec<_> =
        manifest.regions.values().map(|parts| verify_region(repository, manifest, parts)).collect();
    stream::iter(reads).buffer_unordered(REGIONS_AT_ONCE).try_collect().await
}

/// Restores a backup into a cluster without data. Changes nothing unless the backup is intact and fits the cluster.
///
/// After an interruption, the cluster refuses messages until a repeated restore of the same backup has succeeded.
pub fn restore<'a>(
    grid: &'a Grid,
    repository: &'a Repository,
    manifest: &'a Manifest,
    options: &'a RestoreOptions,
) -> BoxFuture<'a, Result<Restored, Error>> {
    async move {
        if manifest.is_partial() && !options.allow_partial {
            let regions: Vec<_> = manifest.missing_regions().iter().map(u64::to_string).collect();
            return Err(Error::Invalid(format!(
                "the backup is partial: it lacks all data of region {}, so transactions with its agents are split. \
                 Give --allow-partial, or choose a whole backup with --backup",
                regions.join(",")
            )));
        }
        if begin(grid, manifest, &options.actor, true).await?.is_finished {
            return Ok(Restored::Before);
        }
        let changes = CatalogChanges::plan(grid, &manifest.snapshot, options).await?;
        verify(repository, manifest).await?;
        if options.dry_run {
            return Ok(Restored::Now);
        }
        let begun = begin(grid, manifest, &options.actor, false).await?;
        // An earlier attempt was interrupted while the regions were finishing.
        if begun.is_finished {
            return Ok(Restored::Now);
        }
        let targets = Targets::new(grid, &manifest.id, begun.regions);
        // Before the rows, so that the rules protect them from the start.
        changes.apply(grid).await?;
        let mut writes = Vec::new();
        for parts in spread(manifest.regions.values()) {
            writes.push(write(repository, parts, &targets));
        }
        stream::iter(writes).buffer_unordered(REGIONS_AT_ONCE).try_collect::<()>().await?;
        if manifest.is_partial() {
            let rows = decode(missing::rows(manifest)?, &manifest.id)?;
            targets.write(rows).await?;
        }
        let finish = FinishRestoreRequest { backup: manifest.id.clone() };
        grid.ask(finish, |request| async { grid.backups().finish_restore(request).await }).await?;
        Ok(Restored::Now)
    }
    .boxed()
}

async fn begin(
    grid: &Grid,
    manifest: &Manifest,
    actor: &Actor,
    dry_run: bool,
) -> Result<BeginRestoreResponse, Error> {
    let Actor { actor, reason } = actor.clone();
    let request = BeginRestoreRequest {
        backup: manifest.id.clone(),
        time_ms: manifest.snapshot.time_ms,
        format_version: manifest.snapshot.format_version,
        dry_run,
        actor,
        reason,
        topics: manifest.snapshot.topics.clone(),
        definitions: manifest.snapshot.definitions.clone(),
        apps: manifest.snapshot.apps.clone(),
    };
    grid.ask(request, |request| async { grid.backups().begin_restore(request).await }).await
}

async fn verify_region(repository: &Repository, manifest: &Manifest, parts: &[Part]) -> Result<(), Error> {
    let mut segments = SegmentCheck::new(manifest);
    for part in parts {
        for (_, row) in read(repository, part).await? {
            manifest.check_defined(&row.key)?;
            segments.push(&row)?;
        }
    }
    segments.finish()
}

/// Returns the rows of a part with their slots.
async fn read(repository: &Repository, part: &Part) -> Result<Vec<(Option<Slot>, Row)>, Error> {
    decode(part.read(repository).await?, &part.base.name)
}

/// Adds the slots to the rows of the object `name`.
fn decode(rows: Rows, name: &str) -> Result<Vec<(Option<Slot>, Row)>, Error> {
    let rows = rows.into_iter().map(|(key, value)| {
        let decoded = BackupRow::decode(&key, &value).map_err(|error| Error::damaged(name, error))?;
        Ok((decoded.slot(), Row { key, value }))
    });
    rows.collect()
}

/// Writes the parts of one of the backup's regions.
async fn write(repository: &Repository, parts: &[Part], targets: &Targets<'_>) -> Result<(), Error> {
    for part in parts {
        targets.write(read(repository, part).await?).await?;
    }
    Ok(())
}

/// Orders the backup's regions so that those at a time are far apart. Neighbours would wait for the same new region.
fn spread<T>(regions: impl ExactSizeIterator<Item = T>) -> impl Iterator<Item = T> {
    let stride = regions.len().div_ceil(REGIONS_AT_ONCE);
    let mut numbered: Vec<_> = regions.enumerate().collect();
    numbered.sort_by_key(|(index, _)| index % stride);
    numbered.into_iter().map(|(_, region)| region)
}

#[cfg(test)]
mod tests {
    use super::spread;

    #[test]
    fn neighbouring_regions_are_written_at_different_times() {
        assert_eq!(spread(0..10).collect::<Vec<_>>(), [0, 3, 6, 9, 1, 4, 7, 2, 5, 8]);
        assert_eq!(spread(0..0).count(), 0);
    }
}
