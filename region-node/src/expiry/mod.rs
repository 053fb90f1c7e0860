//! Deletes the agents of types with the option `expire_after`: see `docs/internals/adr/0066-expiry.md`.

mod scan;
mod sweeps;

pub use sweeps::sweep_all;

use crate::executor::view::View;
use afdg_agent::{
    Context,
    host::{Turn, TurnFailure, TurnOutput, delete_agent},
};
use afdg_region_machine::table::idle;
use bytes::Bytes;
use std::sync::Arc;

/// Runs a turn of [`EXPIRE_METHOD`](afdg_types::EXPIRE_METHOD). The agent may have changed since the sweep has found it.
pub async fn expire_agent(turn: Turn, view: Arc<View>) -> Result<TurnOutput, TurnFailure> {
    let before_ms = <[u8; 8]>::try_from(&turn.request[..]).map(u64::from_be_bytes).map_err(|error| {
        TurnFailure::RequestMalformed { message: "time".to_owned(), error: error.to_string() }
    })?;
    let is_expired = idle::is_expired(view.region_rows(), &turn.agent, before_ms);
    match is_expired.map_err(|error| TurnFailure::Storage(error.to_string()))? {
        true => delete_agent(turn, view).await,
        false => Context::new(&turn, view).finish(Ok(Bytes::new())),
    }
}
