//! The region node of tests/e2e/console. Its agents wait, fail and set schedules on request, which the
//! example agents don't.

use afdg_agent::{AgentError, Context, NativeHost, async_trait};
use afdg_tests::{
    alarm::alarm,
    checkout::{Ledger, checkouts},
    relay::relay,
};
use std::process::ExitCode;
use v1::{Everything, MirrorAgent, mirror_agent};

pub mod v1 {
    afdg_agent::include_agent!("mirror.v1");
}

struct Mirror;

#[async_trait]
impl MirrorAgent for Mirror {
    async fn reflect(&self, _: &mut Context, request: Everything) -> Result<Everything, AgentError> {
        Ok(request)
    }
}

/// Returns `true` if the environment asks for this node.
pub fn is_selected() -> bool {
    std::env::var_os("CONSOLE_TEST_NODE").is_some()
}

pub async fn run() -> ExitCode {
    let types = [
        afdg_example_counter::counter(),
        afdg_example_bank::account(),
        alarm(),
        relay(),
        mirror_agent(Mirror),
    ];
    let types = types.into_iter().chain(checkouts(Ledger::default(), "charge"));
    afdg_region_node::process::run(types.fold(NativeHost::new(), NativeHost::with)).await
}
