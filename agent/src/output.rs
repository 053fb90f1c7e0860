//! Outputs pass values from running actions to streams, for example the tokens of a language model.
//!
//! Chunks are provisional. They are in the memory of the region's leader, and are neither replicated nor part of a turn.

mod emitter;
mod store;

pub(crate) use emitter::{CHUNK_INVALID, Emitter};
pub(crate) use store::Page;
#[doc(hidden)] // For region nodes.
pub use store::{AgentOutputs, Outputs};

use std::{borrow::Cow, fmt, marker::PhantomData};

/// A channel from the running actions of an agent to its streams.
///
/// ```text
/// const TOKENS: Output<String> = Output::new("tokens");
///
/// attempt.emit(&TOKENS, &token)?;                            // in an action
/// Updates::follow_output(ctx, &TOKENS, cursor, message_of)   // in a streaming method
/// ```
///
/// Chunks are visible at once, whatever becomes of their action. They are not stored: the region's leader keeps them in memory
/// until a minute after the end of their attempt. So let the action also return its whole result.
///
/// A name has 1 to 128 bytes and no control characters.
pub struct Output<T> {
    name: Cow<'static, str>,
    value: PhantomData<fn() -> T>,
}

impl<T> Output<T> {
    /// Creates the output with a constant name.
    pub const fn new(name: &'static str) -> Self {
        Self { name: Cow::Borrowed(name), value: PhantomData }
    }

    /// Creates the output with a computed name.
    pub fn named(name: impl Into<String>) -> Self {
        Self { name: Cow::Owned(name.into()), value: PhantomData }
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl<T> Clone for Output<T> {
    fn clone(&self) -> Self {
        Self { name: self.name.clone(), value: PhantomData }
    }
}

impl<T> fmt::Debug for Output<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Output({})", self.name)
    }
}

/// A value that an action has emitted to an [`Output`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Chunk<T> {
    /// The emitted value.
    pub value: T,
    /// The name of the action.
    pub action: String,
    /// The chunk begins an attempt. A client should discard what it has got from earlier attempts of the action.
    pub is_first: bool,
}
