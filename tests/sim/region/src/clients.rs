//! The clients of the simulated region, and what they may expect.

use crate::agents::{AGENTS, DO, FIRST_LEAF, READ, Step, Task, agent, count_of, missed_of};
use afdg_region_leader::Overlay;
use afdg_types::{AgentRef, CallError, MessageId, Missed, Reason, Retry, Rows};
use bytes::Bytes;
use rand::{RngExt, rngs::StdRng};
use std::time::Duration;

/// Messages without an answer at the same time.
const OPEN_MAX: usize = 24;
/// Clients read numbers among so many of the latest ones.
const RECENT: u32 = 32;
/// Number of the latest messages that are checked after a change of leaders.
const SEEN_CHECKED: usize = 200;

#[derive(Default)]
pub struct Clients {
    messages: Vec<ClientMessage>,
    /// Indexes of messages that have to be sent again.
    to_repeat: Vec<usize>,
    open: Vec<usize>,
    /// The agent of each message's number, and whether somebody knows that it has handled the message.
    numbers: Vec<(u8, bool)>,
}

pub struct ClientMessage {
    pub id: MessageId,
    pub agent: u8,
    pub method: &'static str,
    pub request: Bytes,
    pub is_send: bool,
    /// Monotonic time until which the client waits.
    pub deadline: Option<Duration>,
    task: Option<Task>,
    /// For a read: its number, and whether the agent must have handled it.
    read: Option<(u32, bool)>,
    /// Attempts without a result.
    attempts: u32,
    /// The outcome of an attempt is unknown.
    is_unknown: bool,
    end: Option<End>,
}

#[derive(Clone, Debug, PartialEq)]
enum End {
    Answered(Result<Bytes, String>),
    /// The region has said that the message had no effect, and the client has given up.
    NoEffect,
    /// The client has given up without knowing the outcome.
    Unknown,
}

impl Clients {
    pub fn message(&self, index: usize) -> &ClientMessage {
        &self.messages[index]
    }

    pub fn all_have_ended(&self) -> bool {
        self.open.is_empty()
    }

    /// Creates a message, and returns its index.
    pub fn next(&mut self, random: &mut StdRng, now_ms: u64, now: Duration) -> Option<usize> {
        if self.open.len() >= OPEN_MAX {
            return None;
        }
        let index = self.messages.len();
        let kind = random.random_range(0..10);
        let deadline =
            random.random_bool(0.2).then(|| now + Duration::from_millis(random.random_range(1..2_000)));
        let known = self.numbers.len() as u32;
        let mut message = ClientMessage {
            id: MessageId::from_router(now_ms, random.random()),
            agent: random.random_range(0..AGENTS),
            method: DO,
            request: Bytes::new(),
            is_send: kind == 0,
            deadline,
            task: None,
            read: None,
            attempts: 0,
            is_unknown: false,
            end: None,
        };
        if kind < 3 && !message.is_send && known > 0 {
            let number = known - 1 - random.random_range(0..known.min(RECENT));
            let (agent, is_handled) = self.numbers[number as usize];
            (message.agent, message.method) = (agent, READ);
            message.request = Bytes::copy_from_slice(&number.to_be_bytes());
            message.read = Some((number, is_handled));
        } else {
            let task = self.task(random, message.agent, 2, message.is_send);
            if random.random_bool(0.5) {
                let key = task.number.to_string();
                message.id = MessageId::from_idempotency_key(&agent(message.agent), &key);
            }
            message.request = task.encode();
            message.task = Some(task);
        }
        self.messages.push(message);
        self.open.push(index);
        Some(index)
    }

    /// Returns a random task for an agent. Turns of sends are retried after a refusal, so they only make calls that can't
    /// end in a cycle.
    fn task(&mut self, random: &mut StdRng, agent: u8, depth: u8, is_send: bool) -> Task {
        let number = self.numbers.len() as u32;
        self.numbers.push((agent, false));
        let count = if depth == 0 { 0 } else { random.random_range(0..4_u8) };
        let mut steps = Vec::new();
        for _ in 0..count {
            steps.push(match random.random_range(0..8) {
                0..3 if agent < FIRST_LEAF => {
                    let first = if is_send { FIRST_LEAF } else { 0 };
                    let callee = random.random_range(first..AGENTS);
                    Step::Call { agent: callee, task: self.task(random, callee, depth - 1, is_send) }
                }
                3 => {
                    let to = random.random_range(0..AGENTS);
                    let mut task = self.task(random, to, 0, true);
                    task.times = random.random_range(1..4);
                    Step::Schedule { agent: to, task }
                }
                kind => {
                    let to = random.random_range(0..AGENTS);
                    let delay_ms = if kind == 4 { random.random_range(1..300) } else { 0 };
                    Step::Send { agent: to, delay_ms, task: self.task(random, to, depth - 1, true) }
                }
            });
        }
        Task::new(number, steps)
    }

    /// Returns a message to send again.
    pub fn next_repeat(&mut self, random: &mut StdRng) -> Option<usize> {
        if !self.to_repeat.is_empty() {
            let place = random.random_range(0..self.to_repeat.len());
            return Some(self.to_repeat.swap_remove(place));
        }
        // Sometimes a client repeats a message although it has an answer, or will get one.
        if self.messages.is_empty() || random.random_bool(0.9) {
            return None;
        }
        let index = self.messages.len() - 1 - random.random_range(0..self.messages.len().min(40));
        (self.messages[index].end != Some(End::NoEffect)).then_some(index)
    }

    /// Returns a call for an operator to cancel.
    pub fn next_cancelled(&self, random: &mut StdRng) -> Option<(AgentRef, MessageId)> {
        let index = *self.open.get(random.random_range(0..self.open.len().max(1)))?;
        let message = &self.messages[index];
        (!message.is_send).then(|| (agent(message.agent), message.id))
    }

    /// An attempt is on its way.
    pub fn sent(&mut self, index: usize) {
        self.messages[index].attempts += 1;
    }

    /// A client gets the result of one attempt.
    pub fn answered(
        &mut self,
        random: &mut StdRng,
        index: usize,
        result: Result<Bytes, CallError>,
    ) -> Result<(), String> {
        let message = &mut self.messages[index];
        message.attempts -= 1;
        let end = match result {
            Ok(response) => End::Answered(Ok(response)),
            Err(CallError::Agent(error)) => End::Answered(Err(error.reason)),
            Err(CallError::Grid(error)) if error.reason == Reason::IdExpired => End::Unknown,
            Err(CallError::Grid(error)) => match error.retry() {
                Retry::Never => End::Answered(Err(error.reason.to_string())),
                Retry::Same | Retry::Elsewhere => {
                    if message.is_unknown || message.attempts > 0 || random.random_bool(0.9) {
                        self.repeat(index);
                        return Ok(());
                    }
                    End::NoEffect
                }
                Retry::Unknown => {
                    message.is_unknown = true;
                    self.repeat(index);
                    return Ok(());
                }
            },
        };
        if let Some((number, is_handled)) = message.read {
            if let End::Answered(Ok(response)) = &end {
                let has_handled = response[..] != 0_u32.to_be_bytes();
                if is_handled && !has_handled {
                    return Err(format!(
                        "a read does not see message {number}, whose effects were known before"
                    ));
                }
                self.numbers[number as usize].1 |= has_handled;
            }
        } else {
            match (&message.end, &end) {
                (Some(End::Answered(known)), End::Answered(now)) if known != now => {
                    return Err(format!(
                        "message {} was answered with {known:?}, and then with {now:?}",
                        message.id
                    ));
                }
                (Some(End::NoEffect), End::Answered(Ok(_))) => {
                    return Err(format!(
                        "message {} had an effect, although the region has denied it",
                        message.id
                    ));
                }
                _ => {}
            }
            if let (End::Answered(Ok(_)), Some(task), false) = (&end, &message.task, message.is_send) {
                self.numbers[task.number as usize].1 = true;
            }
        }
        if message.end.is_none() {
            message.end = Some(end);
            self.open.retain(|open| *open != index);
            self.to_repeat.retain(|repeat| *repeat != index);
        }
        Ok(())
    }

    fn repeat(&mut self, index: usize) {
        if self.messages[index].end.is_none() && !self.to_repeat.contains(&index) {
            self.to_repeat.push(index);
        }
    }

    /// The connection to the region is lost: nobody gets an answer to the attempts that were made so far.
    pub fn disconnect(&mut self) {
        for index in self.open.clone() {
            self.messages[index].is_unknown = true;
            self.repeat(index);
        }
    }

    /// Repeats messages whose deadline has passed, without a deadline.
    pub fn time_out(&mut self, now: Duration) {
        for index in self.open.clone() {
            let message = &mut self.messages[index];
            if message.deadline.take_if(|deadline| *deadline <= now).is_some() {
                message.is_unknown = true;
                self.repeat(index);
            }
        }
    }

    /// Checks that the rows contain what clients have seen of the latest messages. To be called after a change of leaders.
    pub fn check_seen(&self, rows: &dyn Rows) -> Result<(), String> {
        for (number, (to, is_seen)) in self.numbers.iter().enumerate().rev().take(SEEN_CHECKED) {
            let key = (number as u32).to_be_bytes();
            if *is_seen && count_of(rows, &Overlay::default(), &agent(*to), &key) == 0 {
                return Err(format!("a client has seen the effect of message {number}, which is lost"));
            }
        }
        Ok(())
    }

    /// Checks the effects of all messages after the region has come to rest.
    pub fn check(&self, rows: &dyn Rows) -> Result<(), String> {
        for message in &self.messages {
            let Some(task) = &message.task else { continue };
            let count = count(rows, message.agent, task);
            let expected = match message.end.as_ref() {
                Some(End::Answered(Ok(_))) => Some(1),
                Some(End::Answered(Err(_)) | End::NoEffect) => Some(0),
                Some(End::Unknown) | None => None,
            };
            if expected.is_some_and(|expected| expected != count) {
                return Err(format!(
                    "agent {} has handled message {} {count} times, and the client knows: {:?}",
                    message.agent, task.number, message.end
                ));
            }
            check_task(rows, message.agent, task)?;
        }
        Ok(())
    }
}

fn count(rows: &dyn Rows, to: u8, task: &Task) -> u32 {
    count_of(rows, &Overlay::default(), &agent(to), &task.number.to_be_bytes())
}

/// Checks that a message has taken effect with everything that follows from it, or not at all.
fn check_task(rows: &dyn Rows, to: u8, task: &Task) -> Result<(), String> {
    let is_done = count(rows, to, task) > 0;
    for step in &task.steps {
        let (Step::Call { agent, task: next }
        | Step::Send { agent, task: next, .. }
        | Step::Schedule { agent, task: next }) = step;
        let count = count(rows, *agent, next);
        let expected = if is_done { u32::from(next.times) } else { 0 };
        // The calls of a turn that has refused its message remain in effect.
        let is_left = !is_done && matches!(step, Step::Call { .. }) && count <= 1;
        // Such a schedule skips due times while its last message has not ended.
        let is_skipped = is_done
            && matches!(step, Step::Schedule { task, .. } if missed_of(task) != Missed::All)
            && (1..expected).contains(&count);
        if count != expected && !is_left && !is_skipped {
            return Err(format!(
                "agent {agent} has handled message {} {count} times instead of {expected}, as a part of message {}",
                next.number, task.number
            ));
        }
        check_task(rows, *agent, next)?;
    }
    Ok(())
}
