//! The objects of all backups at one location.
//!
//! | name | content |
//! | --- | --- |
//! | `manifests/ID` | the [`Manifest`] of a backup. Written last, so a backup is complete or absent |
//! | `rows/ID/REGION-NUMBER` | rows that the backup has written. Later backups may use them too |
//!
//! Objects are never changed. Other objects at the location are ignored.

use crate::{Error, Key, Manifest, envelope, error::unless_damaged, manifest::time_of_id};
use afdg_types::encoding::{self, DecodeError};
use futures::TryStreamExt;
use object_store::{
    ObjectMeta, ObjectStore, ObjectStoreExt, aws::AmazonS3Builder, local::LocalFileSystem, memory::InMemory,
    path::Path, prefix::PrefixStore,
};
use serde::{Serialize, de::DeserializeOwned};
use std::{fs::DirBuilder, os::unix::fs::DirBuilderExt};

/// Version of the objects' content.
const VERSION: u8 = 1;
const MANIFESTS: &str = "manifests";
const ROWS: &str = "rows";

/// A location with backups, and the key of all of them.
pub struct Repository {
    store: Box<dyn ObjectStore>,
    key: Option<Key>,
}

impl Repository {
    /// Opens a folder, or `s3://BUCKET/PREFIX` with the settings of the `AWS_*` environment variables.
    pub fn open(location: &str, key: Option<Key>) -> Result<Self, Error> {
        let store: Box<dyn ObjectStore> = match location.split_once("://") {
            Some(("s3", path)) => {
                let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
                Box::new(PrefixStore::new(
                    AmazonS3Builder::from_env().with_bucket_name(bucket).build()?,
                    prefix,
                ))
            }
            None if std::path::Path::new(location).is_dir() => Box::new(
                LocalFileSystem::new_with_prefix(location)?.with_fsync(true).with_automatic_cleanup(true),
            ),
            _ => {
                return Err(Error::Invalid(format!(
                    "'{location}' is neither a folder nor s3://BUCKET/PREFIX"
                )));
            }
        };
        Ok(Self { store, key })
    }

    /// Like [`Self::open`], but creates a missing folder. Only its owner can read it.
    pub fn open_or_create(location: &str, key: Option<Key>) -> Result<Self, Error> {
        if !location.contains("://") {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(location);
            created.map_err(|error| {
                Error::Invalid(format!("the folder '{location}' can't be created: {error}"))
            })?;
        }
        Self::open(location, key)
    }

    /// Creates an empty repository in memory, for tests.
    pub fn in_memory() -> Self {
        Self { store: Box::new(InMemory::new()), key: None }
    }

    /// Returns the ids of all complete backups, oldest first.
    pub async fn ids(&self) -> Result<Vec<String>, Error> {
        let mut ids: Vec<_> = self.list(MANIFESTS).await?.into_iter().map(|(id, _)| id).collect();
        ids.sort_unstable();
        Ok(ids)
    }

    pub async fn manifest(&self, id: &str) -> Result<Manifest, Error> {
        self.get(&manifest_name(id)).await
    }

    /// Returns the manifests of all backups by id, oldest first. A damaged one is `None`.
    pub async fn manifests(&self) -> Result<Vec<(String, Option<Manifest>)>, Error> {
        let mut manifests = Vec::new();
        for id in self.ids().await? {
            let manifest = unless_damaged(self.manifest(&id).await)?;
            manifests.push((id, manifest));
        }
        Ok(manifests)
    }

    /// Returns all objects with rows, each with the id of the backup that has written it.
    pub(crate) async fn list_rows(&self) -> Result<Vec<(String, ObjectMeta)>, Error> {
        self.list(ROWS).await
    }

    /// Writes an object durably, and returns its size in bytes.
    pub(crate) async fn put(&self, name: &str, content: &impl Serialize) -> Result<u64, Error> {
        let object = envelope::seal(name, &encoding::encode(VERSION, content)?, self.key.as_ref())?;
        let bytes = object.len() as u64;
        self.store.put(&name.into(), object.into()).await?;
        Ok(bytes)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, name: &str) -> Result<T, Error> {
        let object = match self.store.get(&name.into()).await {
            Err(object_store::Error::NotFound { .. }) => return Err(Error::damaged(name, "it is missing")),
            found => found?.bytes().await?,
        };
        let content = envelope::open(name, &object, self.key.as_ref())?;
        encoding::decode(VERSION, "it", &content).map_err(|error| match error {
            DecodeError::Version { .. } => Error::Invalid(format!("{name} needs a newer version of afdg")),
            DecodeError::Malformed { .. } => Error::damaged(name, error),
        })
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), Error> {
        match self.store.delete(&name.into()).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the objects whose names begin with `folder/ID`, each with this id.
    async fn list(&self, folder: &str) -> Result<Vec<(String, ObjectMeta)>, Error> {
        let objects: Vec<_> = self.store.list(Some(&Path::from(folder))).try_collect().await?;
        let with_ids = objects.into_iter().filter_map(|object| {
            let id = object.location.as_ref().split('/').nth(1)?.to_owned();
            time_of_id(&id).map(|_| (id, object))
        });
        Ok(with_ids.collect())
    }
}

pub(crate) fn manifest_name(id: &str) -> String {
    format!("{MANIFESTS}/{id}")
}

pub(crate) fn rows_name(id: &str, region: u64, number: usize) -> String {
    format!("{ROWS}/{id}/{region}-{number}")
}
