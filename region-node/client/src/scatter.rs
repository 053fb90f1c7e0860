//! The part of a scatter in one region, which the region's leader runs.
//!
//! Pages are requested one at a time and read as soon as they arrive. HTTP/2's flow control is not sufficient
//! for this: an unread page would use up the connection's window, which all messages to that node share.

use crate::{ForwardError, answer::result_of, link::NodeClient};
use afdg_proto::{
    pb::internal::{ScatterOutcome, ScatterRequest, ScatterResponse, ScatterStart},
    status::to_call_error,
};
use afdg_types::{CallError, GridError, MessageId, Reason, SLOTS};
use futures::channel::mpsc;
use std::time::Duration;
use tonic::{Status, Streaming, codegen::Bytes};

/// Timeout for a node without a page or heartbeat. Nodes send heartbeats far more often.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The pages of outcomes of one region. Dropping this value ends the scatter in the region.
pub struct ScatterPages {
    asking: mpsc::Sender<ScatterRequest>,
    responses: Streaming<ScatterResponse>,
    /// A page was requested and has not arrived.
    asked: bool,
    /// [`ScatterPage::next_slot`] of the last page.
    next_slot: u16,
}

/// The outcomes of some agents.
#[derive(Debug, Default)]
pub struct ScatterPage {
    pub outcomes: Vec<AgentOutcome>,
    /// Key of the last agent up to which all agents are done. Empty if there is none yet.
    pub after: String,
    /// The pages so far cover all requested slots below this one.
    pub next_slot: u16,
}

/// The outcome of one agent's message.
#[derive(Debug)]
pub struct AgentOutcome {
    pub key: String,
    pub message_id: Option<MessageId>,
    pub result: Result<Bytes, CallError>,
}

impl ScatterPages {
    pub(crate) async fn open(mut node: NodeClient, start: ScatterStart) -> Result<Self, Status> {
        // At most one page is requested at a time.
        let (mut asking, requests) = mpsc::channel(1);
        let first = ScatterRequest { start: Some(start) };
        let _ = asking.try_send(first);
        let responses = node.scatter(requests).await?.into_inner();
        Ok(Self { asking, responses, asked: true, next_slot: 0 })
    }

    /// Returns the next page, which has outcomes or covers further slots. `None` once all requested slots are done.
    ///
    /// Cancel safe: after the future was dropped, the next call returns the same page.
    pub async fn next(&mut self) -> Result<Option<ScatterPage>, CallError> {
        loop {
            if !self.asked {
                // If sending fails, the stream has ended, and `message` below returns the reason.
                let _ = self.asking.try_send(ScatterRequest::default());
                self.asked = true;
            }
            let silent = |_| {
                let text = format!("the node is silent for {} ms", SILENCE_MAX.as_millis());
                CallError::Grid(GridError::new(Reason::OutcomeUnknown, text))
            };
            let response = tokio::time::timeout(SILENCE_MAX, self.responses.message()).await;
            let Some(response) = response.map_err(silent)?.map_err(|status| to_call_error(&status))? else {
                return Ok(None);
            };
            let page = page_of(response);
            self.asked = page.outcomes.is_empty();
            if !page.outcomes.is_empty() || page.next_slot > self.next_slot {
                self.next_slot = page.next_slot;
                return Ok(Some(page));
            }
        }
    }
}

fn page_of(response: ScatterResponse) -> ScatterPage {
    let outcomes = response.outcomes.into_iter().map(|ScatterOutcome { key, outcome }| {
        let message_id = outcome.as_ref().and_then(|outcome| MessageId::from_bytes(&outcome.message_id).ok());
        let result = match outcome.map(result_of) {
            Some(Ok(answer)) => answer.into_result(),
            // From a newer server: the outcome is unknown.
            Some(Err(ForwardError::Refused(error))) => Err(error.into()),
            Some(Err(error)) => Err(GridError::new(Reason::OutcomeUnknown, error.to_string()).into()),
            None => Err(GridError::new(Reason::OutcomeUnknown, "the outcome is empty").into()),
        };
        AgentOutcome { key, message_id, result }
    });
    let next_slot = u16::try_from(response.next_slot).unwrap_or(SLOTS);
    ScatterPage { outcomes: outcomes.collect(), after: response.after, next_slot }
}
