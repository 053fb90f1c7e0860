//! Waiting messages, actions and streams through a failover, a split and a restore.

use super::{
    HOUR_MS,
    api::{Api, Notes, PAID, Sent, promise_of, summary},
    flow::{self, Flow, RELEASING},
    outside::Answer::*,
    script::Step::*,
    size, start,
};
use crate::{changes::restore_into, subscriptions::during};
use afdg_backup::{Grid, Repository};
use afdg_client::StreamCall;
use afdg_dev_grid::DevGrid;
use afdg_proto::pb::admin::{DescribeMessageResponse, ListMessagesRequest};
use afdg_tests::{PATIENCE, cluster::Cluster, eventually, until};
use anyhow::{Context, Result};
use futures::FutureExt;
use std::collections::BTreeSet;

/// Enough agents for both halves of a split region.
const WAITERS: usize = 8;

/// A message that waits for a payment or for the name `go`, and the stream of its agent.
struct Waiter {
    sent: Sent,
    /// The description at the beginning of the wait.
    waiting: DescribeMessageResponse,
    notes: Notes,
}

#[tokio::test(flavor = "multi_thread")]
async fn waits_and_streams_continue_after_a_failover_a_split_and_a_restore() -> Result<()> {
    let (mut grid, api, _folder) = start(size(3, 1)).await?;
    let mut waiters = Vec::new();
    for number in 0..WAITERS + 2 {
        waiters.push(Waiter::start(&api, Flow::releasing(&format!("waiter-{number}"))).await?);
    }
    fail_over(&mut grid, &api, &mut waiters).boxed_local().await?;
    split(&grid, &api, &mut waiters).boxed_local().await?;
    let repository = Repository::in_memory();
    let manifest =
        afdg_backup::create(&Grid::new(api.connection.channel(), None), &repository, false).await?;
    for (number, waiter) in waiters.iter_mut().enumerate() {
        waiter.finish(&api, number % 4 == 0).await?;
        assert_eq!(waiter.notes.next().await?, "ended");
    }
    grid.stop().await;

    let (grid, api, _folder) = start(size(1, 3)).await?;
    restore_into(&api.connection, &repository, &manifest).await?;
    for (number, waiter) in waiters.iter().enumerate() {
        waiter.check_unchanged(&api).await?;
        waiter.finish(&api, number % 4 == 1).await?;
    }
    // A cursor of the first cluster is valid in the second one.
    let watch = afdg_client::Call::<flow::Note>::new(RELEASING, &waiters[0].sent.flow.key, "Watch", &false);
    let next = api
        .client
        .follow(StreamCall::new(watch).after(&waiters[0].notes.cursors[1]))
        .next()
        .boxed_local()
        .await?;
    let next = next.expect("the stream has not ended");
    assert!(next.text == "after" && next.cursor.starts_with("2."), "{next:?}");
    grid.stop().await;
    Ok(())
}

/// Stops the leader, and ends two of the waits under its successor.
async fn fail_over(grid: &mut DevGrid, api: &Api, waiters: &mut Vec<Waiter>) -> Result<()> {
    let actions = vec![("recorded", vec![Success]), ("unrecorded", vec![Gated])];
    let parallel = api.send(&Flow::holding("parallel"), &[Actions(HOUR_MS, actions)]).await?;
    // An action is shown until its result is recorded.
    api.until(&parallel, |it| it.waits_for == "action unrecorded").await?;
    api.outside.until_requested("unrecorded").await?;
    let [recorded, unrecorded] = ["recorded", "unrecorded"].map(|name| api.outside.requests(name));
    // The leader stops while the extension may still be reading these notes for their streams.
    for waiter in waiters.iter() {
        api.call(&waiter.sent.flow, &[Note("before")]).await?;
    }

    let leader = eventually(async || grid.leader_of(1).context("the region has no leader")).await?;
    grid.stop_node(&leader).await?;
    // The first request to the new leader is a value of the wrong shape.
    let (paid, woken) = (waiters.remove(WAITERS), waiters.remove(WAITERS));
    paid.finish(api, true).await?;
    woken.finish(api, false).await?;
    for waiter in waiters.iter_mut() {
        waiter.check_unchanged(api).await?;
        api.call(&waiter.sent.flow, &[Note("after")]).await?;
        assert_eq!([waiter.notes.next().await?, waiter.notes.next().await?], ["before", "after"]);
    }

    until("the action runs again", async || Ok(api.outside.requests("unrecorded") > unrecorded)).await?;
    api.outside.open("unrecorded");
    assert_eq!((&*api.attach(&parallel).await?, api.outside.requests("recorded")), ("1, 1", recorded));
    grid.start_node(&leader).await?;
    Ok(grid.wait_until_ready(PATIENCE).await?)
}

/// Splits the region between two pages of a listing, while notes are streamed.
async fn split(grid: &DevGrid, api: &Api, waiters: &mut [Waiter]) -> Result<()> {
    let request = ListMessagesRequest { r#type: RELEASING.into(), page_size: 2, ..Default::default() };
    let first = api.page(request.clone()).await?;
    assert_eq!(first.messages.len(), 2);
    let cluster = Cluster::new(&grid.endpoint())?;
    let stream =
        async |number: i64| waiters[number as usize % WAITERS].stream(api, &number.to_string()).await;
    let new = during(cluster.split(1).boxed_local(), stream).await?;

    let rest = api.list(ListMessagesRequest { page_token: first.next_page_token, ..request }).await?;
    let mut listed = Vec::from_iter(first.messages.into_iter().chain(rest));
    listed.sort_by(|one, other| one.agent.cmp(&other.agent));
    assert_eq!(listed, Vec::from_iter(waiters.iter().map(|waiter| summary(&waiter.waiting).clone())));
    let mut regions = BTreeSet::new();
    for waiter in waiters {
        waiter.check_unchanged(api).await?;
        waiter.stream(api, "split").await?;
        regions.insert(api.inspect(&waiter.sent.flow).await?.region);
    }
    assert_eq!(regions, BTreeSet::from([1, new]));
    Ok(())
}

impl Waiter {
    async fn start(api: &Api, flow: Flow) -> Result<Self> {
        let mut notes = api.watch(&flow, false).await?;
        let steps = [Note("begun"), Promise, WaitForPaymentOr("go", HOUR_MS), Note("ended")];
        let sent = api.send(&flow, &steps).await?;
        let waiting = api.until_waiting(&sent, "promise payment or go").await?;
        assert_eq!(notes.next().await?, "begun");
        Ok(Self { sent, waiting, notes })
    }

    /// Checks that the beginning of the wait, its deadline, the timeline and the promise are as before.
    async fn check_unchanged(&self, api: &Api) -> Result<()> {
        assert_eq!(api.until_waiting(&self.sent, "promise payment or go").await?, self.waiting);
        Ok(())
    }

    /// Adds a note, and checks that it is the stream's next message.
    async fn stream(&mut self, api: &Api, note: &str) -> Result<()> {
        api.call(&self.sent.flow, &[Note(note)]).await?;
        assert_eq!(self.notes.next().await?, note);
        Ok(())
    }

    /// Ends the wait with a payment, or else with the name.
    async fn finish(&self, api: &Api, pays: bool) -> Result<()> {
        if pays {
            let promise = promise_of(&self.waiting)?;
            assert_eq!(api.complete(&promise, "7").await?, "REQUEST_MALFORMED");
            assert_eq!(api.complete(&promise, PAID).await?, "OK");
        } else {
            assert_eq!(api.call(&self.sent.flow, &[Complete("go", "now")]).await?, "true");
        }
        assert_eq!(api.attach(&self.sent).await?, if pays { "7" } else { "now" });
        let notes = api.notes(&self.sent.flow).await?;
        assert_eq!(["begun", "ended"].map(|note| notes.matches(note).count()), [1, 1], "{notes}");
        api.until_nothing_remains(&self.sent.flow).await
    }
}
