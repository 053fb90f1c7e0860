//! Promises whose values have a type, as [`Context::wait_for`](crate::Context::wait_for) takes them.

use crate::{context::Promise, item};
use afdg_types::{
    AgentError,
    steps::{StepResult, rejected},
};
use bytes::Bytes;
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use std::{any::type_name, borrow::Cow, fmt, marker::PhantomData};

/// A promise that one handler of an agent completes, and for which other handlers of that agent wait.
///
/// ```text
/// const CANCELLED: NamedPromise<String> = NamedPromise::new("cancelled");
///
/// ctx.complete(&CANCELLED, &request.reason).await?;      // in `Cancel`
/// let reason = ctx.wait_for(&CANCELLED, HOUR).await?;    // in `Book`
/// ```
///
/// The result is data of the agent: the entity `afdg.promise/NAME`. It stays until a handler
/// [resets](crate::Context::reset) the promise or deletes the agent. So any number of handlers can wait for it, before or
/// after its completion. Waiting needs the option `release_while_waiting`.
///
/// A name has 1 to 128 bytes and no control characters. Using another name fails the turn.
pub struct NamedPromise<T> {
    name: Cow<'static, str>,
    value: PhantomData<fn() -> T>,
}

impl<T> NamedPromise<T> {
    /// Creates the promise with a constant name.
    pub const fn new(name: &'static str) -> Self {
        Self { name: Cow::Borrowed(name), value: PhantomData }
    }

    /// Creates the promise with a computed name, such as `format!("cancelled/{booking}")`.
    pub fn named(name: impl Into<String>) -> Self {
        Self { name: Cow::Owned(name.into()), value: PhantomData }
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl<T: DeserializeOwned> NamedPromise<T> {
    /// Returns a branch for [`Context::wait_for_first`](crate::Context::wait_for_first).
    pub fn map<'a, O: 'a>(&self, outcome: impl FnOnce(T) -> O + Send + 'a) -> Branch<'a, O>
    where
        T: 'a,
    {
        Branch::new(self.source(), outcome)
    }
}

impl<T> Clone for NamedPromise<T> {
    fn clone(&self) -> Self {
        Self { name: self.name.clone(), value: PhantomData }
    }
}

impl<T> fmt::Debug for NamedPromise<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NamedPromise({})", self.name)
    }
}

/// A queue of values that handlers of an agent send, and for which other handlers of that agent wait.
///
/// ```text
/// const APPROVED: Signal<String> = Signal::new("approved");
///
/// ctx.signal(&APPROVED, &request.name).await?;      // in `Approve`
/// let name = ctx.wait_for(&APPROVED, HOUR).await?;  // in `Review`
/// ```
///
/// Unlike the result of a [`NamedPromise`], each value ends exactly one wait, and leaves the queue with the commit of that
/// wait's turn. The values are data of the agent, in entities whose keys begin with `afdg.signal`. Waiting needs the option
/// `release_while_waiting`, and names follow the rules of named promises.
pub struct Signal<T> {
    name: Cow<'static, str>,
    value: PhantomData<fn() -> T>,
}

impl<T> Signal<T> {
    /// Creates the signal with a constant name.
    pub const fn new(name: &'static str) -> Self {
        Self { name: Cow::Borrowed(name), value: PhantomData }
    }

    /// Creates the signal with a computed name.
    pub fn named(name: impl Into<String>) -> Self {
        Self { name: Cow::Owned(name.into()), value: PhantomData }
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl<T: DeserializeOwned> Signal<T> {
    /// Returns a branch for [`Context::wait_for_first`](crate::Context::wait_for_first).
    pub fn map<'a, O: 'a>(&self, outcome: impl FnOnce(T) -> O + Send + 'a) -> Branch<'a, O>
    where
        T: 'a,
    {
        Branch::new(self.source(), outcome)
    }
}

impl<T> Clone for Signal<T> {
    fn clone(&self) -> Self {
        Self { name: self.name.clone(), value: PhantomData }
    }
}

impl<T> fmt::Debug for Signal<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Signal({})", self.name)
    }
}

/// A value of the type `T` that a system outside of the grid provides later. Created by
/// [`Context::promise_of`](crate::Context::promise_of).
#[must_use = "a promise ends with its message unless the handler waits for it"]
pub struct TypedPromise<T> {
    promise: Promise,
    label: String,
    value: PhantomData<fn() -> T>,
}

impl<T> TypedPromise<T> {
    pub(crate) fn new(promise: Promise, label: &str) -> Self {
        Self { promise, label: label.to_owned(), value: PhantomData }
    }

    /// Returns the id with which the outside system completes the promise: see [`Promise::id`].
    pub fn id(&self) -> &str {
        self.promise.id()
    }

    pub(crate) fn number(&self) -> u16 {
        self.promise.number()
    }
}

impl<T: DeserializeOwned> TypedPromise<T> {
    /// Returns a branch for [`Context::wait_for_first`](crate::Context::wait_for_first).
    pub fn map<'a, O: 'a>(&self, outcome: impl FnOnce(T) -> O + Send + 'a) -> Branch<'a, O>
    where
        T: 'a,
    {
        Branch::new(self.source(), outcome)
    }
}

impl<T> fmt::Debug for TypedPromise<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TypedPromise({}, {})", self.label, self.id())
    }
}

/// A [`TypedPromise`], a [`NamedPromise`] or a [`Signal`]. Other crates can't implement this trait.
pub trait Awaitable {
    /// The type of the promise's value.
    type Value: DeserializeOwned;

    #[doc(hidden)]
    fn source(&self) -> Source;
}

impl<T: DeserializeOwned> Awaitable for NamedPromise<T> {
    type Value = T;

    fn source(&self) -> Source {
        Source::Named(self.name().to_owned())
    }
}

impl<T: DeserializeOwned> Awaitable for Signal<T> {
    type Value = T;

    fn source(&self) -> Source {
        Source::Signal(self.name().to_owned())
    }
}

impl<T: DeserializeOwned> Awaitable for TypedPromise<T> {
    type Value = T;

    fn source(&self) -> Source {
        Source::Own { number: self.number(), label: Some(self.label.clone()) }
    }
}

/// One promise of [`Context::wait_for_first`](crate::Context::wait_for_first), with the function that converts its value
/// into the wait's outcome. Created by `map` of a promise.
#[must_use = "a branch does nothing until it is given to Context::wait_for_first"]
pub struct Branch<'a, O> {
    source: Source,
    outcome: Outcome<'a, O>,
}

type Outcome<'a, O> = Box<dyn FnOnce(&Source, &[u8]) -> Result<O, AgentError> + Send + 'a>;

impl<'a, O: 'a> Branch<'a, O> {
    pub(crate) fn new<T: DeserializeOwned + 'a>(
        source: Source,
        outcome: impl FnOnce(T) -> O + Send + 'a,
    ) -> Self {
        let outcome = move |source: &Source, value: &[u8]| source.decode::<T>(value).map(outcome);
        Self { source, outcome: Box::new(outcome) }
    }

    pub(crate) fn source(&self) -> Source {
        self.source.clone()
    }

    pub(crate) fn into_outcome(self, value: &[u8]) -> Result<O, AgentError> {
        (self.outcome)(&self.source, value)
    }
}

/// A promise without the type of its value.
#[derive(Clone, Debug)]
pub enum Source {
    /// A promise of the message. Its value is JSON.
    Own {
        /// The promise's number.
        number: u16,
        /// The promise's label, if it has one.
        label: Option<String>,
    },
    /// A named promise of the agent. Its value is the stored item.
    Named(String),
    /// A signal of the agent. Its value is an item like that of a named promise.
    Signal(String),
}

impl Source {
    /// Returns a text that tells the source from others. Its digest is stored, so it must not change.
    pub(crate) fn identity(&self) -> String {
        match self {
            Self::Own { number, .. } => format!("own {number}\n"),
            Self::Named(name) => format!("named {name}\n"),
            Self::Signal(name) => format!("signal {name}\n"),
        }
    }

    pub(crate) fn decode<T: DeserializeOwned>(&self, value: &[u8]) -> Result<T, AgentError> {
        let decoded = match self {
            Self::Own { .. } => serde_json::from_slice(value).map_err(|error| error.to_string()),
            Self::Named(_) | Self::Signal(_) => match item::decode::<Settled<T>>(value) {
                Ok(Settled::Value(value)) => Ok(value),
                Ok(Settled::Rejection(text)) => return Err(self.name_in(rejected(&text))),
                Err(error) => Err(error),
            },
        };
        decoded.map_err(|error| {
            let text = format!("the promise's value is no {}: {error}", type_name::<T>());
            self.name_in(AgentError::invalid("PROMISE_UNREADABLE", text))
        })
    }

    /// Adds the promise's name or label to an error, because a wait can have several promises.
    pub(crate) fn name_in(&self, error: AgentError) -> AgentError {
        match self {
            Self::Named(name) | Self::Signal(name) | Self::Own { label: Some(name), .. } => {
                error.with("promise", name)
            }
            Self::Own { label: None, .. } => error,
        }
    }
}

/// The only item of a named promise's entity. It is stored, so the names must not change.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Settled<T> {
    Value(T),
    Rejection(String),
}

/// Returns the result of the named promise with this item. An unreadable item is left for [`Source::decode`] to report.
pub(crate) fn result_of_item(item: Bytes) -> StepResult {
    match item::decode::<Settled<IgnoredAny>>(&item) {
        Ok(Settled::Rejection(text)) => Err(rejected(&text)),
        Ok(Settled::Value(_)) | Err(_) => Ok(item),
    }
}
