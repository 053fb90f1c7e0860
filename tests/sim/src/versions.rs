//! The programs of region nodes, and the check that a turn keeps its version.

use crate::{
    clients::{Board, Stage},
    events::Events,
    lasting::Lasting,
    plan::{Change, Kind, Plan},
    releases::{Edition, Loader, OWN_EDITION},
    travel::Clerk,
};
use afdg_agent::{
    AgentType, NativeHost,
    host::{AgentHost, Turn, TurnFailure, TurnOutput, TurnView, TypeDescription},
};
use afdg_runtime::World;
use afdg_tests::checkout::checkouts;
use afdg_types::MessageId;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};

/// The versions that a program can have of the account, of the meter, or of the desk and the gate.
const PROGRAMS: [&[u32]; 4] = [FIRST, BOTH, BOTH, &[2]];
const FIRST: &[u32] = &[1];
const BOTH: &[u32] = &[1, 2];

/// The id of a turn's message, and the turn's seed. They are the same in all runs of a recorded turn.
type TurnKey = (MessageId, u64);

/// The version that has begun each turn, on any node. Cheap to clone.
#[derive(Clone)]
pub struct Versions {
    first: Arc<Mutex<BTreeMap<TurnKey, u32>>>,
    events: Events,
    board: Board,
    plan: Arc<Plan>,
}

impl Versions {
    pub fn new(events: Events, board: Board, plan: Arc<Plan>) -> Self {
        Self { first: Arc::default(), events, board, plan }
    }

    /// Returns a program with the agent types of the seed's clients, for a node that starts now. `random` selects its versions.
    pub fn program(&self, node: &str, random: u64) -> Arc<dyn AgentHost> {
        let hosted = match (self.plan.change, self.board.stage()) {
            (Change::Nothing | Change::Types | Change::Format, _) | (Change::Rollout, Stage::Open) => FIRST,
            (Change::Versions, Stage::Open | Stage::Load) => PROGRAMS[random as usize % PROGRAMS.len()],
            (Change::Versions | Change::Rollout, _) => BOTH,
        };
        let lacks_type = self.plan.change == Change::Types
            && self.board.stage() == Stage::Load
            && random.is_multiple_of(2);
        let lacks_version = hosted == FIRST
            && self.plan.has_subscriber()
            && matches!(self.plan.change, Change::Versions | Change::Rollout);
        self.board.set_outdated(node, lacks_type || lacks_version);
        // The counter is always there, for a disaster.
        let mut types = vec![afdg_example_counter::counter()];
        let versions =
            |new: fn() -> AgentType| hosted.iter().map(move |version| new().with_version(*version));
        let has = |kind| self.plan.has(kind);
        types.extend(has(Kind::Counters).then(afdg_example_shop::customer));
        types.extend((self.plan.lasting != Lasting::None).then(afdg_tests::register::register));
        let has_mail = (has(Kind::Letters) || has(Kind::Census)) && !lacks_type;
        types.extend(has_mail.then(afdg_tests::mail::mail_box));
        types.extend(has(Kind::Alarms).then(afdg_tests::alarm::alarm));
        types.extend(has(Kind::Topics).then(afdg_tests::ticker::ticker));
        types.extend(has(Kind::Drafts).then(|| self.board.model.writer()));
        types.extend((has(Kind::Deployments) && self.plan.adopts).then(|| Edition(OWN_EDITION).agent_type()));
        if has(Kind::Transfers) {
            types.extend(versions(afdg_example_bank::account));
        }
        if has(Kind::Transactions) {
            types.extend(versions(afdg_tests::lists::left).chain(versions(afdg_tests::lists::right)));
        }
        if has(Kind::Checkouts) {
            types.extend(checkouts(self.board.ledger.clone(), "charge"));
        }
        if self.plan.has_subscriber() {
            types.extend(versions(afdg_tests::meter::meter));
        }
        if has(Kind::Waits) {
            let clerk = Clerk::new(self.board.agency.clone());
            types.extend(hosted.iter().flat_map(|version| clerk.types(*version)));
        }
        let agents = types.into_iter().fold(NativeHost::new(), NativeHost::with);
        Arc::new(Program { agents, hosted, versions: self.clone() })
    }

    /// Returns the loader of releases for a node that starts now.
    pub fn loader(&self, world: &World) -> Arc<Loader> {
        Arc::new(Loader {
            entropy: Arc::clone(&world.entropy),
            events: self.events.clone(),
            board: self.board.clone(),
        })
    }

    fn check(&self, turn: &Turn, hosted: &[u32]) {
        let version = turn.version.unwrap_or_default();
        let mut known = self.first.lock();
        let first = *known.entry((turn.message_id, turn.seed.number())).or_insert(version);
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
        let events = &self.versions.events;
        let began_ns = events.now_ns();
        let result = self.agents.run(turn, view).await;
        // Its calls and actions have taken effect now, and its own changes have not.
        events.add("handlers returned after a wait", (events.now_ns() > began_ns).into());
        result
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
