//! The limits of a consumer group.

/// Longest name of a group, an instance or a protocol. Longer ids and hosts of clients are truncated.
pub const NAME_BYTES_MAX: usize = 255;
/// Maximum number of members, and of member ids that are issued and not yet used.
pub const MEMBERS_MAX: usize = 512;
/// Maximum number of protocols that one member supports.
pub const PROTOCOLS_MAX: usize = 8;
/// Maximum size of one member's metadata. A cooperative consumer lists its partitions in it up to twice.
pub const MEMBER_PAYLOAD_BYTES_MAX: usize = 640 * 1024;
/// Maximum size of one member's assignment. It fits into one item of an entity together with the metadata.
pub const ASSIGNMENT_BYTES_MAX: usize = 368 * 1024;
/// Maximum size of the metadata of all members, and of their assignments. Both fit into one response.
pub const GROUP_PAYLOAD_BYTES_MAX: usize = 1536 * 1024;
/// Shortest session timeout, as in Kafka.
pub const SESSION_MS_MIN: u64 = 6_000;
/// Longest session timeout, as in Kafka.
pub const SESSION_MS_MAX: u64 = 30 * 60 * 1_000;
/// Longest rebalance timeout. Longer ones are reduced to this value.
pub const REBALANCE_MS_MAX: u64 = DAY_MS;
/// The first rebalance of an empty group waits this long after each new member, since consumers often start together.
pub const INITIAL_DELAY_MS: u64 = 500;
/// Maximum number of offsets. A topic counts with all partitions up to the highest one that has an offset.
pub const OFFSETS_MAX: usize = 262_144;
/// Longest metadata of one offset, as in Kafka.
pub const OFFSET_METADATA_BYTES_MAX: usize = 4_096;
/// Maximum size of the metadata of all offsets.
pub const GROUP_OFFSET_METADATA_BYTES_MAX: usize = 2 * 1024 * 1024;
/// A group with offsets is deleted once it has been unused for this long.
pub const UNUSED_MS_MAX: u64 = 30 * DAY_MS;
/// A group without offsets is deleted once it has been unused for this long.
pub const UNUSED_WITHOUT_OFFSETS_MS_MAX: u64 = 10 * 60 * 1_000;

pub(crate) const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
