//! Requests to the grid, with their retries, and the progress that the user sees meanwhile.

use crate::{
    client::{CallFailure, Client, Purpose},
    failure::tell_prose,
    output::plain,
    topic::{fetch_schemas, retry},
};
use afdg_client::internal::{Page, PageRequest, Pages};
use afdg_proto::pb::{
    admin::{AgentType, ListTypesRequest},
    v1::Record,
};
use afdg_schemas::Registry;
use afdg_types::{Reason, Retry};
use anyhow::Context;
use indicatif::{ProgressBar, ProgressStyle};
use std::{
    cell::Cell,
    fmt,
    time::{Duration, Instant},
};
use tonic::{Request, Response, Status};

/// Pause after all retries of a request have failed.
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);
/// A query that has read much must not fail because a loaded grid is slow for a while.
const PAGE_TIME_MAX: Duration = Duration::from_secs(300);
const SPINNER_PERIOD: Duration = Duration::from_millis(200);

pub struct Grid {
    pub client: Client,
    pub registry: Registry,
    /// Requests are repeated until their result is final, however long that takes.
    waits_out_outages: bool,
    has_told_of_outage: Cell<bool>,
    /// Hidden unless standard error is a terminal.
    progress: ProgressBar,
}

impl Grid {
    pub fn new(client: Client, registry: Registry, waits_out_outages: bool) -> Self {
        let progress = ProgressBar::new_spinner();
        if let Ok(style) = ProgressStyle::with_template("{spinner} {wide_msg}") {
            progress.set_style(style);
        }
        progress.enable_steady_tick(SPINNER_PERIOD);
        Self { client, registry, waits_out_outages, has_told_of_outage: Cell::new(false), progress }
    }

    /// Sends a request that can be repeated.
    pub async fn ask<Q: Clone, T>(
        &self,
        purpose: Purpose,
        request: &Q,
        send: impl AsyncFn(Request<Q>) -> Result<Response<T>, Status>,
    ) -> Result<T, CallFailure> {
        self.ask_within(Duration::ZERO, purpose, request, send).await
    }

    /// Like [`Self::ask`], with more patience.
    pub async fn ask_for_page<Q: Clone, T>(
        &self,
        request: &Q,
        send: impl AsyncFn(Request<Q>) -> Result<Response<T>, Status>,
    ) -> Result<T, CallFailure> {
        self.ask_within(PAGE_TIME_MAX, Purpose::Read, request, send).await
    }

    /// Downloads the schemas that these records need.
    pub async fn fetch_schemas(&self, records: &[Record]) -> anyhow::Result<()> {
        loop {
            match Box::pin(fetch_schemas(&self.registry, records)).await {
                Err(error) if self.waits_out_outages => self.wait(&error).await,
                result => {
                    self.has_told_of_outage.set(false);
                    return Ok(result?);
                }
            }
        }
    }

    /// Repeats the usual retries for `time`.
    async fn ask_within<Q: Clone, T>(
        &self,
        time: Duration,
        purpose: Purpose,
        request: &Q,
        send: impl AsyncFn(Request<Q>) -> Result<Response<T>, Status>,
    ) -> Result<T, CallFailure> {
        let began = Instant::now();
        loop {
            match Box::pin(retry(purpose, request, &send)).await {
                Err(failure)
                    if failure.retry != Retry::Never
                        && (self.waits_out_outages || began.elapsed() < time) =>
                {
                    self.wait(&format!("waiting for the grid: {}", failure.message)).await;
                }
                result => {
                    self.has_told_of_outage.set(false);
                    return result;
                }
            }
        }
    }

    async fn wait(&self, cause: &dyn fmt::Display) {
        if !self.has_told_of_outage.replace(true) {
            self.warn(cause);
        }
        tokio::time::sleep(OUTAGE_PAUSE).await;
    }

    /// Returns the agent types that the caller may know.
    pub async fn types(&self) -> anyhow::Result<Vec<AgentType>> {
        let list = async |request| self.client.cluster().list_types(request).await;
        self.list(ListTypesRequest::default(), list).await.context("can't list the agent types")
    }

    /// Returns all items of a listing. A silent region is an error.
    pub async fn list<Q: PageRequest>(
        &self,
        request: Q,
        send: impl AsyncFn(Request<Q>) -> Result<Response<Q::Page>, Status>,
    ) -> Result<Vec<<Q::Page as Page>::Item>, CallFailure> {
        let send = &send;
        Pages::new(request).all(|request| async move { self.ask(Purpose::Read, &request, send).await }).await
    }

    pub fn show_progress(&self, text: impl fmt::Display) {
        if !self.progress.is_finished() {
            self.progress.set_message(plain(&text.to_string()));
        }
    }

    /// Removes the progress for good, so that results can be printed.
    pub fn end_progress(&self) {
        if !self.progress.is_finished() {
            self.progress.finish_and_clear();
        }
    }

    pub fn warn(&self, text: impl fmt::Display) {
        self.progress.suspend(|| tell_prose(format_args!("warning: {text}")));
    }
}

pub fn has_reason(error: &anyhow::Error, reason: Reason) -> bool {
    error.downcast_ref::<CallFailure>().is_some_and(|failure| failure.reason == reason.as_str())
}
