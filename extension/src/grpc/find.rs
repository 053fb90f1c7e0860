//! `afdg.v1.Grid/Find`: the keys of the agents whose data meets conditions.

use crate::{
    admin::{region_questions::Position, search},
    caller::Caller,
    scatter::check_prefix,
};
use afdg_proto::pb::{
    admin::SearchAgentsRequest,
    v1::{FindRequest, FindResponse},
};
use afdg_router::Shares;
use afdg_types::{CallError, GridError, Reason};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of pages that one extension searches at the same time.
const FINDS_MAX: usize = 256;
const FULL_RETRY_AFTER: Duration = Duration::from_millis(100);

/// The running searches of one extension's clients.
pub(crate) struct Finds {
    permits: Shares,
}

impl Finds {
    pub(crate) fn new() -> Self {
        Self { permits: Shares::new("searches", FINDS_MAX, FULL_RETRY_AFTER) }
    }

    /// Returns one page. Fails if one of its regions does not answer.
    pub(crate) async fn page(
        &self,
        caller: &Caller,
        request: FindRequest,
        until: Instant,
    ) -> Result<FindResponse, CallError> {
        caller.access.check_find(&caller.who, &format!("{}/{}", request.r#type, request.key_prefix))?;
        check_conditions(&request.conditions)?;
        check_prefix(&request.key_prefix)?;
        let _permit = self.permits.take(caller.who.holder(), 1)?;
        caller.router.agent_type(&request.r#type, until).await?;
        let (span, _) = caller.start_span(&request.r#type, "Find");
        let page = read_page(caller, request, until).await;
        span.end(&page);
        page
    }
}

/// Fails unless there are 1 to 8 conditions, all of them valid. A forgotten condition must not select all agents.
pub(crate) fn check_conditions(conditions: &[String]) -> Result<(), GridError> {
    if conditions.is_empty() {
        let text = "the request has no conditions; add one such as 'order.total >= 100'";
        return Err(GridError::new(Reason::InvalidRequest, text).with("field", "conditions"));
    }
    afdg_conditions::parse_all(conditions).map(drop)
}

async fn read_page(caller: &Caller, request: FindRequest, until: Instant) -> Result<FindResponse, CallError> {
    let FindRequest { r#type, conditions, key_prefix, page_size, page_token } = request;
    // A position can name an agent that the caller may not know.
    let tokens = &caller.access.page_tokens;
    let page_token = tokens.open(&page_token)?;
    let request = SearchAgentsRequest { r#type, conditions, largest: false, page_token, page_size };
    let searched = search::search(&caller.router, request, &key_prefix, until).await?;
    if let Some(error) = searched.failure {
        return Err(error);
    }
    let agents = searched.response.agents.iter();
    Ok(FindResponse {
        keys: agents.filter_map(|found| Some(found.agent.split_once('/')?.1.to_owned())).collect(),
        next_page_token: tokens.seal(Position::token(searched.next))?,
        is_indexed: searched.response.is_indexed,
    })
}
