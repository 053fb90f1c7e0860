//! Event sourcing. The events are `google.protobuf.Duration`s.

use super::{Stored, agent_type, turn, writes};
use crate::{
    AgentError, AgentRef, Call, Context, EventSourced, NativeHost,
    events::StoredEvent,
    host::{AgentHost, ItemCheck, TurnFailure},
    inspect::item_to_json,
    item, list,
    native::{Handlers, Reply, decode, encode},
    row::EntityKey,
    testing::TestGrid,
};
use bytes::Bytes;
use prost_types::{Duration, Timestamp};
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Sum {
    seconds: i64,
}

impl EventSourced for Sum {
    type Event = Duration;
    const VERSION: u32 = 1;
    const TOPIC: Option<&str> = Some("times");

    fn apply(&mut self, event: &Duration) {
        self.seconds += event.seconds;
    }
}

/// A later version of [`Sum`], with another shape.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Longest<const N: u32> {
    longest: i64,
}

impl<const N: u32> EventSourced for Longest<N> {
    type Event = Duration;
    const VERSION: u32 = N;

    fn apply(&mut self, event: &Duration) {
        self.longest = self.longest.max(event.seconds);
    }
}

/// A version whose event has another name.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Renamed<const KNOWS: bool>(i64);

impl<const KNOWS: bool> EventSourced for Renamed<KNOWS> {
    type Event = Timestamp;
    const VERSION: u32 = 2;
    const FORMER_NAMES: &[&str] = if KNOWS { &["google.protobuf.Duration"] } else { &[] };

    fn apply(&mut self, event: &Timestamp) {
        self.0 += event.seconds;
    }
}

fn event(seconds: i64) -> Duration {
    Duration { seconds, nanos: 0 }
}

async fn with_events(seconds: impl IntoIterator<Item = i64>) -> Stored {
    let mut stored = Stored::default();
    let mut ctx = stored.turn();
    for seconds in seconds {
        ctx.emit::<Sum>(event(seconds)).await.unwrap();
    }
    stored.commit(ctx);
    stored
}

async fn first_item(stored: &Stored, entity: &str) -> Bytes {
    list::get(&stored.turn().store, EntityKey::new(entity).unwrap(), 0).await.unwrap().unwrap()
}

/// Stored agents and the SDKs of other languages depend on these bytes.
#[tokio::test]
async fn the_stored_layout_is_frozen() {
    let stored = with_events([5]).await;
    let item = first_item(&stored, "events").await;
    let expected: &[u8] = b"\x83\xa7time_ms\xcf\x00\x00\x01\x8b\xcf\xe5\x68\x7b\
        \xa7message\xb8google.protobuf.Duration\xa5value\xc4\x02\x08\x05";
    assert_eq!(item, expected);
    assert_eq!(first_item(&stored, "state").await, &b"\x81\xa7seconds\x05"[..]);
    assert_eq!(first_item(&stored, "state_version").await, &b"\x01"[..]);

    let event = StoredEvent::from_item(&item).unwrap();
    assert_eq!((event.time_ms, &event.value[..]), (1_700_000_000_123, &b"\x08\x05"[..]));
    assert_eq!(StoredEvent::from_json(&item_to_json(&item)), Some(event));
    assert_eq!(StoredEvent::from_item(b"\x01"), None);
    assert_eq!(
        StoredEvent::from_json(&serde_json::json!({ "time_ms": 1, "message": "a", "value": "b" })),
        None
    );
}

#[tokio::test]
async fn reading_a_current_or_an_empty_state_writes_nothing() {
    for (stored, seconds) in [(Stored::default(), 0), (with_events([1, 2]).await, 3)] {
        let mut ctx = stored.turn();
        assert_eq!(ctx.state::<Sum>().await.unwrap(), Sum { seconds });
        assert!(writes(ctx).is_empty());
    }
}

#[tokio::test]
async fn another_version_folds_again_in_both_directions() {
    let mut stored = with_events(1..=600).await;
    let mut ctx = Context::new(&turn("Get", true), stored.view());
    assert_eq!(ctx.state::<Longest<2>>().await.unwrap().longest, 600);
    assert!(writes(ctx).is_empty());

    let mut ctx = stored.turn();
    ctx.state::<Longest<2>>().await.unwrap();
    stored.commit(ctx);
    assert_eq!(first_item(&stored, "state_version").await, &b"\x02"[..]);

    let mut ctx = stored.turn();
    assert_eq!(ctx.emit::<Sum>(event(700)).await.unwrap().seconds, 180_300 + 700);
    stored.commit(ctx);
    assert_eq!(stored.turn().state::<Longest<2>>().await.unwrap().longest, 700);
}

#[tokio::test]
async fn a_state_that_does_not_decode_is_folded_again_even_in_the_same_version() {
    let mut ctx = with_events([3, 1]).await.turn();
    assert_eq!(ctx.state::<Longest<1>>().await.unwrap().longest, 3);
    assert!(!writes(ctx).is_empty());
}

#[tokio::test]
async fn an_event_of_another_name_is_read_only_if_the_name_is_listed() {
    let stored = with_events([3]).await;
    assert_eq!(stored.turn().state::<Renamed<true>>().await.unwrap().0, 3);
    let mut ctx = stored.turn();
    let error = ctx.state::<Renamed<false>>().await.unwrap_err();
    assert!(error.message.contains("item 0 of entity 'events'") && error.message.contains("FORMER_NAMES"));
    assert!(matches!(ctx.finish(Err(error)), Err(TurnFailure::ItemUnreadable(_))));
}

#[tokio::test]
async fn only_a_restart_replaces_a_state_without_events() {
    let mut ctx = Stored::default().turn();
    ctx.entity("state").set_value(&Sum { seconds: 9 }).await.unwrap();
    assert!(ctx.emit::<Sum>(event(1)).await.unwrap_err().message.contains("Context::restart"));
    ctx.restart::<Sum>(event(9)).await.unwrap();
    assert_eq!(ctx.emit::<Sum>(event(1)).await.unwrap().seconds, 10);
    assert_eq!(ctx.event_count().await.unwrap(), 2);
    assert_eq!(ctx.events::<Sum>(1..9).await.unwrap()[0].event, event(1));
}

/// Adds positive numbers, restarts at 0, and refuses others.
struct Timer;

#[async_trait::async_trait]
impl Handlers for Timer {
    async fn handle(&self, ctx: &mut Context, _: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        let seconds: i64 = decode(request, "seconds")?;
        let sum = match seconds {
            1.. => ctx.emit::<Sum>(event(seconds)).await,
            0 => ctx.restart::<Sum>(event(0)).await,
            _ => Err(AgentError::refused("NEGATIVE", "no")),
        };
        Ok(encode(sum.map(|sum| sum.seconds)))
    }
}

fn grid() -> TestGrid {
    TestGrid::new([agent_type("t.Timer", Bytes::new(), &["Add"], Timer)])
}

fn add(key: &str, seconds: i64) -> Call<i64> {
    Call::new("t.Timer", key, "Add", &seconds)
}

#[tokio::test]
async fn given_events_are_not_published_and_not_part_of_the_outcome() {
    let grid = grid();
    let outcome = grid.given::<Sum>([event(1), event(2)]).when(add("a", 4)).await;
    assert_eq!((*outcome.then([event(4)]), outcome.state.seconds), (7, 7));
    assert_eq!(grid.published("times"), [("a".to_owned(), Bytes::from("\x08\x04"))]);

    grid.given::<Sum>([]).when(add("a", -1)).await.then_refused("NEGATIVE");
    grid.given::<Sum>([]).when(add("a", 0)).await.then([event(0)]);
    assert_eq!(grid.events::<Sum>(&AgentRef::new("t.Timer", "a").unwrap()).await.unwrap().len(), 1);
}

#[tokio::test]
#[should_panic(expected = "the call has emitted other events")]
async fn other_events_fail_the_test() {
    grid().given::<Sum>([]).when(add("a", 1)).await.then([event(2)]);
}

#[test]
fn declared_events_are_checked_and_any_state_is_accepted() {
    let host = NativeHost::new().with(agent_type("t.Timer", Bytes::new(), &[], Timer).with_events::<Sum>());
    let is_readable = |entity: &str, item: &[u8]| {
        matches!(host.check_item("t.Timer", entity, item), ItemCheck::Readable { .. })
    };
    let stored = |value: &'static str| {
        let message = "google.protobuf.Duration".to_owned();
        item::encode(&StoredEvent { time_ms: 1, message, value: value.into() }).unwrap()
    };
    assert!(is_readable("events", &stored("\x08\x01")) && !is_readable("events", &stored("\x08")));
    assert!(is_readable("state", b"\xc0") && is_readable("state_version", b"\x01"));
}
