//! The metrics that region nodes export for Prometheus.

use crate::sends::mail::{Mail, letter};
use afdg_proto::pb::admin::{
    DeadLetter, ListDeadLettersRequest, SettleDeadLettersRequest, dead_letters_client::DeadLettersClient,
    settle_dead_letters_request::Action,
};
use afdg_tests::{eventually, mail::v1::Letter};
use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Returns the body of the metrics page. Requests it as the simplest possible scraper.
async fn page(address: SocketAddr) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let (head, body) = answer.split_once("\r\n\r\n").context("the answer has a body")?;
    ensure!(head.starts_with("HTTP/1.1 200"), "{head}");
    ensure!(head.contains("content-type: application/openmetrics-text; version=1.0.0"), "{head}");
    ensure!(head.matches("content-type:").count() == 1, "{head}");
    Ok(body.to_owned())
}

/// Returns the sum of a gauge over all regions and nodes. A node that leads no region may lack the gauge, and so may
/// all nodes during an election.
async fn sum(mail: &Mail, name: &str) -> Result<u64> {
    let mut values = Vec::new();
    for address in mail.grid.health_addresses().into_values() {
        let body = page(address).await?;
        for line in body.lines().filter(|line| line.starts_with(&format!("{name}{{region=\""))) {
            ensure!(body.contains(&format!("# TYPE {name} gauge\n")), "{name}: {body}");
            values.push(line.rsplit(' ').next().context("a line has a value")?.parse::<u64>()?);
        }
    }
    ensure!(!values.is_empty(), "no node reports {name}");
    Ok(values.iter().sum())
}

async fn until_metric(mail: &Mail, name: &str, wanted: u64) -> Result<()> {
    eventually(async || {
        let found = sum(mail, name).await?;
        ensure!(found == wanted, "{name} is {found}, not {wanted}");
        Ok(())
    })
    .await
}

async fn settle(mail: &Mail, letter: &DeadLetter, action: Action) -> Result<u32> {
    let request = SettleDeadLettersRequest {
        names: vec![letter.name.clone()],
        action: action.into(),
        actor: "ann".to_owned(),
        reason: "a test".to_owned(),
        ..Default::default()
    };
    let mut letters = DeadLettersClient::new(mail.client.channel());
    Ok(letters.settle_dead_letters(request).await?.into_inner().settled)
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_add_nothing_to_the_gauges_of_a_region() -> Result<()> {
    let mail = Mail::open(1).await?;
    mail.send("later", letter(1), "", 3_600_000).await?;
    until_metric(&mail, "afdg_region_leads", 1).await?;
    until_metric(&mail, "afdg_region_inbox_messages", 1).await?;
    mail.grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_and_what_is_under_way_are_counted_across_a_change_of_leaders() -> Result<()> {
    let mut mail = Mail::open(3).await?;
    until_metric(&mail, "afdg_region_leads", 3).await?;
    until_metric(&mail, "afdg_region_dead_letters", 0).await?;
    mail.send("later", letter(1), "", 3_600_000).await?;
    until_metric(&mail, "afdg_region_due_messages", 1).await?;
    until_metric(&mail, "afdg_region_inbox_messages", 1).await?;
    eventually(async || {
        ensure!(sum(&mail, "afdg_region_inbox_bytes").await? > 0, "the inbox has no size");
        Ok(())
    })
    .await?;

    let refused = |number| Letter { refused_until_ms: u64::MAX, ..letter(number) };
    for number in 0..4 {
        mail.send(&format!("b{number}"), refused(number), "", 0).await?;
    }
    until_metric(&mail, "afdg_region_dead_letters", 4).await?;
    until_metric(&mail, "afdg_region_inbox_messages", 1).await?;
    // New leaders have to count the dead letters again.
    mail.grid.stop_node("node-1").await?;
    until_metric(&mail, "afdg_region_leads", 3).await?;
    until_metric(&mail, "afdg_region_dead_letters", 4).await?;

    let request = ListDeadLettersRequest::default();
    let mut letters = DeadLettersClient::new(mail.client.channel());
    let listed = letters.list_dead_letters(request).await?.into_inner().letters;
    assert_eq!(listed.len(), 4);
    assert_eq!(settle(&mail, &listed[0], Action::Drop).await?, 1);
    assert_eq!(settle(&mail, &listed[0], Action::Drop).await?, 0, "it is not there any more");
    until_metric(&mail, "afdg_region_dead_letters", 3).await?;
    // A retried letter is not a dead letter until its new attempts have failed.
    assert_eq!(settle(&mail, &listed[1], Action::Retry).await?, 1);
    for letter in &listed[2..] {
        assert_eq!(settle(&mail, letter, Action::Drop).await?, 1);
    }
    until_metric(&mail, "afdg_region_dead_letters", 1).await?;
    mail.grid.stop().await;
    Ok(())
}
