//! A bucket of S3, or of another store with its API.
//!
//! Stores differ, so only four requests are used: `PutObject`, `GetObject`, `DeleteObject` and `ListObjectsV2`.
//!
//! | file | content |
//! | --- | --- |
//! | `variables` | reads and checks the `AWS_*` variables, without any request |
//! | `transport` | sends one request, with time limits that suit slow links |
//! | `earlier` | finds backups under the prefix of earlier releases |
//! | `failure` | explains a failed request, without secrets |

mod earlier;
mod failure;
#[cfg(test)]
mod tests;
mod transport;
mod variables;

pub(crate) use failure::Failure;
pub(crate) use variables::Variables;

use crate::{Error, location::Prefix};
use futures::{FutureExt, future::BoxFuture};
use object_store::{ObjectStore, PutMode, PutPayload, aws::AmazonS3, path::Path, prefix::PrefixStore};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::sync::OnceCell;

pub(crate) struct Bucket {
    /// Uploads with a checksum, which buckets with Object Lock require.
    client: AmazonS3,
    /// For stores that refuse the checksum's header. `None` if the user has chosen a checksum.
    client_without_checksum: Option<AmazonS3>,
    refuses_checksums: AtomicBool,
    prefix: Prefix,
    prefix_in_use: OnceCell<Path>,
}

impl Bucket {
    /// Checks the settings. Sends no request.
    pub fn new(name: &str, prefix: Prefix, variables: &Variables) -> Result<Self, Error> {
        let (client, client_without_checksum) = variables.clients(name)?;
        Ok(Self {
            client,
            client_without_checksum,
            refuses_checksums: AtomicBool::new(false),
            prefix,
            prefix_in_use: OnceCell::new(),
        })
    }

    /// Returns the objects below the prefix, for all requests but uploads.
    pub fn objects(&self) -> BoxFuture<'_, Result<PrefixStore<AmazonS3>, Error>> {
        self.objects_of(&self.client).boxed()
    }

    pub fn put(&self, name: Path, object: PutPayload) -> BoxFuture<'_, Result<(), Error>> {
        self.put_as(PutMode::Overwrite, name, object)
    }

    pub fn put_as(&self, mode: PutMode, name: Path, object: PutPayload) -> BoxFuture<'_, Result<(), Error>> {
        async move {
            let Some(without_checksum) = &self.client_without_checksum else {
                return self.put_with(&self.client, &mode, &name, object).await;
            };
            if !self.refuses_checksums.load(Relaxed) {
                match self.put_with(&self.client, &mode, &name, object.clone()).await {
                    Err(error) if Failure::of(&error).is_some_and(Failure::may_refuse_a_header) => {}
                    result => return result,
                }
            }
            self.put_with(without_checksum, &mode, &name, object).await?;
            self.refuses_checksums.store(true, Relaxed);
            Ok(())
        }
        .boxed()
    }

    async fn put_with(
        &self,
        client: &AmazonS3,
        mode: &PutMode,
        name: &Path,
        object: PutPayload,
    ) -> Result<(), Error> {
        self.objects_of(client).await?.put_opts(name, object, mode.clone().into()).await?;
        Ok(())
    }

    async fn objects_of(&self, client: &AmazonS3) -> Result<PrefixStore<AmazonS3>, Error> {
        let prefix = self.prefix_in_use.get_or_try_init(|| self.choose_prefix()).await?;
        Ok(PrefixStore::new(client.clone(), prefix.clone()))
    }
}
