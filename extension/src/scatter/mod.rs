//! `afdg.v1.Grid/Scatter` and `ScatterWhere`: one message to all agents of a type, or to those that meet conditions. The
//! agents are found and called in their regions.
//!
//! | file | contents |
//! | --- | --- |
//! | `plan` | the validated request |
//! | `progress` | the slots that are left, and the resume token that encodes it |
//! | `part` | the slots of one region, on whichever nodes serve them by then |
//! | `drive` | runs all parts in parallel and sends their results to the client |
//!
//! The next page of a part is requested once the client's stream has taken the previous one. So if a client
//! does not read, the work stops with one buffered page per part. Buffered pages count against the
//! port's pool.

mod drive;
mod part;
mod plan;
mod progress;

pub(crate) use plan::check_prefix;

use crate::{
    caller::Caller,
    config::SCATTERS_MAX,
    memory::{Account, Reservation},
};
use afdg_proto::{
    pb::v1::{ScatterRequest, ScatterResponse},
    status::{of_grid_error, to_call_error},
};
use afdg_router::Shares;
use afdg_runtime::{OnEnd, Tasks};
use afdg_types::{CallError, GridError, Reason, access::Target};
use drive::Drive;
use futures::Stream;
use plan::Plan;
use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{sync::mpsc, time::Instant};
use tonic::Status;

const FULL_RETRY_AFTER: Duration = Duration::from_millis(500);

/// The running scatters of one extension.
pub(crate) struct Scatters {
    permits: Shares,
}

/// The results of one scatter, page by page.
pub(crate) struct ScatterStream {
    pages: mpsc::Receiver<Page>,
    ended: Ended,
    has_ended: bool,
}

/// A page and its memory, which is released when the transport takes the page.
struct Page {
    response: ScatterResponse,
    _held: Reservation,
}

/// How a scatter ended. Stored separately from the queue of pages, so that a client that does not read
/// can't block the end.
type Ended = Arc<OnceLock<Result<(), Status>>>;

impl Stream for ScatterStream {
    type Item = Result<ScatterResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(page) = ready!(self.pages.poll_recv(cx)) else {
            let is_new = !std::mem::replace(&mut self.has_ended, true);
            return Poll::Ready(is_new.then(|| end(&self.ended)).flatten().map(Err));
        };
        Poll::Ready(Some(Ok(page.response)))
    }
}

/// Returns the status that ends the stream, or `None` after a success.
fn end(ended: &Ended) -> Option<Status> {
    match ended.get() {
        Some(ended) => ended.clone().err(),
        None => {
            let text = "the scatter ended half way by a defect; go on with the newest resume token";
            Some(of_grid_error(&GridError::new(Reason::Internal, text)))
        }
    }
}

impl Scatters {
    pub(crate) fn new() -> Self {
        Self { permits: Shares::new("scatters", SCATTERS_MAX, FULL_RETRY_AFTER) }
    }

    /// Starts a scatter. `conditions` must be valid, and are empty for all agents.
    pub(crate) async fn start(
        &self,
        caller: &Caller,
        tasks: &Tasks,
        account: Arc<Account>,
        request: ScatterRequest,
        conditions: Vec<String>,
        transport_deadline: Option<Instant>,
    ) -> Result<ScatterStream, CallError> {
        let permit = self.permits.take(caller.who.holder(), 1)?;
        let agents = format!("{}/{}", request.r#type, request.key_prefix);
        let (access, who) = (Arc::clone(&caller.access), caller.who.clone());
        let (prefix, method, reads_data) = (agents.clone(), request.method.clone(), !conditions.is_empty());
        let check_access = Box::new(move || {
            access.check_scatter(&who, &prefix, &method)?;
            if reads_data { access.check_read_all(&who, &prefix) } else { Ok(()) }
        });
        check_access()?;
        caller.access.check_call(&caller.who, Target::Prefix(&agents), &request.method)?;
        let mut plan = Plan::new(&caller.router, request, conditions, transport_deadline).await?;
        // The type, and so the method's restriction, may have arrived after the first check.
        check_access()?;
        let (span, origin) = caller.start_span(&plan.start.r#type, &plan.start.method);
        plan.start.origin = afdg_proto::origin::to_wire(&origin);
        // One page is queued while the next one is prepared.
        let (sender, pages) = mpsc::channel(1);
        let drive = Drive::new(
            caller.router.clone(),
            caller.who.clone(),
            plan,
            check_access,
            account,
            tasks.draining(),
        );
        let ended = Ended::default();
        let end = Arc::clone(&ended);
        tasks.spawn_until_done("scatter", OnEnd::Finish, async move {
            let _permit = permit;
            let result = drive.run(&sender).await;
            span.end(&result.as_ref().map_err(to_call_error));
            let _ = end.set(result);
            // Dropping the sender ends the stream, so the result must be set before.
            drop(sender);
        });
        Ok(ScatterStream { pages, ended, has_ended: false })
    }
}
