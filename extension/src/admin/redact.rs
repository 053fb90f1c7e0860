//! Removes from the reports about an agent what only observers may know.
//!
//! A caller that may read an agent must not learn the names of other agents from it. Nor may it learn results and error
//! texts, which can be meant for their callers alone, or the ids of messages, which are enough to attach to them. The id
//! of a promise contains that of its message, so only a caller who may complete the promise gets it.

use afdg_proto::pb::admin::{DescribeMessageResponse, HandledMessage, InspectAgentResponse, MessageSummary};
use afdg_types::steps::{is_promise, is_step, promise_step};

/// `may_see` tells whether the caller may know that an agent exists.
pub(super) fn history(messages: &mut [HandledMessage], may_see: impl Fn(&str) -> bool) {
    for message in messages {
        (message.response, message.error, message.message_id) = Default::default();
        hide(&mut message.sender, &may_see);
    }
}

pub(super) fn inspection(
    agent: &mut InspectAgentResponse,
    may_see: impl Fn(&str) -> bool,
    may_complete: bool,
) {
    if !may_complete {
        (agent.promises, agent.next_promises_token) = Default::default();
        let calls = agent.turn.iter_mut().flat_map(|turn| &mut turn.calls);
        for call in calls.filter(|call| is_promise(&call.method)) {
            call.method = promise_step("(hidden)");
        }
    }
    if let Some(turn) = &mut agent.turn {
        turn.message_id.clear();
        hide(&mut turn.sender, &may_see);
        for call in turn.calls.iter_mut().filter(|call| !is_step(&call.method)) {
            call.message_id.clear();
            hide(&mut call.callee, &may_see);
        }
    }
    for message in &mut agent.next {
        message.message_id.clear();
        hide(&mut message.sender, &may_see);
    }
    for send in &mut agent.failing {
        (send.message_id, send.error) = Default::default();
        hide(&mut send.sender, &may_see);
        hide(&mut send.receiver, &may_see);
    }
}

pub(super) fn summary(message: &mut MessageSummary, may_see: impl Fn(&str) -> bool) {
    (message.message_id, message.error) = Default::default();
    for agent in [&mut message.agent, &mut message.sender, &mut message.receiver] {
        hide(agent, &may_see);
    }
    // The text of a call names its receiver.
    if message.waits_for.contains("call ") {
        message.waits_for = "a call".to_owned();
    }
}

pub(super) fn description(
    found: &mut DescribeMessageResponse,
    may_see: impl Fn(&str) -> bool,
    may_complete: bool,
) {
    if !may_complete {
        found.promises.clear();
    }
    (found.request, found.response, found.caller, found.letter) = Default::default();
    if let Some(message) = &mut found.message {
        summary(message, &may_see);
    }
    for event in &mut found.events {
        (event.message_id, event.text, event.result_json, event.response) = Default::default();
        event.caller.clear();
        hide(&mut event.agent, &may_see);
        // The name is a topic, which the caller may not know.
        if event.kind == "publish" {
            event.name.clear();
        }
    }
}

fn hide(agent: &mut String, may_see: &impl Fn(&str) -> bool) {
    if !may_see(agent) {
        agent.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::admin::{
        CompletablePromise, FailingSend, OpenPromise, QueuedMessage, RunningTurn, TimelineEvent, WaitedCall,
    };

    #[test]
    fn a_description_has_no_ids_texts_or_data_and_names_only_agents_that_the_caller_may_see() {
        let (text, bytes) = (|| "secret".to_owned(), || Some("secret".into()));
        let message = MessageSummary {
            message_id: text(),
            agent: "a.B/own".to_owned(),
            waits_for: "call Get of a.B/secret".to_owned(),
            error: text(),
            sender: text(),
            receiver: text(),
            ..Default::default()
        };
        let event = TimelineEvent {
            kind: "publish".to_owned(),
            name: text(),
            agent: text(),
            message_id: text(),
            text: text(),
            result_json: text(),
            response: bytes(),
            ..Default::default()
        };
        let mut found = DescribeMessageResponse {
            message: Some(message),
            request: bytes(),
            response: bytes(),
            caller: text(),
            events: vec![event],
            letter: text(),
            promises: vec![CompletablePromise { id: text(), ..Default::default() }],
            ..Default::default()
        };
        description(&mut found, |name| name == "a.B/own", false);
        let shown = format!("{found:?}");
        assert!(shown.contains("a.B/own") && !shown.contains("secret"), "{shown}");
    }

    #[test]
    fn an_inspection_names_only_agents_that_the_caller_may_see() {
        let redacted = |other: &str| {
            let (other, id) = (|| other.to_owned(), || "secret id".to_owned());
            let promise = WaitedCall { method: promise_step(id()), ..Default::default() };
            let calls = vec![WaitedCall { callee: other(), message_id: id(), ..Default::default() }, promise];
            let error = "secret text".to_owned();
            let failing = FailingSend {
                sender: other(),
                receiver: other(),
                message_id: id(),
                error,
                ..Default::default()
            };
            let mut agent = InspectAgentResponse {
                turn: Some(RunningTurn { sender: other(), message_id: id(), calls, ..Default::default() }),
                next: vec![QueuedMessage { sender: other(), message_id: id(), ..Default::default() }],
                failing: vec![failing],
                promises: vec![OpenPromise { id: id(), message_id: id(), ..Default::default() }],
                ..Default::default()
            };
            inspection(&mut agent, |name| name == "a.B/own", false);
            format!("{agent:?}")
        };
        assert!(!redacted("a.B/secret").contains("secret"));
        assert_eq!(redacted("a.B/own").matches("a.B/own").count(), 5);
    }
}
