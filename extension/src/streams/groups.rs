//! The subscriptions of one agent that wait for a page, grouped by the run that they need.
//!
//! | state of a member | meaning |
//! | --- | --- |
//! | due | needs a run |
//! | in a [`Batch`] | waits for a run that has started after it has asked, so it never sees older data than before |
//! | idle | a run has found nothing after its cursor, and the agent has not changed since |
//!
//! Each group has at most one run at a time. Members that ask meanwhile share the next one. But a run for a single client
//! may wait for that client's share, so other clients get a second run beside it.

use super::{pages::Page, permits::Payer};
use crate::who::Holder;
use afdg_types::{CallError, GridError, Origin};
use bytes::Bytes;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::sync::{oneshot, watch};

/// What a stream reads.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Read {
    pub(super) method: String,
    /// Without its cursor field.
    pub(super) request: Bytes,
    /// Number of the response's cursor field.
    pub(super) response_field: Option<u32>,
}

/// Members with equal keys share runs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) read: Arc<Read>,
    pub(super) cursor: Option<String>,
    /// Set while the handler's results depend on the caller.
    pub(super) identity: Option<Identity>,
}

/// All that a handler can know of a caller: an origin without a trace.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Identity(Origin);

impl Identity {
    pub(super) fn of(origin: &Origin) -> Self {
        Self(origin.with_trace(None))
    }

    pub(super) fn origin(&self) -> Origin {
        self.0.clone()
    }
}

impl Ord for Identity {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.0.caller(), self.0.metadata()).cmp(&(other.0.caller(), other.0.metadata()))
    }
}

impl PartialOrd for Identity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

pub(super) type Reply = Result<Arc<Page>, CallError>;

/// A subscription that waits for a page.
pub(super) struct Member {
    pub(super) identity: Identity,
    pub(super) payer: Option<Arc<Payer>>,
    pub(super) reply: oneshot::Sender<Reply>,
    /// Reports why the first run is repeated. Dropped when that run has ended, but not before its reply is sent.
    pub(super) opening: Option<watch::Sender<Option<GridError>>>,
}

/// By the id of the subscription.
type Members = BTreeMap<u64, Member>;

/// The members that share one run.
pub(super) struct Batch {
    pub(super) key: Key,
    pub(super) members: Members,
    /// The client whose share the run uses. A run for several clients uses none.
    pub(super) payer: Option<Arc<Payer>>,
    /// The number of changes before the run.
    changes: u64,
}

/// The result of a run.
pub(super) enum Outcome {
    /// There are no messages after the cursor, and the stream continues.
    Nothing {
        is_personal: bool,
    },
    Page(Arc<Page>),
    Failed(CallError),
    /// All members have left.
    Abandoned,
}

#[derive(Default)]
pub(super) struct Groups {
    due: BTreeMap<Key, Members>,
    /// The runs without a payer, and those with one.
    running: BTreeSet<Key>,
    paid: BTreeMap<Key, Holder>,
    idle: BTreeMap<Key, Members>,
    changes: u64,
}

impl Groups {
    /// Adds a member. A new subscription always gets a run, which checks its request.
    pub(super) fn join(&mut self, key: Key, id: u64, member: Member) {
        let members = match self.idle.get_mut(&key) {
            Some(idle) if member.opening.is_none() => idle,
            _ => self.due.entry(key).or_default(),
        };
        members.insert(id, member);
    }

    /// Removes a member, which may have moved to the personal group since it has joined `key`.
    pub(super) fn leave(&mut self, key: Key, id: u64, identity: Identity) {
        for key in [Key { identity: None, ..key.clone() }, Key { identity: Some(identity), ..key }] {
            for groups in [&mut self.due, &mut self.idle] {
                let Some(members) = groups.get_mut(&key) else { continue };
                members.remove(&id);
                if members.is_empty() {
                    groups.remove(&key);
                }
            }
        }
    }

    /// Makes all idle members due, because the agent may have changed.
    pub(super) fn record_change(&mut self) {
        self.changes += 1;
        for (key, mut members) in std::mem::take(&mut self.idle) {
            self.due.entry(key).or_default().append(&mut members);
        }
    }

    /// Returns the runs that have to start now.
    pub(super) fn start_runs(&mut self) -> Vec<Batch> {
        let mut batches = Vec::new();
        for (key, members) in std::mem::take(&mut self.due) {
            match self.begin_run(&key, sole_payer(&members)) {
                Some(payer) => batches.push(Batch { key, members, payer, changes: self.changes }),
                None => _ = self.due.insert(key, members),
            }
        }
        batches
    }

    /// Returns the payer of the group's new run, or `None` if the members have to wait for a run in progress.
    fn begin_run(&mut self, key: &Key, payer: Option<&Arc<Payer>>) -> Option<Option<Arc<Payer>>> {
        match (payer, self.paid.get(key)) {
            _ if self.running.contains(key) => None,
            (Some(payer), Some(holder)) if payer.holder == *holder => None,
            (Some(payer), None) => {
                self.paid.insert(key.clone(), Arc::clone(&payer.holder));
                Some(Some(Arc::clone(payer)))
            }
            _ => self.running.insert(key.clone()).then_some(None),
        }
    }

    /// Passes the outcome of a run to the members for which it is valid. The others get a run of their own.
    pub(super) fn end_run(&mut self, batch: Batch, outcome: &Outcome) {
        match batch.payer {
            Some(_) => _ = self.paid.remove(&batch.key),
            None => _ = self.running.remove(&batch.key),
        }
        let is_personal = match outcome {
            Outcome::Nothing { is_personal } => *is_personal,
            Outcome::Page(page) => page.is_personal(),
            // An error does not say whether the handler has used the caller's identity.
            Outcome::Failed(_) => true,
            Outcome::Abandoned => return,
        };
        let Some(ran_as) = batch.identity().cloned() else { return };
        for (id, mut member) in batch.members {
            if member.reply.is_closed() {
                continue;
            }
            let key = || Key { identity: is_personal.then(|| member.identity.clone()), ..batch.key.clone() };
            let reply = match outcome {
                _ if is_personal && member.identity != ran_as => {
                    self.due.entry(key()).or_default().insert(id, member);
                    continue;
                }
                Outcome::Nothing { .. } | Outcome::Abandoned => {
                    let groups = if batch.changes == self.changes { &mut self.idle } else { &mut self.due };
                    let members = groups.entry(key()).or_default();
                    member.opening = None;
                    members.insert(id, member);
                    continue;
                }
                Outcome::Page(page) => Ok(Arc::clone(page)),
                Outcome::Failed(error) => Err(error.clone()),
            };
            let _ = member.reply.send(reply);
        }
    }
}

/// Returns the client to which all members belong, if it has only a share.
fn sole_payer(members: &Members) -> Option<&Arc<Payer>> {
    let mut payers = members.values().map(|member| member.payer.as_ref());
    let first = payers.next()??;
    payers.all(|payer| payer.is_some_and(|payer| payer.holder == first.holder)).then_some(first)
}

impl Batch {
    /// Returns the caller whom the handler sees.
    pub(super) fn identity(&self) -> Option<&Identity> {
        self.members.values().next().map(|member| &member.identity)
    }
}
