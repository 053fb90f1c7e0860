//! Output about running turns, the calls that they wait for, and waiting messages.

use super::gaps::tell_more;
use crate::{
    arguments::Format,
    failure::tell,
    output::{Output, Table, grouped, utc},
};
use afdg_proto::pb::admin::{
    BlockedAgent, FailingSend, InspectAgentResponse, ListBlockedAgentsResponse, OpenPromise, QueuedMessage,
    RunningTurn, WaitedCall,
};
use serde_json::{Value, json};
use std::time::Duration;

/// Adds the current turn and the number of waiting messages.
pub fn add_fields(found: &InspectAgentResponse, fields: &mut Table) {
    if let Some(turn) = &found.turn {
        let is_recorded = if turn.recorded { ", recorded" } else { "" };
        fields.field("turn", format!("{} for {}{is_recorded}", turn.method, span(turn.running_ms)));
        fields.field("message id", &turn.message_id);
        fields.field("from", sender(&turn.sender));
    }
    let held = match found.held {
        0 => String::new(),
        held => format!(", {} of them behind a failed send", grouped(held.into())),
    };
    fields.field("waiting messages", format!("{}{held}", grouped(found.waiting.into())));
}

/// Prints the calls that the turn waits for, and the messages that wait for their turn.
pub fn print_waits(found: &InspectAgentResponse, output: &mut Output) -> anyhow::Result<()> {
    if let Some(turn) = found.turn.as_ref().filter(|turn| turn.calls_count > 0) {
        let mut table = Table::new(&["WAITS FOR", "METHOD", "#FOR", "MESSAGE ID"]);
        for call in &turn.calls {
            table.row([
                call.callee.clone(),
                call.method.clone(),
                span(call.waiting_ms),
                call.message_id.clone(),
            ]);
        }
        output.line("")?;
        output.table(&table)?;
        say_more(turn.calls_count as usize, turn.calls.len(), output)?;
    }
    if !found.next.is_empty() {
        output.line("")?;
        print_messages(&found.next, "NEXT", output)?;
        say_more(found.waiting.saturating_sub(found.held) as usize, found.next.len(), output)?;
    }
    Ok(())
}

/// Prints messages. `title` is the heading of their methods.
pub fn print_messages(
    messages: &[QueuedMessage],
    title: &'static str,
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut table = Table::new(&[title, "FROM", "AS", "MESSAGE ID"]);
    for message in messages {
        let kind = if message.sent { "send" } else { "call" };
        let from = sender(&message.sender).to_owned();
        table.row([message.method.clone(), from, kind.to_owned(), message.message_id.clone()]);
    }
    Ok(output.table(&table)?)
}

/// Prints sends to and from the agent that have failed and are tried again.
pub fn print_failing(found: &InspectAgentResponse, output: &mut Output) -> anyhow::Result<()> {
    if found.failing.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&["FAILING", "FROM", "TO", "#ATTEMPTS", "NEXT", "ERROR"]);
    for send in &found.failing {
        let next = if send.due_ms == 0 { "now".to_owned() } else { utc(send.due_ms) };
        let (from, to) = (sender(&send.sender).to_owned(), send.receiver.clone());
        let error = format!("{}: {}", send.reason, send.error);
        table.row([send.method.clone(), from, to, grouped(send.attempts.into()), next, error]);
    }
    output.line("")?;
    Ok(output.table(&table)?)
}

/// Prints the promises that can be completed.
pub fn print_promises(found: &InspectAgentResponse, output: &mut Output) -> anyhow::Result<()> {
    for OpenPromise { id, message_id, until_ms, label } in &found.promises {
        let mut fields = Table::fields();
        fields.field("open promise", id);
        if !label.is_empty() {
            fields.field("label", label);
        }
        fields.field("message id", message_id);
        // A promise with a label stays open when a wait for it times out.
        if label.is_empty() {
            let deadline = if *until_ms == 0 { "no deadline yet".to_owned() } else { utc(*until_ms) };
            fields.field("times out", deadline);
        }
        output.line("")?;
        output.table(&fields)?;
    }
    Ok(())
}

pub fn promise_as_json(OpenPromise { id, message_id, until_ms, label }: &OpenPromise) -> Value {
    json!({
        "id": id, "message_id": message_id, "until_ms": (*until_ms != 0).then_some(until_ms),
        "label": (!label.is_empty()).then_some(label),
    })
}

pub fn failing_as_json(send: &FailingSend) -> Value {
    json!({
        "method": send.method, "message_id": send.message_id,
        "sender": (!send.sender.is_empty()).then_some(&send.sender), "receiver": send.receiver,
        "attempts": send.attempts, "due_ms": (send.due_ms != 0).then_some(send.due_ms), "reason": send.reason,
        "error": send.error, "undelivered": send.undelivered,
    })
}

fn say_more(all: usize, shown: usize, output: &mut Output) -> anyhow::Result<()> {
    if all > shown {
        output.line(format_args!("and {} more; see --messages", grouped((all - shown) as u64)))?;
    }
    Ok(())
}

/// Prints agents that wait for other agents.
pub fn print_blocked(
    found: &ListBlockedAgentsResponse,
    min: Duration,
    format: Format,
    output: &mut Output,
) -> anyhow::Result<()> {
    match format {
        Format::Json => output.json(&json!({
            "agents": found.agents.iter().map(blocked_as_json).collect::<Vec<_>>(),
            "more": found.more, "silent_regions": found.silent_regions,
        }))?,
        Format::Table if found.agents.is_empty() => output.line(format_args!(
            "no agent has waited for another agent for {}",
            span(min.as_millis() as u64)
        ))?,
        Format::Table => {
            let mut table =
                Table::new(&["AGENT", "TURN", "WAITS FOR", "METHOD", "#FOR", "#BEHIND", "WHICH WAITS FOR"]);
            for agent in &found.agents {
                let turn = agent.turn.clone().unwrap_or_default();
                let call = turn.calls.first().cloned().unwrap_or_default();
                let others = turn.calls_count.saturating_sub(1);
                let others = if others > 0 { format!(" (and {others} more)") } else { String::new() };
                table.row([
                    agent.agent.clone(),
                    turn.method,
                    call.callee + &others,
                    call.method,
                    span(call.waiting_ms),
                    grouped(agent.behind.into()),
                    agent.chain.get(2..).unwrap_or_default().join(" -> "),
                ]);
            }
            output.table(&table)?;
        }
    }
    if !found.next_page_token.is_empty() {
        tell_more(found.agents.len());
    } else if found.more {
        tell("not all agents are shown; select fewer with --type or --min");
    }
    Ok(())
}

fn sender(agent: &str) -> &str {
    if agent.is_empty() { "a client" } else { agent }
}

/// Formats milliseconds in readable units, such as 1,234 as `1.2 s`.
pub fn span(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..60_000 => format!("{}.{} s", ms / 1_000, ms % 1_000 / 100),
        60_000..3_600_000 => format!("{} min {} s", ms / 60_000, ms % 60_000 / 1_000),
        _ => format!("{} h {} min", ms / 3_600_000, ms % 3_600_000 / 60_000),
    }
}

pub fn turn_as_json(turn: &RunningTurn) -> Value {
    json!({
        "method": turn.method, "message_id": turn.message_id, "running_ms": turn.running_ms,
        "recorded": turn.recorded, "sender": (!turn.sender.is_empty()).then_some(&turn.sender),
        "calls": turn.calls.iter().map(call_as_json).collect::<Vec<_>>(), "calls_count": turn.calls_count,
    })
}

fn call_as_json(call: &WaitedCall) -> Value {
    json!({
        "callee": call.callee, "method": call.method, "message_id": call.message_id,
        "waiting_ms": call.waiting_ms,
    })
}

pub fn queued_as_json(message: &QueuedMessage) -> Value {
    json!({
        "method": message.method, "message_id": message.message_id,
        "sender": (!message.sender.is_empty()).then_some(&message.sender), "sent": message.sent,
    })
}

fn blocked_as_json(agent: &BlockedAgent) -> Value {
    json!({
        "agent": agent.agent, "region": agent.region, "turn": agent.turn.as_ref().map(turn_as_json),
        "behind": agent.behind, "chain": agent.chain,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::testing::printed;

    fn call(callee: &str, waiting_ms: u64) -> WaitedCall {
        WaitedCall {
            callee: callee.to_owned(),
            method: "Deposit".to_owned(),
            message_id: "id-2".to_owned(),
            waiting_ms,
        }
    }

    fn transfer(calls: Vec<WaitedCall>) -> RunningTurn {
        RunningTurn {
            method: "Transfer".to_owned(),
            message_id: "id-1".to_owned(),
            running_ms: 61_500,
            recorded: true,
            sender: "shop.v1.Cart/c".to_owned(),
            calls_count: calls.len() as u32 + 1,
            calls,
        }
    }

    #[test]
    fn spans_read_easily() {
        let spans = [0, 999, 1_000, 1_999, 61_500, 3_661_000].map(span);
        assert_eq!(spans, ["0 ms", "999 ms", "1.0 s", "1.9 s", "1 min 1 s", "1 h 1 min"]);
    }

    #[test]
    fn what_an_agent_waits_for_is_said() {
        let found = InspectAgentResponse {
            turn: Some(transfer(vec![call("bank.v1.Account/b", 1_500)])),
            waiting: 14,
            held: 3,
            next: vec![QueuedMessage {
                method: "Deposit".to_owned(),
                message_id: "id-3".to_owned(),
                sender: String::new(),
                sent: true,
            }],
            ..Default::default()
        };
        let text = printed(|output| {
            let mut table = Table::fields();
            add_fields(&found, &mut table);
            output.table(&table)?;
            print_waits(&found, output)
        });
        let expected = "\
turn              Transfer for 1 min 1 s, recorded
message id        id-1
from              shop.v1.Cart/c
waiting messages  14, 3 of them behind a failed send

WAITS FOR          METHOD     FOR  MESSAGE ID
bank.v1.Account/b  Deposit  1.5 s  id-2
and 1 more; see --messages

NEXT     FROM      AS    MESSAGE ID
Deposit  a client  send  id-3
and 10 more; see --messages
";
        assert_eq!(text, expected);
    }

    #[test]
    fn who_waits_is_listed_with_the_way_that_the_wait_goes_on() {
        let agent = BlockedAgent {
            agent: "bank.v1.Account/a".to_owned(),
            region: 2,
            turn: Some(transfer(vec![call("bank.v1.Account/b", 2_000)])),
            behind: 1_000,
            chain: ["a", "b", "c", "d"].map(|key| format!("bank.v1.Account/{key}")).to_vec(),
        };
        let found = ListBlockedAgentsResponse { agents: vec![agent], ..Default::default() };
        let min = Duration::from_secs(1);
        let text = printed(|output| print_blocked(&found, min, Format::Table, output));
        let expected = "\
AGENT              TURN      WAITS FOR                       METHOD     FOR  BEHIND  WHICH WAITS FOR
bank.v1.Account/a  Transfer  bank.v1.Account/b (and 1 more)  Deposit  2.0 s   1,000  bank.v1.Account/c -> bank.v1.Account/d
";
        assert_eq!(text, expected);
        let json = printed(|output| print_blocked(&found, min, Format::Json, output));
        let json: Value = serde_json::from_str(&json).unwrap();
        assert_eq!(json["agents"][0]["chain"][3], "bank.v1.Account/d");
        assert_eq!(json["agents"][0]["turn"]["calls"][0]["waiting_ms"], 2_000);
        let nobody = printed(|output| print_blocked(&Default::default(), min, Format::Table, output));
        assert_eq!(nobody, "no agent has waited for another agent for 1.0 s\n");
    }
}
