//! The memory that an extension holds for its clients. See docs/internals/adr/0058-memory-pools.md.
//!
//! | file | contents |
//! | --- | --- |
//! | `sizes` | the size of each pool, from the setting `memory_bytes` |
//! | `pool` | the pool of a port that speaks HTTP, and the eviction of its slow connections |
//! | `account` | what one connection has reserved in that pool |
//! | `budget` | the counter behind a pool |
//!
//! Nothing here waits for memory, so reservations can't deadlock. The Kafka port and the streams manage their pools
//! themselves.

mod account;
mod budget;
mod pool;
mod sizes;
#[cfg(test)]
mod tests;

pub(crate) use account::{
    Account, Purpose, REQUEST_OVERHEAD_BYTES, Reservation, pool_is_full, response_dropped,
};
pub(crate) use budget::{Budget, Share, holding};
pub(crate) use pool::Pool;
pub(crate) use sizes::{KafkaSizes, PoolName, Sizes, StreamSizes};
pub use sizes::{MEMORY_BYTES_DEFAULT, MEMORY_BYTES_MIN};
