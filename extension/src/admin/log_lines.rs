//! The last lines that handlers have logged, from all region nodes.

use crate::{
    admin::region_questions::{bounded, region_deadline},
    grpc::room::Room,
};
use afdg_proto::pb::admin::{ListLogLinesRequest, ListLogLinesResponse, LogLine};
use afdg_router::Router;
use afdg_types::{CallError, GridError, NodeId, Reason, limits::LIST_MESSAGES_MAX};
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use std::collections::BTreeMap;
use tokio::time::Instant;

const LIMIT_DEFAULT: u32 = 100;
/// This many lines of the maximum size fit into a response.
const FOLLOWED_MAX: u32 = 300;

/// Merges the lines of the live nodes. An agent's lines stay on each node that has led its region.
pub(super) async fn list(
    router: &Router,
    request: ListLogLinesRequest,
    until: Instant,
) -> Result<ListLogLinesResponse, CallError> {
    let limit = bounded("limit", request.limit, LIMIT_DEFAULT, LIST_MESSAGES_MAX)?;
    let (routes, mut positions) = (router.routes(), parse_cursor(&request.after)?);
    let is_following = !request.after.is_empty();
    // The cursor passes all lines that a node returns, so none may be left out.
    let of_node = if is_following {
        (limit.min(FOLLOWED_MAX) / routes.nodes.len().max(1) as u32).max(1)
    } else {
        limit
    };
    positions.retain(|id, _| routes.nodes.contains_key(id));
    let (mut asked, mut all) = (FuturesUnordered::new(), ListLogLinesResponse::default());
    for (id, node) in &routes.nodes {
        let after = if is_following { positions.get(id).unwrap_or(&0).to_string() } else { String::new() };
        let request = ListLogLinesRequest { limit: of_node, after, ..request.clone() };
        match node.live {
            true => {
                asked.push(ask(router, *id, request, until).map(|answer| (*id, node.name.clone(), answer)))
            }
            false => all.silent_nodes.push(node.name.clone()),
        }
    }
    while let Some((id, name, answer)) = asked.next().await {
        match answer {
            Ok(found) => {
                positions.extend(found.cursor.parse().map(|position| (id, position)));
                add(&mut all.lines, found.lines, if is_following { usize::MAX } else { limit as usize });
            }
            // The nodes check the filters.
            Err(CallError::Grid(error)) if error.reason == Reason::RequestMalformed => {
                return Err(error.into());
            }
            Err(_) => all.silent_nodes.push(name),
        }
    }
    all.silent_nodes.sort_unstable();
    all.cursor =
        Vec::from_iter(positions.iter().map(|(id, position)| format!("{}:{position}", id.0))).join(",");
    Ok(all)
}

/// A cursor has the position in each node's log.
fn parse_cursor(cursor: &str) -> Result<BTreeMap<NodeId, u64>, GridError> {
    let parse = |part: &str| {
        part.split_once(':')
            .and_then(|(id, position)| Some((NodeId(id.parse().ok()?), position.parse().ok()?)))
    };
    let positions: Option<_> = cursor.split_terminator(',').map(parse).collect();
    positions.ok_or_else(|| GridError::malformed("after", "it is no cursor that this service has given out"))
}

async fn ask(
    router: &Router,
    node: NodeId,
    request: ListLogLinesRequest,
    until: Instant,
) -> Result<ListLogLinesResponse, CallError> {
    router
        .node(node)?
        .list_log_lines(request, region_deadline(until).saturating_duration_since(Instant::now()))
        .await
}

/// Adds the lines of a node, and keeps the newest ones that fit into a response, oldest first.
fn add(lines: &mut Vec<LogLine>, of_node: Vec<LogLine>, limit: usize) {
    lines.extend(of_node);
    // The sort is stable, so the lines of one millisecond keep their order.
    lines.sort_by_key(|line| line.at_ms);
    *lines = Room::new().first_of(lines.drain(..).rev().take(limit).collect());
    lines.reverse();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_lines_of_all_nodes_remain_in_their_order() {
        let line = |at_ms, text: &str| LogLine { at_ms, text: text.to_owned(), ..Default::default() };
        let mut lines = Vec::new();
        add(&mut lines, vec![line(1, "a"), line(5, "c"), line(5, "d")], 4);
        add(&mut lines, vec![line(2, "b"), line(7, "e")], 4);
        assert_eq!(lines.iter().map(|line| &*line.text).collect::<String>(), "bcde");
    }
}
