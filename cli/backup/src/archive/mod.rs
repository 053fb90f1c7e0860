//! The objects of exported topics, in a folder or bucket. ADR 0044 has the reasons.
//!
//! | name | content |
//! | --- | --- |
//! | `NAME-ID/_export.json` | the offset at which the export of each partition has begun |
//! | `NAME-ID/PARTITION/START.jsonl` | records as JSON lines |
//!
//! `START` is 0 for a partition's first object, and otherwise the offset after the previous object's last record. An
//! object is created only if it is absent, and never changed. So all writers compete for the same name, and one wins.

mod bucket;
mod error;
mod folder;

pub use error::ArchiveError;

use crate::{
    location::{Location, Prefix},
    s3::{Bucket, Variables},
};
use bytes::Bytes;
use folder::Folder;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Query engines skip names that begin with `_`.
const DESCRIPTION: &str = "_export.json";
const VERSION: u32 = 1;
/// Size of the first attempt to read an object's last line.
const TAIL_BYTES: u64 = 16 * 1024;

/// A location with exports of topics.
pub struct Archive {
    store: Store,
}

enum Store {
    Folder(Folder),
    Bucket(Box<Bucket>),
}

/// The objects of one topic.
pub struct TopicArchive<'a> {
    store: &'a Store,
    folder: String,
    first_offsets: Vec<u64>,
}

/// The last record of a partition's objects.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
pub struct LastRecord {
    pub offset: u64,
    pub time_ms: i64,
}

#[derive(Deserialize, Serialize)]
struct Description {
    version: u32,
    /// By partition. Partitions that were added later begin at 0.
    first_offsets: Vec<u64>,
}

/// An object with records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Object {
    start: u64,
    bytes: u64,
}

impl Archive {
    /// Checks a folder's name, or `s3://BUCKET/PREFIX` and the `AWS_*` environment variables. Sends no request.
    pub fn open(location: &str) -> Result<Self, ArchiveError> {
        match Location::parse_for("the export", location)? {
            Location::Folder(path) => Ok(Self { store: Store::Folder(Folder::new(path)?) }),
            Location::Bucket { name, prefix } => {
                Self::in_bucket(&name, prefix, &Variables::read(std::env::vars_os())?)
            }
        }
    }

    pub(crate) fn in_bucket(name: &str, prefix: Prefix, variables: &Variables) -> Result<Self, ArchiveError> {
        // Only backups were ever stored under an encoded prefix.
        let prefix = Prefix { encoded: prefix.literal.clone(), ..prefix };
        Ok(Self { store: Store::Bucket(Box::new(Bucket::new(name, prefix, variables)?)) })
    }

    /// Opens the export of a topic, or begins one at `first_offsets`. Fails if the store overwrites objects.
    pub async fn topic(
        &self,
        name: &str,
        id: u64,
        first_offsets: Vec<u64>,
    ) -> Result<TopicArchive<'_>, ArchiveError> {
        let folder = format!("{name}-{id}");
        let name = format!("{folder}/{DESCRIPTION}");
        let damaged = |why: &str| ArchiveError::damaged(&name, why);
        let stored = match self.store.get(&name).await? {
            Some(stored) => stored,
            None => {
                let new = serde_json::to_vec(&Description { version: VERSION, first_offsets });
                self.store.create(&name, new.map_err(|error| damaged(&error.to_string()))?.into()).await?;
                self.store.get(&name).await?.ok_or_else(|| damaged("it is missing after it was written"))?
            }
        };
        let description: Description =
            serde_json::from_slice(&stored).map_err(|error| damaged(&error.to_string()))?;
        if description.version != VERSION {
            return Err(ArchiveError::Invalid(format!("{name} needs a newer version of afdg")));
        }
        if self.store.create(&name, stored).await? {
            return Err(ArchiveError::without_conditions("has overwritten an object"));
        }
        Ok(TopicArchive { store: &self.store, folder, first_offsets: description.first_offsets })
    }
}

impl TopicArchive<'_> {
    /// Returns `NAME-ID`.
    pub fn folder(&self) -> &str {
        &self.folder
    }

    /// Returns the partition's first offset at the time when the export began.
    pub fn first_offset(&self, partition: u32) -> u64 {
        self.first_offsets.get(partition as usize).copied().unwrap_or(0)
    }

    pub fn object_name(&self, partition: u32, start: u64) -> String {
        format!("{}/{partition}/{}", self.folder, file_name(start))
    }

    /// Returns the last record of a partition's objects. The search is fastest if its offset is shortly before `near`.
    pub async fn last_record(&self, partition: u32, near: u64) -> Result<Option<LastRecord>, ArchiveError> {
        let folder = format!("{}/{partition}", self.folder);
        let last = match self.store {
            Store::Folder(files) => files.last_object(&folder).await?,
            Store::Bucket(bucket) => bucket::last_object(bucket, &folder, near).await?,
        };
        let Some(object) = last else { return Ok(None) };
        let name = self.object_name(partition, object.start);
        let record = serde_json::from_slice::<LastRecord>(&self.last_line(&name, object.bytes).await?).ok();
        match record.filter(|record| (object.start..u64::MAX).contains(&record.offset)) {
            None => Err(ArchiveError::damaged(&name, "its last line is not one of its records")),
            found => Ok(found),
        }
    }

    /// Durably creates the object that follows `previous`. Returns `false` if that object exists.
    pub async fn append(
        &self,
        partition: u32,
        previous: Option<LastRecord>,
        lines: Bytes,
    ) -> Result<bool, ArchiveError> {
        self.store.create(&self.object_name(partition, LastRecord::start_after(previous)), lines).await
    }

    async fn last_line(&self, name: &str, bytes: u64) -> Result<Bytes, ArchiveError> {
        if bytes == 0 {
            return Err(ArchiveError::damaged(name, "it is empty"));
        }
        let mut length = TAIL_BYTES;
        loop {
            let tail = self.store.get_range(name, bytes.saturating_sub(length)..bytes).await?;
            let Some(lines) = tail.strip_suffix(b"\n") else {
                return Err(ArchiveError::damaged(name, "its last line is incomplete"));
            };
            match lines.iter().rposition(|byte| *byte == b'\n') {
                Some(index) => return Ok(tail.slice(index + 1..)),
                None if length >= bytes => return Ok(tail),
                None => length = length.saturating_mul(16),
            }
        }
    }
}

impl LastRecord {
    /// Returns the number in the name of the next object.
    pub fn start_after(previous: Option<Self>) -> u64 {
        previous.map_or(0, |record| record.offset + 1)
    }
}

impl Store {
    /// Returns `false` if the object exists.
    async fn create(&self, name: &str, content: Bytes) -> Result<bool, ArchiveError> {
        match self {
            Self::Folder(files) => files.create(name, content).await,
            Self::Bucket(bucket) => bucket::create(bucket, name, content).await,
        }
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        match self {
            Self::Folder(files) => files.get(name).await,
            Self::Bucket(bucket) => bucket::get(bucket, name).await,
        }
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, ArchiveError> {
        match self {
            Self::Folder(files) => files.get_range(name, range).await,
            Self::Bucket(bucket) => bucket::get_range(bucket, name, range).await,
        }
    }
}

/// The padding makes the order of names that of offsets.
fn file_name(start: u64) -> String {
    format!("{start:020}.jsonl")
}

fn start_of(name: &str) -> Option<u64> {
    name.strip_suffix(".jsonl")?.parse().ok().filter(|start| file_name(*start) == name)
}
