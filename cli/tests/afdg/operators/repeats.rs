//! Repeating `afdg call` with the same idempotency key prints exactly the same response.

use crate::operators::afdg::Afdg;
use afdg_agent::NativeHost;
use afdg_tests::{grid, shelf::shelf};
use anyhow::{Result, ensure};
use std::sync::Arc;

#[tokio::test(flavor = "multi_thread")]
async fn a_call_with_maps_that_is_repeated_is_answered_the_same() -> Result<()> {
    let agents = NativeHost::new().with(shelf()).with(afdg_example_counter::counter());
    let (grid, _folder) = grid(|options| {
        options.agents = Arc::new(agents);
        options.size.regions = Some(1);
    })
    .await?;
    let request =
        r#"{"tags":{"labels":{"a":"1","b":"2","c":"3"},"notes":{"x":1,"y":{"p":true,"q":null},"z":[2]}}}"#;
    let afdg = Afdg::new(grid.endpoint());
    let mut first = None;
    for _ in 0..6 {
        let text =
            afdg.well(&["call", "shelf.v1.Shelf/s", "Hang", request, "--idempotency-key", "k"]).await?;
        ensure!(text.contains(r#""times": "1""#), "{text}");
        ensure!(*first.get_or_insert_with(|| text.clone()) == text, "{first:?}, and then {text}");
    }
    grid.stop().await;
    Ok(())
}
