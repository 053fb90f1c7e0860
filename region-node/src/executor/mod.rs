//! Runs turns: the author's code over the agent's view, to its output or its failure.

pub mod action_services;
pub mod broken_handlers;
pub mod calls;
pub mod crashes;
pub mod handler_log;
pub mod hosted;
pub mod marks;
pub mod promise_check;
pub mod reentry;
pub mod running_actions;
pub mod system_types;
pub mod tenure;
pub mod threads;
pub mod turn_handle;
pub mod view;

pub use afdg_region_leader::RunFailure;

use crate::{executor::crashes::Watch, expiry::expire_agent};
use afdg_agent::{
    host::{AgentHost, Turn, TurnFailure, TurnOutput, delete_agent},
    import::import_as_declared,
};
use afdg_region_leader::RunningHandler;
use afdg_runtime::handler_log::HandlerScope;
use afdg_types::MessageKind;
use futures::FutureExt;
use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};
use threads::HandlerThreads;
use view::View;

/// How a run of a turn has ended.
pub type RunResult = Result<TurnOutput, RunFailure>;

/// Runs one turn. `begins` is called once its handler has a thread; what it returns is kept for as long as the
/// handler runs. `limited` says whether the time limit holds: not while the handler waits for a recorded call.
pub async fn run(
    threads: &HandlerThreads,
    (host, watch, scope): (Arc<dyn AgentHost>, Watch, HandlerScope),
    turn: Turn,
    view: Arc<View>,
    limit_ms: u64,
    begins: impl FnOnce() -> RunningHandler + Send + 'static,
    limited: impl Fn() -> bool,
) -> RunResult {
    let agent = turn.agent.clone();
    // The future is dropped after a panic, and what it wrote with it: nothing half done is seen.
    let handler = Box::pin(async move {
        let running = begins();
        view.calls().count_queueing_in(running.handlers());
        let handled = std::pin::pin!(async {
            match MessageKind::of(&turn.agent, &turn.method) {
                // Boxed, so that the future of an ordinary turn stays small.
                MessageKind::Import => Box::pin(import_as_declared(host.as_ref(), turn, view)).await,
                MessageKind::Delete => Box::pin(delete_agent(turn, view)).await,
                MessageKind::Expire => Box::pin(expire_agent(turn, view)).await,
                MessageKind::Handler | MessageKind::Append | MessageKind::Complete | MessageKind::Record => {
                    scope.run(host.run(turn, view)).await
                }
            }
        });
        watch.run(AssertUnwindSafe(handled).catch_unwind()).await
    });
    let mut handler = std::pin::pin!(threads.run(agent.agent_type(), handler));
    loop {
        match tokio::time::timeout(Duration::from_millis(limit_ms), &mut handler).await {
            Ok(Ok(result)) => return result.map_err(RunFailure::Turn),
            Ok(Err(panic)) => {
                return Err(RunFailure::Turn(TurnFailure::Panicked(panic_text(panic.as_ref()))));
            }
            Err(_) if limited() => return Err(RunFailure::TimedOut { limit_ms }),
            Err(_) => {}
        }
    }
}

/// Longest text of a panic that is kept.
const PANIC_TEXT_CHARS_MAX: usize = 500;

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "without a text".to_owned());
    text.chars().take(PANIC_TEXT_CHARS_MAX).collect()
}

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
