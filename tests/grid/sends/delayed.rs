//! Sends with a delay.

use crate::sends::mail::{Mail, letter, now_ms, reason};
use afdg_proto::pb::admin::{SetTypeLimitsRequest, cluster_client::ClusterClient};
use afdg_tests::{
    mail::v1::{Letter, Received, SpreadRequest},
    stalls::{Stalls, crowding},
};
use afdg_types::limits::SEND_DELAY_MS_MAX;
use anyhow::{Result, anyhow};
use std::time::Duration;

/// How many times the machine's longest stall is added to a limit.
const STALLS_TOLERATED: u64 = 30;

#[tokio::test(flavor = "multi_thread")]
async fn a_message_gets_its_turn_when_it_is_due_and_not_before() -> Result<()> {
    let mail = Mail::open(3).await?;
    let began = now_ms();
    mail.send("b", letter(3), "k3", 1_500).await?;
    mail.send("b", letter(1), "k1", 500).await?;
    mail.send("b", letter(2), "k2", 1_000).await?;
    mail.send("b", letter(0), "k0", 0).await?;
    let spread =
        SpreadRequest { to: vec!["b".to_owned()], first: 4, count: 1, delay_ms: 2_000, ..Default::default() };
    mail.spread("a", spread).await?;
    assert_eq!(mail.numbers("b", 5).await?, [0, 1, 2, 3, 4]);
    for (kept, due) in mail.letters("b").await?.iter().zip([0, 500, 1_000, 1_500, 2_000]) {
        let after = kept.at_ms.saturating_sub(began);
        assert!(after >= due && after < due + 10_000, "{kept:?} after {after} ms, due after {due} ms");
    }
    let too_long = mail.send("b", letter(9), "k9", SEND_DELAY_MS_MAX + 1).await.unwrap_err();
    assert_eq!(reason(&too_long), "REQUEST_MALFORMED");
    mail.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_are_due_at_once_get_their_turns_as_they_were_sent() -> Result<()> {
    const COUNT: u64 = 40;
    let mail = Mail::open(3).await?;
    let to = vec!["o".to_owned()];
    let spread = SpreadRequest { to, count: COUNT, delay_ms: 700, ..Default::default() };
    mail.spread("s", spread).await?;
    assert_eq!(mail.numbers("o", COUNT as usize).await?, (0..COUNT).collect::<Vec<_>>());
    mail.grid.stop().await;
    Ok(())
}

/// Delayed messages are admitted when they are sent, so any number of them may be due at the same time.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_due_at_once_leaves_room_to_what_arrives() -> Result<()> {
    const LETTERS: u64 = 300;
    const SENDERS: u64 = 4;
    let mail = Mail::open(1).await?;
    let limits = SetTypeLimitsRequest {
        r#type: "mail.v1.Box".to_owned(),
        // Delayed messages use up to three quarters of it: half, and a quarter for agents whose turn it is.
        set: [("in_flight_messages_max".to_owned(), 16)].into(),
        actor: "a test".to_owned(),
        reason: "to see what is left".to_owned(),
        ..SetTypeLimitsRequest::default()
    };
    // By then, the nodes have applied the limit, also on a busy machine.
    let due_ms = now_ms() + 7_000;
    for sender in 0..SENDERS {
        let spread = SpreadRequest {
            to: vec![format!("full-{sender}")],
            count: LETTERS,
            delay_ms: due_ms.saturating_sub(now_ms()),
            ..Default::default()
        };
        mail.spread(&format!("s{sender}"), spread).await?;
    }
    ClusterClient::new(mail.client.channel()).set_type_limits(limits).await?;
    // From now on, delayed messages and calls compete.
    tokio::time::sleep(Duration::from_millis(due_ms.saturating_sub(now_ms()))).await;
    let mut called = 0;
    while mail.letters("full-0").await?.len() < LETTERS as usize {
        let call = mail.client.call::<_, Received>(
            "/mail.v1.Box/Receive",
            Letter { r#box: "other".to_owned(), ..letter(called) },
        );
        call.await.map_err(|status| anyhow!("call {called} found no room: {status}"))?;
        called += 1;
    }
    assert!(called > 0, "all was delivered before the first call");
    for sender in 0..SENDERS {
        let numbers = mail.numbers(&format!("full-{sender}"), LETTERS as usize).await?;
        assert_eq!(numbers, (0..LETTERS).collect::<Vec<_>>());
    }
    mail.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_that_are_due_at_once_all_get_their_turn_in_time() -> Result<()> {
    // A debug build takes several times as long for a message, so it gets a quarter of them.
    const MESSAGES: u64 = if cfg!(debug_assertions) { 2_500 } else { 10_000 };
    const BOXES: u64 = MESSAGES / 10;
    let mail = Mail::open(3).await?;
    let due_ms = now_ms() + 25_000;
    let stalls = Stalls::watch();
    let send = |number: u64| {
        let mail = &mail;
        async move {
            let delay_ms = due_ms.saturating_sub(now_ms());
            mail.send(&format!("due-{}", number % BOXES), letter(number), &format!("k{number}"), delay_ms)
                .await
        }
    };
    use futures::{StreamExt, TryStreamExt};
    futures::stream::iter(0..MESSAGES).map(send).buffer_unordered(256).try_collect::<Vec<_>>().await?;
    assert!(now_ms() < due_ms, "the machine is too slow for this test to tell anything");
    let mut latest = 0;
    for key in 0..BOXES {
        let key = format!("due-{key}");
        let mut numbers = mail.numbers(&key, 10).await?;
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers.len(), 10, "{key}");
        for kept in mail.letters(&key).await? {
            // The client and the node use the same clock.
            assert!(kept.at_ms + 1 >= due_ms, "{kept:?} came {} ms early", due_ms - kept.at_ms);
            latest = latest.max(kept.at_ms.saturating_sub(due_ms));
        }
    }
    // The limit applies to an idle machine. On a busy one, stalls delay the grid as much as this test.
    let late_ms_max = if cfg!(debug_assertions) { 4_000.0 } else { 2_000.0 };
    let limit_ms = (late_ms_max * crowding()) as u64 + STALLS_TOLERATED * stalls.longest().as_millis() as u64;
    println!("the last of {MESSAGES} was {latest} ms late; {limit_ms} ms are let pass");
    assert!(latest < limit_ms, "the last was {latest} ms late");
    mail.grid.stop().await;
    Ok(())
}
