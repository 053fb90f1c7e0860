//! Connects turns and the administration API to the node's log of handlers' lines.

use afdg_agent::host::Turn;
use afdg_proto::pb::admin::{ListLogLinesRequest, ListLogLinesResponse, LogLine};
use afdg_runtime::handler_log::{HandlerLine, HandlerLog, HandlerScope, Handling};
use afdg_types::{AgentRef, GridError, MessageId, steps::Resumed};
use std::{fmt::Display, str::FromStr};

const LINES_DEFAULT: usize = 100;
const LINES_MAX: usize = 1_000;

/// Returns the scope in which the turn's handler runs.
pub fn scope(log: &HandlerLog, turn: &Turn) -> HandlerScope {
    HandlerScope::new(log, &turn.agent, Resumed::original(&turn.method), turn.message_id)
}

/// Returns the newest lines that match the request, oldest first.
pub fn lines(log: &HandlerLog, request: &ListLogLinesRequest) -> Result<ListLogLinesResponse, GridError> {
    let agent: Option<AgentRef> = optional("agent", &request.agent)?;
    let message_id: Option<MessageId> = optional("message_id", &request.message_id)?;
    let limit = match request.limit {
        0 => LINES_DEFAULT,
        limit => LINES_MAX.min(limit as usize),
    };
    let (lines, position) = log.page(optional("after", &request.after)?, limit, |line| {
        let is_of_app =
            request.app.is_empty() || line.release.as_ref().is_some_and(|of| *of.app == request.app);
        let Some(handling) = &line.handling else {
            return is_of_app
                && !request.app.is_empty()
                && request.r#type.is_empty()
                && agent.is_none()
                && message_id.is_none();
        };
        is_of_app
            && (request.r#type.is_empty() || handling.agent.agent_type() == request.r#type)
            && agent.as_ref().is_none_or(|agent| handling.agent == *agent)
            && message_id.is_none_or(|id| handling.message_id == id)
    });
    let lines = lines.into_iter().map(encode).collect();
    Ok(ListLogLinesResponse { lines, silent_nodes: Vec::new(), cursor: position.to_string() })
}

/// Parses a field of a request, unless it is empty.
fn optional<T: FromStr<Err: Display>>(field: &'static str, text: &str) -> Result<Option<T>, GridError> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse::<T>().map(Some).map_err(|error| GridError::malformed(field, error.to_string()))
}

fn encode(line: HandlerLine) -> LogLine {
    let of_turn = |of: Handling| (of.agent.to_string(), of.method, of.message_id.to_string());
    let (agent, method, message_id) = line.handling.map(of_turn).unwrap_or_default();
    let (app, release) = line.release.map(|of| (of.app.to_string(), of.number)).unwrap_or_default();
    let level = line.level.as_str().to_ascii_lowercase();
    LogLine { at_ms: line.at_ms, level, agent, method, message_id, text: line.text, app, release }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_runtime::SystemClock;
    use std::sync::Arc;

    #[test]
    fn lines_are_selected_by_type_agent_and_message() {
        let log = HandlerLog::new(Arc::new(SystemClock));
        for (at_ms, agent) in [(1, "t.A/x"), (2, "t.B/x"), (3, "t.A/y")] {
            log.push(HandlerLine {
                at_ms,
                level: tracing::Level::WARN,
                handling: Some(Handling {
                    agent: agent.parse().unwrap(),
                    method: "Book".to_owned(),
                    message_id: MessageId::from_router(at_ms, 0),
                }),
                release: None,
                text: String::new(),
            });
        }
        let all = ListLogLinesRequest::default;
        let times = |request: ListLogLinesRequest| -> Vec<u64> {
            lines(&log, &request).unwrap().lines.iter().map(|line| line.at_ms).collect()
        };
        assert_eq!(times(ListLogLinesRequest { limit: 2, ..all() }), [2, 3]);
        assert_eq!(times(ListLogLinesRequest { r#type: "t.A".to_owned(), ..all() }), [1, 3]);
        assert_eq!(times(ListLogLinesRequest { agent: "t.A/x".to_owned(), ..all() }), [1]);
        let message_id = MessageId::from_router(2, 0).to_string();
        assert_eq!(times(ListLogLinesRequest { message_id, ..all() }), [2]);
        assert_eq!(lines(&log, &all()).unwrap().lines[0].level, "warn");
        assert!(lines(&log, &ListLogLinesRequest { message_id: "17".to_owned(), ..all() }).is_err());
    }
}
