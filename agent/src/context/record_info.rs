//! The record that has caused a turn.

use super::Context;
use afdg_types::{
    Origin,
    subscriptions::{OFFSET_METADATA, PARTITION_METADATA, TIME_METADATA, TOPIC_METADATA},
};

/// The position and the time of a record. Returned by [`Context::record`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordInfo {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: u32,
    /// The position in the partition.
    pub offset: u64,
    /// The record's time, in milliseconds since the Unix epoch. Unlike [`Context::now`], it is the same in a rebuild.
    pub time_ms: i64,
}

impl Context {
    /// Returns the record that has caused this turn, or `None` if a client's request has. Clients can't imitate a record.
    ///
    /// A method gets the records of a topic by an option:
    ///
    /// ```proto
    /// rpc OnPaid(OrderPaid) returns (google.protobuf.Empty) {
    ///   option (afdg.subscribe) = { topic: "orders" };
    /// }
    /// ```
    ///
    /// Calls, sends and schedules pass the record on, like [`Context::metadata`]. So the record may have been delivered
    /// to another agent, long ago.
    pub fn record(&self) -> Option<RecordInfo> {
        self.mark_personal();
        RecordInfo::of(&self.origin)
    }
}

impl RecordInfo {
    /// Returns the record that has caused the turns with this origin.
    #[doc(hidden)] // For workers.
    pub fn of(origin: &Origin) -> Option<Self> {
        let metadata = origin.metadata();
        Some(Self {
            topic: metadata.get(TOPIC_METADATA)?.clone(),
            partition: metadata.get(PARTITION_METADATA)?.parse().ok()?,
            offset: metadata.get(OFFSET_METADATA)?.parse().ok()?,
            time_ms: metadata.get(TIME_METADATA)?.parse().ok()?,
        })
    }
}
