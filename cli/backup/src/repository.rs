//! The objects of all backups at one location.
//!
//! | name | content |
//! | --- | --- |
//! | `manifests/ID` | the [`Manifest`] of a backup. Written last, so a backup is complete or absent |
//! | `rows/ID/REGION-NUMBER` | rows that the backup has written. Later backups may use them too |
//!
//! Objects are never changed. Other objects at the location are ignored.

use crate::{
    Error, Key, Manifest, envelope,
    error::unless_damaged,
    location::{Location, Prefix},
    manifest::time_of_id,
    s3::{Bucket, Variables},
};
use afdg_types::encoding::{self, DecodeError};
use futures::TryStreamExt;
use object_store::{
    ObjectMeta, ObjectStore, ObjectStoreExt, local::LocalFileSystem, memory::InMemory, path::Path,
};
use serde::{Serialize, de::DeserializeOwned};
use std::{fs::DirBuilder, os::unix::fs::DirBuilderExt, sync::Arc};

/// Version of the objects' content.
const VERSION: u8 = 1;
pub(crate) const MANIFESTS: &str = "manifests";
const ROWS: &str = "rows";

/// A location with backups, and the key of all of them.
pub struct Repository {
    store: Store,
    key: Option<Key>,
}

enum Store {
    /// A folder, or memory.
    Local(Arc<dyn ObjectStore>),
    Bucket(Box<Bucket>),
}

impl Repository {
    /// Opens a folder, or `s3://BUCKET/PREFIX` with the settings of the `AWS_*` environment variables.
    pub fn open(location: &str, key: Option<Key>) -> Result<Self, Error> {
        match Location::parse(location)? {
            Location::Bucket { name, prefix } => {
                Self::in_bucket(&name, prefix, &Variables::read(std::env::vars_os())?, key)
            }
            Location::Folder(folder) if folder.is_dir() => {
                let files =
                    LocalFileSystem::new_with_prefix(folder)?.with_fsync(true).with_automatic_cleanup(true);
                Ok(Self { store: Store::Local(Arc::new(files)), key })
            }
            Location::Folder(folder) => Err(Error::Invalid(format!(
                "'{}' is neither a folder nor s3://BUCKET/PREFIX",
                folder.display()
            ))),
        }
    }

    /// Like [`Self::open`], but creates a missing folder. Only their owner can read it, and the backups in any folder.
    pub fn open_or_create(location: &str, key: Option<Key>) -> Result<Self, Error> {
        if let Location::Folder(folder) = Location::parse(location)? {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(&folder);
            created.map_err(|error| {
                Error::Invalid(format!("the folder '{}' can't be created: {error}", folder.display()))
            })?;
            for part in [MANIFESTS, ROWS].map(|name| folder.join(name)) {
                afdg_runtime::make_private(&part).map_err(|error| {
                    Error::Invalid(format!("the folder '{}' can't be made private: {error}", part.display()))
                })?;
            }
        }
        Self::open(location, key)
    }

    /// Creates an empty repository in memory, for tests.
    pub fn in_memory() -> Self {
        Self { store: Store::Local(Arc::new(InMemory::new())), key: None }
    }

    pub(crate) fn in_bucket(
        name: &str,
        prefix: Prefix,
        variables: &Variables,
        key: Option<Key>,
    ) -> Result<Self, Error> {
        Ok(Self { store: Store::Bucket(Box::new(Bucket::new(name, prefix, variables)?)), key })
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
        match &self.store {
            Store::Local(objects) => drop(objects.put(&name.into(), object.into()).await?),
            Store::Bucket(bucket) => bucket.put(name.into(), object.into()).await?,
        }
        Ok(bytes)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, name: &str) -> Result<T, Error> {
        let object = match self.objects().await?.get(&name.into()).await {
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
        match self.objects().await?.delete(&name.into()).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the objects whose names begin with `folder/ID`, each with this id.
    async fn list(&self, folder: &str) -> Result<Vec<(String, ObjectMeta)>, Error> {
        let objects: Vec<_> = self.objects().await?.list(Some(&Path::from(folder))).try_collect().await?;
        let with_ids = objects.into_iter().filter_map(|object| {
            let id = backup_of(object.location.as_ref())?.to_owned();
            time_of_id(&id).map(|_| (id, object))
        });
        Ok(with_ids.collect())
    }

    async fn objects(&self) -> Result<Arc<dyn ObjectStore>, Error> {
        match &self.store {
            Store::Local(objects) => Ok(Arc::clone(objects)),
            Store::Bucket(bucket) => Ok(Arc::new(bucket.objects().await?)),
        }
    }
}

pub(crate) fn manifest_name(id: &str) -> String {
    format!("{MANIFESTS}/{id}")
}

pub(crate) fn rows_name(id: &str, region: u64, number: usize) -> String {
    format!("{ROWS}/{id}/{region}-{number}")
}

/// Returns the id of the backup that has written the object with this name.
pub(crate) fn backup_of(name: &str) -> Option<&str> {
    name.split('/').nth(1)
}
