//! The agent types. The program in `server` hosts them.

pub mod cart;
#[cfg(test)]
mod tests;

/// The code that `build.rs` generates from `proto/cart.proto`.
pub mod v1 {
    afdg_agent::include_agent!("{{package}}");
}
