//! Entities that are read as a whole, and written where they have changed.

use afdg_agent::{AgentError, Context};
use serde::{Serialize, de::DeserializeOwned};

pub(crate) async fn load<T: DeserializeOwned>(ctx: &mut Context, key: &str) -> Result<Vec<T>, AgentError> {
    ctx.entity(key).range(0..u64::MAX).await
}

/// Changes an entity that contains `old` to contain `new`.
pub(crate) async fn store<T: Serialize + PartialEq>(
    ctx: &mut Context,
    key: &str,
    old: &[T],
    new: &[T],
) -> Result<(), AgentError> {
    let mut entity = ctx.entity(key);
    if new.len() < old.len() {
        entity.truncate(new.len() as u64).await?;
    }
    for (index, item) in new.iter().enumerate() {
        match old.get(index) {
            None => entity.push(item).await?,
            Some(old) if old != item => entity.set(index as u64, item).await?,
            Some(_) => {}
        }
    }
    Ok(())
}
