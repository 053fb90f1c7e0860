//! Renders the leader's effects as lines of a script.

use super::{Client, Region, START_MS};
use afdg_region_leader::{Effect, Input, Role, Signal};
use afdg_region_machine::{
    Op,
    op::{Next, PartEffects},
};
use afdg_types::{CallError, MessageId, transactions::Verdict};
use bytes::{Buf, Bytes};
use std::collections::VecDeque;

impl Region {
    /// Returns the name of an id. The messages of schedules are called `m1`, `m2` and so on.
    pub(super) fn name(&mut self, id: MessageId) -> String {
        let unnamed = self.names.values().filter(|name| name.starts_with('m')).count() + 1;
        self.names.entry(id).or_insert_with(|| format!("m{unnamed}")).clone()
    }

    pub(super) fn render(&mut self, effects: Vec<Effect<Client>>) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            let line = match effect {
                Effect::ReadRows(request) => {
                    let rows = request.read(&self.rows).unwrap();
                    if let Some(slow) = &mut self.slow_rows {
                        slow.push(rows);
                        continue;
                    }
                    effects.extend(
                        self.step(|leader, now, more| leader.handle(Input::RowsRead(rows), now, more)),
                    );
                    continue;
                }
                // The reply to a signal.
                Effect::Reply { to, .. } if to.is_empty() => continue,
                Effect::Reply { to, result: Ok(answer) } if self.transactions.awaits(&to) => {
                    self.render_answer(to, &answer)
                }
                Effect::AttemptBegun { attempt, .. } => format!("attempt {}", self.name_attempt(attempt)),
                Effect::AskVerdict { agent, attempt } => {
                    format!("verdict? {} {}", agent.key(), self.name(attempt.id))
                }
                Effect::Resolve { agent, attempt, .. } => {
                    format!("resolve {} {}", agent.key(), self.name(attempt))
                }
                Effect::Reply { to, result } => format!("reply {to} {}", render_result(&result)),
                Effect::StartTurn(start) => {
                    let (key, id) = (start.turn.agent.key().to_owned(), self.name(start.turn.message_id));
                    let role = match start.role {
                        Role::New => "",
                        Role::Recorded => " again",
                        Role::Inner { .. } => " inside",
                    };
                    let line = format!("start {key} {id}{role}");
                    self.turns.insert((key, id), (start.number, *start));
                    line
                }
                Effect::StartRead(start) => {
                    let line =
                        format!("start {} for {}", start.turn.agent.key(), start.message.caller.reply_to);
                    self.reads.insert(start.message.caller.reply_to.clone(), *start);
                    line
                }
                Effect::TurnRecorded { .. } => "recorded".to_owned(),
                Effect::AbortTurn { .. } => "abort".to_owned(),
                Effect::StopTurn { turn, .. } => {
                    let stopped = self.turns.iter().find(|(_, (number, _))| *number == turn);
                    let ((key, id), _) = stopped.expect("there is no such turn");
                    format!("stop {key} {id}")
                }
                Effect::InnerTurnsCommitted { .. } => "inner turns committed".to_owned(),
                Effect::Propose(command) => {
                    let ops: Vec<_> = command.ops.iter().map(|op| self.render_op(op)).collect();
                    self.entries.push_back(command);
                    format!("propose {}", ops.join("; "))
                }
                Effect::Deliver { lane, numbers, .. } => {
                    let numbers: Vec<_> = numbers.iter().map(u64::to_string).collect();
                    format!("deliver {} {} {}", lane.sender.key(), lane.receiver.key(), numbers.join(" "))
                }
                Effect::Signal { agent, message_id, signal } => {
                    let what = match &signal {
                        Signal::Probe(probe) => format!("probe {:?}", probe.stage),
                        Signal::Cancel(_) => "cancel".to_owned(),
                        Signal::AskVerdict => "verdict?".to_owned(),
                        Signal::Resolve(Verdict::Aborted) => "abort".to_owned(),
                        Signal::Resolve(Verdict::Committed(_)) => "release".to_owned(),
                    };
                    let line = format!("{what} {} {}", agent.key(), self.name(message_id));
                    self.signals.push((agent, message_id, signal));
                    line
                }
                Effect::AwaitEnd { agent, message_id } => {
                    format!("await {} {}", agent.key(), self.name(message_id))
                }
                Effect::Compact(compaction) => {
                    let condition = if compaction.must_free_space { " if it frees space" } else { "" };
                    format!("compact until {}{condition}", compaction.until)
                }
                Effect::ExpireTombstones { until_ms, .. } => format!("expire until {}", until_ms - START_MS),
                Effect::ConfirmLead => "confirm?".to_owned(),
                Effect::OperatorDone { is_done, .. } => format!("operator {is_done}"),
                Effect::OfferEnded { ticket, result: Ok(count) } => format!("offer {ticket}: {count}"),
                Effect::OfferEnded { ticket, result: Err(error) } => {
                    format!("offer {ticket}: {}", error.reason)
                }
                Effect::Found { known, .. } => format!("found {}", known.is_some()),
                Effect::StorageFailed { why } => format!("storage failed: {why}"),
                Effect::PromiseCompleted { turn } => format!("wake turn {turn}"),
                Effect::CheckPromise(check) => {
                    self.checks.push_back(check.completion);
                    format!("check {}", check.label)
                }
                Effect::StartOver { why } => format!("start over: {why}"),
            };
            self.rendered.push(line);
        }
    }

    fn render_op(&mut self, op: &Op) -> String {
        match op {
            Op::CommitTurn(op) => {
                let reply = render_result(&op.reply.clone().into_result());
                let records = " +record".repeat(op.publications.len());
                format!("turn {} {} {reply}{records}", op.agent.key(), self.name(op.message_id))
            }
            Op::PrepareTurn(op) => format!("part {} {}", op.agent.key(), op.number),
            Op::CommitTransaction(op) => {
                let remote = op.decision.iter().flat_map(|decision| &decision.participants);
                let remote: String = remote.map(|(agent, _)| format!(" decides {}", agent.key())).collect();
                format!(
                    "{}{}{remote}",
                    self.render_op(&Op::CommitTurn(op.turn.clone())),
                    render_parts(&op.parts)
                )
            }
            Op::ResolveTurns(op) => {
                format!("resolve {} {}{}", op.agent.key(), op.stored, render_parts(&op.parts))
            }
            Op::ForgetDecisions(op) => format!("forget {} decisions", op.attempts.len()),
            Op::RecordTurn(op) => format!("record {} {}", op.agent.key(), self.name(op.turn.message_id)),
            Op::MarkStuck(op) => format!("stuck {} {}", op.agent.key(), self.name(op.message_id)),
            Op::AcceptSend(op) => format!("accept {} {}", op.agent.key(), self.name(op.send.message_id)),
            Op::FailAttempt(op) => {
                let next = match op.next {
                    Next::TryAgain { due_ms } => format!("again at {}", due_ms - START_MS),
                    Next::GiveUp { .. } => "given up".to_owned(),
                };
                format!("fail {} {}, {next}", op.agent.key(), self.name(op.message_id))
            }
            Op::SettleSends(op) => {
                let given_up = op
                    .given_up
                    .as_ref()
                    .map_or(String::new(), |given_up| format!(" dead {}", given_up.number));
                format!("settle {} {:?}{given_up}", op.sender.key(), op.accepted)
            }
            Op::SettleDeadLetter(op) => format!("letter {} {}", op.agent.key(), op.number),
            Op::FireSchedule(op) => format!("fire {} {} times {}", op.agent.key(), op.name, op.firings.len()),
            Op::CancelSchedule(op) => format!("cancel {} {}", op.agent.key(), op.name),
            Op::KeepId(op) => format!("keep {}", self.name(op.message_id)),
            Op::AcceptRecords(op) => {
                for record in &op.records {
                    self.names.entry(record.message_id).or_insert_with(|| format!("r{}", record.offset));
                }
                format!("records {} to {}", op.records[0].offset, op.records.last().unwrap().offset)
            }
            Op::RemoveTombstones(_) | Op::RemoveChosenTombstones(_) | Op::ReplayRecords(_) => {
                format!("{op:?}")
            }
            Op::FollowDefinitions(op) => format!("follow {}", op.revision),
            Op::Upkeep(_) => "upkeep".to_owned(),
            Op::MarkIdle(_) => "mark idle".to_owned(),
            Op::SavePositions(_) => "positions".to_owned(),
            Op::ForgetIds(_) => "forget".to_owned(),
            Op::CollectGarbage(_) => "collect".to_owned(),
            Op::Recover(_) => "recover".to_owned(),
            Op::Shift(_) => "shift".to_owned(),
            Op::Restore(_) => "restore".to_owned(),
            Op::RecordStep(op) => {
                format!("step {} {} {}", op.key.agent.key(), self.name(op.key.message_id), op.key.name)
            }
            Op::CompletePromise(op) if op.key.name.is_empty() => "complete nothing".to_owned(),
            Op::CompletePromise(op) => {
                format!("complete {} {}", op.key.agent.key(), self.name(op.key.message_id))
            }
            Op::SuspendTurn(op) => {
                format!("suspend {} {}", op.turn.agent.key(), self.name(op.turn.message_id))
            }
            Op::WakeMessages(op) => {
                let ids: Vec<_> = op.message_ids.iter().map(|id| self.name(*id)).collect();
                format!("wake {} {}", op.agent.key(), ids.join(" "))
            }
            Op::KeepResult(op) => {
                let ids: Vec<_> = op.message_ids.iter().map(|id| self.name(*id)).collect();
                format!("keep {} for {}", op.name, ids.join(" "))
            }
            Op::RecordFinished(op) => format!("finished {}", self.name(op.key.stamp.message_id)),
            Op::EraseAgent(op) => format!("erase {}", op.agent.key()),
            Op::PurgeReplies(op) => format!("purge {} replies", op.message_ids.len()),
            Op::ForgetFinished(_) => "forget finished".to_owned(),
            Op::NoteCompletion(op) => format!("note completion {}", self.name(op.message_id)),
            Op::ReleaseVersion(_) => "release version".to_owned(),
            Op::CompactRecords(op) => format!("compact {:?}", op.offsets),
            Op::TrimPartition(op) => {
                op.keep_from.map_or("delete partition".to_owned(), |offset| format!("trim to {offset}"))
            }
        }
    }
}

fn render_parts(parts: &[PartEffects]) -> String {
    let render = |part: &PartEffects| {
        let counts = [
            ("row", part.changes.len()),
            ("send", part.sends.len()),
            ("schedule", part.schedules.len()),
            ("record", part.publications.len()),
        ];
        let effects: String = counts.iter().map(|(what, count)| format!(" +{what}").repeat(*count)).collect();
        format!(" ({}{effects})", part.agent.key())
    };
    parts.iter().map(render).collect()
}

pub(super) fn render_result(result: &Result<Bytes, CallError>) -> String {
    match result {
        Ok(response) if response.is_empty() => "accepted".to_owned(),
        // Other responses are text, which does not begin with a zero.
        Ok(response) if response[0] == 0 && response.len() == 16 => {
            format!("offset {} of {}..", response.clone().get_u64(), response.slice(8..).get_u64())
        }
        Ok(response) if response[0] == 0 => format!("offset {}", response.clone().get_u64()),
        Ok(_) => "ok".to_owned(),
        Err(CallError::Agent(error)) => error.reason.clone(),
        Err(CallError::Grid(error)) => match error.metadata.get("limit") {
            Some(limit) => format!("{} {limit}", error.reason),
            None => error.reason.to_string(),
        },
    }
}
