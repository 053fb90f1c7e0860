//! The agents of the simulated region. A message tells its agent what to do.
//!
//! Each message has a number, and its agent counts how often it has handled that number. So a message that takes effect twice
//! is found at once. Agents also number the messages that they send to each other, and check that they arrive in order.

use afdg_agent::{
    host::{RowWrite, TurnFailure, TurnOutput, TurnSchedule, TurnSend},
    row::{Head, Row},
};
use afdg_region_leader::{CallSummary, Overlay, Role, RunFailure, StartTurn, TurnEnd};
use afdg_region_machine::{
    CallEnd, CallsMade, Earlier, MadeCall,
    table::{
        entities,
        replies::{self, TurnReply},
    },
};
use afdg_types::{AgentError, AgentRef, CallError, GridError, MessageId, Missed, Reason, Rows, Timing, When};
use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

pub const AGENTS: u8 = 6;
/// The agents with these and greater numbers make no calls. So a turn that calls only them never waits in a cycle.
pub const FIRST_LEAF: u8 = 4;
/// Changes the agent.
pub const DO: &str = "Do";
/// Read-only: returns how often the agent has handled a number.
pub const READ: &str = "Read";
/// Time between the firings of a schedule.
const PERIOD_MS: u64 = 100;

/// What an agent does with a message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Task {
    pub number: u32,
    /// How often the message is sent: once, unless a schedule sends it.
    pub times: u8,
    /// Sender of the message and its position among the messages of that sender to this agent.
    place: Option<(u8, u32)>,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Step {
    Call { agent: u8, task: Task },
    Send { agent: u8, delay_ms: u16, task: Task },
    Schedule { agent: u8, task: Task },
}

impl Task {
    pub fn new(number: u32, steps: Vec<Step>) -> Self {
        Self { number, times: 1, place: None, steps }
    }

    pub fn encode(&self) -> Bytes {
        postcard::to_vec(self).expect("a task can be encoded").into()
    }
}

pub fn agent(number: u8) -> AgentRef {
    AgentRef::new("sim.Agent", &number.to_string()).expect("the name is valid")
}

fn number_of(agent: &AgentRef) -> u8 {
    agent.key().parse().expect("the key is a number")
}

/// A turn that runs.
pub struct Turn {
    pub start: StartTurn,
    task: Option<Task>,
    next_step: usize,
    is_recorded: bool,
    waits: Waits,
    made: CallsMade,
    /// The first calls of `made`, which earlier runs have made.
    known: usize,
    repeated: BTreeSet<MessageId>,
    cycles: String,
    refusal: Option<AgentError>,
    stopped: Option<GridError>,
}

/// What a turn waits for.
enum Waits {
    No,
    ForRecord,
    ForResponse(Call),
}

#[derive(Clone)]
pub struct Call {
    pub ordinal: u32,
    pub id: MessageId,
    pub callee: AgentRef,
    pub request: Bytes,
}

/// What a turn does next.
pub enum Progress {
    WantsRecord,
    Calls(Call),
    Ended(Result<TurnOutput, RunFailure>),
}

impl Turn {
    pub fn new(start: StartTurn) -> Self {
        let is_do = start.turn.method == DO;
        let task = is_do.then(|| postcard::from_bytes(&start.turn.request).expect("the request is a task"));
        let (is_recorded, made) = (start.role == Role::Recorded, start.past_calls.clone());
        Self {
            start,
            task,
            next_step: 0,
            is_recorded,
            waits: Waits::No,
            known: made.calls().len(),
            made,
            repeated: BTreeSet::new(),
            cycles: String::new(),
            refusal: None,
            stopped: None,
        }
    }

    /// Returns `true` unless the turn waits for its record or for a response.
    pub fn is_ready(&self) -> bool {
        matches!(self.waits, Waits::No)
    }

    /// An operator stops the turn.
    pub fn stop(&mut self, error: GridError) {
        (self.stopped, self.waits) = (Some(error), Waits::No);
    }

    pub fn recorded(&mut self) {
        (self.is_recorded, self.waits) = (true, Waits::No);
    }

    /// Continues the turn until it has to wait, or ends. `fails` makes it panic instead of ending.
    pub fn advance(&mut self, rows: &dyn Rows, fails: bool) -> Result<Progress, String> {
        if let Some(error) = self.stopped.take() {
            return Ok(Progress::Ended(Err(RunFailure::Stopped(error))));
        }
        let Some(task) = self.task.clone() else {
            let count = count_of(rows, &self.start.overlay, &self.start.turn.agent, &self.start.turn.request);
            return Ok(Progress::Ended(Ok(reply(count))));
        };
        while self.refusal.is_none()
            && let Some(step) = task.steps.get(self.next_step)
        {
            let ordinal = self.next_step as u32;
            let Step::Call { agent: callee, task } = step else {
                self.next_step += 1;
                continue;
            };
            let (callee, request) = (agent(*callee), task.encode());
            let digest = replies::digest(&callee, DO, &request);
            let id = MessageId::derived(self.start.turn.parent, ordinal);
            let id = match self.made.earlier(self.known, id, digest, &mut self.repeated) {
                Earlier::Same(call) => {
                    let (CallEnd::Answered(answer)
                    | CallEnd::Refused(answer)
                    | CallEnd::RefusedInPart(answer)) = call.end
                    else {
                        return Ok(self.call(Call { ordinal, id: call.id, callee, request }));
                    };
                    let answer = answer.ok_or("the response to an earlier call was not kept")?;
                    self.next_step += 1;
                    self.refuse_after(&answer.into_result());
                    continue;
                }
                Earlier::Other(call) => {
                    return Err(format!("an earlier run has made another call: {call:?}"));
                }
                Earlier::Unknown => id,
            };
            return Ok(self.call(Call { ordinal, id, callee, request }));
        }
        let output = match self.refusal.take() {
            _ if fails => Err(RunFailure::Turn(TurnFailure::Panicked("by chance".to_owned()))),
            Some(error) => {
                let (writes, sends, schedules) = (Vec::new(), Vec::new(), Vec::new());
                Ok(TurnOutput {
                    reply: Err(error),
                    writes,
                    sends,
                    schedules,
                    records: Vec::new(),
                    suspension: None,
                })
            }
            None => Ok(self.finish(&task, rows)?),
        };
        Ok(Progress::Ended(output))
    }

    fn call(&mut self, call: Call) -> Progress {
        if !self.is_recorded {
            self.waits = Waits::ForRecord;
            return Progress::WantsRecord;
        }
        let (id, callee, method) = (call.id, call.callee.clone(), DO.to_owned());
        let digest = replies::digest(&callee, DO, &call.request);
        self.made.add(MadeCall { id, callee, method, digest, end: CallEnd::Open, is_inherited: false });
        self.waits = Waits::ForResponse(call.clone());
        Progress::Calls(call)
    }

    /// Returns the call for whose response the turn waits.
    pub fn waiting_call(&self) -> Option<&Call> {
        match &self.waits {
            Waits::ForResponse(call) => Some(call),
            Waits::No | Waits::ForRecord => None,
        }
    }

    /// The response to the turn's call has arrived.
    pub fn answered(&mut self, id: MessageId, result: Result<Bytes, CallError>) {
        self.waits = Waits::No;
        self.next_step += 1;
        self.refuse_after(&result);
        self.made.end(id, TurnReply::of(result));
    }

    /// Refuses the message if a call has failed.
    fn refuse_after(&mut self, result: &Result<Bytes, CallError>) {
        if let Err(error) = result {
            if let CallError::Grid(error) = error
                && error.reason == Reason::CallCycle
            {
                self.cycles.push_str(&error.message);
            }
            self.refusal = Some(AgentError::refused("CALL_FAILED", ""));
        }
    }

    /// Returns the turn's effects.
    fn finish(&self, task: &Task, rows: &dyn Rows) -> Result<TurnOutput, String> {
        let (overlay, turn) = (&self.start.overlay, &self.start.turn);
        let count = |key: &[u8]| count_of(rows, overlay, &turn.agent, key);
        let handled = count(&task.number.to_be_bytes()) + 1;
        if handled > u32::from(task.times) {
            return Err(format!("{} has handled message {} {handled} times", turn.agent, task.number));
        }
        let mut writes = vec![write(task.number.to_be_bytes().to_vec(), handled)];
        if let Some((sender, place)) = task.place {
            let key = vec![b'i', sender];
            let last = count(&key);
            if place != last + 1 {
                return Err(format!(
                    "{} got message {place} of agent {sender} after message {last}",
                    turn.agent
                ));
            }
            writes.push(write(key, place));
        }
        let (mut sends, mut schedules, mut sent) = (Vec::new(), Vec::new(), [0; AGENTS as usize]);
        for (ordinal, step) in (0..).zip(&task.steps) {
            match step {
                Step::Call { .. } => {}
                Step::Send { agent: to, delay_ms, task } => {
                    let mut task = task.clone();
                    if *delay_ms == 0 {
                        sent[usize::from(*to)] += 1;
                        let place = count(&[b'o', *to]) + sent[usize::from(*to)];
                        task.place = Some((number_of(&turn.agent), place));
                    }
                    sends.push(TurnSend {
                        ordinal,
                        agent: agent(*to),
                        method: DO.to_owned(),
                        request: task.encode(),
                        delay_ms: u64::from(*delay_ms),
                    });
                }
                Step::Schedule { agent: to, task } => {
                    let start_ms = turn.now_ms + PERIOD_MS;
                    let until_ms = start_ms + PERIOD_MS * (u64::from(task.times) - 1);
                    schedules.push(TurnSchedule::Set {
                        name: task.number.to_string(),
                        when: When {
                            timing: Timing::Every { period_ms: PERIOD_MS },
                            start_ms: Some(start_ms),
                            until_ms: Some(until_ms),
                        },
                        missed: missed_of(task),
                        agent: agent(*to),
                        method: DO.to_owned(),
                        request: task.encode(),
                    });
                }
            }
        }
        for (to, sent) in (0..).zip(sent).filter(|(_, sent)| *sent > 0) {
            writes.push(write(vec![b'o', to], count(&[b'o', to]) + sent));
        }
        Ok(TurnOutput { writes, sends, schedules, ..reply(handled) })
    }

    /// Returns the end of the turn for the leader. `needs_space` tells whether the turn's effects enlarge the agent's data.
    pub fn into_end(
        self,
        result: Result<TurnOutput, RunFailure>,
        ended: Duration,
        needs_space: bool,
    ) -> TurnEnd {
        let calls = (!self.made.is_empty()).then(|| {
            Box::new(CallSummary {
                unrepeated: Default::default(),
                may_have_effect: self.made.may_have_effect(|_| false),
                after_refusal: self.made.after_refusal(|_| false),
                made: self.made,
                cycles: self.cycles,
            })
        });
        TurnEnd {
            result,
            waited: Duration::ZERO,
            ended,
            calls,
            needs_space,
            conflict: None,
            trace: None,
            notes: None,
        }
    }

    /// Returns `true` if the turn has made calls, so that a failure has consequences.
    pub fn has_called(&self) -> bool {
        !self.made.is_empty()
    }
}

/// Returns what a schedule does with missed due times. Unless it sends all messages, one waits for the end of the other.
pub fn missed_of(task: &Task) -> Missed {
    if task.number.is_multiple_of(2) { Missed::All } else { Missed::Once }
}

/// Returns how often an agent has handled the number in `key`.
pub fn count_of(rows: &dyn Rows, overlay: &Overlay, agent: &AgentRef, key: &[u8]) -> u32 {
    let row = match overlay.get(key) {
        Some(row) => row.map(|row| (*row).clone()),
        None => {
            let row = rows.get(&entities::key(agent, key)).expect("rows can be read");
            row.map(|row| Row::decode(&row).expect("the row is valid"))
        }
    };
    let item = row.as_ref().and_then(|row| row.items().first());
    item.and_then(|item| item[..].try_into().ok()).map_or(0, u32::from_be_bytes)
}

fn write(key: Vec<u8>, count: u32) -> RowWrite {
    let tail = vec![Bytes::copy_from_slice(&count.to_be_bytes())];
    let head = Head { length: 1, generation: 0, tail_first: 0, tail };
    RowWrite::Put(key.into(), Arc::new(Row::Head(head)))
}

fn reply(count: u32) -> TurnOutput {
    let mut reply = BytesMut::new();
    reply.put_u32(count);
    TurnOutput {
        reply: Ok(reply.freeze()),
        writes: Vec::new(),
        sends: Vec::new(),
        schedules: Vec::new(),
        records: Vec::new(),
        suspension: None,
    }
}
