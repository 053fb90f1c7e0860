//! Runs the parts of a scatter in parallel, and sends their results to the client.

use super::{Page, part::Part, plan::Plan};
use crate::{
    access::Who,
    grpc::grid::message_of,
    memory::{Account, Purpose, Reservation},
};
use afdg_proto::{
    pb::{
        internal::ScatterStart,
        v1::{ScatterResponse, ScatterResult, scatter_result},
    },
    status::{of_call_error, of_grid_error},
};
use afdg_region_client::{AgentOutcome, ScatterPage};
use afdg_router::Router;
use afdg_types::{CallError, GridError, Reason};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use prost::Message;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;

const UNREAD_RETRY_AFTER_MS: u64 = 1_000;
/// Time for the client to read the buffered results if a scatter ends early.
const LAST_PAGES_TIME_MAX: Duration = Duration::from_secs(5);

type Asked = BoxFuture<'static, (Part, Option<Result<ScatterPage, CallError>>)>;
/// Fails if the client may no longer run the scatter.
type CheckAccess = Box<dyn Fn() -> Result<(), GridError> + Send + Sync>;

pub(super) struct Drive {
    router: Router,
    who: Who,
    plan: Plan,
    check_access: CheckAccess,
    account: Arc<Account>,
    draining: CancellationToken,
    /// Parts that wait for their next page.
    asked: FuturesUnordered<Asked>,
    /// Pages that the client's stream has not taken yet. Their parts request the next page afterwards.
    ready: VecDeque<Ready>,
    /// Number of results sent to the client.
    given: u64,
}

struct Ready {
    part: Part,
    results: Vec<ScatterResult>,
    held: Reservation,
}

impl Drive {
    pub(super) fn new(
        router: Router,
        who: Who,
        plan: Plan,
        check_access: CheckAccess,
        account: Arc<Account>,
        draining: CancellationToken,
    ) -> Self {
        let (asked, ready) = (FuturesUnordered::new(), VecDeque::new());
        Self { router, who, plan, check_access, account, draining, asked, ready, given: 0 }
    }

    /// Runs until all agents are done, the deadline passes, the client disconnects or a permanent error
    /// occurs. Returns how the scatter ended.
    pub(super) async fn run(mut self, client: &mpsc::Sender<Page>) -> Result<(), Status> {
        let ended = self.all(client).await;
        // Dropping the open requests ends the parts.
        self.asked.clear();
        if ended.is_err() {
            let _ = tokio::time::timeout(LAST_PAGES_TIME_MAX, self.last_pages(client)).await;
        }
        ended
    }

    /// Sends the results that are already buffered when a scatter ends early.
    async fn last_pages(&mut self, client: &mpsc::Sender<Page>) {
        while let Some(ready) = self.ready.pop_front() {
            let page = self.give(ready).0;
            if client.send(page).await.is_err() {
                return;
            }
        }
    }

    async fn all(&mut self, client: &mpsc::Sender<Page>) -> Result<(), Status> {
        loop {
            self.begin_parts();
            if self.asked.is_empty() && self.ready.is_empty() {
                return Ok(());
            }
            tokio::select! {
                biased;
                () = client.closed() => return Ok(()),
                () = self.draining.cancelled() => return Err(stopping()),
                () = tokio::time::sleep_until(self.plan.deadline) => return Err(self.time_is_over()),
                room = client.reserve(), if !self.ready.is_empty() => {
                    if let Err(error) = (self.check_access)() {
                        self.ready.clear();
                        return Err(of_grid_error(&error));
                    }
                    let (Ok(room), Some(ready)) = (room, self.ready.pop_front()) else { return Ok(()) };
                    let (page, part) = self.give(ready);
                    room.send(page);
                    self.asked.push(part.next().boxed());
                }
                Some((part, page)) = self.asked.next() => self.take(part, page)?,
            }
        }
    }

    /// Starts parts until the maximum number is active.
    fn begin_parts(&mut self) {
        while self.asked.len() + self.ready.len() < self.plan.parts_max {
            let Some((number, position)) = self.plan.progress.begin() else { return };
            let (router, start) = (self.router.clone(), self.plan.start.clone());
            let part = Part::new(router, number, position, start, self.plan.deadline);
            self.asked.push(part.next().boxed());
        }
    }

    fn take(&mut self, part: Part, page: Option<Result<ScatterPage, CallError>>) -> Result<(), Status> {
        let agent_type = &self.plan.start.r#type;
        match page {
            None => self.plan.progress.done(part.number),
            Some(Err(error)) => return Err(of_call_error(&error, agent_type)),
            Some(Ok(ScatterPage { outcomes, .. })) => {
                let results =
                    outcomes.into_iter().map(|outcome| result_of(&self.who, &self.plan.start, outcome));
                let results: Vec<_> = results.collect();
                let bytes = results.iter().map(Message::encoded_len).sum();
                let held = self.account.reserve(Purpose::Unread, bytes).ok_or_else(unread)?;
                self.ready.push_back(Ready { part, results, held });
            }
        }
        Ok(())
    }

    /// Returns a page for the client, and the part from which it came.
    fn give(&mut self, ready: Ready) -> (Page, Part) {
        let Ready { part, results, held } = ready;
        self.plan.progress.advance(part.number, part.position());
        self.given += results.len() as u64;
        let response = ScatterResponse { results, resume_token: self.plan.progress.token() };
        (Page { response, _held: held }, part)
    }

    fn time_is_over(&self) -> Status {
        let (reason, what) = match self.plan.read_only && !self.plan.start.send {
            true => (Reason::DeadlineExceeded, "the others have none"),
            false => {
                (Reason::DeadlineOutcomeUnknown, "the message may yet take effect on some of the others")
            }
        };
        let ready: usize = self.ready.iter().map(|ready| ready.results.len()).sum();
        let results = self.given + ready as u64;
        let text = format!(
            "the time for all agents is over; {results} have a result, and {what}. Go on with the newest resume \
             token, or repeat all under the same idempotency key: nothing takes effect twice"
        );
        of_grid_error(&GridError::new(reason, text).with("results", results))
    }
}

fn result_of(who: &Who, start: &ScatterStart, outcome: AgentOutcome) -> ScatterResult {
    let (AgentOutcome { key, message_id, result }, agent_type) = (outcome, &start.r#type);
    let accepted = message_id.filter(|_| start.send && result.is_ok());
    let message_id = accepted.map(|id| id.to_string()).unwrap_or_default();
    let result = match result {
        Ok(response) => scatter_result::Result::Response(response),
        Err(error) => {
            scatter_result::Result::Error(message_of(&who.screen(of_call_error(&error, agent_type))))
        }
    };
    ScatterResult { agent: format!("{agent_type}/{key}"), result: Some(result), message_id }
}

fn stopping() -> Status {
    let what = "this server is stopping; go on elsewhere with the newest resume token";
    of_grid_error(&GridError::new(Reason::Draining, what))
}

fn unread() -> Status {
    let error = GridError::new(
        Reason::Overloaded,
        "the results that clients have not read yet fill this server; go on later with the newest resume token",
    );
    of_grid_error(&error.retry_after_ms(UNREAD_RETRY_AFTER_MS))
}
