//! Decides whether a handler may run, and watches it while it does.

use super::{
    notes::Note,
    signals::Witness,
    trials::{Trial, Trials},
};
use afdg_agent::host::Turn;
use afdg_catalog_client::Routes;
use afdg_types::{
    GridError, MessageKind, NodeId,
    apps::LAYER_TYPE,
    holds::{HandlerRun, Verdict},
    named_limits::LIMIT_TYPE,
    steps::Resumed,
    topics::GROUP_TYPE,
};
use std::{sync::Arc, task::Poll, time::Duration};
use tokio::{sync::watch, time::Instant};

/// A suspect runs without a trial if the catalog does not grant one in this time. Most suspects are innocent, and calls
/// must not depend on the catalog.
const TRIAL_WAIT_MAX: Duration = Duration::from_secs(3);
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Shared by all handlers of a node. Cheap to clone.
#[derive(Clone)]
pub struct Gate(Arc<Inner>);

struct Inner {
    node: NodeId,
    routes: watch::Receiver<Arc<Routes>>,
    /// `false` while the node reports the crash of its previous process.
    is_open: watch::Receiver<bool>,
    witness: Option<Arc<Witness>>,
    trials: Arc<Trials>,
}

/// The permission to run a handler. The default watches nothing, and is for the grid's own code. Cheap to clone.
#[derive(Clone, Default)]
pub struct Watch(Option<Arc<Watched>>);

struct Watched {
    note: Option<(Arc<Witness>, Note)>,
    trial: Option<Trial>,
}

impl Gate {
    pub(super) fn new(
        node: NodeId,
        routes: watch::Receiver<Arc<Routes>>,
        is_open: watch::Receiver<bool>,
        witness: Option<Arc<Witness>>,
        trials: Arc<Trials>,
    ) -> Self {
        Self(Arc::new(Inner { node, routes, is_open, witness, trials }))
    }

    /// Waits until the turn's handler may run. Fails if its request is quarantined, or if a read-only handler is paused.
    ///
    /// `while_waiting` is called if the turn has to wait, and its result is kept until the wait is over.
    pub async fn pass<G>(
        &self,
        turn: &Turn,
        digest: u128,
        while_waiting: impl Fn() -> G,
    ) -> Result<Watch, GridError> {
        if MessageKind::of(&turn.agent, &turn.method) != MessageKind::Handler
            || [GROUP_TYPE, LIMIT_TYPE, LAYER_TYPE].contains(&turn.agent.agent_type())
        {
            return Ok(Watch::default());
        }
        let method = Resumed::original(&turn.method).to_owned();
        let run = HandlerRun { agent: turn.agent.clone(), method, message_id: turn.message_id, digest };
        let is_free = *self.0.is_open.borrow() && {
            let routes = self.0.routes.borrow();
            let holds = &routes.holds;
            routes.cluster_id.is_some()
                && holds.pause_of(&run.agent, &run.method).is_none()
                && holds.crash_of(&run).is_none()
        };
        let trial = match is_free {
            true => None,
            false => {
                let _waiting = while_waiting();
                Box::pin(self.wait(&run, turn.read_only)).await?
            }
        };
        let note = self.0.witness.as_ref().and_then(|witness| Some((Arc::clone(witness), Note::new(&run)?)));
        Ok(Watch(Some(Arc::new(Watched { note, trial }))))
    }

    /// Returns the trial if the request is a suspect.
    async fn wait(&self, run: &HandlerRun, is_read: bool) -> Result<Option<Trial>, GridError> {
        let mut routes = self.0.routes.clone();
        let _ = self.0.is_open.clone().wait_for(|is_open| *is_open).await;
        let _ = routes.wait_for(|routes| routes.cluster_id.is_some()).await;
        let (mut trial, mut wanted_since) = (None, None);
        loop {
            let holds = Arc::clone(&routes.borrow_and_update().holds);
            match (holds.pause_of(&run.agent, &run.method), holds.crash_of(run)) {
                (Some(pause), _) if is_read => return Err(pause.refusal()),
                (Some(_), _) => (trial, wanted_since) = (None, None),
                (None, None) => return Ok(None),
                (None, Some(crash)) if crash.verdict == Verdict::Quarantined => return Err(crash.refusal()),
                (None, Some(crash)) => {
                    trial.get_or_insert_with(|| self.0.trials.want(run.digest));
                    wanted_since = (crash.verdict == Verdict::Suspect)
                        .then(|| wanted_since.unwrap_or_else(Instant::now));
                    let is_late = wanted_since.is_some_and(|since| since.elapsed() >= TRIAL_WAIT_MAX);
                    if crash.verdict == Verdict::OnTrial(self.0.node) || is_late {
                        return Ok(trial);
                    }
                }
            }
            tokio::select! {
                biased;
                Ok(()) = routes.changed() => {}
                () = tokio::time::sleep(CHECK_EVERY) => {}
            }
        }
    }
}

impl Watch {
    /// Runs the handler, under its note whenever it occupies a thread.
    pub async fn run<T>(self, handler: impl Future<Output = T>) -> T {
        let mut handler = std::pin::pin!(handler);
        std::future::poll_fn(|context| match &self.0 {
            Some(watched) => watched.poll(|| handler.as_mut().poll(context)),
            None => handler.as_mut().poll(context),
        })
        .await
    }
}

impl Watched {
    fn poll<T>(&self, poll: impl FnOnce() -> Poll<T>) -> Poll<T> {
        let noted = || match &self.note {
            Some((witness, note)) => witness.watch(note, poll),
            None => poll(),
        };
        let Some(trial) = &self.trial else { return noted() };
        let polled = trial.alone(noted);
        if polled.is_ready() {
            trial.pass();
        }
        polled
    }
}
