//! Output about running turns, the calls that they wait for, and waiting messages.

use super::listing::{Found, Listing, only_first};
use crate::{
    arguments::Format,
    output::{Output, Table, grouped, utc},
};
use afdg_proto::pb::admin::{
    BlockedAgent, FailingSend, InspectAgentResponse, OpenPromise, QueuedMessage, RunningTurn, WaitedCall,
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
    if let Some(turn) = &found.turn {
        let calls = Table::of(&turn.calls)
            .column("WAITS FOR", |call| &call.callee)
            .column("METHOD", |call| &call.method)
            .column("#FOR", |call| span(call.waiting_ms))
            .column("MESSAGE ID", |call| &call.message_id)
            .build();
        output.section(&calls)?;
        say_more(turn.calls_count as usize, turn.calls.len(), output)?;
    }
    if !found.next.is_empty() {
        output.section(&messages_table(&found.next, "NEXT"))?;
        say_more(found.waiting.saturating_sub(found.held) as usize, found.next.len(), output)?;
    }
    Ok(())
}

/// Returns a table of messages. `title` is the heading of their methods.
pub fn messages_table(messages: &[QueuedMessage], title: &str) -> Table {
    Table::of(messages)
        .column(title, |message| &message.method)
        .column("FROM", |message| sender(&message.sender))
        .column("AS", |message| if message.sent { "send" } else { "call" })
        .column("MESSAGE ID", |message| &message.message_id)
        .build()
}

/// Returns a table of sends that have failed and are tried again.
pub fn failing_table(sends: &[FailingSend]) -> Table {
    Table::of(sends)
        .column("FAILING", |send| &send.method)
        .column("FROM", |send| sender(&send.sender))
        .column("TO", |send| &send.receiver)
        .column("#ATTEMPTS", |send| grouped(send.attempts.into()))
        .column("NEXT", |send| if send.due_ms == 0 { "now".to_owned() } else { utc(send.due_ms) })
        .column("ERROR", |send| format!("{}: {}", send.reason, send.error))
        .build()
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
        output.section(&fields)?;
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

/// Prints agents that wait for other agents, and returns the exit code.
pub fn print_blocked(
    found: Found<BlockedAgent>,
    min: Duration,
    format: Format,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let nobody = format!("no agent has waited for another agent for {}", span(min.as_millis() as u64));
    Listing::array(&blocked_table, &blocked_as_json)
        .in_field("agents")
        .when_empty(&nobody)
        // A region reports only so many agents, so a higher limit may not help.
        .when_cut(|shown| format!("{}, or select fewer with --type or --min", only_first(shown)))
        .print(found, format, output)
}

fn blocked_table(agents: &[BlockedAgent]) -> Table {
    let turn = |agent: &BlockedAgent| agent.turn.clone().unwrap_or_default();
    let call = |agent| turn(agent).calls.into_iter().next().unwrap_or_default();
    Table::of(agents)
        .column("AGENT", |agent| &agent.agent)
        .column("TURN", |agent| turn(agent).method)
        .column("WAITS FOR", |agent| match turn(agent).calls_count {
            0 | 1 => call(agent).callee,
            count => format!("{} (and {} more)", call(agent).callee, count - 1),
        })
        .column("METHOD", |agent| call(agent).method)
        .column("#FOR", |agent| span(call(agent).waiting_ms))
        .column("#BEHIND", |agent| grouped(agent.behind.into()))
        .column("WHICH WAITS FOR", |agent| agent.chain.get(2..).unwrap_or_default().join(" -> "))
        .build()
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
        let shown = |agents: Vec<_>, format| {
            printed(|output| print_blocked(agents.into(), Duration::from_secs(1), format, output).map(drop))
        };
        let text = shown(vec![agent.clone()], Format::Table);
        let expected = "\
AGENT              TURN      WAITS FOR                       METHOD     FOR  BEHIND  WHICH WAITS FOR
bank.v1.Account/a  Transfer  bank.v1.Account/b (and 1 more)  Deposit  2.0 s   1,000  bank.v1.Account/c -> bank.v1.Account/d
";
        assert_eq!(text, expected);
        let json = shown(vec![agent], Format::Json);
        let json: Value = serde_json::from_str(&json).unwrap();
        assert_eq!(json["agents"][0]["chain"][3], "bank.v1.Account/d");
        assert_eq!(json["agents"][0]["turn"]["calls"][0]["waiting_ms"], 2_000);
        let nobody = shown(Vec::new(), Format::Table);
        assert_eq!(nobody, "no agent has waited for another agent for 1.0 s\n");
    }
}
