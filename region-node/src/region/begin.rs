//! The start of a leadership: waits until everything before it is applied, and reads what earlier leaders have left.

use super::{NodeContext, handover};
use crate::{
    executor::tenure::Tenure,
    store::{
        owned, recovery,
        replica::{PublishedOwnership, RegionReplica},
    },
    transfer::shift,
};
use afdg_catalog_client::Routes;
use afdg_region_leader::Backlog;
use afdg_region_machine::{
    Command, Duty, Op, OpOutcome, Outcome,
    op::{ShiftStep, StepEffect},
    table::{fence::Fence, owned_rows::OwnedRows, ownership, restore},
};
use afdg_replication::WriteError;
use afdg_types::{
    Epoch, RegionId, RowsError,
    limits::FORMAT_VERSION_MIN,
    planted::{Bug, planted},
    shift::Ownership,
};
use std::sync::Arc;
use tokio::sync::oneshot;

pub enum Begun {
    Ready(Box<Backlog>, Arc<Tenure>),
    /// A backup is being restored, so no turn may run.
    Restoring,
    /// The region's slots contradict the routes of this epoch, so nothing was appended.
    Waiting(Epoch),
}

/// Why a leadership can't begin.
pub enum BeginError {
    Write(WriteError),
    Rows(RowsError),
}

impl From<RowsError> for BeginError {
    fn from(error: RowsError) -> Self {
        Self::Rows(error)
    }
}

/// A step of a restore or of a shift, for the first entry of a leadership.
pub struct FirstOp {
    pub op: Op,
    /// Receives `false` if the region refuses the step.
    pub answer: oneshot::Sender<bool>,
}

/// Appends the first entry of a leadership. Once it is applied, all entries of earlier leaderships are applied or fenced. So
/// turns can run on the rows that are read then.
pub async fn begin(
    here: &NodeContext,
    (replica, published): (&RegionReplica, PublishedOwnership),
    (term, leadership): (u64, u64),
    request: Option<FirstOp>,
) -> Result<Begun, BeginError> {
    let region = RegionId(replica.group());
    wait_for_routes(here, region).await;
    let (op, answer) = request.map(|request| (request.op, request.answer)).unzip();
    let is_adopting = matches!(op, Some(Op::Shift(ShiftStep::Adopt { .. })));
    let earlier = published.borrow().clone().filter(|_| is_adopting && planted(Bug::AdoptWithoutBacklog));
    let follow = match compare_slots(here, replica).await? {
        Comparison::Agrees(follow) => follow.map(Op::Shift),
        Comparison::Contradicts(epoch) => {
            afdg_types::sometimes!("leader: waits because its slots contradict the catalog");
            return Ok(Begun::Waiting(epoch));
        }
    };
    // The routes may have changed since that step was asked for.
    let op = op.filter(|op| !matches!(op, Op::Shift(ShiftStep::Follow { .. }))).or(follow);
    let recover = finish_recovery(here, region, replica, op.as_ref()).await?;
    let first =
        Command { term, sequence: Fence::first_of(leadership), ops: op.into_iter().chain(recover).collect() };
    let encoded = first.encode().map_err(|error| RowsError(error.to_string()))?;
    let Outcome::Applied(outcomes) = replica.write_in_term(term, encoded).await.map_err(BeginError::Write)?
    else {
        // An entry of a later leadership came first, or the term is over.
        return Err(BeginError::Write(WriteError::Unknown));
    };
    if let Some(answer) = answer {
        let _ = answer.send(matches!(outcomes.first(), Some(OpOutcome::Done { .. })));
    }
    let rows = Arc::clone(replica.rows());
    let tenure = Tenure::begin(&rows, published, || match ownership::get(rows.as_ref())? {
        Some(ownership) => Ok(ownership),
        None => owned::by_routes(here, region).map_err(|_| BeginError::Write(WriteError::Unknown)),
    })?;
    let rows = OwnedRows::new(rows, earlier.as_ref().unwrap_or(tenure.ownership()).slots());
    let read = move || match restore::is_running(&rows)? {
        true => Ok(Begun::Restoring),
        false => Backlog::read(&rows).map(|backlog| Begun::Ready(Box::new(backlog), Arc::new(tenure))),
    };
    let begun = afdg_runtime::blocking(&here.world.threads, read).await;
    let begun = begun.map_err(|error| RowsError(error.to_string()))??;
    if let Begun::Ready(backlog, _) = &begun
        && handover::before_leading(here, region, replica, &backlog.recorded_turns).await
    {
        return Err(BeginError::Write(WriteError::NotLeader { hint: None }));
    }
    Ok(begun)
}

enum Comparison {
    /// The region may serve, after this step if there is one.
    Agrees(Option<ShiftStep>),
    Contradicts(Epoch),
}

/// Compares the region's slots with the routes. After a loss of data, its rows may lack slots, or list some that have left.
async fn compare_slots(here: &NodeContext, replica: &RegionReplica) -> Result<Comparison, BeginError> {
    let routes = Arc::clone(&here.routes.borrow());
    let own = || ownership::get(replica.rows().as_ref());
    let duty = || own().map(|own| shift::next_duty(&routes, RegionId(replica.group()), own.as_ref()));
    if !matches!(duty()?, Some(Duty::Follow(_) | Duty::Release { .. } | Duty::Wait)) {
        return Ok(Comparison::Agrees(None));
    }
    // The rows must not be older than the routes.
    replica.linearize().await.map_err(BeginError::Write)?;
    Ok(match duty()? {
        Some(Duty::Follow(step)) => Comparison::Agrees(Some(step)),
        Some(Duty::Release { step, slots, is_late }) if is_late || reopens_slots(&step, own()?.as_ref()) => {
            match shift::are_held_elsewhere(here, &routes, &slots).await {
                true => Comparison::Agrees(Some(step)),
                false if is_late => Comparison::Contradicts(routes.epoch),
                false => Comparison::Agrees(None),
            }
        }
        Some(Duty::Wait) => Comparison::Contradicts(routes.epoch),
        Some(Duty::Release { .. } | Duty::Send(_) | Duty::Settle(_) | Duty::Watch(_)) | None => {
            Comparison::Agrees(None)
        }
    })
}

/// Returns `true` if the region serves more slots after the step, which only a leadership's first entry can achieve. A repair
/// may return some of a region's sealed slots to it, while it has to release the others.
fn reopens_slots(step: &ShiftStep, own: Option<&Ownership>) -> bool {
    let served = own.map(Ownership::slots).unwrap_or_default();
    matches!(step.effect_on(own), StepEffect::Changes(next) if !next.slots().is_subset(&served))
}

/// Returns the operation that has to follow `first` if the region has just been recovered, or gets back slots whose newest
/// rows are lost.
async fn finish_recovery(
    here: &NodeContext,
    region: RegionId,
    replica: &RegionReplica,
    first: Option<&Op>,
) -> Result<Option<Op>, BeginError> {
    let is_needed =
        || Ok::<_, RowsError>(recovery::is_pending(replica)? || regains_slots(here, replica, first)?);
    if !is_needed()? {
        return Ok(None);
    }
    // The log may contain the operations of an earlier leader.
    replica.linearize().await.map_err(BeginError::Write)?;
    Ok(is_needed()?.then(|| Op::Recover(recovery::operation(here, region))))
}

fn regains_slots(here: &NodeContext, replica: &RegionReplica, first: Option<&Op>) -> Result<bool, RowsError> {
    let Some(Op::Shift(step @ ShiftStep::Follow { .. })) = first else { return Ok(false) };
    let Some(listing) = here.routes.borrow().listing(RegionId(replica.group())) else { return Ok(false) };
    let now = ownership::get(replica.rows().as_ref())?;
    let StepEffect::Changes(next) = step.effect_on(now.as_ref()) else { return Ok(false) };
    let gained = next.slots().difference(&now.unwrap_or_default().slots());
    Ok(!gained.is_disjoint(&listing.provenance.returned.union(&listing.provenance.emptied)))
}

async fn wait_for_routes(here: &NodeContext, region: RegionId) {
    // The region may have been merged into others, or recovered from another replica, while this one was down. Then this
    // replica must not continue what it did before.
    let is_replica = |routes: &Routes| {
        let route = routes.regions.get(&region);
        route.is_some_and(|route| route.all_replicas().any(|replica| replica == here.node))
    };
    // The cluster's time comes with the routes. With a wrong time, delayed sends could get their turns too early, and
    // failed ones could be retried too late.
    // Below the floor, some replicas may be unable to read what this leader would propose.
    let is_usable = |routes: &Routes| routes.format_version >= FORMAT_VERSION_MIN && is_replica(routes);
    let _ = here.routes.clone().wait_for(|routes| is_usable(routes)).await;
}
