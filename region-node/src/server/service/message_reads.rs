//! The requests that read the stored messages of a region. They share the node's permits for that.

use super::RegionService;
use crate::{
    apps,
    queries::{finished, questions, saved, unfinished, waiting},
    region::not_leader,
    store::owned::Owned,
};
use afdg_proto::pb::internal::{
    CountWaitingRequest, CountWaitingResponse, DescribeMessageRequest, DescribeMessageResponse,
    ListFinishedMessagesRequest, ListFinishedMessagesResponse, ListMessagesRequest, ListMessagesResponse,
    SaveMessagesRequest, SaveMessagesResponse,
};
use afdg_types::GridError;
use std::sync::Arc;

impl RegionService {
    pub(super) async fn read_unfinished(
        &self,
        request: ListMessagesRequest,
    ) -> Result<ListMessagesResponse, GridError> {
        let handle = self.confirmed(request.region).await?;
        let permit = Arc::clone(&self.message_reads).acquire_owned().await;
        // Before the leader's memory is read, so that both cover the same slots.
        let owned = Owned::read(&self.here, &handle.replica)?;
        let first_slot = Some(request.first_slot);
        let listing = unfinished::Listing::ask(&handle, &owned, request).await?;
        let now_ms = self.here.world.clock.now_ms();
        self.read(move || {
            let _permit = permit;
            questions::read_page(owned, first_slot, |rows| listing.page(rows, now_ms))
        })
        .await
    }

    pub(super) async fn read_description(
        &self,
        request: DescribeMessageRequest,
    ) -> Result<DescribeMessageResponse, GridError> {
        let handle = self.confirmed(request.region).await?;
        let permit = Arc::clone(&self.message_reads).acquire_owned().await;
        let owned = questions::of_slots(&self.here, &handle, &request.slots)?;
        let search = unfinished::Search::ask(&handle, &owned, &request).await?;
        let now_ms = self.here.world.clock.now_ms();
        self.read(move || {
            let _permit = permit;
            let found = questions::confirmed(&owned, search.describe(owned.rows(), now_ms))?;
            Ok(DescribeMessageResponse { covered: questions::coverage(&owned), ..found })
        })
        .await
    }

    pub(super) async fn read_finished(
        &self,
        request: ListFinishedMessagesRequest,
    ) -> Result<ListFinishedMessagesResponse, GridError> {
        let handle = self.confirmed(request.region).await?;
        let permit = Arc::clone(&self.message_reads).acquire_owned().await;
        let owned = questions::of_slots(&self.here, &handle, &request.slots)?;
        self.read(move || {
            let _permit = permit;
            let page = questions::confirmed(&owned, finished::list(owned.rows(), &request))?;
            Ok(ListFinishedMessagesResponse { covered: questions::coverage(&owned), ..page })
        })
        .await
    }

    pub(super) async fn read_saved(
        &self,
        request: SaveMessagesRequest,
    ) -> Result<SaveMessagesResponse, GridError> {
        // A node that starts asks for a sample, and may be the leader that its region is waiting for.
        let handle = self.in_step(request.region)?;
        let permit = Arc::clone(&self.message_reads).acquire_owned().await;
        let owned = questions::of_slots(&self.here, &handle, &request.slots)?;
        self.read(move || {
            let _permit = permit;
            let saved = questions::confirmed(&owned, saved::read(owned.rows(), &request))?;
            Ok(SaveMessagesResponse { covered: questions::coverage(&owned), ..saved })
        })
        .await
    }

    pub(super) async fn read_waiting(
        &self,
        request: CountWaitingRequest,
    ) -> Result<CountWaitingResponse, GridError> {
        let handle = self.confirmed(request.region).await?;
        apps::requests::await_revision(&self.here, request.revision).await?;
        let permit = Arc::clone(&self.message_reads).acquire_owned().await;
        let owned = questions::of_slots(&self.here, &handle, &request.slots)?;
        let in_memory = handle.versions_in_progress().await.ok_or_else(not_leader)?;
        self.read(move || {
            let _permit = permit;
            let counted = waiting::count(owned.rows(), owned.slots(), &request.types, in_memory);
            let (messages, covered) = questions::confirmed(&owned, counted)?;
            Ok(CountWaitingResponse {
                messages,
                covered: questions::coverage(&owned.restricted_to(&covered)),
            })
        })
        .await
    }
}
