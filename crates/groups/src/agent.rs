//! The agent type of groups. Each turn loads the state machine, applies one request, and stores the differences.

use crate::{
    GroupError, OffsetDeletion, Offsets,
    group::Group,
    list, offsets,
    payloads::Payload,
    wire::{self, CHANGE_METHOD, Change, Positions, Progress, QUERY_METHOD, Query},
};
use afdg_agent::{
    AgentError, AgentType, Call, CallError, Context, Schedule, async_trait,
    host::{MethodDescription, TurnFailure, TypeDescription},
    native::{Handlers, Reply},
};
use afdg_types::{GridError, TopicId, topics::GROUP_TYPE};
use bytes::Bytes;
use serde::Serialize;
use std::time::{Duration, SystemTime};

const HEAD: &str = "group";
const MEMBERS: &str = "members";
const PAYLOADS: &str = "payloads";
const ALARM: &str = "alarm";
const MESSAGE: &str = "google.protobuf.BytesValue";
/// A page of offsets takes no further topic once it has this size. One more topic with all metadata fits into a response.
const PAGE_BYTES_TARGET: usize = 512 * 1024;

/// Returns the agent type [`GROUP_TYPE`].
pub fn group_type() -> AgentType {
    let method = |name: &str, read_only| MethodDescription {
        name: name.to_owned(),
        read_only,
        key_field: None,
        request: MESSAGE.to_owned(),
        response: MESSAGE.to_owned(),
    };
    let description = TypeDescription {
        name: GROUP_TYPE.to_owned(),
        descriptors: Bytes::new(),
        methods: vec![method(CHANGE_METHOD, false), method(QUERY_METHOD, true)],
        send_retry: Default::default(),
        reentrancy: Default::default(),
        version: 1,
        is_eager: false,
    };
    AgentType::new(description, GroupHandlers)
}

struct GroupHandlers;

#[async_trait]
impl Handlers for GroupHandlers {
    async fn handle(&self, ctx: &mut Context, method: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        let malformed = |error: GridError| TurnFailure::RequestMalformed {
            message: MESSAGE.to_owned(),
            error: error.message,
        };
        match method {
            CHANGE_METHOD => Ok(change(ctx, wire::decode(request).map_err(malformed)?).await),
            QUERY_METHOD => Ok(query(ctx, wire::decode(request).map_err(malformed)?).await),
            _ => Err(TurnFailure::UnknownMethod(method.to_owned())),
        }
    }
}

async fn change(ctx: &mut Context, change: Change) -> Reply {
    let old = load(ctx).await?;
    let mut group = old.clone();
    group.advance(ctx.now_ms(), offsets::exist(ctx).await?);
    let response = apply(ctx, &mut group, change).await?;
    let has_offsets = offsets::exist(ctx).await?;
    if group.is_over(has_offsets) {
        if old.exists() {
            ctx.delete_self().await?;
        }
        return Ok(response);
    }
    if let Some(alarm_ms) = group.move_alarm(has_offsets) {
        let schedule = Schedule::every(Duration::from_millis(alarm_ms - ctx.now_ms()))
            .starting_at(SystemTime::UNIX_EPOCH + Duration::from_millis(alarm_ms));
        let tick = wire::pack(&Change::Tick).map_err(CallError::Grid)?;
        ctx.schedule(ALARM, schedule, Call::<Bytes>::new(GROUP_TYPE, ctx.key(), CHANGE_METHOD, &tick))?;
    }
    let ((_, old_members), (head, members)) = (old.into_parts(), group.into_parts());
    if members.is_empty() && !old_members.is_empty() {
        ctx.entity(PAYLOADS).clear().await?;
    }
    list::store(ctx, MEMBERS, &old_members, &members).await?;
    ctx.entity(HEAD).set_value(&head).await?;
    Ok(response)
}

async fn apply(ctx: &mut Context, group: &mut Group, change: Change) -> Reply {
    match change {
        Change::Join(request) => {
            let random = u128::from(ctx.random_u64()) << 64 | u128::from(ctx.random_u64());
            with_payloads(ctx, |payloads| respond(group.join(payloads, request, random))).await
        }
        Change::Sync(request) => with_payloads(ctx, |payloads| respond(group.sync(payloads, request))).await,
        Change::Heartbeat { member, generation } => respond(group.heartbeat(&member, generation)),
        Change::Leave(members) => respond(group.leave(&members)),
        Change::Commit(request) => respond(match group.admit_commit(&request.member, request.generation) {
            Ok(()) => offsets::write(ctx, &request.offsets, &request.removed).await?,
            refused => refused,
        }),
        Change::Seek(offsets) => respond(match group.admit_seek() {
            Ok(()) => offsets::write(ctx, &offsets, &Default::default()).await?,
            refused => refused,
        }),
        Change::SetPaused(is_paused) => respond(group.set_paused(is_paused)),
        Change::Delete => respond(group.delete()),
        Change::Forget(topics) => respond(offsets::forget(ctx, &topics).await.map(Ok)?),
        Change::Touch => respond(group.check_exists().map(|()| group.touch())),
        Change::Tick => respond(Ok(())),
        Change::DeleteOffsets(deletions) => delete_offsets(ctx, group, &deletions).await,
    }
}

async fn delete_offsets(ctx: &mut Context, group: &mut Group, deletions: &[OffsetDeletion]) -> Reply {
    let payloads: Vec<Payload> = list::load(ctx, PAYLOADS).await?;
    let subscribed = group.admit_offset_deletion(&payloads, deletions.iter().map(|deletion| &*deletion.name));
    let Ok(subscribed) = subscribed else { return respond(subscribed) };
    let removed =
        OffsetDeletion::keys(deletions.iter().filter(|deletion| !subscribed.contains(&*deletion.name)));
    respond(offsets::write(ctx, &Offsets::new(), &removed).await?.map(|()| subscribed))
}

async fn query(ctx: &mut Context, query: Query) -> Reply {
    let group = load(ctx).await?;
    match query {
        Query::Joined(ticket) if group.is_joining(&ticket) => respond(Ok(group.waiting(ctx.now_ms()))),
        Query::Joined(ticket) => {
            respond(group.joined(&list::load(ctx, PAYLOADS).await?, ticket).map(Progress::Done))
        }
        Query::Synced { member, generation, wait } if group.is_syncing(&member, generation, wait) => {
            respond(Ok(group.waiting(ctx.now_ms())))
        }
        Query::Synced { member, generation, .. } => {
            respond(group.synced(&list::load(ctx, PAYLOADS).await?, &member, generation).map(Progress::Done))
        }
        Query::Positions(topic) => {
            let topics = offsets::topics(ctx).await?;
            let wanted = if topic.is_some() { topic.as_slice() } else { &topics };
            let (mut offsets, _) = offsets::read(ctx, wanted, usize::MAX).await?;
            offsets.retain(|_, committed| committed.offset >= 0);
            respond(Ok(positions(&group, offsets, topics, Vec::new())))
        }
        Query::Page(wanted) => {
            let topics = if wanted.is_none() { offsets::topics(ctx).await? } else { Vec::new() };
            let wanted = wanted.as_ref().unwrap_or(&topics);
            let (offsets, remaining) = offsets::read(ctx, wanted, PAGE_BYTES_TARGET).await?;
            respond(Ok(positions(&group, offsets, topics, remaining)))
        }
        Query::Describe => respond(group.describe(&list::load(ctx, PAYLOADS).await?)),
    }
}

fn positions(group: &Group, offsets: Offsets, topics: Vec<TopicId>, remaining: Vec<TopicId>) -> Positions {
    Positions { offsets, topics, remaining, is_paused: group.is_paused(), needs_touch: group.needs_touch() }
}

async fn load(ctx: &mut Context) -> Result<Group, AgentError> {
    let head = ctx.entity(HEAD).value().await?;
    Ok(Group::from_parts(head.unwrap_or_default(), list::load(ctx, MEMBERS).await?))
}

async fn with_payloads(ctx: &mut Context, change: impl FnOnce(&mut Vec<Payload>) -> Reply) -> Reply {
    let old = list::load(ctx, PAYLOADS).await?;
    let mut payloads = old.clone();
    let response = change(&mut payloads)?;
    list::store(ctx, PAYLOADS, &old, &payloads).await?;
    Ok(response)
}

/// Errors are responses too, because a refusal would discard the turn's changes, such as a renewed session.
fn respond<T: Serialize>(result: Result<T, GroupError>) -> Reply {
    Ok(wire::encode(&result).map_err(CallError::Grid)?)
}
