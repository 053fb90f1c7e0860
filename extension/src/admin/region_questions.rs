//! Queries of operators to the leaders of regions.

pub(crate) use super::position::Position;
use crate::grpc::room::Room;
use afdg_catalog_client::Routes;
use afdg_region_client::RegionClient;
use afdg_router::{Router, ask_slot_leader};
use afdg_types::{CallError, GridError, NodeId, Reason, RegionId, Retry, Slot, SlotRange, SlotSet};
use bytes::Bytes;
use prost::Message;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of region pages that one listing reads while it looks for matches.
const PAGES_LOOKED_AT_MAX: u32 = 100;
/// Timeout of one region, so that a region without a leader does not use up the whole deadline.
const REGION_TIME_MAX: Duration = Duration::from_secs(3);
/// Timeout of a region that has no majority according to the catalog. It may still answer, because the routes can be old.
const LOST_REGION_TIME_MAX: Duration = Duration::from_secs(1);

/// A node's page of a listing: its matching items, and the node's position and slot of the next page.
pub(crate) type Page<T> = (Vec<T>, Bytes, Option<u32>);

/// Returns the time at which a region counts as silent. Leaves time to report that before `until`.
pub(crate) fn region_deadline(until: Instant) -> Instant {
    let now = Instant::now();
    now + REGION_TIME_MAX.min(until.saturating_duration_since(now) * 3 / 4)
}

/// Returns `true` if at most half of a region's replicas are on live nodes.
pub(crate) fn lacks_majority(routes: &Routes, region: RegionId) -> bool {
    let is_live = |node: &&NodeId| routes.nodes.get(*node).is_some_and(|node| node.live);
    let route = routes.regions.get(&region);
    route.is_some_and(|route| 2 * route.replicas.iter().filter(is_live).count() <= route.replicas.len())
}

/// Returns the slots of items.
pub(crate) fn slots_of<T>(items: &[(Slot, T)]) -> SlotSet {
    items.iter().map(|&(slot, _)| SlotRange { first: slot, last: slot }).collect()
}

/// Returns the items in `slots`.
pub(crate) fn items_in<T: Clone>(items: &[(Slot, T)], slots: &SlotSet) -> Vec<T> {
    items.iter().filter(|(slot, _)| slots.contains(*slot)).map(|(_, item)| item.clone()).collect()
}

/// Returns a page of a listing over all slots, and the token of the next page.
///
/// `ask` queries one region. It gets the node, the timeout, the region, the start of the region's page and
/// the number of wanted items.
///
/// A page ends before a region that does not respond. If a page begins with such a region, the error has the metadata
/// `silent_region`, and the `next_page_token` with which a client can continue after it.
pub(crate) async fn listing<T, F>(
    router: &Router,
    page_token: &str,
    wanted: u32,
    until: Instant,
    ask: impl Fn(RegionClient, Duration, RegionId, Position, u32) -> F,
) -> Result<(Vec<T>, String), CallError>
where
    T: Message,
    F: Future<Output = Result<Page<T>, CallError>>,
{
    let mut next = Position::of_token(page_token, &router.routes())?;
    // The rest of the time is for the region's page that is being read by then.
    let enough = Instant::now() + until.saturating_duration_since(Instant::now()) / 2;
    let (mut found, mut room) = (Vec::new(), Room::new());
    for pages in 0..PAGES_LOOKED_AT_MAX {
        let left = wanted.saturating_sub(found.len() as u32);
        let is_late = pages > 0 && Instant::now() >= enough;
        let Some(start) = next.clone().filter(|_| left > 0 && !is_late) else { break };
        let routes = router.routes();
        let is_lost = lacks_majority(&routes, start.region(&routes));
        let until = if is_lost { until.min(Instant::now() + LOST_REGION_TIME_MAX) } else { until };
        let ask = |node, time, region| ask(node, time, region, start.clone(), left);
        let (fitting, after, next_slot) = match ask_slot_leader(router, start.slot, until, ask).await {
            Ok(answered) => answered.answer,
            Err(CallError::Grid(error)) if error.retry() != Retry::Never => {
                if found.is_empty() {
                    return Err(silent(error, &start, &router.routes()).into());
                }
                break;
            }
            Err(error) => return Err(error),
        };
        // These items do not fit into the answer. The next page begins with them.
        if !room.take(&fitting) && !found.is_empty() {
            break;
        }
        found.extend(fitting);
        next = next_slot.and_then(|slot| Position::at(slot, after));
    }
    Ok((found, Position::token(next)))
}

/// Adds to the error of a region how a listing can continue without it.
fn silent(error: GridError, start: &Position, routes: &Routes) -> GridError {
    let token = Position::token(start.next_region(routes));
    error.with("silent_region", start.region(routes)).with("next_page_token", token)
}

pub(crate) fn bounded(field: &str, given: u32, default: u32, max: u32) -> Result<u32, GridError> {
    match given {
        0 => Ok(default),
        given if given <= max => Ok(given),
        given => {
            let message = format!("{field} is at most {max}; got {given}");
            Err(GridError::new(Reason::InvalidRequest, message).with("field", field))
        }
    }
}

/// Parses a page token that is a number. Returns `None` for the first page.
pub(crate) fn page_number(token: &str) -> Result<Option<u64>, GridError> {
    (!token.is_empty()).then(|| token.parse().map_err(|_| unknown_token())).transpose()
}

pub(crate) fn unknown_token() -> GridError {
    let message = "page_token is none that this service has given out";
    GridError::new(Reason::InvalidRequest, message).with("field", "page_token")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_a_default_and_a_bound() {
        assert_eq!(bounded("page_size", 0, 100, 1_000), Ok(100));
        assert_eq!(bounded("page_size", 1_000, 100, 1_000), Ok(1_000));
        assert!(bounded("page_size", 1_001, 100, 1_000).is_err());
    }
}
