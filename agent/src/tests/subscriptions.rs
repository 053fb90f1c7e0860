//! Topics and subscribers in a [`TestGrid`].

use super::{agent_type, descriptors};
use crate::{
    AgentError, AgentRef, Call, Context, Record,
    host::TurnFailure,
    native::{Handlers, Reply, decode, encode},
    testing::{NOW_MS_DEFAULT, OutsideRecord, TestGrid},
};
use afdg_types::Reason;
use bytes::Bytes;
use serde_json::json;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Clone, PartialEq, prost::Message)]
struct Paid {
    #[prost(string, tag = "1")]
    customer: String,
    #[prost(int64, tag = "2")]
    cents: i64,
}

impl prost::Name for Paid {
    const NAME: &'static str = "Paid";
    const PACKAGE: &'static str = "t";
}

struct Shop;

#[async_trait::async_trait]
impl Handlers for Shop {
    async fn handle(&self, ctx: &mut Context, method: &str, request: Bytes) -> Result<Reply, TurnFailure> {
        Ok(encode(match method {
            "Pay" => pay(ctx, &decode::<String>(request, "topic")?).await,
            "OnPaid" => {
                let Paid { customer, cents } = decode(request, "t.Paid")?;
                if cents < 0 {
                    return Ok(Err(AgentError::refused("NEGATIVE", "no")));
                }
                note(ctx, format!("{customer} {cents}")).await
            }
            _ => note(ctx, format!("{:?}", decode::<Record>(request, "afdg.Record")?.value)).await,
        }))
    }
}

async fn pay(ctx: &mut Context, topic: &str) -> Result<(), AgentError> {
    note(ctx, "pay".to_owned()).await?;
    ctx.publish(topic, &Paid { customer: "ann".to_owned(), cents: 1 })?;
    ctx.publish_keyed(topic, "ann", &Paid { customer: String::new(), cents: 2 })?;
    ctx.publish_tombstone(topic, "ann")
}

async fn note(ctx: &mut Context, text: String) -> Result<(), AgentError> {
    let record = ctx.record().map(|record| {
        let after_ms = record.time_ms - NOW_MS_DEFAULT as i64;
        format!(" from {}/{}/{} at {after_ms}", record.topic, record.partition, record.offset)
    });
    ctx.entity("notes").push(&(text + &record.unwrap_or_default())).await
}

fn grid(options: &str) -> TestGrid {
    let descriptors = descriptors(&format!(
        "service Shop {{
           option (afdg.agent) = {{ {options} }};
           rpc OnPaid(Paid) returns (Paid) {{ option (afdg.subscribe) = {{ topic: 'paid' format: JSON id_header: 'id' }}; }}
           rpc OnOther(afdg.Record) returns (Paid) {{ option (afdg.subscribe) = {{ topic: 'paid' }}; }}
         }}
         message Paid {{ string customer = 1 [(afdg.key) = true]; int64 cents = 2; }}"
    ));
    TestGrid::new([agent_type("t.Shop", descriptors, &["Pay", "OnPaid", "OnOther"], Shop)])
}

fn pay_to(topic: &str) -> Call<()> {
    Call::new("t.Shop", "till", "Pay", &topic.to_owned())
}

async fn notes(grid: &TestGrid, key: &str) -> Vec<serde_json::Value> {
    grid.items(&AgentRef::new("t.Shop", key).unwrap(), "notes").await.unwrap()
}

#[tokio::test]
async fn the_records_of_a_handler_reach_subscribers_in_order() {
    let grid = grid("");
    grid.advance(Duration::from_millis(5)).await;
    grid.call(pay_to("paid")).await.unwrap();
    assert_eq!(notes(&grid, "till").await, ["pay"]);
    assert_eq!(
        notes(&grid, "ann").await,
        ["ann 1 from paid/0/0 at 5", "ann 2 from paid/0/1 at 5", "None from paid/0/2 at 5"]
    );
    let keys: Vec<String> = grid.published("paid").into_iter().map(|(key, _)| key).collect();
    assert_eq!(keys, ["till", "ann"]);
    let tombstone = grid.records("paid").pop().unwrap();
    assert_eq!((tombstone.header("afdg-agent-type"), &tombstone.value), (Some(&b"t.Shop"[..]), &None));
}

#[tokio::test]
async fn failed_and_undecodable_records_are_reported_and_later_ones_are_delivered() {
    let grid = grid("");
    for record in [
        OutsideRecord::bytes("no JSON").with_key("ann"),
        OutsideRecord::message(&Paid { customer: "ann".to_owned(), cents: -1 }),
        OutsideRecord::json(&json!({ "customer": "ann", "cents": 3 })),
        OutsideRecord::tombstone("ann"),
    ] {
        grid.publish("paid", record).await.unwrap();
    }
    let failed = grid.take_failed_sends().into_iter();
    let failed: Vec<_> =
        failed.map(|send| format!("{} {} {}", send.agent, send.method, send.error.reason())).collect();
    assert_eq!(failed, ["t.Shop/ann $record REQUEST_MALFORMED", "t.Shop/ann OnPaid NEGATIVE"]);
    assert_eq!(notes(&grid, "ann").await, ["ann 3 from paid/0/2 at 0", "None from paid/0/3 at 0"]);
    assert!(grid.published("paid").is_empty());
}

#[tokio::test]
async fn a_repeated_id_has_no_effect_for_a_day() {
    let grid = grid("");
    let plain = OutsideRecord::json(&json!({})).with_key("ann");
    let with_id = |id: &str| plain.clone().with_header("id", id);
    for record in [with_id("1"), with_id("1"), with_id("2"), plain.clone(), plain.clone()] {
        grid.publish("paid", record).await.unwrap();
    }
    assert_eq!(notes(&grid, "ann").await.len(), 4);
    grid.advance(DAY).await;
    grid.publish("paid", with_id("1")).await.unwrap();
    assert_eq!(notes(&grid, "ann").await.len(), 5);
}

#[tokio::test]
async fn once_a_type_declares_topics_others_are_unknown() {
    grid("").call(pay_to("any")).await.unwrap();

    let grid = grid("topics: { name: 'totals' compact: true }");
    assert_eq!(grid.call(pay_to("any")).await.unwrap_err().reason(), "UNKNOWN_TOPIC");
    assert!(notes(&grid, "till").await.is_empty());
    for (topic, reason) in [("any", Reason::UnknownTopic), ("totals", Reason::RequestMalformed)] {
        assert_eq!(grid.publish(topic, OutsideRecord::bytes("")).await.unwrap_err().reason, reason);
    }
    grid.create_topic("any");
    for topic in ["any", "totals", "paid"] {
        grid.call(pay_to(topic)).await.unwrap();
    }
}

#[test]
#[should_panic(expected = "t.Shop declares the topic \"a\" with retain: \"long\"")]
fn an_invalid_declaration_stops_the_test() {
    grid("topics: { name: 'a' retain: 'long' }");
}
