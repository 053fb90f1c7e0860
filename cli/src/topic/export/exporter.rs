//! Watches a topic's definition and offsets, and waits out failures.

use super::{ExportArgs, lines::Lines, report::Report};
use crate::{
    client::{CallFailure, Client, Purpose},
    topic::retry::retry,
};
use afdg_backup::archive::{Archive, ArchiveError};
use afdg_proto::pb::admin::{DescribeTopicRequest, PartitionState, Topic};
use afdg_types::Reason;
use anyhow::Context;
use std::{cell::Cell, time::Duration};
use tokio::time::{Instant, sleep};

/// Longest pause between two requests for the topic's offsets.
const POLL_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Pause after a failure. The requests have their own retries.
const FAILURE_PAUSE: Duration = Duration::from_secs(2);
/// Longest wait for unavailable partitions before the export ends.
const LAST_WAIT: Duration = Duration::from_secs(20);

pub struct Exporter<'a> {
    pub args: &'a ExportArgs,
    pub client: &'a Client,
    pub report: &'a Report<'a>,
    pub lines: Lines,
    pub archive: &'a Archive,
    /// The export ends once it has written the records that exist now.
    is_stopping: Cell<bool>,
}

/// The state of the topic at one time.
pub struct View {
    pub topic: Topic,
    pub partitions: Vec<PartitionState>,
    /// Writers end after the records of this view.
    pub is_last: bool,
}

impl<'a> Exporter<'a> {
    pub async fn new(
        args: &'a ExportArgs,
        client: &'a Client,
        archive: &'a Archive,
        report: &'a Report<'a>,
    ) -> anyhow::Result<Self> {
        let lines = Lines::new(client).await?;
        Ok(Self { args, client, report, lines, archive, is_stopping: Cell::new(!args.follow) })
    }

    pub fn stop(&self) {
        self.is_stopping.set(true);
    }

    pub fn poll_pause(&self) -> Duration {
        POLL_PAUSE_MAX.min(self.args.write_within / 2)
    }

    /// Reports a failure and pauses. Returns the failure instead if it needs an operator, or if the export is ending.
    pub async fn wait_out(&self, error: anyhow::Error) -> anyhow::Result<()> {
        if self.is_stopping.get() || !is_transient(&error) {
            return Err(error);
        }
        let cause = match error.downcast_ref::<CallFailure>() {
            Some(failure) => format!("{error}: {}", failure.message),
            None => format!("{error:#}"),
        };
        self.report.warn_of_outage(cause);
        sleep(FAILURE_PAUSE).await;
        Ok(())
    }

    /// Returns `None` if the export is stopped before the topic exists.
    pub async fn wait_for_topic(&self) -> anyhow::Result<Option<View>> {
        let mut view = self.view().await?;
        if view.is_none() {
            self.report.warn(format_args!("there is no topic '{}'; waiting for it", self.args.topic));
        }
        while view.is_none() && !self.is_stopping.get() {
            view = self.next_view().await?;
        }
        Ok(view)
    }

    pub async fn next_view(&self) -> anyhow::Result<Option<View>> {
        sleep(self.poll_pause()).await;
        self.view().await
    }

    /// Returns `None` if a followed topic does not exist.
    async fn view(&self) -> anyhow::Result<Option<View>> {
        let request = DescribeTopicRequest { name: self.args.topic.clone() };
        let mut waiting_since = None;
        loop {
            let is_last = self.is_stopping.get();
            let describe = async |request| self.client.topics_admin().describe_topic(request).await;
            let described = match retry(Purpose::Read, &request, describe).await {
                Ok(described) => described,
                Err(failure) if self.args.follow && has_reason(&failure, Reason::UnknownTopic) => {
                    return Ok(None);
                }
                Err(failure) => {
                    self.wait_out(anyhow::Error::from(failure).context("can't look up the topic")).await?;
                    continue;
                }
            };
            match described.partitions.iter().find(|state| !state.problem.is_empty()) {
                Some(PartitionState { partition, problem, .. }) if !is_last => {
                    self.report.warn_of_outage(format_args!("can't read partition {partition}: {problem}"));
                }
                Some(_) if waiting_since.get_or_insert_with(Instant::now).elapsed() < LAST_WAIT => {
                    sleep(POLL_PAUSE_MAX).await;
                    continue;
                }
                _ => {}
            }
            let topic = described.topic.context("the grid's response lacks the topic")?;
            return Ok(Some(View { topic, partitions: described.partitions, is_last }));
        }
    }
}

pub fn has_reason(failure: &CallFailure, reason: Reason) -> bool {
    failure.reason == reason.as_str()
}

/// Returns `true` if the failure can end without a change of the export's settings or permissions.
fn is_transient(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<CallFailure>() {
        // The next view decides whether the topic is gone.
        Some(failure) if has_reason(failure, Reason::UnknownTopic) => true,
        Some(failure) => {
            let is_denied =
                has_reason(failure, Reason::AccessDenied) || has_reason(failure, Reason::NotAuthenticated);
            !is_denied && !failure.is_malformed()
        }
        None => matches!(error.downcast_ref(), Some(ArchiveError::Unavailable(_))),
    }
}
