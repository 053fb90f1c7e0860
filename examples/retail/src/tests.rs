use crate::{customer::Account, types, v1::*};
use afdg_agent::{
    AgentRef, Call,
    prost::Message,
    testing::{OutsideRecord, TestGrid},
};

fn buy(date: &str, cents: i64) -> Call<()> {
    CustomerCalls::buy("ann", Purchase { date: date.to_owned(), cents, ..Default::default() })
}

fn sale(date: &str, cents: i64) -> Sale {
    Sale { customer: "ann".to_owned(), date: date.to_owned(), cents }
}

async fn publish(grid: &TestGrid, topic: &str, key: &str, json: &str) {
    grid.publish(topic, OutsideRecord::bytes(json.to_owned()).with_key(key)).await.unwrap();
}

async fn purchase(grid: &TestGrid, customer: &str, date: &str, cents: i64) {
    publish(grid, "purchases", customer, &format!(r#"{{"date":"{date}","cents":{cents}}}"#)).await;
}

async fn spending(grid: &TestGrid, customer: &str) -> Total {
    grid.call(SpendingCalls::get(customer, CustomerRequest::default())).await.unwrap()
}

async fn month(grid: &TestGrid, month: &str) -> Total {
    grid.call(MonthCalls::get(month, MonthRequest::default())).await.unwrap()
}

fn failures(grid: &TestGrid) -> Vec<String> {
    grid.take_failed_sends().iter().map(|send| format!("{} {}", send.agent, send.error.reason())).collect()
}

fn parcels(grid: &TestGrid) -> Vec<String> {
    let parcels = grid.published("parcels").into_iter().map(|(_, value)| Parcel::decode(value).unwrap());
    parcels
        .map(|Parcel { customer, city, count, cents }| format!("{customer} {city} {count} {cents}"))
        .collect()
}

#[tokio::test]
async fn a_purchase_becomes_an_event_and_changes_the_state() {
    let grid = TestGrid::new(types());
    let outcome = grid.given::<Account>([sale("2017-03-01", 500)]).when(buy("2017-01-31", 250)).await;
    outcome.then([sale("2017-01-31", 250)]);
    let summary = grid.call(CustomerCalls::get("ann", CustomerRequest::default())).await.unwrap();
    assert_eq!(summary, Summary { count: 2, cents: 750, last_date: "2017-03-01".to_owned() });
}

#[tokio::test]
async fn a_nonsensical_purchase_is_refused_and_publishes_nothing() {
    let grid = TestGrid::new(types());
    for (cents, reason) in [(-1, "AMOUNT_NEGATIVE"), (i64::MAX, "AMOUNT_TOO_LARGE")] {
        grid.given::<Account>([]).when(buy("2017-01-31", cents)).await.then_refused(reason);
    }
    for date in ["", "20170131", "2017-02-29", "2017-1-1", "2017-01-31T10:00", "-000001-01-01"] {
        grid.given::<Account>([]).when(buy(date, 1)).await.then_refused("DATE_INVALID");
    }
    assert!(grid.records("sales").is_empty() && grid.records("sales_by_month").is_empty());
}

#[tokio::test]
async fn sales_add_up_per_customer_despite_bad_records() {
    let grid = TestGrid::new(types());
    purchase(&grid, "ann", "2017-01-01", 1_177).await;
    purchase(&grid, "ann", "2017-01-02", -5).await;
    publish(&grid, "purchases", "bob", "no JSON").await;
    purchase(&grid, "bob", "2017-01-02", 0).await;
    purchase(&grid, "ann", "2017-01-03", 23).await;
    assert_eq!(spending(&grid, "ann").await, Total { count: 2, cents: 1_200 });
    assert_eq!(spending(&grid, "bob").await, Total { count: 1, cents: 0 });
    assert_eq!(
        failures(&grid),
        ["retail.v1.Customer/ann AMOUNT_NEGATIVE", "retail.v1.Customer/bob REQUEST_MALFORMED"]
    );
}

#[tokio::test]
async fn a_late_sale_counts_for_the_month_of_its_date() {
    let grid = TestGrid::new(types());
    for customer in 0..20 {
        purchase(&grid, &customer.to_string(), "2017-01-31", 100).await;
    }
    purchase(&grid, "ann", "2018-01-01", 7).await;
    purchase(&grid, "ann", "2017-01-01", 1).await;
    assert_eq!(month(&grid, "2017-01").await, Total { count: 21, cents: 2_001 });
    assert_eq!(month(&grid, "2018-01").await, Total { count: 1, cents: 7 });
    assert_eq!(month(&grid, "2017-02").await, Total::default());
    let part = grid.call(MonthCalls::get_part("2017-01/0", MonthRequest::default())).await.unwrap();
    assert!((1..5).contains(&part.count), "one agent has {} of the month's sales", part.count);
}

#[tokio::test]
async fn sales_wait_for_an_address_and_go_to_the_newest_one() {
    let grid = TestGrid::new(types());
    purchase(&grid, "ann", "2017-01-01", 1).await;
    purchase(&grid, "ann", "2017-01-02", 2).await;
    publish(&grid, "addresses", "ann", r#"{"town":"Oslo"}"#).await;
    assert_eq!(failures(&grid), ["retail.v1.Shipping/ann CITY_MISSING"]);
    assert!(parcels(&grid).is_empty());

    publish(&grid, "addresses", "ann", r#"{"city":"Oslo"}"#).await;
    publish(&grid, "addresses", "ann", r#"{"city":"Lima"}"#).await;
    purchase(&grid, "ann", "2017-01-03", 4).await;
    assert_eq!(parcels(&grid), ["ann Oslo 2 3", "ann Lima 1 4"]);
}

#[tokio::test]
async fn only_a_tombstone_removes_an_address() {
    let grid = TestGrid::new(types());
    let ann = AgentRef::new("retail.v1.Shipping", "ann").unwrap();
    publish(&grid, "addresses", "ann", r#"{"city":"Oslo"}"#).await;
    grid.publish("addresses", OutsideRecord::message(&Total::default()).with_key("ann")).await.unwrap();
    assert_eq!(grid.items(&ann, "city").await.unwrap(), ["Oslo"]);

    grid.publish("addresses", OutsideRecord::tombstone("ann")).await.unwrap();
    purchase(&grid, "ann", "2017-01-01", 1).await;
    assert!(parcels(&grid).is_empty());
}

#[tokio::test]
async fn changes_that_debezium_repeats_count_once() {
    let grid = TestGrid::new(types());
    for (lsn, units) in [("100", 10), ("200", 7), ("100", 10), ("200", 7), ("300", 20), ("400", 19)] {
        let row = OutsideRecord::bytes(format!(r#"{{"product":"pen","units":{units}}}"#));
        let record = row.with_key(r#"{"product":"pen"}"#).with_header("__lsn", lsn);
        grid.publish("postgres.public.stock", record).await.unwrap();
    }
    let level = grid.call(StockCalls::get("pen", ProductRequest::default())).await.unwrap();
    assert_eq!(level, Level { units: 19, removed: 4, changes: 4 });
}
