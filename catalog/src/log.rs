//! The replicated log, as the rest of the server uses it.
//!
//! A trait, so that services and the reconciler can be tested with an in-memory log.

use crate::shared_machine::SharedMachine;
use afdg_catalog_machine::Outcome;
use afdg_replication::{AnyReplica, Lead, Replica, WriteError};
use async_trait::async_trait;
use bytes::Bytes;
use std::collections::BTreeSet;
use tokio::sync::watch;

#[async_trait]
pub(crate) trait CatalogLog: Send + Sync + 'static {
    /// Proposes a command, and waits until it is committed and applied on this server.
    async fn write(&self, command: Bytes) -> Result<Outcome, WriteError>;
    /// Waits until the local state contains every write that was acknowledged before the call. Success also
    /// confirms that this server has led at some moment during the call.
    async fn linearize(&self) -> Result<(), WriteError>;
    /// Like [`Self::linearize`], but also on a follower, which asks the leader.
    async fn catch_up(&self) -> Result<(), WriteError>;
    fn lead(&self) -> watch::Receiver<Lead>;
    fn applied_index(&self) -> u64;
    /// Returns the ids of the catalog servers that vote.
    fn members(&self) -> BTreeSet<u64>;
    /// Makes the next step towards `wanted` as the servers that vote.
    async fn approach_members(&self, wanted: &BTreeSet<u64>);
}

#[async_trait]
impl CatalogLog for Replica<SharedMachine> {
    async fn write(&self, command: Bytes) -> Result<Outcome, WriteError> {
        Replica::write(self, command).await
    }

    async fn linearize(&self) -> Result<(), WriteError> {
        AnyReplica::linearize(self).await
    }

    async fn catch_up(&self) -> Result<(), WriteError> {
        AnyReplica::catch_up(self).await
    }

    fn lead(&self) -> watch::Receiver<Lead> {
        AnyReplica::lead(self)
    }

    fn applied_index(&self) -> u64 {
        self.applied().index
    }

    fn members(&self) -> BTreeSet<u64> {
        AnyReplica::members(self)
    }

    async fn approach_members(&self, wanted: &BTreeSet<u64>) {
        if !self.membership().are(wanted)
            && let Err(error) = AnyReplica::approach_members(self, wanted).await
        {
            tracing::debug!(%error, "the catalog keeps its servers for now");
        }
    }
}

#[cfg(test)]
pub(crate) mod testing {
    //! An in-memory log. Commits every write immediately while `lead.is_mine`.

    use super::*;
    use afdg_catalog_machine::{CatalogState, Command};
    use afdg_replication::{Machine, Position};
    use parking_lot::Mutex;
    use std::{collections::BTreeMap, sync::Arc};

    pub(crate) struct MemoryLog {
        inner: Mutex<(SharedMachine, BTreeMap<Bytes, Bytes>, u64)>,
        pub(crate) lead: watch::Sender<Lead>,
        pub(crate) state: watch::Receiver<Arc<CatalogState>>,
    }

    impl MemoryLog {
        pub(crate) fn new() -> Arc<Self> {
            let (machine, state) = SharedMachine::new(afdg_types::limits::FORMAT_VERSION);
            let lead = Lead { term: 1, leader: Some(1), is_mine: true };
            let inner = Mutex::new((machine, BTreeMap::new(), 0));
            Arc::new(Self { inner, lead: watch::Sender::new(lead), state })
        }

        pub(crate) fn apply(&self, command: Command) -> Outcome {
            self.apply_bytes(command.encode().unwrap())
        }

        fn apply_bytes(&self, command: Bytes) -> Outcome {
            let mut inner = self.inner.lock();
            let (machine, rows, index) = &mut *inner;
            *index += 1;
            let outcome = machine.apply(Position { term: 1, index: *index }, command, rows).unwrap();
            machine.visible();
            outcome
        }
    }

    #[async_trait]
    impl CatalogLog for MemoryLog {
        async fn write(&self, command: Bytes) -> Result<Outcome, WriteError> {
            self.linearize().await?;
            Ok(self.apply_bytes(command))
        }

        async fn linearize(&self) -> Result<(), WriteError> {
            if self.lead.borrow().is_mine { Ok(()) } else { Err(WriteError::NotLeader { hint: None }) }
        }

        async fn catch_up(&self) -> Result<(), WriteError> {
            self.linearize().await
        }

        fn lead(&self) -> watch::Receiver<Lead> {
            self.lead.subscribe()
        }

        fn applied_index(&self) -> u64 {
            self.inner.lock().2
        }

        fn members(&self) -> BTreeSet<u64> {
            [1].into()
        }

        async fn approach_members(&self, _: &BTreeSet<u64>) {}
    }
}
