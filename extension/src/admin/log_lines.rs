//! The last lines that handlers have logged, from all region nodes.

use crate::{
    admin::region_questions::{bounded, region_deadline},
    grpc::room::Room,
};
use afdg_proto::pb::admin::{ListLogLinesRequest, ListLogLinesResponse, LogLine};
use afdg_router::Router;
use afdg_types::{CallError, NodeId, Reason, limits::LIST_MESSAGES_MAX};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::Instant;

const LIMIT_DEFAULT: u32 = 100;

/// Merges the lines of the live nodes. An agent's lines stay on each node that has led its region.
pub(super) async fn list(
    router: &Router,
    request: ListLogLinesRequest,
    until: Instant,
) -> Result<ListLogLinesResponse, CallError> {
    let limit = bounded("limit", request.limit, LIMIT_DEFAULT, LIST_MESSAGES_MAX)?;
    let (routes, request) = (router.routes(), ListLogLinesRequest { limit, ..request });
    let (mut asked, mut all) = (FuturesUnordered::new(), ListLogLinesResponse::default());
    for (id, node) in &routes.nodes {
        match node.live {
            true => asked.push(ask(router, *id, node.name.clone(), request.clone(), until)),
            false => all.silent_nodes.push(node.name.clone()),
        }
    }
    while let Some((name, answer)) = asked.next().await {
        match answer {
            Ok(found) => add(&mut all.lines, found.lines, limit as usize),
            // The nodes check the filters.
            Err(CallError::Grid(error)) if error.reason == Reason::RequestMalformed => {
                return Err(error.into());
            }
            Err(_) => all.silent_nodes.push(name),
        }
    }
    all.silent_nodes.sort_unstable();
    Ok(all)
}

async fn ask(
    router: &Router,
    node: NodeId,
    name: String,
    request: ListLogLinesRequest,
    until: Instant,
) -> (String, Result<ListLogLinesResponse, CallError>) {
    let timeout = region_deadline(until).saturating_duration_since(Instant::now());
    let answer = match router.node(node) {
        Ok(client) => client.list_log_lines(request, timeout).await,
        Err(error) => Err(error.into()),
    };
    (name, answer)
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
