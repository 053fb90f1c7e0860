//! Tests of whole grids in one process. They are one program, so that the servers are linked once.
//!
//! These modules check the guarantees of docs/reference/guarantees.md. `processes` is in `cli/tests/afdg`, and kills real
//! servers.
//!
//! | module | guarantees |
//! | --- | --- |
//! | `calls` | 3, 4, 5, 7, 9, 10, 11, 15 |
//! | `turns` | 1, 5, 7, 9 |
//! | `sends`, `schedules`, `topics`, `subscriptions` | 3, 5, 6, 8 |
//! | `limits`, `scatter`, `scatter_load` | 5, 12, 14 |
//! | `servers`, `changes` | 11, 15 |
//! | `transactions` | 16 |
//! | `processes` | 1, 4, 5, 6, 7, 10, 11, 14, 15 |
//!
//! The scripts in `region-node/machine/tests` cover guarantees 1 to 7, and `tests/e2e/clients/test_stubs.py` covers 13.
//! `tests/e2e/operations/test_closed.py` and `tests/e2e/workers/test_erasure.py` cover 17.

mod calls;
mod changes;
mod client;
mod decoders;
mod dependencies;
mod limits;
mod scatter;
mod scatter_load;
mod schedules;
mod sends;
mod servers;
mod shifts;
mod subscriptions;
mod topics;
mod transactions;
mod turns;
mod workflows;
