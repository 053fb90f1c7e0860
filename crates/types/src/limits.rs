//! The grid's limits and defaults. A message that exceeds a limit is rejected immediately with an error.
//!
//! A limit *per unit* grows with a region's slots: see [`LimitScale`].

/// Longest agent type name, a protobuf full name such as `bank.v1.Account`.
pub const AGENT_TYPE_BYTES_MAX: usize = 255;
/// Longest agent key.
pub const AGENT_KEY_BYTES_MAX: usize = 512;
/// Longest method name.
pub const METHOD_BYTES_MAX: usize = 255;
/// Longest idempotency key that a caller may choose.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 256;
/// Longest identity of a caller, with its prefix.
pub const IDENTITY_BYTES_MAX: usize = 1_024;
/// Maximum number of metadata entries that a request passes to handlers.
pub const METADATA_ENTRIES_MAX: usize = 16;
/// Maximum total size of the names and values of the metadata that a request passes to handlers.
pub const METADATA_BYTES_MAX: usize = 1_024;
/// Maximum total size of the names and values of a token's chosen claims. Enough for 200 groups with UUIDs.
pub const CLAIMS_BYTES_MAX: usize = 8 * 1024;
/// Largest body of a request to an HTTP method. Default of its option `body_bytes_max`.
pub const HTTP_BODY_BYTES_DEFAULT: usize = 1024 * 1024;
/// Highest value of that option.
pub const HTTP_BODY_BYTES_MAX: usize = 4_000 * 1024;
/// Time after which a stored request to an HTTP method gets the status 202. Default of its option `wait_ms`.
pub const HTTP_WAIT_MS_DEFAULT: u64 = 2_500;
/// Largest gRPC message sent to clients: 4 MiB less the five bytes of its frame. By default, client libraries
/// reject larger messages, and the client would lose the outcome of a call that has taken effect.
pub const GRPC_MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024 - 5;
/// Largest request or response message of an agent. The grid's own services wrap it in messages that also
/// contain ids, agent names or a resume token; these fit into the remaining 16 KiB.
pub const MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024 - 16 * 1024;
/// Largest gRPC message between servers: a full frame of messages.
pub const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;
/// A sender closes a frame once its messages have this many bytes.
pub const FRAME_BYTES_TARGET: usize = 1024 * 1024;
/// Largest item of an entity.
pub const ITEM_BYTES_MAX: usize = 1024 * 1024;
/// Longest entity key.
pub const ENTITY_KEY_BYTES_MAX: usize = 255;
/// Maximum total size of the rows that one turn writes.
pub const TURN_EFFECT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum number of agents in a call chain.
pub const CALL_CHAIN_AGENTS_MAX: usize = 32;
/// Maximum number of calls and sends of one turn.
pub const TURN_CALLS_MAX: u32 = 10_000;
/// Maximum number of calls that one turn has in flight at the same time.
pub const TURN_CALLS_PARALLEL_MAX: usize = 256;
/// Maximum number of calls of all turns of one transaction.
pub const TRANSACTION_CALLS_MAX: usize = 256;
/// Maximum total size of the effects of all turns of one transaction.
pub const TRANSACTION_EFFECT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Time limit of one attempt of a transaction, from its first call.
pub const TRANSACTION_ATTEMPT_MS_MAX: u64 = 10_000;
/// Time for which a transaction is tried again after conflicts, unless a client waits for it with a deadline.
pub const TRANSACTION_RETRY_MS_MAX: u64 = 30_000;
/// Maximum number of calls in one `CallMany`.
pub const CALL_MANY_CALLS_MAX: usize = 1_000;
/// Maximum number of messages in one agent's mailbox.
pub const AGENT_MAILBOX_MESSAGES_MAX: usize = 1_024;
/// Messages admitted by one region and not yet answered, per unit.
pub const REGION_IN_FLIGHT_MESSAGES_MAX: usize = 16_384;
/// Request bytes admitted by one region and not yet answered, per unit.
pub const REGION_IN_FLIGHT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Request bytes admitted by all regions of one node and not yet answered.
pub const NODE_IN_FLIGHT_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Messages that one extension has in flight.
pub const ROUTER_IN_FLIGHT_MESSAGES_MAX: usize = 65_536;
/// Request bytes that one region node has in flight to others. For an extension, a quarter of `memory_bytes`.
pub const ROUTER_IN_FLIGHT_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Calls in flight on one `Pipe` stream.
pub const PIPE_IN_FLIGHT_CALLS_MAX: usize = 4_096;
/// Units of a cluster that was created without a number of regions. Its topics have as many partitions by default.
pub const REGIONS_DEFAULT: u16 = 64;
/// Longest name of a region node.
pub const NODE_NAME_BYTES_MAX: usize = 128;
/// Timeout of a call whose caller sets none.
pub const CALL_TIMEOUT_MS_DEFAULT: u64 = 30_000;
/// Longest timeout of a caller. Longer ones are reduced to this value.
pub const CALL_TIMEOUT_MS_MAX: u64 = 10 * 60 * 1_000;
/// Time limit of a turn's handler. Once the turn has called other agents, the time counts from their last
/// response.
pub const TURN_MS_MAX: u64 = 60_000;
/// Default of the cluster setting for how long message ids created by a router are kept.
pub const ROUTER_ID_KEPT_MS: u64 = 15 * 60 * 1_000;
/// Default of the cluster setting for how long other message ids are kept after their last use: those from
/// idempotency keys, and those of messages between agents. Messages between agents are retried for the same
/// time.
pub const LASTING_ID_KEPT_MS: u64 = 24 * 60 * 60 * 1_000;
/// Number of calls that are stored with a recorded turn, so that another run does not repeat them.
pub const TURN_CALLS_KEPT_MAX: usize = 256;
/// Maximum total size of the responses that are stored with a recorded turn.
pub const TURN_ANSWERS_KEPT_BYTES_MAX: usize = 16 * 1024;
/// Longest stored error text of a stuck turn. Longer texts are truncated.
pub const STUCK_ERROR_BYTES_MAX: usize = 1_024;
/// Longest name of an action.
pub const ACTION_NAME_BYTES_MAX: usize = 128;
/// Maximum number of actions, promises and waits of one message.
pub const MESSAGE_STEPS_MAX: usize = 25_000;
/// Maximum size of a handler's journal, which has the request, the reads and the results of all of its turns.
pub const JOURNAL_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum number of running actions of one handler. Further ones wait in the order of their beginning.
pub const ACTIONS_PARALLEL_MAX: usize = 256;
/// Maximum number of promises and signals in all open waits of one handler.
pub const OPEN_WAITS_PROMISES_MAX: usize = 1_024;
/// Maximum number of values that wait in one signal.
pub const SIGNAL_VALUES_MAX: u64 = 100_000;
/// Maximum total size of the copies of named promises' results that one turn leaves to waiting handlers.
pub const RESET_COPIES_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Largest result of an action, and largest value of a promise.
pub const STEP_RESULT_BYTES_MAX: usize = 256 * 1024;
/// Longest text with which a promise is rejected.
pub const REJECTION_BYTES_MAX: usize = 1_024;
/// Longest wait for a promise that holds the agent. A wait that releases the agent may last [`SEND_DELAY_MS_MAX`].
pub const HOLDING_WAIT_MS_MAX: u64 = 60 * 60 * 1_000;
/// Maximum length of a promise's name or label.
pub const PROMISE_NAME_BYTES_MAX: usize = 128;
/// Maximum number of promises in one wait.
pub const WAIT_PROMISES_MAX: usize = 64;
/// Maximum time of an action with its own time limit, including all attempts and the pauses between them.
pub const ACTION_MS_MAX: u64 = 60 * 60 * 1_000;
/// Longest name of a named limit, and of an output of actions.
pub const ACTION_RESOURCE_NAME_BYTES_MAX: usize = 128;
/// Time after which a permit of a named limit expires, if its attempt has not reported its end.
pub const PERMIT_LEASE_MS: u64 = 10_000;
/// Largest chunk that an action emits.
pub const CHUNK_BYTES_MAX: usize = 64 * 1024;
/// Memory of the chunks of one output. Beyond it, the oldest ones are dropped.
pub const OUTPUT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Memory of all outputs of one node.
pub const NODE_OUTPUT_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Time for which the chunks of an attempt are kept after its end.
pub const OUTPUT_KEPT_MS: u64 = 60_000;
/// Maximum length of a cursor of a stream.
pub const CURSOR_BYTES_MAX: usize = 256;
/// Shortest time without changes after which agents can expire.
pub const EXPIRE_AFTER_MS_MIN: u64 = 1_000;
/// Longest delay of a send.
pub const SEND_DELAY_MS_MAX: u64 = 366 * 24 * 60 * 60 * 1_000;
/// Maximum age of data that a caller can accept.
pub const STALENESS_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
/// Default number of turns that an accepted send gets before it becomes a dead letter.
pub const SEND_ATTEMPTS_MAX: u32 = 16;
/// Default initial backoff before a failed send is retried. Doubles after each failed attempt.
pub const SEND_RETRY_MS_MIN: u64 = 50;
/// Default maximum backoff between two attempts of a send.
pub const SEND_RETRY_MS_MAX: u64 = 60_000;
/// Accepted sends that wait for their turn in one region, including delayed ones, per unit. One agent type may use
/// half of this limit, and half of the three that follow.
pub const REGION_INBOX_MESSAGES_MAX: usize = 262_144;
/// Request bytes of the accepted sends that wait for their turn in one region, per unit.
pub const REGION_INBOX_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Sends in one region's outbox, per unit. While the outbox is full, the region admits only read-only calls, calls
/// of waiting agents, and sends of agents.
pub const REGION_OUTBOX_MESSAGES_MAX: usize = 262_144;
/// Request bytes of the sends in one region's outbox, per unit.
pub const REGION_OUTBOX_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Dead letters of one region, per unit. While there are as many, failed sends are retried at the maximum backoff
/// instead of becoming dead letters. Entries that are already in flight may exceed the limit.
pub const REGION_DEAD_LETTERS_MAX: usize = 100_000;
/// Pairs of sender and receiver for which one region delivers sends at the same time, per unit.
pub const REGION_LANES_MAX: usize = 256;
/// Sends of one pair of sender and receiver that are in flight at the same time.
pub const LANE_IN_FLIGHT_MESSAGES_MAX: usize = 64;
/// Longest name of a schedule.
pub const SCHEDULE_NAME_BYTES_MAX: usize = 128;
/// Longest cron expression of a schedule.
pub const SCHEDULE_CRON_BYTES_MAX: usize = 256;
/// Longest name of a schedule's time zone.
pub const SCHEDULE_ZONE_BYTES_MAX: usize = 64;
/// Largest request that a schedule sends.
pub const SCHEDULE_REQUEST_BYTES_MAX: usize = 64 * 1024;
/// Shortest period of a schedule.
pub const SCHEDULE_PERIOD_MS_MIN: u64 = 100;
/// Longest period of a schedule.
pub const SCHEDULE_PERIOD_MS_MAX: u64 = 10 * 366 * 24 * 60 * 60 * 1_000;
/// Maximum delay after which a schedule with [`Missed::Skip`](crate::Missed::Skip) still sends the message of
/// a due time.
pub const SCHEDULE_LATE_MS_MAX: u64 = 60 * 1_000;
/// Missed due times of one schedule whose messages are sent with one replicated operation.
pub const SCHEDULE_FIRINGS_AT_ONCE_MAX: usize = 64;
/// Maximum number of schedules of one agent.
pub const AGENT_SCHEDULES_MAX: usize = 64;
/// Maximum number of schedules that one turn sets and cancels.
pub const TURN_SCHEDULE_CHANGES_MAX: usize = 256;
/// Maximum number of schedules of one region's agents, per unit.
pub const REGION_SCHEDULES_MAX: usize = 262_144;
/// Schedules returned by one page of a listing, and cancelled by one request.
pub const LIST_SCHEDULES_MAX: u32 = 1_000;
/// Items returned by one paged read through the admin interface.
pub const INSPECT_ITEMS_MAX: u32 = 1_000;
/// Agents returned by one page of a listing.
pub const LIST_AGENTS_MAX: u32 = 1_000;
/// Maximum number of audit records in one page.
pub const LIST_AUDIT_MAX: u32 = 1_000;
/// Messages or log lines returned by one page of a listing.
pub const LIST_MESSAGES_MAX: u32 = 1_000;
/// Length of an interval in the series of rates and durations.
pub const SERIES_INTERVAL_MS: u64 = 10_000;
/// Number of intervals in such a series.
pub const SERIES_INTERVALS: usize = 90;

/// Version of the replicated formats that this program can read. Raise it with every new operation, command or stored value, such as a
/// [`Reason`](crate::Reason). A leader
/// may propose them only once the cluster has this version, which means that all of its servers can read them.
pub const FORMAT_VERSION: u32 = 21;
/// The *floor*: the lowest format version at which a cluster serves, which is that of the last release. A cluster below it
/// raises itself. Stored data of all versions can be read.
pub const FORMAT_VERSION_MIN: u32 = 20;
/// Maximum number of agents that one request imports.
pub const IMPORT_AGENTS_MAX: usize = 1_000;
/// Maximum number of versions of one agent type in one program.
pub const TYPE_VERSIONS_MAX: usize = 16;
/// Apps of one cluster.
pub const APPS_MAX: usize = 256;
/// Longest name of an app.
pub const APP_NAME_BYTES_MAX: usize = 64;
/// Kept releases of one app.
pub const APP_RELEASES_MAX: usize = 64;
/// Size of a release's manifest, which has the app's settings and the names of its types.
pub const MANIFEST_BYTES_MAX: usize = 32 * 1024;
/// Total size of the manifests of all apps, and of their types' names and methods.
pub const APPS_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Compressed size of a release's source, and of its dependencies.
pub const LAYER_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Unpacked size of a release's source, and of its dependencies. Each file counts in blocks of 4 KiB.
pub const LAYER_UNPACKED_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// An open deployment expires after this time without progress.
pub const DEPLOYMENT_IDLE_MS_MAX: u64 = 10 * 60 * 1_000;

/// Maximum number of messages that one request cancels.
pub const CANCEL_MESSAGES_MAX: usize = 1_000;
/// Blocked agents returned by one listing.
pub const LIST_BLOCKED_AGENTS_MAX: u32 = 1_000;
/// Dead letters returned by one page of a listing, and settled by one request.
pub const LIST_DEAD_LETTERS_MAX: u32 = 1_000;
/// Turns in one replicated entry.
pub const ENTRY_TURNS_MAX: usize = 1_024;
/// A replicated entry accepts no more turns once their effects have this many bytes.
pub const ENTRY_BYTES_TARGET: usize = 1024 * 1024;
/// Replicated entries of one region in flight at the same time. Their total number of operations is reduced
/// while the node is short of CPU time.
pub const REGION_ENTRIES_IN_FLIGHT_MAX: usize = 4;
/// Maximum difference by which the time in a message id may be ahead of the node's clock.
pub const CLOCK_SKEW_MS_MAX: u64 = 10_000;
/// Agents of one region that one scatter calls at the same time.
pub const SCATTER_REGION_PARALLEL_MAX: usize = 256;
/// Maximum number of agents by which a scatter gets ahead of the slowest agent of a region.
pub const SCATTER_WINDOW_AGENTS_MAX: usize = 1_024;
/// Outcomes in one page of a scatter.
pub const SCATTER_PAGE_OUTCOMES_MAX: usize = 256;
/// A page of a scatter accepts no more responses once they have this many bytes.
pub const SCATTER_PAGE_BYTES_TARGET: usize = 256 * 1024;

/// The factor by which a region's limits grow with its slots, so that a cluster's capacity does not depend on its
/// current number of regions. Limits per region are stated for one *unit*: an equal share of the slots, of which a cluster
/// has [`REGIONS_DEFAULT`], or as many as the regions that it was explicitly created with. The default factor is 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitScale {
    /// The factor minus 1, multiplied by the number of all slots.
    excess: u64,
}

impl LimitScale {
    /// Returns the factor of a region that serves `slots` slots in a cluster of `units` units. It is 1 for a region of at
    /// most one unit, and if `units` is 0.
    pub fn new(slots: usize, units: u32) -> Self {
        let (all, units) = (u64::from(crate::SLOTS), u64::from(units));
        let slots = (slots as u64).min(all);
        // If the slots can't be divided evenly, a unit may have one more than its share.
        let is_larger = units > 0 && slots > all.div_ceil(units);
        Self { excess: if is_larger { slots * units - all } else { 0 } }
    }

    /// Returns a limit multiplied by the factor, rounded up.
    pub fn of(self, limit: usize) -> usize {
        usize::try_from(self.of_u64(limit as u64)).unwrap_or(usize::MAX)
    }

    /// Like [`Self::of`].
    pub fn of_u32(self, limit: u32) -> u32 {
        u32::try_from(self.of_u64(limit.into())).unwrap_or(u32::MAX)
    }

    /// Like [`Self::of`].
    pub fn of_u64(self, limit: u64) -> u64 {
        let added = (u128::from(limit) * u128::from(self.excess)).div_ceil(crate::SLOTS.into());
        limit.saturating_add(u64::try_from(added).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SLOTS;

    #[test]
    fn the_regions_that_a_cluster_was_created_with_keep_their_limits() {
        for units in 1..=u32::from(SLOTS) {
            let larger = usize::from(SLOTS).div_ceil(units as usize);
            assert_eq!(
                [larger - 1, larger].map(|slots| LimitScale::new(slots, units).of(100_000)),
                [100_000; 2]
            );
        }
        assert_eq!([LimitScale::new(9_000, 0), LimitScale::new(0, 64)], [LimitScale::default(); 2]);
    }

    #[test]
    fn fewer_regions_have_the_same_capacity_together() {
        assert_eq!([5_376, 5_632].map(|slots| LimitScale::new(slots, 64).of(100)), [2_100, 2_200]);
        assert_eq!([5_461, 5_462].map(|slots| LimitScale::new(slots, 64).of_u32(1)), [22, 22]);
        let whole = LimitScale::new(SLOTS.into(), 64);
        assert_eq!([0, 1, u64::MAX].map(|limit| whole.of_u64(limit)), [0, 64, u64::MAX]);
    }
}
