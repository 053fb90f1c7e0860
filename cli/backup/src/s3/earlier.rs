//! Finds the backups that releases up to 0.1.2 have stored under a percent-encoded prefix.

use super::{Bucket, Failure};
use crate::{Error, location::Prefix, repository::MANIFESTS};
use futures::TryStreamExt;
use object_store::{ObjectStore, path::Path};

impl Bucket {
    /// Returns the encoded prefix if an earlier program has stored backups there.
    pub(super) async fn choose_prefix(&self) -> Result<Path, Error> {
        let Prefix { literal, encoded } = &self.prefix;
        if literal == encoded {
            return Ok(literal.clone());
        }
        let mut manifests = self.client.list(Some(&encoded.clone().join(MANIFESTS)));
        match manifests.try_next().await.map_err(Error::from) {
            Ok(Some(_)) => Ok(encoded.clone()),
            Ok(None) => Ok(literal.clone()),
            // A policy may allow only the literal prefix.
            Err(error) if Failure::of(&error).is_some_and(Failure::is_denial) => Ok(literal.clone()),
            Err(error) => Err(error),
        }
    }
}
