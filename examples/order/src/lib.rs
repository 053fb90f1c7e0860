//! Example agents: an order, and the products, account and inbox that it works with.
//!
//! `buy` in `order.rs` is the short way: a transaction that reserves the stock and charges the account, or does neither.
//! It suits an order that is paid at once.
//!
//! An order that waits for its payment can't hold its agents for so long. The rest of the example shows a workflow
//! across many agents that is completed even if servers fail in the meantime:
//!
//! | step | method | code |
//! | --- | --- | --- |
//! | reserve stock of many products in parallel | `ctx.call_all` | `order.rs`, `place` |
//! | charge an account | `ctx.call` | `order.rs`, `take_payment` |
//! | send a confirmation to the customer | `ctx.send` | `order.rs`, `take_payment` |
//! | expire if nobody pays | `ctx.send_after` to the order itself | `order.rs`, `place`, `expire` |
//! | compensate if a step fails | `ctx.send`, committed with the order's new state | `order.rs`, `abandon` |
//! | tell other systems about each status | `ctx.publish_json` | `order.rs`, `store`; the consumer is `report.py` |
//!
//! The handlers contain no code for crashes: no table of completed steps, no outbox, and no job that looks
//! for unfinished orders. The grid completes each turn instead:
//!
//! - The turn is recorded before its first call leaves. If the region's leader fails, the next leader runs
//!   the handler again.
//! - A handler that runs again makes the same calls with the same ids, and gets the same answers.
//! - Everything that a turn stores and sends is committed together.
//!
//! If you copy this workflow, follow three rules, none of which applies to a transaction:
//!
//! 1. **After calling other agents, end with `Ok`.** A handler that returns `Err` discards its own changes
//!    and sends, but the agents that it has called keep their changes. So a sold-out product is not an error
//!    of `Place`. Instead, the order becomes `REJECTED`, and the releases are committed with this state.
//! 2. **Compensate every call that may have taken effect.** Only a refusal proves that the called agent has
//!    changed nothing. After an error of the grid, the outcome can be unknown. `Release` and `Refund` are
//!    correct in both cases. They also close the reservation or charge, so that a request that arrives
//!    later is refused.
//! 3. **Compensation must not be refused.** `Release`, `Refund`, `Sell` and `Receive` have no reason to
//!    refuse an order that follows its states. If one of them did, its message would become a dead letter.
//!
//! Avoid panics, such as those of `unwrap` and of indexing. A handler that has called other agents and panics
//! runs again. After five panics in a row, the turn is stuck and the reservations stay held, until a new
//! program completes the turn or an operator ends it.
//!
//! To read the example, start with the messages and methods in `proto/order/v1/order.proto`. Continue with
//! the workflow in `order.rs`, and then with `product.rs`, `account.rs` and `inbox.rs`. `tests.rs` shows how
//! to test agents without a cluster. `cli/tests/afdg/processes/orders` in this repository runs 2,000 orders on a
//! grid whose leaders are killed repeatedly, and checks every unit, cent and confirmation.
//!
//! A program hosts these agents with
//! `NativeHost::new().with(order()).with(product()).with(account()).with(inbox())`.

mod account;
mod inbox;
mod order;
mod product;
#[cfg(test)]
mod tests;

pub use account::account;
pub use inbox::inbox;
pub use order::order;
pub use product::product;

/// The package `order.v1`: messages, the agents' traits, and callers.
pub mod v1 {
    afdg_agent::include_agent!("order.v1");
}

/// Maximum number of units in one line. With [`UNIT_CENTS_MAX`] and [`LINES_MAX`], it keeps the total of
/// every order within 64 bits, so no step can fail because of an overflow.
const UNITS_MAX: i64 = 1_000_000;
/// Maximum price of a unit.
const UNIT_CENTS_MAX: i64 = 10_000_000_000;
/// Maximum number of lines in an order.
const LINES_MAX: usize = 100;
/// Maximum length of an order's key. Products and accounts use it in the key of an entity, whose
/// length is limited.
const ORDER_BYTES_MAX: usize = 200;

/// Returns the key of the entity in which a product or an account stores its state for an order.
fn entity_of(order: &str) -> String {
    format!("order/{order}")
}
