//! The code of an app in numbered *editions*, and a loader that is slow and fails. `clients/deployments.rs` deploys them.

use crate::{
    clients::{Board, Stage},
    events::Events,
};
use afdg_agent::{
    Action, AgentError, AgentType, Context, NativeHost, async_trait,
    host::{AgentHost, Turn, TurnFailure, TurnOutput, TurnView, TypeDescription},
};
use afdg_proto::pb::admin::Platform;
use afdg_region_node::apps::{LayerReader, LoadError, ReleaseLoader, RunningRelease, Staffing};
use afdg_runtime::{Entropy, handler_log::ReleaseLog};
use afdg_types::{
    apps::{Apps, Candidate, Layer, Release},
    sometimes,
};
use bytes::Bytes;
use prost::Message;
use prost_types::{FileDescriptorProto, FileDescriptorSet};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use v1::{Answer, StallAgent, Visit};

pub mod v1 {
    afdg_agent::include_agent!("stall.v1");
}

pub const APP: &str = "market";
pub const STALL: &str = "stall.v1.Stall";
/// The edition in the nodes' own program, if they have one.
pub const OWN_EDITION: u32 = 0;
/// Only the descriptors of a release have a file with this name.
pub const RELEASE_FILE: &str = "release.proto";

/// This many consecutive editions share their dependencies.
const SHARING_EDITIONS: u32 = 8;
const LAYER_BYTES: usize = 40;
const START_MS_MAX: u64 = 300;
const SLOW_START_MS_MAX: u64 = 1_500;
const LIFETIME_MS_MAX: u64 = 60_000;

/// The handlers of one edition. Its number is also its manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Edition(pub u32);

impl Edition {
    pub fn manifest(self) -> Bytes {
        self.0.to_string().into()
    }

    pub fn of_manifest(manifest: &[u8]) -> Self {
        Self(String::from_utf8_lossy(manifest).parse().expect("the clients send no other manifests"))
    }

    /// Returns `true` for the editions that never start.
    pub fn is_broken(self) -> bool {
        self.0 % 7 == 6
    }

    /// Returns the source and the dependencies. Their digests are the start of their content.
    pub fn layers(self) -> [Bytes; 2] {
        let texts = [format!("source {}", self.0), format!("dependencies {}", self.0 / SHARING_EDITIONS)];
        texts.map(|text| format!("{text:LAYER_BYTES$}").into())
    }

    pub fn agent_type(self) -> AgentType {
        v1::stall_agent(self)
    }
}

#[async_trait]
impl StallAgent for Edition {
    async fn ask(&self, _: &mut Context, _: Visit) -> Result<Answer, AgentError> {
        Ok(Answer { first: self.0, last: self.0 })
    }

    async fn linger(&self, ctx: &mut Context, visit: Visit) -> Result<Answer, AgentError> {
        let begin = |_| async {
            sleep(Duration::from_millis(visit.sleep_ms % 200)).await;
            Ok::<_, AgentError>(self.0)
        };
        let first = ctx.run_action(Action::new("begin", begin)).await?;
        ctx.sleep(Duration::from_millis(visit.sleep_ms)).await?;
        Ok(Answer { first, last: self.0 })
    }
}

/// The loader of one process. It has no cache, so each start reads the layers.
#[derive(Clone)]
pub struct Loader {
    pub entropy: Arc<dyn Entropy>,
    pub events: Events,
    pub board: Board,
}

impl Loader {
    fn random(&self, below: u64) -> u64 {
        self.entropy.random_u64() % below
    }

    fn is_unlucky(&self, one_in: u64) -> bool {
        self.board.stage() == Stage::Load && self.random(one_in) == 0
    }
}

#[async_trait]
impl ReleaseLoader for Loader {
    async fn platform(&self) -> Result<Platform, String> {
        Ok(Platform::default())
    }

    async fn admit(&self, _: &str, manifest: Bytes, signature: Bytes, _: &Apps) -> Result<Candidate, String> {
        let layer = |content: Bytes| Layer {
            id: 0,
            digest: std::array::from_fn(|at| content[at]),
            bytes: content.len() as u64,
        };
        let layers = Edition::of_manifest(&manifest).layers().map(layer).into();
        Ok(Candidate {
            manifest,
            signature,
            types: [STALL.to_owned()].into(),
            layers,
            ..Candidate::default()
        })
    }

    async fn store(&self, release: &Release, layers: &LayerReader) -> Result<(), LoadError> {
        for (layer, content) in release.layers.iter().zip(Edition::of_manifest(&release.manifest).layers()) {
            if layers.piece(layer, 0).await? != content {
                self.events.violation("deployments", format_args!("{release} has the layer of another one"));
            }
        }
        Ok(())
    }

    async fn start(
        &self,
        release: &Release,
        staffing: Staffing,
        _: ReleaseLog,
    ) -> Result<Arc<dyn RunningRelease>, String> {
        let edition = Edition::of_manifest(&release.manifest);
        sleep(Duration::from_millis(self.random(if self.is_unlucky(10) {
            SLOW_START_MS_MAX
        } else {
            START_MS_MAX
        })))
        .await;
        if edition.is_broken() || self.is_unlucky(30) {
            return Err("its worker has ended".to_owned());
        }
        sometimes!("older releases started", staffing == Staffing::One);
        let agents = NativeHost::new().with(edition.agent_type().with_version(release.number));
        Ok(Arc::new(Running { agents, number: release.number, loader: self.clone() }))
    }

    /// Without room, idle releases stop at once, and older ones take turns.
    fn has_room_for(&self, release: &Release) -> bool {
        release.number.is_multiple_of(2)
    }

    async fn delete(&self, _: &(dyn Fn(u64) -> bool + Sync)) {}
}

struct Running {
    agents: NativeHost,
    number: u32,
    loader: Loader,
}

#[async_trait]
impl AgentHost for Running {
    fn types(&self) -> Vec<TypeDescription> {
        let file = vec![FileDescriptorProto { name: Some(RELEASE_FILE.to_owned()), ..Default::default() }];
        let (mut types, added) = (self.agents.types(), FileDescriptorSet { file }.encode_to_vec());
        types.iter_mut().for_each(|one| one.descriptors = [&added[..], &one.descriptors].concat().into());
        types
    }

    async fn run(&self, turn: Turn, view: Arc<dyn TurnView>) -> Result<TurnOutput, TurnFailure> {
        if turn.version != Some(self.number) {
            let what = format_args!("release {} runs a turn of release {:?}", self.number, turn.version);
            self.loader.events.violation("turns keep their version", what);
        }
        self.agents.run(turn, view).await
    }
}

#[async_trait]
impl RunningRelease for Running {
    fn set_staffing(&self, _: Staffing) {}

    async fn failed(&self) -> String {
        sleep(Duration::from_millis(self.loader.random(LIFETIME_MS_MAX))).await;
        if self.loader.board.stage() != Stage::Load {
            std::future::pending::<()>().await;
        }
        "its workers don't start any more".to_owned()
    }

    async fn stop(&self) {}
}
