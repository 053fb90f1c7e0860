//! Finds agents by their data.

use crate::{Client, Error, internal::Pages};
use afdg_proto::pb::v1::{FindRequest, grid_client::GridClient};

/// Returns the keys of the agents that meet conditions, page by page. Created by [`Client::find`].
///
/// The keys have no particular order, and none is repeated. The search sees all changes that were acknowledged before,
/// but is no snapshot: an agent that begins or ceases to match meanwhile may or may not be found.
#[derive(Clone, Debug)]
pub struct Finder {
    client: Client,
    pages: Pages<FindRequest>,
    has_scanned: bool,
}

impl Finder {
    /// Finds only agents whose keys begin with `prefix`.
    #[must_use]
    pub fn key_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.pages.request_mut().key_prefix = prefix.into();
        self
    }

    /// Sets the maximum number of keys in a page, up to 1,000. The default is 100.
    #[must_use]
    pub fn page_size(mut self, keys_max: u32) -> Self {
        self.pages.request_mut().page_size = keys_max;
        self
    }

    /// Returns at least one more key, or `None` at the end.
    ///
    /// This can take several requests, each with the client's timeout. An error or a dropped future loses no keys.
    pub async fn next_page(&mut self) -> Result<Option<Vec<String>>, Error> {
        let send = |channel, request| async { GridClient::new(channel).find(request).await };
        let fetch = |request| self.client.request(request, send);
        while let Some(page) = self.pages.next(fetch).await.map_err(Error::of_read)? {
            self.has_scanned |= !page.is_indexed;
            if !page.keys.is_empty() {
                return Ok(Some(page.keys));
            }
        }
        Ok(None)
    }

    /// Returns the keys of all remaining pages.
    pub async fn all(mut self) -> Result<Vec<String>, Error> {
        let mut keys = Vec::new();
        while let Some(page) = self.next_page().await? {
            keys.extend(page);
        }
        Ok(keys)
    }

    /// Returns `true` if the grid has read agents without an index for one of the pages so far.
    pub fn has_scanned(&self) -> bool {
        self.has_scanned
    }

    pub(crate) fn new(client: Client, agent_type: String, conditions: Vec<String>) -> Self {
        let request = FindRequest { r#type: agent_type, conditions, ..FindRequest::default() };
        Self { client, pages: Pages::new(request), has_scanned: false }
    }
}
