//! The turn that imports data into an agent, or only checks it.

use crate::{
    Context, NativeHost, Schedule, ScheduleError,
    call::Target,
    due_times::DueTimes,
    host::{AgentHost, ItemCheck, Turn, TurnFailure, TurnOutput, TurnView},
    item,
    json::item_to_json,
    schedule::check_name,
};
use afdg_types::{
    AgentError, Code, Reason,
    import::{Import, ImportMode, ImportedSchedule},
    limits::SCHEDULE_REQUEST_BYTES_MAX,
};
use bytes::Bytes;
use std::sync::Arc;

/// Length of the part of an item that an error quotes.
const QUOTE_CHARS_MAX: usize = 60;

/// Runs a turn of [`IMPORT_METHOD`](afdg_types::import::IMPORT_METHOD) for a type without declared entities.
pub async fn import_agent(turn: Turn, view: Arc<dyn TurnView>) -> Result<TurnOutput, TurnFailure> {
    import_as_declared(&NativeHost::new(), turn, view).await
}

/// Runs a turn of [`IMPORT_METHOD`](afdg_types::import::IMPORT_METHOD) with the declarations that `host` has.
pub async fn import_as_declared(
    host: &dyn AgentHost,
    turn: Turn,
    view: Arc<dyn TurnView>,
) -> Result<TurnOutput, TurnFailure> {
    let mut import = Import::decode(&turn.request).map_err(|error| TurnFailure::RequestMalformed {
        message: "import".to_owned(),
        error: error.to_string(),
    })?;
    let (mut context, agent_type) = (Context::new(&turn, view), turn.agent.agent_type());
    if import.mode == ImportMode::Check {
        for (key, items) in &import.entities {
            if let Err(text) = check(host, agent_type, key, items).await {
                return context.finish(Err(AgentError::invalid(Reason::RequestMalformed.as_str(), text)));
            }
        }
        return context.finish(Ok(Bytes::new()));
    }
    if import.mode == ImportMode::Create && !context.store.entities("", None, 1).await?.is_empty() {
        let text = "the agent has data; --replace overwrites it";
        return context.finish(Err(AgentError::new(Code::AlreadyExists, "AGENT_EXISTS", text)));
    }
    for (key, items) in &mut import.entities {
        for item in items {
            if let Some(adapted) = host.adapt_item_async(agent_type, key, item).await {
                *item = adapted.into();
            }
        }
    }
    let written = write(&mut context, import).await;
    context.finish(written.map(|()| Bytes::new()))
}

/// Checks all of a schedule but its message's content.
pub fn check_schedule(schedule: &ImportedSchedule) -> Result<(), ScheduleError> {
    check_name(&schedule.name)?;
    DueTimes::new(&schedule.when)?;
    match schedule.request.len() {
        bytes if bytes > SCHEDULE_REQUEST_BYTES_MAX => Err(ScheduleError::RequestTooLarge { bytes }),
        _ => Ok(()),
    }
}

async fn check(host: &dyn AgentHost, agent_type: &str, key: &str, items: &[Bytes]) -> Result<(), String> {
    for item in items {
        let adapted = host.adapt_item_async(agent_type, key, item).await;
        let error = match host.check_item_async(agent_type, key, adapted.as_deref().unwrap_or(item)).await {
            ItemCheck::Readable { .. } => continue,
            ItemCheck::Undeclared => {
                return Err(format!("the type declares no entity '{key}'; --unchecked imports it anyway"));
            }
            ItemCheck::Unreadable { error } => error,
            ItemCheck::Unchecked => match item::check_syntax(item) {
                Ok(()) => continue,
                Err(error) => error,
            },
        };
        let mut quote = item_to_json(item).to_string();
        if let Some((end, _)) = quote.char_indices().nth(QUOTE_CHARS_MAX) {
            quote.replace_range(end.., "…");
        }
        return Err(format!("the type can't read the item {quote} of entity '{key}': {error}"));
    }
    Ok(())
}

async fn write(context: &mut Context, import: Import) -> Result<(), AgentError> {
    if import.mode == ImportMode::Replace {
        context.delete_self().await?;
    }
    for (key, items) in import.entities {
        for item in items {
            context.entity(&key).push_encoded(item).await?;
        }
    }
    for ImportedSchedule { name, when, missed, to, method, request } in import.schedules {
        match context.set_schedule(name, Schedule { when, missed }, Target { agent: to, method, request }) {
            // The schedule has ended since the export.
            Err(ScheduleError::NeverDue) => {}
            result => result?,
        }
    }
    Ok(())
}
