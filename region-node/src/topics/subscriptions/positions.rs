//! Stores how far the readers of a region have come, so that the next leader repeats only a few records.

use super::{
    ReaderId,
    active::{ReaderState, Registration},
};
use crate::region::RegionHandle;
use afdg_catalog_client::Routes;
use afdg_region_machine::table::{
    partitions,
    positions::{self, Position},
};
use afdg_types::{Rows, RowsError, subscriptions::Subscription, topics::PartitionId};
use std::{sync::Arc, time::Duration};
use tokio::{sync::Notify, time::timeout};

/// Minimum time between two saves, unless a reader halts.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of positions in one operation.
const OPERATION_POSITIONS_MAX: usize = 1_024;

/// Returns the offset at which a new reader begins.
pub(super) fn first_offset(
    rows: &dyn Rows,
    reader: ReaderId,
    subscription: &Subscription,
) -> Result<u64, RowsError> {
    match fixed_offset(rows, reader, subscription)? {
        Some(offset) => Ok(offset),
        None => Ok(partitions::head(rows, reader.partition)?.unwrap_or_default().first_offset),
    }
}

/// Returns the stored position or the start. Without them, a reader begins with the oldest record.
pub(super) fn fixed_offset(
    rows: &dyn Rows,
    reader: ReaderId,
    subscription: &Subscription,
) -> Result<Option<u64>, RowsError> {
    Ok(stored_offset(rows, reader)?.or(subscription.start.get(&reader.partition.index).copied()))
}

/// Returns the offset below which all subscriptions of a partition's topic have delivered its records.
pub fn delivered_until(rows: &dyn Rows, routes: &Routes, partition: PartitionId) -> Result<u64, RowsError> {
    let mut subscriptions =
        routes.definitions.subscriptions.iter().filter(|(_, one)| one.topic == partition.topic);
    subscriptions.try_fold(u64::MAX, |lowest, (id, subscription)| {
        let reader = ReaderId { subscription: *id, generation: subscription.generation, partition };
        Ok(lowest.min(first_offset(rows, reader, subscription)?))
    })
}

/// Returns `true` if the stored position is of a later generation. A rebuilt catalog may have lost that generation.
pub(super) fn is_outdated(rows: &dyn Rows, reader: ReaderId) -> Result<bool, RowsError> {
    let position = positions::get(rows, reader.partition, reader.subscription)?;
    Ok(position.is_some_and(|position| position.generation > reader.generation))
}

/// An [outdated](is_outdated) reader delivers nothing, and shows the offset of the later generation.
fn stored_offset(rows: &dyn Rows, reader: ReaderId) -> Result<Option<u64>, RowsError> {
    let position = positions::get(rows, reader.partition, reader.subscription)?;
    Ok(position.filter(|position| position.generation >= reader.generation).map(|position| position.offset))
}

/// Saves the positions of one region's readers.
#[derive(Default)]
pub(super) struct Saver {
    advanced: Notify,
    halted: Notify,
}

impl Saver {
    pub fn note_advance(&self) {
        self.advanced.notify_one();
    }

    /// Ends the wait for the next save, because an operator waits for the position.
    pub fn note_halt(&self) {
        self.halted.notify_one();
    }

    /// Never returns.
    pub async fn run(&self, handle: &RegionHandle, registration: &Registration) {
        loop {
            let mut unsaved = Vec::new();
            for (id, state) in registration.readers().iter() {
                let status = state.status();
                if status.offset > status.saved_offset {
                    unsaved.push((*id, status.offset, Arc::clone(state)));
                }
            }
            if unsaved.is_empty() {
                self.advanced.notified().await;
                continue;
            }
            for some in unsaved.chunks(OPERATION_POSITIONS_MAX) {
                save(handle, some).await;
            }
            let _ = timeout(SAVE_EVERY, self.halted.notified()).await;
        }
    }
}

async fn save(handle: &RegionHandle, readers: &[(ReaderId, u64, Arc<ReaderState>)]) {
    let mut positions = Vec::new();
    for (id, offset, _) in readers {
        positions.push((
            id.partition,
            id.subscription,
            Position { generation: id.generation, offset: *offset },
        ));
    }
    if let Err(error) = handle.save_positions(positions).await {
        tracing::debug!(%error, "the positions of readers are not saved yet");
    }
    // The region ignores positions until it has copied their generation, so only its rows tell what is saved.
    for (id, _, state) in readers {
        if let Ok(Some(offset)) = stored_offset(handle.replica.rows().as_ref(), *id) {
            state.update(|status| status.saved_offset = offset);
        }
    }
}
