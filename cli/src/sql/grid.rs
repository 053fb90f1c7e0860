//! Requests to the grid, with their retries, and the progress that the user sees meanwhile.

use crate::{
    client::{CallFailure, Client, Purpose},
    failure::tell_prose,
    output::plain,
    topic::retry,
};
use afdg_client::internal::{Page, PageRequest, Pages};
use afdg_proto::pb::admin::{AgentType, ListTypesRequest};
use afdg_types::{Reason, Retry};
use anyhow::Context;
use indicatif::{ProgressBar, ProgressStyle};
use std::{cell::Cell, fmt, time::Duration};
use tonic::{Request, Response, Status};

/// Pause after all retries of a request have failed.
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);
const SPINNER_PERIOD: Duration = Duration::from_millis(200);

pub struct Grid {
    pub client: Client,
    /// Requests are repeated until their result is final, however long that takes.
    waits_out_outages: bool,
    has_told_of_outage: Cell<bool>,
    /// Hidden unless standard error is a terminal.
    progress: ProgressBar,
}

impl Grid {
    pub fn new(client: Client, waits_out_outages: bool) -> Self {
        let progress = ProgressBar::new_spinner();
        if let Ok(style) = ProgressStyle::with_template("{spinner} {wide_msg}") {
            progress.set_style(style);
        }
        progress.enable_steady_tick(SPINNER_PERIOD);
        Self { client, waits_out_outages, has_told_of_outage: Cell::new(false), progress }
    }

    /// Sends a request that can be repeated.
    pub async fn ask<Q: Clone, T>(
        &self,
        purpose: Purpose,
        request: &Q,
        send: impl AsyncFn(Request<Q>) -> Result<Response<T>, Status>,
    ) -> Result<T, CallFailure> {
        loop {
            match Box::pin(retry(purpose, request, &send)).await {
                Err(failure) if self.waits_out_outages && failure.retry != Retry::Never => {
                    if !self.has_told_of_outage.replace(true) {
                        self.warn(format_args!("waiting for the grid: {}", failure.message));
                    }
                    tokio::time::sleep(OUTAGE_PAUSE).await;
                }
                result => {
                    self.has_told_of_outage.set(false);
                    return result;
                }
            }
        }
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
