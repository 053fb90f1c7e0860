//! A worker that has started this process, as a test does. Nobody supervises it, so a debugger may stop it.

use crate::{
    checks::{self, Question},
    errors::WorkerError,
    handler::RemoteType,
    link::{Frames, Link},
    losses::Cause,
    worker::{Run, Worker},
};
use afdg_agent::host::{AgentHost, Turn, TurnFailure, TurnOutput, TurnView, TypeDescription};
use afdg_worker_api::{Api, Hello};
use async_trait::async_trait;
use bytes::Bytes;
use std::sync::Arc;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::mpsc,
};

pub(crate) struct Attached {
    pub hello: Hello,
    /// Whole `command` messages. Closes with the input.
    pub commands: mpsc::UnboundedReceiver<Bytes>,
    pub link: Arc<Link>,
}

/// Waits for the worker's hello, and then serves its frames in a task.
pub(crate) async fn attach(
    input: impl AsyncRead + Send + Unpin + 'static,
    output: impl AsyncWrite + Send + Unpin + 'static,
) -> Result<Attached, WorkerError> {
    let mut frames = Frames::new(input);
    let hello =
        frames.hello().await.map_err(|why| WorkerError::Types(format!("the test is not usable: {why}")))?;
    let (link, (sender, commands)) = (Arc::<Link>::default(), mpsc::unbounded_channel());
    let served = Arc::clone(&link);
    tokio::spawn(async move {
        let on_message = |name: &str, message| _ = (name == "command").then(|| sender.send(message));
        let why = tokio::select! {
            why = served.read_frames(&mut frames, on_message) => why,
            error = served.write_frames(output) => error.to_string(),
        };
        served.end(Cause::Exit(why));
    });
    Ok(Attached { hello, commands, link })
}

/// Returns a host that runs all turns on this worker. With `twice`, each turn has a [twin](crate::twin).
pub(crate) fn host(link: Arc<Link>, api: Api, twice: bool) -> impl AgentHost {
    let types = api.hosted().iter().map(|hosted| RemoteType::new(&api, hosted)).collect();
    AttachedHost { worker: Worker::new(link, Arc::new(api), false, Arc::default()), types, twice }
}

struct AttachedHost {
    worker: Arc<Worker>,
    types: Vec<RemoteType>,
    twice: bool,
}

impl AttachedHost {
    /// Returns the newest version of a type.
    fn find(&self, name: &str) -> Option<&RemoteType> {
        let versions = self.types.iter().filter(|remote| remote.description().name == name);
        versions.max_by_key(|remote| remote.description().version)
    }

    async fn open(&self) -> Result<Run, TurnFailure> {
        self.worker.seat().await.map(Run::open).ok_or(TurnFailure::Abandoned)
    }
}

#[async_trait]
impl AgentHost for AttachedHost {
    fn types(&self) -> Vec<TypeDescription> {
        self.types.iter().map(|remote| remote.description().clone()).collect()
    }

    async fn run(&self, turn: Turn, view: Arc<dyn TurnView>) -> Result<TurnOutput, TurnFailure> {
        let name = turn.agent.agent_type();
        let remote = self.find(name).ok_or_else(|| TurnFailure::UnknownType(name.to_owned()))?;
        if let Some(result) = remote.continue_kept(&turn, &view).await {
            return result;
        }
        let mut twin = if self.twice { Some(self.open().await?) } else { None };
        twin.iter_mut().for_each(|twin| twin.is_muted = true);
        remote.run(self.open().await?, twin, turn, &view).await.unwrap_or(Err(TurnFailure::Abandoned))
    }

    async fn check_promise(
        &self,
        agent_type: &str,
        _: Option<u32>,
        label: &str,
        value: &[u8],
    ) -> Result<(), String> {
        let Some(remote) = self.find(agent_type) else { return Ok(()) };
        let run = self.open().await.map_err(|failure| failure.to_string())?;
        let checked = checks::ask(run, remote.index, Question::Promise { label, value }).await;
        checked.map_err(|_| "the test has ended".to_owned())?.into_result()
    }
}
