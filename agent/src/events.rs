//! Event sourcing: the trait for authors, and the stored layout.
//!
//! The layout is the same in all languages, and must never change:
//!
//! | entity | items |
//! | --- | --- |
//! | `events` | one [`StoredEvent`] for each event, oldest first |
//! | `state` | one item: the state after all events |
//! | `state_version` | one integer: the [`EventSourced::VERSION`] that has folded `state` |
//!
//! The version is stored apart, so that paths such as `state.cents` name the author's own fields.

use crate::{declared::Declared, host::ItemCheck, item};
use bytes::Bytes;
use prost::{Message, Name};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The entity with the events.
pub const EVENTS_ENTITY: &str = "events";
/// The entity with the folded state.
pub const STATE_ENTITY: &str = "state";
/// The entity with the version of the folded state.
pub const VERSION_ENTITY: &str = "state_version";

/// An agent's state that is folded from its events.
///
/// [`Context::emit`](crate::Context::emit) stores an event together with the new state, which
/// [`Context::state`](crate::Context::state) reads. The state of an agent without events is the `Default`.
///
/// ```
/// # use afdg_agent::{AgentError, Context, EventSourced};
/// # use afdg_example_bank::v1::DepositRequest as Deposited;
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Wallet {
///     cents: i64,
/// }
///
/// impl EventSourced for Wallet {
///     type Event = Deposited;
///     const VERSION: u32 = 1;
///     const TOPIC: Option<&str> = Some("deposits");
///
///     fn apply(&mut self, event: &Deposited) {
///         self.cents += event.cents;
///     }
/// }
///
/// async fn deposit(ctx: &mut Context, cents: i64) -> Result<i64, AgentError> {
///     if ctx.state::<Wallet>().await?.cents + cents > 1_000_000 {
///         return Err(AgentError::refused("WALLET_FULL", "the wallet is full"));
///     }
///     let wallet = ctx.emit::<Wallet>(Deposited { cents, ..Default::default() }).await?;
///     Ok(wallet.cents)
/// }
/// ```
///
/// An agent type can have one such state. It occupies the entities `events`, `state` and `state_version`, which handlers
/// must not write. Conditions and indexes name its fields as `state.cents`. Declare the entities with
/// [`AgentType::with_events`](crate::AgentType::with_events), and test handlers with
/// [`TestGrid::given`](crate::testing::TestGrid::given).
pub trait EventSourced: Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// A protobuf message. For several kinds of events, give it a `oneof`.
    type Event: Name + Default;

    /// Raise it when [`EventSourced::apply`] or the state's fields change. Each agent then folds its events again when it
    /// next reads its state. Until then, searches and SQL see its old state.
    const VERSION: u32;

    /// The topic to which each event is also published, with the agent's key.
    const TOPIC: Option<&'static str> = None;

    /// Earlier full names of [`EventSourced::Event`], such as `shop.v1.Change`. A stored event with any other name is
    /// unreadable.
    const FORMER_NAMES: &'static [&'static str] = &[];

    /// Changes the state by one event.
    ///
    /// The result must depend on nothing else: no clock, no random numbers. An event has happened, so this method can't
    /// refuse it. Ignore an empty `oneof`, which is how an event of a newer version appears after a rollback.
    fn apply(&mut self, event: &Self::Event);
}

/// An event from an agent's history. Returned by [`Context::events`](crate::Context::events).
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct PastEvent<E> {
    /// The time of the turn that has emitted the event, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The event.
    pub event: E,
}

/// An item of [`EVENTS_ENTITY`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredEvent {
    /// The time of the turn, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The full name of the protobuf message.
    pub message: String,
    /// The encoded message.
    pub value: Bytes,
}

impl StoredEvent {
    /// Decodes an item. Returns `None` if it is not an event.
    pub fn from_item(item: &[u8]) -> Option<Self> {
        item::decode(item).ok()
    }

    /// Decodes an item that [`item_to_json`](crate::inspect::item_to_json) has converted. Returns `None` if it is not an event.
    pub fn from_json(item: &serde_json::Value) -> Option<Self> {
        // `Bytes` would also accept a text.
        item.get("value").filter(|value| value.is_array())?;
        Self::deserialize(item).ok()
    }

    /// Decodes the message as an event of `S`.
    pub(crate) fn decode<S: EventSourced>(&self) -> Result<S::Event, String> {
        let (stored, expected) = (&self.message, <S::Event as Name>::full_name());
        if *stored != expected && !S::FORMER_NAMES.contains(&stored.as_str()) {
            return Err(format!(
                "it is a {stored:?}, not a {expected}; if the message was renamed, add that name to \
                 EventSourced::FORMER_NAMES"
            ));
        }
        <S::Event as Message>::decode(self.value.clone()).map_err(|error| error.to_string())
    }
}

/// Declares the entities of `S`.
pub(crate) fn declare<S: EventSourced>(declared: &mut Declared) {
    declared.add_checked(EVENTS_ENTITY, |event| {
        checked(item::decode::<StoredEvent>(event).and_then(|stored| stored.decode::<S>().map(drop)))
    });
    declared.add_checked(STATE_ENTITY, |state| checked(item::check_syntax(state)));
    declared.add::<u32>(VERSION_ENTITY);
}

fn checked(result: Result<(), String>) -> ItemCheck {
    match result {
        Ok(()) => ItemCheck::Readable { ignored: Vec::new() },
        Err(error) => ItemCheck::Unreadable { error },
    }
}
