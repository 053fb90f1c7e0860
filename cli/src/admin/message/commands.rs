//! The commands that act on a message, ready to be copied into a shell.

use afdg_proto::pb::admin::{DescribeMessageResponse, MessageState, MessageSummary};

/// Returns the purpose and the text of each command that applies to the message.
pub fn of(found: &DescribeMessageResponse, message: &MessageSummary) -> Vec<(&'static str, String)> {
    let (id, agent) = (&message.message_id, shell_word(&message.agent));
    let cancel = format!("afdg agent cancel {agent} --message {id} --reason TEXT");
    let settle = |command: &str| format!("afdg {command} {} --reason TEXT", shell_word(&found.letter));
    let mut commands = match message.state() {
        MessageState::Delayed if !message.name.is_empty() => {
            let name = shell_word(&message.name);
            vec![("cancel it", format!("afdg schedule cancel {agent} {name} --reason TEXT"))]
        }
        // The grid hides ids from callers that may not observe it.
        _ if id.is_empty() => Vec::new(),
        MessageState::Queued | MessageState::Running | MessageState::Waiting | MessageState::Delayed => {
            vec![("cancel it", cancel)]
        }
        MessageState::Retrying if !message.action.is_empty() => vec![("cancel it", cancel)],
        MessageState::Retrying => {
            vec![("retry it now", format!("afdg message retry {id} --reason TEXT")), ("cancel it", cancel)]
        }
        _ if found.letter.is_empty() => Vec::new(),
        MessageState::Stuck => {
            vec![("retry it", settle("stuck-turn retry")), ("abandon it", settle("stuck-turn abandon"))]
        }
        MessageState::Dead => {
            vec![("retry it", settle("dead-letter retry")), ("drop it", settle("dead-letter drop"))]
        }
        MessageState::Unspecified | MessageState::Succeeded | MessageState::Failed => Vec::new(),
    };
    if let Some(promise) = found.promises.first() {
        let promise = if found.promises.len() == 1 { promise.id.as_str() } else { "PROMISE" };
        commands.insert(0, ("complete the promise", format!("afdg complete {promise} JSON")));
    }
    if !id.is_empty() {
        commands.push(("read its log", format!("afdg agent logs --message {id}")));
    }
    commands
}

/// Quotes a text for a shell, if necessary. Clients choose the keys of agents, so a key must not run a command.
pub fn shell_word(text: &str) -> String {
    if text.chars().all(|c| c.is_alphanumeric() || "-_./=:@,+".contains(c)) {
        return text.to_owned();
    }
    // In fish, a backslash also escapes within quotes.
    let escaped =
        text.chars().map(|c| if matches!(c, '\'' | '\\') { format!("'\\{c}'") } else { c.to_string() });
    format!("'{}'", escaped.collect::<String>())
}
