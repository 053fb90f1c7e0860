//! Limits of the catalog's state. Together they ensure that a routing table fits into one gRPC message
//! (`afdg_types::limits::FRAME_BYTES_MAX`), and that the catalog needs at most some tens of megabytes of
//! memory.

/// Nodes of one cluster, including dead ones.
pub const NODES_MAX: usize = 1_000;
/// Regions of one cluster.
pub const REGIONS_MAX: u16 = 4_096;
/// Replicas of one region.
pub const REPLICAS_MAX: u8 = 5;
/// Agent types of one cluster.
pub const TYPES_MAX: usize = 1_000;
/// Descriptors and names of one agent type.
pub const TYPE_BYTES_MAX: usize = 1024 * 1024;
/// Descriptors and names of all agent types together.
pub const TYPES_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Methods of one agent type.
pub const TYPE_METHODS_MAX: usize = 1_000;
/// Longest node name, incarnation or zone.
pub const NAME_BYTES_MAX: usize = afdg_types::limits::NODE_NAME_BYTES_MAX;
/// Catalog servers of one cluster.
pub const SERVERS_MAX: usize = 5;
/// Longest actor of an admin action.
pub const ACTOR_BYTES_MAX: usize = 128;
/// Longest reason of an admin action.
pub const REASON_BYTES_MAX: usize = 512;
/// Longest name or filter in an admin action.
pub const ACTION_PART_BYTES_MAX: usize = 2_048;
/// Days for which the audit log keeps a record.
pub const AUDIT_DAYS_MAX: u64 = 90;
/// Latest audit records that are kept even if they are older.
pub const AUDIT_RECORDS_MIN: usize = 1_000;
/// Size of the audit log. Beyond it, the busiest actors of the busiest days lose their oldest records.
pub const AUDIT_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Pauses of types, methods and agents.
pub const PAUSES_MAX: usize = 256;
/// Quarantined requests. The oldest are released first.
pub const QUARANTINES_MAX: usize = 128;
/// Requests that may have crashed a node. The oldest are released first.
pub const SUSPECTS_MAX: usize = 128;
/// Latest changes of topics whose repeats are recognized.
pub const TOPIC_CHANGES_MAX: usize = 1_024;
/// Longest path of an index: the names of its entity and its fields, with their separators.
pub const INDEX_PATH_BYTES_MAX: usize = 1_024;
