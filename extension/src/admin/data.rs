//! `afdg.admin.v1.Data`: the stored items of all agents of a type. Each page comes from the leader of one region.

use crate::{
    admin::{cluster::time_for, position::Position, region_questions::unknown_token},
    caller::Caller,
};
use afdg_proto::{
    pb::{
        admin::{ReadAgentsRequest, ReadAgentsResponse, data_server::Data},
        internal::ReadAgentDataRequest,
    },
    status::of_call_error,
};
use afdg_region_client::RegionClient;
use afdg_router::{ask_slot_leader, unknown_type};
use afdg_types::{CallError, GridError, Reason, RegionId, SLOTS, Slot, topics::is_system_type};
use bytes::Bytes;
use std::{
    ops::Range,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// Each timeout doubles the time for the page's next attempt, up to this often.
const TIMEOUT_DOUBLINGS_MAX: u32 = 4;

pub(crate) struct DataService {
    pub(crate) caller: Caller,
}

#[tonic::async_trait]
impl Data for DataService {
    async fn read_agents(
        &self,
        request: Request<ReadAgentsRequest>,
    ) -> Result<Response<ReadAgentsResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let caller = self.caller.of(request.extensions());
        let response = page(&caller, request.into_inner(), until).await;
        response.map(Response::new).map_err(|error| of_call_error(&error, ""))
    }
}

/// Reads a page. Its token is not encrypted, because it names only agents that the caller may read.
async fn page(
    caller: &Caller,
    request: ReadAgentsRequest,
    until: Instant,
) -> Result<ReadAgentsResponse, CallError> {
    let name = &request.r#type;
    caller.access.check_read_all(&caller.who, &format!("{name}/"))?;
    if is_system_type(name) {
        return Err(unknown_type(name).into());
    }
    caller.router.agent_type(name, until).await?;
    let (slots, from) = remaining(&request)?;
    let (first_slot, end_slot) = (u32::from(slots.start), u32::from(slots.end));
    let timeouts = &AtomicU32::new(0);
    let ask = |node: RegionClient, time: Duration, region: RegionId| {
        // A loaded leader may need longer than the usual attempt, and a page that is given up still occupies it.
        let doublings = timeouts.load(Ordering::Relaxed).min(TIMEOUT_DOUBLINGS_MAX);
        let (began, time) =
            (Instant::now(), until.saturating_duration_since(Instant::now()).min(time * (1 << doublings)));
        let (r#type, from) = (name.clone(), from.clone());
        let request = ReadAgentDataRequest { region: region.0, r#type, from, first_slot, end_slot };
        async move {
            let result = node.read_agent_data(request, time).await;
            timeouts.fetch_add((began.elapsed() >= time / 2).into(), Ordering::Relaxed);
            result
        }
    };
    let found = ask_slot_leader(&caller.router, Slot(slots.start), until, ask).await?.answer;
    let next_slot = found.next_slot.min(end_slot);
    let next_page_token =
        Position::token(Position::at(next_slot, found.next).filter(|_| next_slot < end_slot));
    Ok(ReadAgentsResponse { parts: found.parts, next_page_token, next_slot })
}

/// Returns the slots that are left to read, and the position in the first one.
fn remaining(request: &ReadAgentsRequest) -> Result<(Range<u16>, Bytes), GridError> {
    let end = if request.end_slot == 0 { SLOTS.into() } else { request.end_slot };
    if request.first_slot >= end || end > u32::from(SLOTS) {
        let text = format!("first_slot must be below end_slot, which is at most {SLOTS}");
        return Err(GridError::new(Reason::InvalidRequest, text).with("field", "end_slot"));
    }
    let slots = request.first_slot as u16..end as u16;
    if request.page_token.is_empty() {
        return Ok((slots, Bytes::new()));
    }
    let Position { slot, after } = Position::parse(&request.page_token)?;
    if slots.contains(&slot.0) { Ok((slot.0..slots.end, after)) } else { Err(unknown_token()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_continues_only_within_the_requested_slots() {
        let left = |first_slot, end_slot, token: &str| {
            let page_token = token.to_owned();
            remaining(&ReadAgentsRequest { r#type: String::new(), first_slot, end_slot, page_token }).ok()
        };
        assert_eq!(left(0, 0, ""), Some((0..SLOTS, Bytes::new())));
        assert_eq!(left(5, 9, "s8-61"), Some((8..9, Bytes::from("a"))));
        for (first, end, token) in [
            (5, 5, ""),
            (0, 16_385, ""),
            (16_384, 0, ""),
            (5, 9, "s9-"),
            (5, 9, "s4-"),
            (5, 9, "7-"),
            (5, 9, "x"),
        ] {
            assert_eq!(left(first, end, token), None, "{first} {end} {token}");
        }
    }
}
