//! The part of a scatter in one region. The region's leader finds the agents of a type in its rows, and
//! passes the message for each of them to the region's owner, like any other message.
//!
//! | file | |
//! | --- | --- |
//! | `walk` | finds the agents |
//! | `pages` | calls a limited number of them at a time, and returns the outcomes in pages |
//!
//! The client sets the pace. Agents are called when the client requests a page of outcomes. When a page is
//! sent, further agents are called in place of those in the page. So if the client stops reading, the number
//! of further calls is limited by the number in flight. If the client is gone, the scatter ends.
//!
//! An agent receives the message if it has data when this replica confirms its leadership, and still has data
//! when the walk reaches it. A replica that loses leadership admits no more messages and ends the stream with
//! an error. The client then continues at the next leader, behind the last agent up to which all agents are
//! done. Some agents may receive the message again that way, under the same message id.
//!
//! With conditions, the walk is a [search](crate::queries::search), which uses an index if there is one. It checks up to some hundred
//! agents ahead of their turns.
//!
//! The client names the slots. They are visited in order, and each page states how far they are covered. At a slot that
//! the region does not serve, the stream ends with an error, and the client continues in that slot's region.

mod pages;
mod walk;

pub(crate) use walk::{Found, Selection};

use crate::{
    region::{NodeContext, RegionHandle},
    store::owned::Owned,
};
use afdg_proto::{
    pb::internal::{ScatterResponse, ScatterStart},
    shifts::slots_from_wire,
};
use afdg_types::{
    AgentRef, GridError, Reason, Sending,
    limits::{self, LimitScale},
};
use futures::Stream;
use pages::{Bounds, Calls, Pages, Receivers};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// Maximum number of scatters that run on one node at the same time. Further ones are refused as
/// `OVERLOADED`.
const SCATTERS_MAX: usize = 256;
const FULL_RETRY_AFTER_MS: u64 = 200;
/// The highest field number in protobuf.
const KEY_FIELD_MAX: u32 = (1 << 29) - 1;

/// Limits the number of scatters on one node. Cheap to clone.
#[derive(Clone)]
pub struct Scatters {
    permits: Arc<Semaphore>,
}

impl Default for Scatters {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(SCATTERS_MAX)) }
    }
}

impl Scatters {
    /// Returns the permit for one scatter, or the error `OVERLOADED`.
    pub fn enter(&self) -> Result<OwnedSemaphorePermit, GridError> {
        Arc::clone(&self.permits).try_acquire_owned().map_err(|_| {
            let text = format!("{SCATTERS_MAX} scatters run on this node, which is all it takes");
            GridError::new(Reason::Overloaded, text).retry_after_ms(FULL_RETRY_AFTER_MS)
        })
    }
}

/// Validates a scatter and returns its pages of outcomes: one for each item of `requests`. While the client
/// waits for a page, the stream also contains heartbeats, which are pages without outcomes. `permit` comes
/// from [`Scatters::enter`].
pub fn pages(
    handle: RegionHandle,
    node_context: NodeContext,
    start: ScatterStart,
    requests: impl Stream<Item = ()> + Send + Unpin,
    permit: OwnedSemaphorePermit,
) -> Result<impl Stream<Item = Result<ScatterResponse, GridError>> + Send, GridError> {
    let after = match start.after.as_str() {
        "" => None,
        after => Some(agent(&start.r#type, after, "after")?),
    };
    // Validates the type. The key is arbitrary.
    agent(&start.r#type, "any", "type")?;
    if start.key_prefix.len() > limits::AGENT_KEY_BYTES_MAX {
        return Err(GridError::malformed("key_prefix", "the prefix is longer than a key may be"));
    }
    if start.key_field > KEY_FIELD_MAX {
        return Err(GridError::malformed("key_field", "no message has a field of that number"));
    }
    node_context.hosted.code().program.is_read_only(&start.r#type, &start.method)?;
    let timeout = Duration::from_millis(start.timeout_ms.min(limits::CALL_TIMEOUT_MS_MAX));
    let calls = Calls {
        method: start.method,
        request: start.request,
        key_field: start.key_field,
        idempotency_key: start.idempotency_key,
        deadline: Instant::now() + timeout,
        send: start.send.then(Sending::default),
        origin: afdg_proto::origin::from_wire(start.origin)?,
    };
    let receivers = Receivers {
        selection: Selection { agent_type: start.r#type, key_prefix: start.key_prefix },
        conditions: afdg_conditions::parse_all(&start.conditions)?,
    };
    let owned = Owned::read(&node_context, &handle.replica)?;
    let slots = slots_from_wire(&start.slots);
    let scale = LimitScale::new(owned.slots().len(), node_context.routes.borrow().limit_units);
    let bounds = Bounds {
        parallel: (start.parallel_max as usize).clamp(1, scale.of(limits::SCATTER_REGION_PARALLEL_MAX)),
        window: scale.of(limits::SCATTER_WINDOW_AGENTS_MAX),
        page_outcomes: scale.of(limits::SCATTER_PAGE_OUTCOMES_MAX),
    };
    let pages = Pages::new(handle, node_context, calls, receivers, slots, after, bounds);
    Ok(pages.stream(requests, permit))
}

fn agent(agent_type: &str, key: &str, field: &str) -> Result<AgentRef, GridError> {
    AgentRef::new(agent_type, key).map_err(|error| GridError::malformed(field, error))
}
