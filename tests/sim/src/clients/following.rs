//! Follows the logs of the desks through a server-streaming method, and resumes at the cursor whenever a stream ends.

use super::{Client, waits::DESKS};
use crate::travel::v1::{Change, WatchRequest};
use afdg_proto::status::to_call_error;
use afdg_types::{CallError, Reason, Retry, sometimes};
use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::{Request, Status, client::Grpc, codegen::http::uri::PathAndQuery};
use tonic_prost::ProstCodec;

const WATCH: &str = "/travel.v1.Desk/Watch";
/// Maximum times for which a stream is open. The long one outlasts failovers and shifts.
const LIFETIMES_MS: [u64; 3] = [500, 2_000, 15_000];

impl Client {
    /// Returns only if a stream breaks a promise.
    pub(super) async fn follow_desks(&self) -> Result<()> {
        try_join_all((0..DESKS.len()).map(|number| self.keep_following(DESKS[number]))).await.map(drop)
    }

    async fn keep_following(&self, desk: &'static str) -> Result<()> {
        loop {
            let lifetime_ms = self.random(LIFETIMES_MS[self.random(LIFETIMES_MS.len() as u64) as usize]);
            if let Ok(followed) = timeout(Duration::from_millis(lifetime_ms), self.follow(desk)).await {
                followed.with_context(|| format!("the stream of {desk}"))?;
            }
            sleep(Duration::from_millis(20 + self.random(200))).await;
        }
    }

    /// Reads one stream until it ends.
    async fn follow(&self, desk: &'static str) -> Result<()> {
        let (mut grpc, request) = (Grpc::new(self.any_channel()), self.watch_request(desk)?);
        if grpc.ready().await.is_err() {
            return Ok(());
        }
        let codec = ProstCodec::<WatchRequest, Change>::default();
        let mut stream = match grpc.server_streaming(request, PathAndQuery::from_static(WATCH), codec).await {
            Ok(response) => response.into_inner(),
            Err(status) => return check_transient(&status),
        };
        sometimes!("streams resumed", self.last_cursor(desk).is_some());
        loop {
            match stream.message().await {
                Ok(Some(change)) => self.take_change(desk, change)?,
                Ok(None) => return Ok(()),
                Err(status) => return check_transient(&status),
            }
        }
    }

    /// Has the cursor in its field or in a header.
    fn watch_request(&self, desk: &str) -> Result<Request<WatchRequest>> {
        let mut request = Request::new(WatchRequest { key: desk.to_owned(), cursor: String::new() });
        match self.last_cursor(desk) {
            Some(cursor) if self.random(2) == 0 => request.get_mut().cursor = cursor,
            Some(cursor) => {
                request.metadata_mut().insert("afdg-cursor", cursor.parse()?);
            }
            None => {}
        }
        Ok(request)
    }

    fn last_cursor(&self, desk: &str) -> Option<String> {
        self.board.lock().trips.cursors.get(desk).cloned()
    }

    fn take_change(&self, desk: &'static str, Change { note, cursor }: Change) -> Result<()> {
        self.board.events.note("client", format_args!("the stream of {desk} has {note:?} at {cursor}"));
        self.board.events.count("changes streamed");
        let mut shared = self.board.lock();
        let notes = shared.trips.followed.entry(desk).or_default();
        let next = notes.len().to_string();
        let index = cursor.split_once(".list-").map_or(&*cursor, |(index, _)| index);
        ensure!(index == next, "change {cursor} has arrived instead of change {next}");
        notes.push(note.context("a change has no note")?);
        shared.trips.cursors.insert(desk, cursor);
        Ok(())
    }
}

pub(super) fn check_transient(status: &Status) -> Result<()> {
    match to_call_error(status) {
        CallError::Grid(error)
            if error.retry() != Retry::Never
                || matches!(error.reason, Reason::IdExpired | Reason::Internal) =>
        {
            Ok(())
        }
        error => bail!("{error}"),
    }
}
