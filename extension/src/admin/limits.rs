//! `afdg.admin.v1.Limits`. Each limit is an agent, and the gateway has checked the caller's permission.

use super::{
    cluster::{reply, time_for},
    region_questions::bounded,
    tagged_agents::page_of_names,
};
use crate::access::signed;
use afdg_catalog_client::CatalogClient;
use afdg_proto::pb::{
    admin::{
        DeleteLimitRequest, DeleteLimitResponse, DescribeLimitRequest, DescribeLimitResponse, LimitedAction,
        ListLimitsRequest, ListLimitsResponse, NamedLimit, SetLimitRequest, SetLimitResponse, limits_server,
    },
    internal::{RecordActionRequest, record_action_request::Action},
};
use afdg_router::{OutgoingMessage, Router, grid_error};
use afdg_types::{
    GridError, Reason,
    named_limits::{
        self, Actions, CHANGE_METHOD, Change, Description, LIMIT_TYPE, QUERY_METHOD, Query, Settings,
    },
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

const PAGE_SIZE_MAX: u32 = 100;
/// Maximum number of limits that one listing queries at the same time.
const DESCRIBED_AT_ONCE: usize = 16;

pub(crate) struct LimitsAdmin {
    pub catalog: CatalogClient,
    pub router: Router,
}

#[tonic::async_trait]
impl limits_server::Limits for LimitsAdmin {
    async fn list_limits(
        &self,
        request: Request<ListLimitsRequest>,
    ) -> Result<Response<ListLimitsResponse>, Status> {
        reply(self.list(deadline(&request)?, request.into_inner()).await)
    }

    async fn describe_limit(
        &self,
        request: Request<DescribeLimitRequest>,
    ) -> Result<Response<DescribeLimitResponse>, Status> {
        let name = &request.get_ref().name;
        reply(
            self.describe(deadline(&request)?, name)
                .await
                .and_then(|found| found.ok_or_else(|| not_found(name))),
        )
    }

    async fn set_limit(
        &self,
        request: Request<SetLimitRequest>,
    ) -> Result<Response<SetLimitResponse>, Status> {
        reply(self.set(deadline(&request)?, signed(request, |request| &mut request.actor)).await)
    }

    async fn delete_limit(
        &self,
        request: Request<DeleteLimitRequest>,
    ) -> Result<Response<DeleteLimitResponse>, Status> {
        reply(self.delete(deadline(&request)?, signed(request, |request| &mut request.actor)).await)
    }
}

impl LimitsAdmin {
    async fn list(
        &self,
        until: Instant,
        request: ListLimitsRequest,
    ) -> Result<ListLimitsResponse, GridError> {
        let wanted = bounded("page_size", request.page_size, PAGE_SIZE_MAX, PAGE_SIZE_MAX)?;
        let (names, next_page_token) =
            page_of_names(&self.router, LIMIT_TYPE, &request.page_token, wanted, until).await?;
        let described = stream::iter(names).map(|name| async move { self.describe(until, &name).await });
        let described: Vec<_> = described.buffered(DESCRIBED_AT_ONCE).try_collect().await?;
        let limits = described.into_iter().filter_map(|found| found?.limit).collect();
        Ok(ListLimitsResponse { limits, next_page_token })
    }

    /// Returns `None` if the limit is not set.
    async fn describe(&self, until: Instant, name: &str) -> Result<Option<DescribeLimitResponse>, GridError> {
        named_limits::check_name(name)?;
        let response = self.call(until, name, QUERY_METHOD, named_limits::encode(&Query::Describe)?).await?;
        let Some(Description { settings, running, waiting }) = named_limits::decode(&response)? else {
            return Ok(None);
        };
        let limit = NamedLimit { running: running.count, waiting: waiting.count, ..encode(name, settings) };
        let [running, waiting] = [running, waiting].map(|actions| listed(actions, self.router.now_ms()));
        let longest_wait_ms = waiting.first().map_or(0, |first| first.elapsed_ms);
        Ok(Some(DescribeLimitResponse {
            limit: Some(NamedLimit { longest_wait_ms, ..limit }),
            running,
            waiting,
        }))
    }

    async fn set(&self, until: Instant, request: SetLimitRequest) -> Result<SetLimitResponse, GridError> {
        let SetLimitRequest { name, at_once, per_second, per_minute, actor, reason } = request;
        named_limits::check_name(&name)?;
        let given =
            [(at_once, "at once"), (per_second, "per second"), (per_minute, "per minute")].into_iter();
        let words = given.filter_map(|(count, unit)| match count? {
            0 => Some(format!("any number {unit}")),
            count => Some(format!("{count} {unit}")),
        });
        let filter = words.collect::<Vec<_>>().join(", ");
        if filter.is_empty() {
            let text = "give at least one of at_once, per_second and per_minute; 0 allows any number";
            return Err(GridError::new(Reason::InvalidRequest, text).with("field", "at_once"));
        }
        let record = RecordActionRequest { actor, reason, filter, ..record_of(Action::SetLimit, &name) };
        let response = self.change(until, record, &Change::Set { at_once, per_second, per_minute }).await?;
        Ok(SetLimitResponse { limit: Some(encode(&name, named_limits::decode(&response)?)) })
    }

    async fn delete(
        &self,
        until: Instant,
        request: DeleteLimitRequest,
    ) -> Result<DeleteLimitResponse, GridError> {
        let DeleteLimitRequest { name, actor, reason } = request;
        self.describe(until, &name).await?.ok_or_else(|| not_found(&name))?;
        let record = RecordActionRequest { actor, reason, ..record_of(Action::DeleteLimit, &name) };
        self.change(until, record, &Change::Delete).await.map(|_| DeleteLimitResponse {})
    }

    /// Adds the record to the audit log first, so that there is no change without one.
    async fn change(
        &self,
        until: Instant,
        record: RecordActionRequest,
        change: &Change,
    ) -> Result<Bytes, GridError> {
        let name = record.first.clone();
        self.catalog.record_action(record, until.saturating_duration_since(Instant::now())).await?;
        self.call(until, &name, CHANGE_METHOD, named_limits::encode(change)?).await
    }

    async fn call(
        &self,
        until: Instant,
        name: &str,
        method: &str,
        request: Bytes,
    ) -> Result<Bytes, GridError> {
        let (agent, id) = (named_limits::agent_of(name)?, self.router.new_message_id());
        self.router.call(OutgoingMessage::call(agent, method, request, id, until)).await.map_err(grid_error)
    }
}

fn deadline<T>(request: &Request<T>) -> Result<Instant, Status> {
    Ok(Instant::now() + time_for(request.metadata())?)
}

fn record_of(action: Action, name: &str) -> RecordActionRequest {
    RecordActionRequest { action: action.into(), count: 1, first: name.to_owned(), ..Default::default() }
}

fn encode(name: &str, Settings { at_once, per_second, per_minute }: Settings) -> NamedLimit {
    NamedLimit { name: name.to_owned(), at_once, per_second, per_minute, ..NamedLimit::default() }
}

fn listed(actions: Actions, now_ms: u64) -> Vec<LimitedAction> {
    let listed = actions.first.into_iter().map(|action| LimitedAction {
        agent: action.agent.to_string(),
        message_id: action.message_id.to_string(),
        name: action.name,
        elapsed_ms: now_ms.saturating_sub(action.arrival.at_ms),
    });
    listed.collect()
}

fn not_found(name: &str) -> GridError {
    GridError::new(Reason::NotFound, format!("there is no limit '{name}'; see 'afdg limit list'"))
        .with("resource_type", "limit")
        .with("resource_name", name)
}
