//! One run of a server-streaming method, with its retries.

use super::{
    Hub,
    groups::{Batch, Identity, Key, Outcome},
    permits::{Payer, Permits},
};
use afdg_types::{
    AgentRef, Backoff, CallError, GridError, Origin, Reason, Retry,
    streams::{StreamPage, check_cursor, with_cursor},
};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// Maximum number of runs of one agent at the same time.
const AGENT_RUNS_MAX: usize = 32;
/// Backoff after transient errors.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));

/// Runs the methods of one agent.
pub(super) struct Runner {
    hub: Arc<Hub>,
    agent: AgentRef,
    of_agent: Permits,
    of_type: Arc<Permits>,
}

impl Runner {
    pub(super) fn new(hub: Arc<Hub>, agent: AgentRef, of_type: Arc<Permits>) -> Self {
        Self { hub, agent, of_agent: Permits::new(AGENT_RUNS_MAX), of_type }
    }

    /// Runs the batch's method until the result is final, or until all members have left.
    pub(super) async fn run(&self, mut batch: Batch) -> (Batch, Outcome) {
        let origin = batch.identity().map(Identity::origin).unwrap_or_default();
        let opening: Vec<_> = batch.members.values().filter_map(|member| member.opening.clone()).collect();
        let members = &mut batch.members;
        let all_have_left = async move {
            for member in members.values_mut() {
                member.reply.closed().await;
            }
        };
        let outcome = tokio::select! {
            biased;
            () = all_have_left => Outcome::Abandoned,
            outcome = self.until_final(&batch.key, batch.payer.as_deref(), origin, opening) => outcome,
        };
        (batch, outcome)
    }

    async fn until_final(
        &self,
        key: &Key,
        payer: Option<&Payer>,
        origin: Origin,
        opening: Vec<watch::Sender<Option<GridError>>>,
    ) -> Outcome {
        let mut failures = 0_u32;
        loop {
            let error = match self.attempt(key, payer, origin.clone()).await {
                Ok(page) if page.messages.is_empty() && !page.is_end => {
                    return Outcome::Nothing { is_personal: page.is_personal };
                }
                Ok(page) => {
                    return Outcome::Page(Arc::new(self.hub.pages.hold(page, key.read.response_field)));
                }
                Err(CallError::Grid(error)) if error.retry() != Retry::Never => error,
                Err(error) => return Outcome::Failed(error),
            };
            for cause in &opening {
                cause.send_replace(Some(error.clone()));
            }
            failures = failures.saturating_add(1);
            let hint = Duration::from_millis(error.retry_after_ms.unwrap_or(0));
            tokio::time::sleep(self.hub.source.jittered(RETRIES.pause(failures)).max(hint)).await;
        }
    }

    async fn attempt(
        &self,
        key: &Key,
        payer: Option<&Payer>,
        origin: Origin,
    ) -> Result<StreamPage, CallError> {
        // The client's own limits come first, so that a run does not wait for them while it has a permit that others need.
        let mut shares = Vec::new();
        if let Some(payer) = payer {
            payer.pace().await;
            for permits in [&self.of_agent, &self.of_type] {
                shares.push(permits.share_of(payer).acquire_owned().await);
            }
        }
        let _of_agent = self.of_agent.acquire().await;
        let _of_type = self.of_type.acquire().await;
        self.hub.metrics.runs.inc();
        let request = with_cursor(key.cursor.as_deref(), &key.read.request);
        let response =
            self.hub.source.run(self.agent.clone(), key.read.method.clone(), request, origin).await?;
        decode(key, &response).map_err(|why| {
            let (method, agent_type) = (&key.read.method, self.agent.agent_type());
            let text = format!("{method} of {agent_type} has returned an invalid page of a stream: {why}");
            CallError::from(GridError::new(Reason::Internal, text))
        })
    }
}

fn decode(key: &Key, response: &[u8]) -> Result<StreamPage, String> {
    let page = StreamPage::decode(response).map_err(|error| error.to_string())?;
    for message in &page.messages {
        check_cursor(&message.cursor).map_err(|error| error.message)?;
    }
    // The next run would return the same page, without end.
    if !page.is_end && page.messages.last().is_some_and(|last| key.cursor.as_ref() == Some(&last.cursor)) {
        return Err("its last message has the cursor from which the run has started".to_owned());
    }
    Ok(page)
}
