//! Follows the page tokens of a listing.
//!
//! Only the token says whether a listing has ended: any page may be short or empty. Conversely, a token does not prove
//! that more items follow.

use afdg_proto::pb::{admin, v1};

/// The request of a listing.
pub trait PageRequest: Clone {
    /// The response.
    type Page: Page;

    /// Makes this the request for the page of `token`.
    fn set_token(&mut self, token: String);
}

/// The response of a listing.
pub trait Page {
    /// An entry of the listing.
    type Item;

    /// Returns a page without items.
    fn empty(next_token: String) -> Self;

    /// Returns the token of the next page, which is empty on the last page.
    fn next_token(&self) -> &str;

    /// Returns the page's entries.
    fn into_items(self) -> Vec<Self::Item>;

    /// Returns the regions that the page lacks because they did not respond.
    fn silent_regions(&self) -> &[u64] {
        &[]
    }

    /// Returns those silent regions whose nodes don't know the request.
    fn outdated_regions(&self) -> &[u64] {
        &[]
    }
}

/// The remaining pages of a listing. The caller sends the requests, with its own retries and errors.
#[derive(Clone, Debug)]
pub struct Pages<Q> {
    /// The request for the next page.
    request: Q,
    is_done: bool,
}

impl<Q: PageRequest> Pages<Q> {
    /// Begins with the page of `request`.
    pub fn new(request: Q) -> Self {
        Self { request, is_done: false }
    }

    /// Returns the next page, or `None` after the last one. An error or a dropped future skips no page.
    pub async fn next<E, F>(&mut self, fetch: impl FnOnce(Q) -> F) -> Result<Option<Q::Page>, E>
    where
        F: Future<Output = Result<Q::Page, E>>,
    {
        if self.is_done {
            return Ok(None);
        }
        let page = fetch(self.request.clone()).await?;
        self.is_done = page.next_token().is_empty();
        self.request.set_token(page.next_token().to_owned());
        Ok(Some(page))
    }

    /// Returns the items of all remaining pages.
    pub async fn all<E, F>(mut self, fetch: impl Fn(Q) -> F) -> Result<Vec<<Q::Page as Page>::Item>, E>
    where
        F: Future<Output = Result<Q::Page, E>>,
    {
        let mut items = Vec::new();
        while let Some(page) = self.next(&fetch).await? {
            items.extend(page.into_items());
        }
        Ok(items)
    }

    /// Returns the request for the next page.
    pub fn request_mut(&mut self) -> &mut Q {
        &mut self.request
    }
}

/// Declares a listing: its request, its response, the field with the items, and the fields with missing regions.
macro_rules! listing {
    ($request:ty => $page:ty, $items:ident: $item:ty $(, $regions:ident)*) => {
        impl PageRequest for $request {
            type Page = $page;

            fn set_token(&mut self, token: String) {
                self.page_token = token;
            }
        }

        impl Page for $page {
            type Item = $item;

            fn empty(next_page_token: String) -> Self {
                Self { next_page_token, ..Self::default() }
            }

            fn next_token(&self) -> &str {
                &self.next_page_token
            }

            fn into_items(self) -> Vec<$item> {
                self.$items
            }

            $(fn $regions(&self) -> &[u64] {
                &self.$regions
            })*
        }
    };
}

listing!(v1::FindRequest => v1::FindResponse, keys: String);
listing!(admin::GetActivityRequest => admin::GetActivityResponse,
    errors: admin::HandledMessage, silent_regions, outdated_regions);
listing!(admin::ListAgentsRequest => admin::ListAgentsResponse, agents: String);
listing!(admin::ListAuditRequest => admin::ListAuditResponse, records: admin::AuditRecord);
listing!(admin::ListBlockedAgentsRequest => admin::ListBlockedAgentsResponse,
    agents: admin::BlockedAgent, silent_regions);
listing!(admin::ListDeadLettersRequest => admin::ListDeadLettersResponse, letters: admin::DeadLetter);
listing!(admin::ListFinishedMessagesRequest => admin::ListFinishedMessagesResponse,
    messages: admin::MessageSummary, silent_regions);
listing!(admin::ListLimitsRequest => admin::ListLimitsResponse, limits: admin::NamedLimit);
listing!(admin::ListGroupsRequest => admin::ListGroupsResponse, groups: admin::Group);
listing!(admin::ListMessagesRequest => admin::ListMessagesResponse,
    messages: admin::MessageSummary, silent_regions);
listing!(admin::ListSchedulesRequest => admin::ListSchedulesResponse, schedules: admin::Schedule);
listing!(admin::ListTypesRequest => admin::ListTypesResponse, types: admin::AgentType);
listing!(admin::SearchAgentsRequest => admin::SearchAgentsResponse,
    agents: admin::FoundAgent, silent_regions, outdated_regions);

#[cfg(test)]
mod tests {
    use super::*;
    use admin::{ListAgentsRequest, ListAgentsResponse};

    /// Has three pages, of which the second is empty.
    async fn fetch(request: ListAgentsRequest) -> Result<ListAgentsResponse, ()> {
        let (agents, token) = match request.page_token.as_str() {
            "" => (vec!["a".to_owned()], "second"),
            "second" => (Vec::new(), "third"),
            _ => (vec!["b".to_owned()], ""),
        };
        Ok(ListAgentsResponse { agents, next_page_token: token.to_owned() })
    }

    #[tokio::test]
    async fn an_empty_page_does_not_end_a_listing() {
        assert_eq!(Pages::new(ListAgentsRequest::default()).all(fetch).await.unwrap(), ["a", "b"]);
    }

    #[tokio::test]
    async fn a_failed_page_is_requested_again() {
        let mut pages = Pages::new(ListAgentsRequest::default());
        assert_eq!(pages.next(async |_| Err(())).await, Err(()));
        assert_eq!(pages.all(fetch).await.unwrap(), ["a", "b"]);
    }
}
