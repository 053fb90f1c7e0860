//! The programs of region nodes, and the check that a turn keeps its version.

use crate::{
    events::Events,
    travel::{Agency, Clerk},
    workload::Workload,
};
use afdg_agent::{
    AgentType, NativeHost,
    host::{AgentHost, Turn, TurnFailure, TurnOutput, TurnView, TypeDescription},
};
use afdg_tests::checkout::{Ledger, checkouts};
use afdg_types::MessageId;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

/// The versions that a program can have of the account, of the meter, or of the desk and the gate.
pub const PROGRAMS: [&[u32]; 4] = [&[1], &[1, 2], &[1, 2], &[2]];

/// The id of a turn's message, and the turn's seed. They are the same in all runs of a recorded turn.
type TurnKey = (MessageId, u64);

/// The version that has begun each turn, on any node. Cheap to clone.
#[derive(Clone)]
pub struct Versions {
    first: Arc<Mutex<BTreeMap<TurnKey, u32>>>,
    events: Events,
    ledger: Ledger,
    agency: Agency,
    workload: Workload,
}

impl Versions {
    pub fn new(events: Events, ledger: Ledger, agency: Agency, workload: Workload) -> Self {
        Self { first: Arc::default(), events, ledger, agency, workload }
    }

    /// Returns a program with the workload's agent types, and these versions of those in [`PROGRAMS`].
    pub fn program(&self, hosted: &'static [u32]) -> Arc<dyn AgentHost> {
        let versions =
            |new: fn() -> AgentType| hosted.iter().map(move |version| new().with_version(*version));
        let agents = match self.workload {
            Workload::General => versions(afdg_example_bank::account)
                .chain(checkouts(self.ledger.clone(), "charge"))
                .fold(NativeHost::new(), NativeHost::with)
                .with(afdg_example_counter::counter())
                .with(afdg_example_shop::customer())
                .with(afdg_tests::mail::mail_box())
                .with(afdg_tests::ticker::ticker())
                .with(afdg_tests::alarm::alarm()),
            Workload::Repairs => NativeHost::new().with(afdg_example_counter::counter()),
            Workload::Subscriptions | Workload::Mirrors => {
                versions(afdg_tests::meter::meter).fold(NativeHost::new(), NativeHost::with)
            }
            Workload::Waits => {
                let clerk = Clerk::new(self.agency.clone());
                hosted
                    .iter()
                    .flat_map(|version| clerk.types(*version))
                    .fold(NativeHost::new(), NativeHost::with)
            }
        };
        Arc::new(Program { agents, hosted, versions: self.clone() })
    }

    fn check(&self, turn: &Turn, hosted: &[u32]) {
        let version = turn.version.unwrap_or_default();
        let mut known = self.first.lock().unwrap_or_else(PoisonError::into_inner);
        let first = *known.entry((turn.message_id, turn.seed)).or_insert(version);
        if first != version && hosted.contains(&first) {
            let what = format_args!(
                "version {version} runs a turn of {} that version {first} has begun",
                turn.agent
            );
            self.events.violation("turns keep their version", what);
        } else if first != version {
            self.events.count("turns run again without their version");
        }
    }
}

struct Program {
    agents: NativeHost,
    hosted: &'static [u32],
    versions: Versions,
}

#[async_trait::async_trait]
impl AgentHost for Program {
    fn types(&self) -> Vec<TypeDescription> {
        self.agents.types()
    }

    async fn run(&self, turn: Turn, view: Arc<dyn TurnView>) -> Result<TurnOutput, TurnFailure> {
        self.versions.check(&turn, self.hosted);
        self.agents.run(turn, view).await
    }

    async fn check_promise(
        &self,
        agent_type: &str,
        version: Option<u32>,
        label: &str,
        value: &[u8],
    ) -> Result<(), String> {
        self.agents.check_promise(agent_type, version, label, value).await
    }
}
