//! The requests of an export to a bucket.

use super::{ArchiveError, Object, start_of};
use crate::{
    Error,
    s3::{Bucket, Failure},
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future::ready};
use object_store::{ObjectStore, ObjectStoreExt, PutMode, path::Path};
use std::ops::Range;

/// Number of objects that one step of the search lists. Below S3's page of 1,000, so that a step is one request.
const LISTED_MAX: usize = 500;
/// Each step of the search that finds nothing goes back this many times as far.
const GROWTH: u64 = 32;

/// Returns `false` if the object exists. That includes an own attempt whose response was lost.
pub(super) async fn create(bucket: &Bucket, name: &str, content: Bytes) -> Result<bool, ArchiveError> {
    let Err(error) = bucket.put_as(PutMode::Create, name.into(), content.into()).await else {
        return Ok(true);
    };
    match (Failure::of(&error).and_then(Failure::status), &error) {
        (Some(304 | 412), _) => Ok(false),
        (Some(501), _) => Err(ArchiveError::without_conditions("refuses conditional writes")),
        (_, Error::Store(cause)) if matches!(**cause, object_store::Error::NotImplemented { .. }) => Err(
            ArchiveError::Invalid("an export needs conditional writes; remove AWS_CONDITIONAL_PUT".into()),
        ),
        _ => Err(error.into()),
    }
}

pub(super) async fn get(bucket: &Bucket, name: &str) -> Result<Option<Bytes>, ArchiveError> {
    match bucket.objects().await?.get(&name.into()).await {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        found => Ok(Some(found?.bytes().await?)),
    }
}

pub(super) async fn get_range(bucket: &Bucket, name: &str, range: Range<u64>) -> Result<Bytes, ArchiveError> {
    Ok(bucket.objects().await?.get_range(&name.into(), range).await?)
}

/// Finds the object with the highest start.
///
/// S3 lists only in ascending order. So the search goes back from `near` in growing steps, and then bisects.
pub(super) async fn last_object(
    bucket: &Bucket,
    folder: &str,
    near: u64,
) -> Result<Option<Object>, ArchiveError> {
    let (mut found, mut high, mut distance) = (None::<Object>, near, GROWTH);
    loop {
        let low = found.map_or(0, |object| object.start.saturating_add(1));
        let from = match found {
            None => high.saturating_sub(distance),
            Some(_) => low + high.saturating_sub(low) / 2,
        };
        let listed = list_from(bucket, folder, from).await?;
        match listed.iter().max().copied() {
            None if from == low => return Ok(found),
            None => (high, distance) = (from, distance.saturating_mul(GROWTH)),
            last if listed.len() < LISTED_MAX => return Ok(last),
            last => found = last,
        }
    }
}

/// Returns objects whose start is at least `from`. Also correct if the store ignores `start-after`, or does not sort.
async fn list_from(bucket: &Bucket, folder: &str, from: u64) -> Result<Vec<Object>, ArchiveError> {
    // Without its extension, a name sorts just before its object.
    let after = Path::from(format!("{folder}/{from:020}"));
    let listed = bucket.objects().await?.list_with_offset(Some(&folder.into()), &after);
    let objects = listed.try_filter_map(|object| {
        let name = object.location.as_ref().strip_prefix(folder).and_then(|rest| rest.strip_prefix('/'));
        let start = name.and_then(start_of).filter(|start| *start >= from);
        ready(Ok(start.map(|start| Object { start, bytes: object.size })))
    });
    Ok(objects.take(LISTED_MAX).try_collect().await?)
}
