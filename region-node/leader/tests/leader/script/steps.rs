//! The lines of scripts for promises and waits. Each message has at most one promise.
//!
//! | line | input or command |
//! | --- | --- |
//! | `format N` | the cluster has this format version |
//! | `create AGENT ID [LABEL]`, `close AGENT ID` | the turn creates its promise, or closes it |
//! | `open AGENT ID N MS`, `pass AGENT ID N` | the turn begins its wait number `N` with this deadline, or ends it |
//! | `complete AGENT ID CALLER VALUE` | a completion. The value `reject` rejects the promise. |
//! | `checked ok\|wrong` | the host has checked the oldest value |
//! | `operator retry AGENT ID` | an operator ends a backoff |
//! | `commit first` | applies the first operation of the oldest entry, and the leader never learns of it |
//! | `timeline AGENT` | shows the timeline of the agent's last turn |
//!
//! | part of `end` | the turn |
//! | --- | --- |
//! | `wait:N:MS[:own][:NAME]...` | is suspended for its wait number `N`, with its own promise and with named ones |
//! | `single:MS` | is suspended for its promise alone, with this timeout |
//! | `passed` | has passed the wait for which its message was suspended |
//! | `set:NAME` | completes a named promise |
//! | `once:MS` | replaces the agent's schedule with a named send to itself |
//! | `final` | refuses for good |
//! | `hopeless` | fails, and would fail again |

use super::{Region, START_MS, agent};
use afdg_agent::{
    host::{PromiseWait, RowWrite, Suspension, TurnFailure, TurnOutput, TurnSchedule},
    row::{Head, Row},
};
use afdg_region_leader::{Input, OperatorCommand, RunFailure, TurnNotes};
use afdg_region_machine::{
    op::RecordStep,
    table::{
        replies,
        steps::{StepKey, StepState, StoredStep},
    },
};
use afdg_types::{
    AgentError, GridError, Missed, Timing, When,
    steps::{COMPLETE_METHOD, Completion, PromiseId, promise_step, rejected, timed_out},
    timeline::EventEnd,
    waits::{Awaiting, WAIT_BIT, WaitEnd, promise_entity, wait_step},
};
use bytes::Bytes;
use std::sync::Arc;

impl Region {
    pub(super) fn run_for_steps(&mut self, words: &[&str]) {
        match words {
            ["format", version] => {
                self.cluster.format_version = version.parse().unwrap();
                self.handle(Input::ClusterChanged(self.cluster.clone()));
            }
            ["create", key, id] => {
                self.record_step(key, id, promise_step(0), StepState::Open { until_ms: None })
            }
            ["create", key, id, label] => {
                self.record_step(
                    key,
                    id,
                    promise_step(0),
                    StepState::Labelled { label: (*label).to_owned() },
                );
            }
            ["close", key, id] => {
                self.record_step(key, id, promise_step(0), StepState::Done(Err(timed_out())))
            }
            ["open", key, id, number, ms] => {
                let state = StepState::Open { until_ms: Some(time(ms)) };
                self.record_step(key, id, wait_step(number.parse().unwrap()), state);
            }
            ["pass", key, id, number] => {
                let state = StepState::Done(Ok(WaitEnd::TimedOut.encode().unwrap()));
                self.record_step(key, id, wait_step(number.parse().unwrap()), state);
            }
            ["complete", key, id, client, value] => self.complete(key, id, client, value),
            ["checked", verdict] => {
                let completion = self.checks.pop_front().expect("no value is being checked");
                let result =
                    if *verdict == "ok" { Ok(()) } else { Err(GridError::malformed("value_json", "")) };
                self.handle(Input::PromiseChecked { completion, result });
            }
            ["operator", "retry", key, id] => {
                let (agent, message_id) = (agent(key), self.id(id));
                self.operator(OperatorCommand::RetryNow { agent, message_id });
            }
            ["commit", "first"] => {
                let mut command = self.entries.pop_front().expect("no entry is in flight");
                command.ops.truncate(1);
                self.apply(&command);
            }
            ["timeline", key] => self.timeline(key),
            words => self.run_for_subscriptions(words),
        }
    }

    fn record_step(&mut self, key: &str, id: &str, name: String, state: StepState) {
        let (turn, digest) = (self.turn(key, id).0, self.turn(key, id).1.digest);
        let key = StepKey { agent: agent(key), message_id: self.id(id), name };
        let op = RecordStep { key, step: StoredStep { course: turn, digest, state } };
        self.handle(Input::TurnWantsStep { turn, op, suspends: false });
    }

    fn complete(&mut self, key: &str, id: &str, client: &str, value: &str) {
        let mut call = self.arrival(key, id, client);
        let promise = PromiseId { agent: agent(key), message_id: call.message_id, number: 0 };
        let result = if value == "reject" { Err(rejected("no")) } else { Ok(Bytes::from(value.to_owned())) };
        call.request = Completion { message_id: call.message_id, number: 0, result }.encode().unwrap();
        (call.message_id, call.method) = (promise.completion_id(), COMPLETE_METHOD.to_owned());
        call.digest = replies::digest(&call.agent, &call.method, &call.request);
        self.handle(Input::Message(call));
    }

    fn timeline(&mut self, key: &str) {
        let last = self.leader.history().of_agent(&agent(key)).messages.remove(0);
        let events = last.details.iter().flat_map(|details| details.timeline.events());
        let events = events.map(|event| {
            let end = match &event.end {
                None => "open",
                Some(end) if end.reason.is_empty() => "ok",
                Some(end) => end.reason.as_str(),
            };
            format!("{:?}({}) {end}", event.kind, event.name)
        });
        self.rendered.push(format!("[{}]", events.collect::<Vec<_>>().join(", ")));
    }
}

/// Adds a part of the line `end` to the end of a turn of the agent `key`. Returns `false` for parts of other tables.
pub(super) fn add_part(
    key: &str,
    part: &[&str],
    output: &mut TurnOutput,
    failure: &mut Option<RunFailure>,
    notes: &mut Option<Box<TurnNotes>>,
) -> bool {
    let suspension = |promise, timeout_ms| {
        Some(Box::new(Suspension {
            wait: PromiseWait { promise, timeout_ms },
            next_ordinal: 0,
            journal: Bytes::new(),
        }))
    };
    match part {
        ["wait", number, ms, promises @ ..] => {
            let number: u16 = number.parse().unwrap();
            let own = promises.iter().filter(|name| **name == "own").map(|_| 0).collect();
            let names =
                promises.iter().filter(|name| **name != "own").map(|name| (*name).to_owned()).collect();
            let notes = notes.get_or_insert_default();
            notes.awaiting = Some(Awaiting { number, promises: own, names, until_ms: time(ms) });
            notes.wait_name = promises.join(" ");
            output.suspension = suspension(WAIT_BIT | number, 0);
        }
        ["single", ms] => output.suspension = suspension(0, ms.parse().unwrap()),
        ["passed"] => notes.get_or_insert_default().wait_end = Some(EventEnd::success(0, None)),
        ["set", name] => {
            let entity = promise_entity(name);
            let head = [&[entity.len() as u8][..], entity.as_bytes(), &[0]].concat();
            output.writes.push(RowWrite::Put(head.into(), Arc::new(Row::Head(Head::default()))));
        }
        ["once", ms] => {
            let (timing, due_ms) = (Timing::Every { period_ms: 1_000 }, Some(time(ms)));
            output.schedules.push(TurnSchedule::Cancel { name: "tick".to_owned() });
            output.schedules.push(TurnSchedule::Set {
                name: "tick".to_owned(),
                when: When { timing, start_ms: due_ms, until_ms: due_ms },
                missed: Missed::Once,
                agent: agent(key),
                method: "Do".to_owned(),
                request: Bytes::from("tick"),
            });
        }
        ["final"] => output.reply = Err(AgentError::refused("NO", "no").into_final()),
        ["hopeless"] => {
            *failure = Some(RunFailure::Turn(TurnFailure::TooLarge("too many steps".to_owned())));
            notes.get_or_insert_default().is_hopeless = true;
        }
        _ => return false,
    }
    true
}

fn time(ms: &str) -> u64 {
    START_MS + ms.parse::<u64>().unwrap()
}
