//! Divides the setting `memory_bytes` between the pools.
//!
//! The pools get half of it. The rest is for the program, the buffers of connections, work in progress and the
//! allocator. Each open port has a pool of its own, so a flood of one port leaves the others usable.

use crate::config::ExtensionConfig;

const MIB: usize = 1024 * 1024;

/// Default of the setting `memory_bytes`.
pub const MEMORY_BYTES_DEFAULT: u64 = 1024 * 1024 * 1024;
/// Lowest value of the setting `memory_bytes`.
pub const MEMORY_BYTES_MIN: u64 = 512 * 1024 * 1024;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum PoolName {
    Grpc,
    Http,
    Kafka,
    Console,
    Streams,
}

/// The sizes of one extension's pools, in bytes.
pub(crate) struct Sizes {
    memory_bytes: usize,
    open: Vec<PoolName>,
}

/// The parts of the pool `kafka`. A request can hold one part while it waits for another, so they are separate.
pub(crate) struct KafkaSizes {
    /// Incomplete requests, and records that are not stored yet.
    pub(crate) incoming: usize,
    /// Fetched records that clients have not read.
    pub(crate) outgoing: usize,
    /// Decoded requests and responses, without their records.
    pub(crate) working: usize,
    /// Decoded requests that may wait for long, and must not block the others.
    pub(crate) waiting: usize,
}

/// The parts of the pool `streams`.
pub(crate) struct StreamSizes {
    /// The requests of open streams.
    pub(crate) requests: usize,
    /// The pages that clients have not taken yet.
    pub(crate) pages: usize,
}

impl PoolName {
    /// Returns the label in metrics.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::Http => "http",
            Self::Kafka => "kafka",
            Self::Console => "console",
            Self::Streams => "streams",
        }
    }

    /// Returns the size at which the largest request and the largest response fit.
    fn bytes_min(self) -> usize {
        match self {
            Self::Grpc | Self::Http => 40 * MIB,
            Self::Kafka => 128 * MIB,
            Self::Console => 32 * MIB,
            Self::Streams => 16 * MIB,
        }
    }

    /// Returns the pool's weight in the division of what the minimums leave.
    fn weight(self) -> usize {
        match self {
            Self::Grpc => 4,
            Self::Http | Self::Kafka => 2,
            Self::Streams => 1,
            Self::Console => 0,
        }
    }
}

impl Sizes {
    /// Returns `None` if the configuration has less memory than [`MEMORY_BYTES_MIN`].
    pub(crate) fn of(config: &ExtensionConfig) -> Option<Self> {
        let optional = [
            config.http.as_ref().map(|_| PoolName::Http),
            config.kafka.as_ref().map(|_| PoolName::Kafka),
            config.console.as_ref().map(|_| PoolName::Console),
        ];
        Self::new(config.memory_bytes, optional.into_iter().flatten())
    }

    pub(super) fn new(memory_bytes: u64, optional: impl IntoIterator<Item = PoolName>) -> Option<Self> {
        let open = [PoolName::Grpc, PoolName::Streams].into_iter().chain(optional).collect();
        // No process can address more.
        let addressable = memory_bytes.min(usize::MAX as u64 / 4) as usize;
        (memory_bytes >= MEMORY_BYTES_MIN).then_some(Self { memory_bytes: addressable, open })
    }

    /// Returns the size of a pool whose port is open.
    pub(crate) fn pool(&self, name: PoolName) -> usize {
        let sum = |of: fn(PoolName) -> usize| self.open.iter().copied().map(of).sum::<usize>();
        let rest = self.memory_bytes / 2 - sum(PoolName::bytes_min);
        name.bytes_min() + rest / sum(PoolName::weight) * name.weight()
    }

    pub(crate) fn kafka(&self) -> KafkaSizes {
        let pool = self.pool(PoolName::Kafka);
        let decoded = (pool / 8).max(32 * MIB);
        let records = pool - 2 * decoded;
        KafkaSizes { incoming: records / 3, outgoing: records / 3 * 2, working: decoded, waiting: decoded }
    }

    pub(crate) fn streams(&self) -> StreamSizes {
        let quarter = self.pool(PoolName::Streams) / 4;
        StreamSizes { requests: quarter, pages: 3 * quarter }
    }

    /// Returns the router's limit on request bytes in flight. The ports count the same requests, but compressed ones
    /// with their size on the wire.
    pub(crate) fn in_flight(&self) -> usize {
        self.memory_bytes / 4
    }
}
