//! Calls that return to an agent of their own call chain while leaders stop. The inner turn takes effect
//! once. If the outer turn is run again, it sees the same data as before.

use crate::turns::{
    reentrant::{Visits, agent},
    whereabouts::{home_of, until_settled},
};
use afdg_tests::visit::script::{add, call, closed, door, open, read};
use anyhow::Result;
use std::time::Duration;

/// Several times as long as a call waits before the grid checks it for a cycle.
const A_WHILE: Duration = Duration::from_millis(1_000);

#[tokio::test(flavor = "multi_thread")]
async fn an_outer_turn_that_is_run_again_sees_what_it_saw_before() -> Result<()> {
    let mut visits = Visits::begin().await?;
    let home = home_of(&visits.client, &agent("a")?).await?;
    until_settled(&visits.grid, &home).await?;
    let others = visits.elsewhere(&home, 1).await?;
    let b = &others[0].0;

    let entered = closed(b, [call(open("a", [add("n", 1)])), call(open("a", [add("x", 5)])), door("both")]);
    let outer =
        visits.acting("a", [read("x"), call(entered), read("x"), read("n"), add("n", 1), add("x", 1)]);
    visits.until_reached("both", 1).await?;
    visits.grid.stop_node(&home.preferred).await?;
    // The new leader runs the outer turn again, up to its call.
    visits.until_agent("a", |a| a.activity == "calling").await?;
    tokio::time::sleep(A_WHILE).await;
    visits.doors.open("both");
    // The write of x was refused, because the outer turn had read x. This answer must stay the same.
    let conflict = format!("{b}: !REENTRANT_CONFLICT");
    assert_eq!(outer.await??, ["a: x=0", &conflict, "a: x=0", "a: n=1"]);
    assert_eq!(visits.act("a", [read("x"), read("n")]).await?, ["a: x=1", "a: n=2"]);
    assert_eq!(visits.doors.reached("both"), 1, "the caller in between ran again");
    visits.grid.start_node(&home.preferred).await?;
    until_settled(&visits.grid, &home).await?;
    assert_eq!(visits.act("a", [read("x"), read("n")]).await?, ["a: x=1", "a: n=2"]);
    visits.grid.stop().await;
    Ok(())
}

/// A conflict in the first run must be a conflict in the second run: the inner turn must not enter at an
/// earlier point of the outer turn.
#[tokio::test(flavor = "multi_thread")]
async fn what_comes_back_early_waits_until_the_outer_turn_is_where_it_was() -> Result<()> {
    let mut visits = Visits::begin().await?;
    let home = home_of(&visits.client, &agent("a")?).await?;
    until_settled(&visits.grid, &home).await?;
    let others = visits.elsewhere(&home, 2).await?;
    let (b, c) = (&others[0].0, &others[1].0);

    visits.doors.open("before");
    let entered = closed(b, [call(open("a", [door("within"), add("n", 1)]))]);
    let outer =
        visits.acting("a", [call(closed(c, [])), door("before"), read("n"), call(entered), add("n", 1)]);
    visits.until_reached("within", 1).await?;
    visits.doors.close("before");
    visits.grid.stop_node(&home.preferred).await?;
    visits.until_reached("before", 2).await?;
    // The returning call has found the new leader.
    visits.until_agent("a", |a| a.waiting == 1).await?;
    tokio::time::sleep(A_WHILE).await;
    assert_eq!(visits.doors.reached("within"), 1, "it has entered before the outer turn waits for it");
    visits.doors.open("before");
    visits.until_reached("within", 2).await?;
    visits.doors.open("within");
    assert_eq!(outer.await??, ["a: n=0".to_owned(), format!("{b}: !REENTRANT_CONFLICT")]);
    assert_eq!(visits.act("a", [read("n")]).await?, ["a: n=1"]);
    visits.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_inner_turn_that_dies_with_its_leader_enters_again() -> Result<()> {
    let mut visits = Visits::begin().await?;
    let home = home_of(&visits.client, &agent("a")?).await?;
    until_settled(&visits.grid, &home).await?;
    let others = visits.elsewhere(&home, 1).await?;
    let b = &others[0].0;
    let outer = visits.acting(
        "a",
        [
            call(closed(b, [call(open("a", [add("n", 1), door("within"), read("n")]))])),
            add("n", 1),
            read("n"),
        ],
    );
    visits.until_reached("within", 1).await?;
    visits.grid.stop_node(&home.preferred).await?;
    visits.until_reached("within", 2).await?;
    visits.doors.open("within");
    assert_eq!(outer.await??, ["a: n=1", "a: n=2"]);
    assert_eq!(visits.act("a", [read("n")]).await?, ["a: n=2"]);
    visits.grid.stop().await;
    Ok(())
}

/// The record of each turn in between contains the call through which the chain continued.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_enters_once_after_the_deaths_of_leaders_between() -> Result<()> {
    let mut visits = Visits::begin().await?;
    let home = home_of(&visits.client, &agent("a")?).await?;
    until_settled(&visits.grid, &home).await?;
    let others = visits.elsewhere(&home, 2).await?;
    let ((b, between), (c, _)) = (&others[0], &others[1]);

    // The leader of `b` stops before b's call to `a`, when its turn is recorded, and again after the call.
    let steps =
        [call(closed(c, [])), door("unentered"), call(open("a", [add("n", 1), read("n")])), door("entered")];
    let outer = visits.acting("a", [call(closed(b, steps)), read("n")]);
    visits.until_reached("unentered", 1).await?;
    visits.grid.stop_node(&between.preferred).await?;
    visits.until_reached("unentered", 2).await?;
    visits.doors.open("unentered");
    visits.until_reached("entered", 1).await?;
    visits.grid.start_node(&between.preferred).await?;
    until_settled(&visits.grid, between).await?;
    visits.grid.stop_node(&between.preferred).await?;
    visits.until_reached("entered", 2).await?;
    tokio::time::sleep(A_WHILE).await;
    visits.doors.open("entered");
    assert_eq!(outer.await??, ["a: n=1", "a: n=1"]);
    assert_eq!(visits.act("a", [read("n")]).await?, ["a: n=1"]);
    visits.grid.stop().await;
    Ok(())
}
