//! Isolation of the inner and outer turns of a re-entrant agent.
//!
//! An *inner* turn runs while the *outer* turn waits for a call. It behaves as if it had run before the outer turn: it
//! reads committed rows only, and must not change an entity that the outer turn has read. So the outer turn's reads are
//! still valid when it ends, and when it runs again.

use afdg_agent::{
    host::RowWrite,
    read_set::{ReadSet, entity_of},
};
use afdg_region_leader::TurnNumber;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// Shared by an outer turn and its inner turns.
#[derive(Debug, Default)]
pub struct Reentry {
    state: Mutex<State>,
    settled: Notify,
}

#[derive(Debug, Default)]
struct State {
    reads: ReadSet,
    /// The last inner turn that has changed an entity.
    entered: Option<TurnNumber>,
    /// Its changes are not committed yet.
    unsettled: bool,
}

impl Reentry {
    /// Registers the writes of inner turn `number`. Fails with the entity's key if they would change an entity that the outer
    /// turn has read. Otherwise, the outer turn's reads wait until [`Reentry::settle`].
    pub fn enter(&self, number: TurnNumber, writes: &[RowWrite]) -> Result<(), String> {
        let mut state = self.state();
        if let Some(key) = state.reads.changed_by(writes) {
            return Err(entity_of(key));
        }
        if !writes.is_empty() {
            (state.entered, state.unsettled) = (Some(number), true);
        }
        Ok(())
    }

    /// Inner turns up to `number` are committed.
    pub fn settle(&self, number: TurnNumber) {
        let mut state = self.state();
        if state.unsettled && state.entered.is_some_and(|entered| entered <= number) {
            state.unsettled = false;
            drop(state);
            self.settled.notify_waiters();
        }
    }

    /// Runs a read of the outer turn. `read` adds the rows that it reads to the [`ReadSet`]. Its first argument is `true` if
    /// an inner turn has changed an entity. Its changes are then committed, and so are all earlier ones.
    pub async fn read<T>(&self, read: impl FnOnce(bool, &mut ReadSet) -> T) -> T {
        loop {
            // Created before the state is checked, so that no notification is missed.
            let settled = self.settled.notified();
            {
                let mut state = self.state();
                if !state.unsettled {
                    let entered = state.entered.is_some();
                    return read(entered, &mut state.reads);
                }
            }
            settled.await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // If a read has panicked, its turn has ended.
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use futures::FutureExt;

    fn deletes(key: &'static str) -> [RowWrite; 1] {
        [RowWrite::Delete(Bytes::from_static(key.as_bytes()))]
    }

    async fn reads(reentry: &Reentry, key: &str) -> bool {
        reentry
            .read(|entered, reads| {
                reads.row(key.as_bytes());
                entered
            })
            .await
    }

    #[tokio::test]
    async fn an_inner_turn_cannot_change_what_the_outer_turn_has_read() {
        let reentry = Reentry::default();
        assert!(!reads(&reentry, "a").await);
        assert_eq!(reentry.enter(1, &deletes("a")), Err("a".to_owned()));
        assert!(!reads(&reentry, "b").await, "the refused turn has changed nothing");
        assert_eq!(reentry.enter(2, &[]), Ok(()));
        assert!(!reads(&reentry, "c").await, "the turn writes nothing");
    }

    #[tokio::test]
    async fn the_outer_turn_reads_after_the_inner_turns_are_committed() {
        let reentry = Reentry::default();
        assert_eq!(reentry.enter(4, &deletes("a")), Ok(()));
        assert_eq!(reentry.enter(6, &deletes("b")), Ok(()));
        let mut read = std::pin::pin!(reads(&reentry, "a"));
        assert_eq!(read.as_mut().now_or_never(), None);
        reentry.settle(4);
        assert_eq!(read.as_mut().now_or_never(), None, "the later turn is not committed");
        reentry.settle(6);
        assert!(read.await);
        assert_eq!(reentry.enter(7, &deletes("a")), Err("a".to_owned()), "the outer turn has read it");
    }
}
