//! Fetches the pages of a listing, and continues after regions that don't respond.

use super::gaps::Gaps;
use crate::client::CallFailure;
use afdg_client::internal::{Page, PageRequest, Pages};
use tonic::{Response, Status};

/// The remaining pages of a listing, and the regions that its pages so far lack.
///
/// Results have the type of a single request's result, so that `response_of_read` and its kin explain their errors.
pub struct Pager<Q> {
    pages: Pages<Q>,
    pub gaps: Gaps,
}

impl<Q: PageRequest> Pager<Q> {
    pub fn new(request: Q) -> Self {
        Self { pages: Pages::new(request), gaps: Gaps::default() }
    }

    /// Returns the next page, or `None` after the last one. The page of a silent region is empty.
    pub async fn next(
        &mut self,
        send: impl AsyncFnOnce(Q) -> Result<Response<Q::Page>, Status>,
    ) -> Option<Result<Response<Q::Page>, Status>> {
        let gaps = &mut self.gaps;
        let fetch = async move |request| match send(request).await.map(Response::into_inner) {
            Ok(page) => {
                gaps.add(page.silent_regions());
                Ok(page)
            }
            Err(status) => {
                let mut metadata = CallFailure::of_read(&status).metadata;
                let region = metadata.get("silent_region").and_then(|region| region.parse().ok());
                gaps.add(&[region.ok_or(status)?]);
                Ok(Q::Page::empty(metadata.remove("next_page_token").unwrap_or_default()))
            }
        };
        self.pages.next(fetch).await.map(|page| page.map(Response::new)).transpose()
    }

    /// Returns all remaining items, or stops after the page with which their number exceeds `limit`. So the listing has
    /// more than `limit` items exactly if the result has.
    pub async fn items(
        &mut self,
        limit: usize,
        send: impl AsyncFn(Q) -> Result<Response<Q::Page>, Status>,
    ) -> Result<Response<Vec<<Q::Page as Page>::Item>>, Status> {
        let mut items = Vec::new();
        while items.len() <= limit
            && let Some(page) = self.next(&send).await
        {
            items.extend(page?.into_inner().into_items());
        }
        Ok(Response::new(items))
    }
}

/// Returns the size of a page that has the `wanted` items, and one more that shows whether others follow.
pub fn page_size_for(wanted: usize, page_size_max: usize) -> u32 {
    wanted.saturating_add(1).min(page_size_max) as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::{
        pb::admin::{GetActivityRequest, GetActivityResponse, ListAgentsRequest, ListAgentsResponse},
        status::of_grid_error,
    };
    use afdg_types::{GridError, Reason};

    /// Has an empty page, a page with one agent, a silent region, and another page with one agent.
    async fn send(request: ListAgentsRequest) -> Result<Response<ListAgentsResponse>, Status> {
        let (agents, token) = match request.page_token.as_str() {
            "" => (Vec::new(), "a"),
            "a" => (vec!["a".to_owned()], "silent"),
            "b" => (vec!["b".to_owned()], ""),
            _ => {
                let error = GridError::new(Reason::NoLeader, "no leader");
                return Err(of_grid_error(&error.with("silent_region", 7).with("next_page_token", "b")));
            }
        };
        Ok(Response::new(ListAgentsResponse { agents, next_page_token: token.to_owned() }))
    }

    #[tokio::test]
    async fn a_listing_ends_beyond_its_limit_and_notes_the_silent_regions_before_that() {
        for (limit, agents, silent) in
            [(0, &["a"][..], &[][..]), (1, &["a", "b"], &[7]), (9, &["a", "b"], &[7])]
        {
            let mut pager = Pager::new(ListAgentsRequest::default());
            assert_eq!(pager.items(limit, send).await.unwrap().into_inner(), agents, "{limit}");
            assert_eq!(pager.gaps.silent, silent, "{limit}");
        }
    }

    #[tokio::test]
    async fn other_errors_end_a_listing() {
        let mut pager = Pager::new(ListAgentsRequest::default());
        assert!(pager.items(9, async |_| Err(Status::unavailable("down"))).await.is_err());
    }

    #[tokio::test]
    async fn the_missing_regions_of_all_pages_are_noted() {
        let send = async |request: GetActivityRequest| {
            let page = match request.page_token.as_str() {
                "" => GetActivityResponse { silent_regions: vec![3], ..Page::empty("more".to_owned()) },
                _ => GetActivityResponse { silent_regions: vec![2, 3], ..Default::default() },
            };
            Ok(Response::new(page))
        };
        let mut pager = Pager::new(GetActivityRequest::default());
        pager.items(9, send).await.unwrap();
        assert_eq!(pager.gaps.silent, [2, 3]);
    }
}
