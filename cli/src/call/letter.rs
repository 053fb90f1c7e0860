//! Search for the dead letter of a failed message, because the grid's error does not name it.

use crate::client::{CallFailure, Client, LetterKnown};
use afdg_client::internal::Pages;
use afdg_proto::pb::admin::{DeadLetterFilter, ListDeadLettersRequest};
use afdg_types::{Reason, Retry, limits::LIST_DEAD_LETTERS_MAX};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Status};

/// Time limit of the search. Short, because the search only adds details to an error that is already known.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(3);

/// Searches for the dead letter of the message that has failed with `status`, and records the result in `failure`.
/// If `agent` is empty, searches the dead letters of all agents.
pub async fn look_for(client: &Client, agent: &str, status: &Status, failure: &mut CallFailure) {
    // An error without an id is not the result of a message.
    let Some(message_id) = status.metadata().get("afdg-message-id").and_then(|id| id.to_str().ok()) else {
        return;
    };
    // Other failures are temporary, or the request was invalid.
    if failure.retry == Retry::Never && !failure.is_malformed() {
        let found = search(client, agent, message_id, Instant::now() + SEARCH_TIME_MAX).await;
        // After `NOT_FOUND`, an undelivered message may be a dead letter of its sender. If there is none, the
        // message never became one. After `ID_REUSED`, the key belongs to another request. So in both cases,
        // a missing dead letter does not mean that it was dropped.
        let says_nothing = [Reason::NotFound, Reason::IdReused].map(Reason::as_str);
        let is_other = !failure.by_agent && says_nothing.contains(&&*failure.reason);
        failure.letter = Some(found).filter(|found| !is_other || *found != LetterKnown::IsNot);
    }
}

async fn search(client: &Client, agent: &str, message_id: &str, until: Instant) -> LetterKnown {
    let filter = DeadLetterFilter { agent: agent.to_owned(), ..DeadLetterFilter::default() };
    let mut pages = Pages::new(ListDeadLettersRequest {
        filter: Some(filter),
        page_size: LIST_DEAD_LETTERS_MAX,
        ..Default::default()
    });
    let fetch = async |request| {
        let mut request = Request::new(request);
        let left = until.saturating_duration_since(Instant::now());
        request.set_timeout(left);
        match tokio::time::timeout(left, client.dead_letters().list_dead_letters(request)).await {
            Ok(Ok(page)) => Ok(page.into_inner()),
            _ => Err(()),
        }
    };
    loop {
        let Ok(page) = pages.next(fetch).await else { return LetterKnown::NotAsked };
        let Some(page) = page else { return LetterKnown::IsNot };
        if let Some(letter) = page.letters.into_iter().find(|letter| letter.message_id == message_id) {
            return LetterKnown::Is(letter.name);
        }
    }
}
