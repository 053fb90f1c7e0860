//! A replica with the type of its machine.

use crate::{
    any_replica::{AnyReplica, WriteError},
    erased::{Observed, typed},
    host::{ReplicaHost, StartError},
    machine::{Machine, Observer},
};
use bytes::Bytes;
use std::{marker::PhantomData, ops::Deref};

/// One replica of one group. Cheap to clone.
///
/// Has all methods of [`AnyReplica`].
pub struct Replica<M> {
    any: AnyReplica,
    machine: PhantomData<fn() -> M>,
}

impl<M> Clone for Replica<M> {
    fn clone(&self) -> Self {
        Self { any: self.any.clone(), machine: PhantomData }
    }
}

impl<M> Deref for Replica<M> {
    type Target = AnyReplica;

    fn deref(&self) -> &AnyReplica {
        &self.any
    }
}

impl<M: Machine> Replica<M> {
    /// Starts the replica with the group's data in the server's folder. A replica without data waits until it
    /// is initialized or a leader contacts it.
    pub async fn start(
        host: &ReplicaHost,
        group: u64,
        machine: M,
        observer: Box<dyn Observer<M::Outcome>>,
    ) -> Result<Self, StartError> {
        let machine = Box::new(Observed { machine, observer });
        Ok(Self { any: AnyReplica::start(host, group, machine).await?, machine: PhantomData })
    }

    /// Writes a command if this replica still leads in `term`, and waits for its outcome.
    ///
    /// Commands enter the log in the order in which their futures are first polled. For futures in a set,
    /// this order requires [`afdg_runtime::in_order`]. After any error, the command may or may not take
    /// effect.
    pub async fn write_in_term(&self, term: u64, command: Bytes) -> Result<M::Outcome, WriteError> {
        self.any
            .write_in_term(term, command)
            .await
            .and_then(|outcome| typed(outcome).ok_or(WriteError::Unknown))
    }

    /// Writes a command and waits for its outcome.
    pub async fn write(&self, command: Bytes) -> Result<M::Outcome, WriteError> {
        self.any.write(command).await.and_then(|outcome| typed(outcome).ok_or(WriteError::Unknown))
    }

    /// Stops this replica and starts it again as the only member of the group, because the other members are lost. Only
    /// the entries in this replica's log remain.
    ///
    /// The other members must not return. If a majority of them did, they could elect a leader of their own.
    ///
    /// `known_term` is the latest term in which any replica is known to have led. The change of members gets a later one.
    pub async fn continue_alone(
        &self,
        known_term: u64,
        machine: M,
        observer: Box<dyn Observer<M::Outcome>>,
    ) -> Result<Self, StartError> {
        let machine = Box::new(Observed { machine, observer });
        Ok(Self { any: self.any.continue_alone(known_term, machine).await?, machine: PhantomData })
    }
}
