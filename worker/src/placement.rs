//! Opens the runs of one turn, each on the kind of worker that the turn's past calls for.

use crate::{
    losses::{Cause, Interruption, Losses},
    pool::Pool,
    suspects::{Method, Suspect},
    worker::Run,
};
use afdg_agent::host::{TurnFailure, TurnView};
use std::{sync::Arc, time::Duration};

/// A failed turn still counts against its method for this long. A crash takes too little time to be counted otherwise.
const FAULT_KEPT: Duration = Duration::from_secs(10);

pub(crate) struct Placement {
    losses: Losses,
    suspect: Option<Arc<Suspect>>,
}

impl Placement {
    pub fn new(losses: Losses) -> Self {
        Self { losses, suspect: None }
    }

    /// Waits for a worker. Returns `None` if other code has replaced the pool's.
    pub async fn open(
        &mut self,
        pool: &Pool,
        method: Method<'_>,
        view: Option<&dyn TurnView>,
    ) -> Option<Run> {
        if !self.runs_alone(pool, method) {
            let seat = pool.shared_seat(method.0, view).await?;
            // The method may have failed often during the wait.
            if !self.runs_alone(pool, method) {
                return Some(Run::open(seat));
            }
        }
        self.suspect.take_if(|suspect| !suspect.belongs_to(&pool.suspects));
        let suspect = self.suspect.get_or_insert_with(|| pool.suspects.add(method));
        // Boxed, because few turns run alone.
        let seat = Box::pin(pool.spare_seat(suspect, view)).await?;
        Some(Run::open_alone(seat, Arc::clone(suspect), self.losses.is_on_trial()))
    }

    /// Counts the interruption of the last run. Fails if the turn has caused it.
    pub fn add(&mut self, interruption: &Interruption) -> Result<(), TurnFailure> {
        let Some(suspect) = self.suspect.clone().filter(|_| self.losses.is_alone()) else {
            return self.losses.add(interruption);
        };
        if matches!(interruption, Interruption::Lost(cause) if *cause != Cause::Retired) {
            suspect.set_faulty(true);
        }
        self.losses.add(interruption).inspect_err(|_| {
            suspect.return_permit();
            tokio::spawn(async move {
                tokio::time::sleep(FAULT_KEPT).await;
                drop(suspect);
            });
        })
    }

    fn runs_alone(&mut self, pool: &Pool, method: Method<'_>) -> bool {
        if pool.suspects.fails_often(method) {
            self.losses.suspect();
        }
        self.losses.is_alone()
    }
}
