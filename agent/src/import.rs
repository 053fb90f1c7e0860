//! The turn that imports data into an agent.

use crate::{
    Context, Schedule, ScheduleError,
    call::Target,
    host::{Turn, TurnFailure, TurnOutput, TurnView},
};
use afdg_types::{
    AgentError, Code,
    import::{Import, ImportMode, ImportedSchedule},
};
use bytes::Bytes;
use std::sync::Arc;

/// Runs a turn of [`IMPORT_METHOD`](afdg_types::import::IMPORT_METHOD).
pub async fn import_agent(turn: Turn, view: Arc<dyn TurnView>) -> Result<TurnOutput, TurnFailure> {
    let import = Import::decode(&turn.request).map_err(|error| TurnFailure::RequestMalformed {
        message: "import".to_owned(),
        error: error.to_string(),
    })?;
    let mut context = Context::new(&turn, view);
    if import.mode == ImportMode::Create && !context.store.entities("", None, 1).await?.is_empty() {
        let text = "the agent has data; --replace overwrites it";
        return context.finish(Err(AgentError::new(Code::AlreadyExists, "AGENT_EXISTS", text)));
    }
    let written = write(&mut context, import).await;
    context.finish(written.map(|()| Bytes::new()))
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
