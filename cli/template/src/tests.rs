//! A `TestGrid` runs the handlers in memory, with a clock that the test controls.

use crate::{cart::cart, v1::*};
use afdg_agent::{Call, testing::TestGrid};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(60 * 60);

fn add(customer: &str, product: &str, units: u32) -> Call<Contents> {
    let request = AddRequest {
        product: product.to_owned(),
        units,
        ..Default::default()
    };
    CartCalls::add(customer, request)
}

async fn products(grid: &TestGrid, customer: &str) -> Vec<String> {
    let get = CartCalls::get(customer, GetRequest::default());
    let items = grid.call(get).await.unwrap().items;
    items.into_iter().map(|item| item.product).collect()
}

#[tokio::test]
async fn each_customer_has_a_cart() {
    let grid = TestGrid::new([cart()]);
    grid.call(add("alice", "pen", 2)).await.unwrap();
    grid.call(add("bob", "ink", 1)).await.unwrap();
    assert_eq!(products(&grid, "alice").await, ["pen"]);
    assert_eq!(products(&grid, "bob").await, ["ink"]);
}

#[tokio::test]
async fn an_item_without_units_is_refused() {
    let grid = TestGrid::new([cart()]);
    let error = grid.call(add("alice", "pen", 0)).await.unwrap_err();
    assert_eq!(error.reason(), "NO_UNITS");
}

#[tokio::test]
async fn a_cart_is_cleared_a_day_after_the_last_addition() {
    let grid = TestGrid::new([cart()]);
    for product in ["pen", "ink"] {
        grid.call(add("alice", product, 1)).await.unwrap();
        grid.advance(23 * HOUR).await;
    }
    assert_eq!(products(&grid, "alice").await, ["pen", "ink"]);
    grid.advance(HOUR).await;
    assert!(products(&grid, "alice").await.is_empty());
}
