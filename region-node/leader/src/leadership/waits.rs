//! Turns that wait for calls: re-entrant messages, deadlocks, and calls that nobody needs any more.
//!
//! # Deadlocks
//!
//! Independent calls can form a cycle of agents that wait for each other. Four times per second, each region searches for
//! cycles, starting from turns that wait for a call while other calls wait for them. It also does so when a call arrives
//! from an agent for which the turn waits. A probe follows the waits from region to region (K. M. Chandy, J. Misra, L. M.
//! Haas: "Distributed Deadlock Detection", 1983). A probe that returns to its start has found a cycle. Its parts were seen
//! at different times, so the probe goes round once more. A call is made once and answered once: a wait that existed in both
//! rounds also existed in between. So all waits existed at the same time, and no alarm is false. Then one call of the cycle,
//! the same for all that have found it, is refused before its turn. It has had no effect, and the refusal is recorded like
//! any reply. Once the caller's turn has ended, its agent prefers calls of the cycle's agents. Otherwise another turn could
//! close the cycle again.
//!
//! # Cancelled calls
//!
//! When all callers of a client's message are gone, the message is dropped if it has no turn yet. A turn that has begun is
//! finished, with all its calls: a failed call would make its handler discard a change whose other half has taken effect.
//!
//! Only a handler's own timeout and an operator cancel a turn's call. If the call has no turn yet, it is refused with
//! `CALL_CANCELLED`. That is recorded like any reply, so a turn that runs again gets the same one. The cancellation never
//! passes on to the calls of the called agent, whose handler has not asked for it.

use super::Leadership;
use crate::{
    agents::AgentView,
    callers::{accept, refuse},
    effect::Effect,
    input::{Signal, WaitingCall},
};
use afdg_types::{
    AgentRef, Cancel, GridError, MessageId, MessageIdKind, Probe, ProbeStage, Reason, Wait, limits,
    planted::{Bug, planted},
};
use std::time::Duration;

/// Part of the error for a call that was refused to break a cycle. The description of the cycle follows.
pub const CYCLE_BROKEN: &str = "the agents are deadlocked, and this call was refused to resolve it";
/// A call is suspected of being part of a cycle after this time.
const SUSPECT_AFTER: Duration = Duration::from_millis(200);
/// Maximum number of probes per check and per unit of the region. The next check continues with the others.
const SIGNALS_MAX: usize = 256;

/// Where the next checks continue.
#[derive(Debug, Default)]
pub(super) struct Waits {
    /// The agent whose calls were probed last.
    probed: Option<AgentRef>,
}

impl<R> Leadership<R> {
    pub(super) fn check_waits(&mut self) {
        for agent in self.agents.with_entering() {
            self.start_inner(&agent);
        }
        self.search_cycles();
        self.check_holds();
        self.stop_long_attempts();
    }

    /// A control message has arrived.
    pub(super) fn signalled(&mut self, agent: AgentRef, id: MessageId, signal: Signal, reply_to: R) {
        if let Err(error) = self.admission.check_region(&agent) {
            return self.effects.push(refuse(reply_to, error));
        }
        match signal {
            Signal::Probe(probe) => {
                self.effects.push(accept(reply_to));
                self.probe(agent, id, probe);
            }
            Signal::Cancel(cancel) => {
                self.effects.push(accept(reply_to));
                self.cancel(&agent, id, cancel);
            }
            Signal::AskVerdict => self.verdict_asked(agent, id, reply_to),
            Signal::Resolve(verdict) => self.verdict_told(agent, id, &verdict, reply_to),
        }
    }

    fn signal(&mut self, agent: AgentRef, message_id: MessageId, signal: Signal) {
        self.effects.push(Effect::Signal { agent, message_id, signal });
    }

    fn send_probe(&mut self, to: AgentRef, call: MessageId, waits: Vec<Wait>, stage: ProbeStage) {
        self.signal(to, call, Signal::Probe(Probe { waits, stage }));
    }

    // --- deadlocks ---

    /// Sends probes from turns that have waited for long while other calls wait for them.
    fn search_cycles(&mut self) {
        if planted(Bug::RingsLeft) {
            return;
        }
        let (mut waits, mut probed) = (Vec::new(), None);
        let signals_max = self.admission.scale().of(SIGNALS_MAX);
        for (agent, view) in self.agents.calling(self.waits.probed.as_ref()) {
            if waits.len() >= signals_max {
                break;
            }
            probed = Some(agent.clone());
            if view.is_called() {
                let long = waits_of(agent, view).filter(|(_, since)| self.is_suspect(*since));
                waits.extend(long.map(|(wait, _)| wait).take(signals_max - waits.len()));
            }
        }
        self.waits.probed = probed;
        for wait in waits {
            self.send_probe(wait.callee.clone(), wait.call, vec![wait], ProbeStage::Search);
        }
    }

    fn is_suspect(&self, since: Duration) -> bool {
        self.now.elapsed().saturating_sub(since) >= SUSPECT_AFTER
    }

    /// A call to `agent` has arrived from the chain's agents. Sends probes if the agent's turn waits for one of them. Of two
    /// calls that form a cycle, the later one finds both.
    pub(super) fn search_cycle_with(&mut self, agent: &AgentRef, chain: &[AgentRef]) {
        let Some(view) = self.agents.view(agent).filter(|_| !planted(Bug::RingsLeft)) else { return };
        let waits: Vec<_> = waits_of(agent, view).map(|(wait, _)| wait).collect();
        for wait in waits.into_iter().filter(|wait| chain.contains(&wait.callee)) {
            self.send_probe(wait.callee.clone(), wait.call, vec![wait], ProbeStage::Search);
        }
    }

    /// A probe has arrived at `agent`, for whose message `call` the last agent of the probe waits.
    fn probe(&mut self, agent: AgentRef, call: MessageId, probe: Probe) {
        let Probe { mut waits, stage } = probe;
        match stage {
            ProbeStage::Search => self.extend_probe(&agent, waits),
            ProbeStage::Confirm(index) => {
                let next_index = (index + 1) % waits.len().max(1);
                let (Some(wait), Some(next)) = (waits.get(index), waits.get(next_index)) else { return };
                let Some(view) = self.agents.view(&agent).filter(|view| view.waits(wait.call).is_some())
                else {
                    return;
                };
                let is_waiting =
                    waits_of(&agent, view).any(|(wait, _)| (wait.turn, wait.call) == (next.turn, next.call));
                if !is_waiting {
                    return;
                }
                if index + 1 < waits.len() {
                    let (callee, call) = (next.callee.clone(), next.call);
                    return self.send_probe(callee, call, waits, ProbeStage::Confirm(index + 1));
                }
                let victim = waits.iter().filter(|wait| wait.queued).max_by_key(|wait| wait.call);
                if let Some((callee, call)) = victim.map(|wait| (wait.callee.clone(), wait.call)) {
                    self.send_probe(callee, call, std::mem::take(&mut waits), ProbeStage::Break);
                }
            }
            ProbeStage::Break => {
                let cycle = describe_cycle(&waits);
                let text = format!(
                    "{CYCLE_BROKEN}: {cycle}. It has not changed {agent}; once this turn has ended, another one may make it \
                     again. Call in one order only, or send instead of calling"
                );
                if self.refuse_waiting(&agent, call, GridError::new(Reason::CallCycle, text)) {
                    afdg_types::sometimes!("turn: a cycle of calls is broken");
                    tracing::info!(%agent, id = %call, cycle, "a call is refused to break a cycle of waiting agents");
                }
            }
        }
    }

    /// Sends a probe on to the agents for which this one waits.
    fn extend_probe(&mut self, agent: &AgentRef, mut waits: Vec<Wait>) {
        let Some(view) = self.agents.view(agent) else { return };
        let (Some(last), Some(turn)) = (waits.last_mut(), view.running().map(|turn| turn.message.id)) else {
            return;
        };
        let Some(is_queued) = view.waits(last.call) else { return };
        last.queued = is_queued;
        if waits.iter().any(|wait| wait.agent == *agent) {
            // Each agent of a cycle finds it, so a probe that only leads into a cycle ends here.
            if let Some(first) = waits.first().filter(|first| first.agent == *agent && first.turn == turn) {
                let (callee, call) = (first.callee.clone(), first.call);
                self.send_probe(callee, call, waits, ProbeStage::Confirm(0));
            }
            return;
        }
        if waits.len() >= limits::CALL_CHAIN_AGENTS_MAX {
            return;
        }
        // Of the calls that are not suspect themselves, only one that closes the cycle counts.
        let closes = |wait: &Wait| waits.iter().any(|earlier| earlier.agent == wait.callee);
        let next = waits_of(agent, view).filter(|(wait, since)| self.is_suspect(*since) || closes(wait));
        let next: Vec<Wait> = next.map(|(wait, _)| wait).collect();
        for wait in next {
            let (callee, call) = (wait.callee.clone(), wait.call);
            let longer = waits.iter().cloned().chain([wait]).collect();
            self.send_probe(callee, call, longer, ProbeStage::Search);
        }
    }

    // --- cancelled calls ---

    pub(super) fn cancel_calls(&mut self, calls: Vec<WaitingCall>) {
        for WaitingCall { id, callee, .. } in calls {
            self.signal(callee, id, Signal::Cancel(Cancel::Turn));
        }
    }

    fn cancel(&mut self, agent: &AgentRef, id: MessageId, cancel: Cancel) {
        match cancel {
            Cancel::Turn if id.kind() == MessageIdKind::Derived => {
                let text =
                    format!("the call to {agent} was cancelled before its turn, so {agent} is unchanged");
                self.refuse_waiting(agent, id, GridError::new(Reason::CallCancelled, text));
            }
            // A client's message can only be cancelled by its callers.
            Cancel::Turn => {}
            Cancel::Caller(number) => {
                for call in self.lookups.remove_caller(id, number) {
                    self.load.discard(call.agent.agent_type(), call.request.len());
                }
                self.callers.remove_caller(id, number);
                if self.callers.is_abandoned(id, self.now.elapsed()) {
                    self.cancel_message(agent, id);
                }
            }
        }
    }

    /// Nobody waits for a client's message any more.
    fn cancel_message(&mut self, agent: &AgentRef, id: MessageId) {
        let Some(message) = self.agents.remove_waiting_call(agent, id) else {
            let turn = self.agents.running_of(agent, id).filter(|_| planted(Bug::CallsCancelledWithCaller));
            let calls = turn.map(|turn| turn.calls.values().cloned().collect());
            return self.cancel_calls(calls.unwrap_or_default());
        };
        // The message has had no turn, and a repeated one may get one. So nothing is recorded.
        let error =
            GridError::new(Reason::DeadlineExceeded, "the caller disconnected before the message got a turn");
        self.reject(agent, &message, error);
        self.start_next(agent);
    }

    /// Refuses a call that has no turn yet. The refusal is recorded. Returns `false` if there is no such call.
    fn refuse_waiting(&mut self, agent: &AgentRef, id: MessageId, error: GridError) -> bool {
        let Some(call) = self.agents.remove_waiting_call(agent, id) else { return false };
        self.commit_refusal(agent, &call, error);
        true
    }
}

/// Returns the calls for which the agent's recorded turn waits, and since when.
fn waits_of(agent: &AgentRef, view: AgentView<'_>) -> impl Iterator<Item = (Wait, Duration)> {
    let turn = view.running().filter(|turn| turn.is_recorded);
    turn.into_iter().flat_map(move |turn| {
        turn.calls.values().map(move |call| {
            let (agent, callee) = (agent.clone(), call.callee.clone());
            (Wait { agent, turn: turn.message.id, call: call.id, callee, queued: false }, call.since)
        })
    })
}

/// Returns `a -> b -> a`.
fn describe_cycle(waits: &[Wait]) -> String {
    let first = waits.first().map(|wait| &wait.agent);
    let agents: Vec<&str> = waits.iter().map(|wait| &wait.agent).chain(first).map(AgentRef::as_str).collect();
    agents.join(" -> ")
}
