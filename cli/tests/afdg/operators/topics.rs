//! `afdg topic`.

use crate::operators::afdg::{Afdg, PROGRAM, finish, isolated};
use afdg_types::topics::key_hash;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{
    io::{Seek, Write},
    process::Stdio,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional},
    net::{TcpListener, TcpStream},
    sync::Mutex,
};

fn topic(line: &str) -> Vec<&str> {
    ["topic"].into_iter().chain(line.split(' ')).collect()
}

/// Returns `afdg` behind a proxy, which closes its first connection instead of forwarding the response `number`.
async fn losing_response(afdg: &Afdg, mut number: usize) -> Result<Afdg> {
    let (listener, grid) = (TcpListener::bind("127.0.0.1:0").await?, afdg.endpoint.replace("http://", ""));
    let proxied = Afdg::new(listener.local_addr()?.to_string());
    tokio::spawn(async move {
        let (mut from_client, mut to_client) = listener.accept().await?.0.into_split();
        let (mut from_grid, mut to_grid) = TcpStream::connect(&grid).await?.into_split();
        let requests = tokio::spawn(async move { copy(&mut from_client, &mut to_grid).await });
        loop {
            // An HTTP/2 frame begins with its length and its type. 0 is DATA.
            let start = from_grid.read_u32().await?;
            number -= usize::from(start as u8 == 0);
            if number == 0 {
                break;
            }
            to_client.write_u32(start).await?;
            copy(&mut (&mut from_grid).take(u64::from(start >> 8) + 5), &mut to_client).await?;
        }
        requests.abort();
        drop(to_client);
        copy_bidirectional(&mut listener.accept().await?.0, &mut TcpStream::connect(&grid).await?).await
    });
    Ok(proxied)
}

async fn with_input(afdg: &Afdg, line: &str, input: &[u8]) -> Result<(i32, String)> {
    let (mut file, mut command) = (tempfile::tempfile()?, isolated(PROGRAM));
    file.write_all(input)?;
    file.rewind()?;
    command.args(topic(line)).args(["--endpoint", &afdg.endpoint]).stdin(file);
    finish(command).await
}

async fn values(afdg: &Afdg, line: &str) -> Result<Vec<Value>> {
    Ok(afdg.json(&topic(line)).await?.iter().map(|record| record["value"].clone()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_published_once_and_read_as_asked() -> Result<()> {
    let (grid, _folder) = afdg_tests::grid(|_| {}).await?;
    let afdg = Afdg::new(grid.endpoint());
    lost_responses_have_no_second_effect(&afdg).await?;
    values_are_shown_by_their_content(&afdg).await?;
    only_the_retention_that_is_named_applies_with_compaction(&afdg).await?;
    tombstones_and_small_batches_are_published(&afdg).await?;
    a_read_follows_added_partitions(&afdg).await?;
    a_running_publisher_uses_added_partitions(&afdg).await?;
    grid.stop().await;
    Ok(())
}

async fn lost_responses_have_no_second_effect(afdg: &Afdg) -> Result<()> {
    losing_response(afdg, 1).await?.well(&topic("create t")).await?;
    afdg.fails_with(&topic("create t"), 1, &["TOPIC_EXISTS"]).await?;
    let lines: String = (0..300).map(|number| format!("k{},{number}\r\n\n", number % 7)).collect();
    let published =
        with_input(&losing_response(afdg, 2).await?, "publish t --key-separator ,", lines.as_bytes()).await?;
    assert_eq!(published, (0, "published 300 records\n".to_owned()));

    // The group commits the printed records, although more were received.
    let mut read = values(afdg, "read t --group g --max 7").await?;
    assert_eq!(read.len(), 7);
    read.extend(values(afdg, "read t --group g").await?);
    for key in 0..7 {
        ensure!(
            read.iter()
                .filter_map(Value::as_u64)
                .filter(|number| number % 7 == key)
                .eq((key..300).step_by(7)),
            "{read:?}"
        );
    }
    let late = topic("publish t late");
    let (followed, _) =
        tokio::try_join!(values(afdg, "read t --group g --follow --max 1"), afdg.well(&late))?;
    assert_eq!(followed, ["late"]);

    afdg.well(&topic("delete t --dry-run")).await?;
    losing_response(afdg, 1).await?.well(&topic("delete t --reason test")).await?;
    afdg.fails_with(&topic("read t"), 2, &["no topic 't'"]).await
}

async fn values_are_shown_by_their_content(afdg: &Afdg) -> Result<()> {
    afdg.well(&topic("create v --partitions 1 --bytes-max 1GiB")).await?;
    let updated = afdg.json_value(&topic("update v --retain forever --reason test")).await?;
    assert_eq!((&updated["retain_ms"], &updated["bytes_max"]), (&Value::Null, &json!(1 << 30)));
    let (code, text) = with_input(afdg, "publish v --key-separator =", b"a=[1]\nb=\xff\nno key\nc=3").await?;
    ensure!(code == 1 && text.contains("published 2 records, then failed: line 3"), "{text}");
    afdg.well(&topic("publish v \x10\x05 --header afdg-message=bank.v1.DepositRequest")).await?;
    let read = afdg.json(&topic("read v --from 1d")).await?;
    assert_eq!(
        json!([read[0]["value"], read[1]["value_base64"], read[2]["value"]["cents"]]),
        json!([[1], "/w==", "5"])
    );
    assert_eq!(values(afdg, "read v --from 2 --decode counter.v1.AddRequest").await?[0]["delta"], "5");
    ensure!(values(afdg, "read v --from end --wait 10ms").await?.is_empty());
    afdg.fails_with(&topic("read v --from 4"), 1, &["OFFSET_OUT_OF_RANGE"]).await?;
    afdg.well(&topic("publish v [\n0.10000000000000000001]")).await?;
    ensure!(afdg.well(&topic("read v --from 3 -o json")).await?.ends_with(":[ 0.10000000000000000001]}\n"));

    afdg.well(&["call", "bank.v1.Account/a", "Deposit", r#"{"cents":5}"#]).await?;
    assert_eq!(values(afdg, "read bank.v1.Account/a --entity balance").await?, [5]);
    Ok(())
}

async fn only_the_retention_that_is_named_applies_with_compaction(afdg: &Afdg) -> Result<()> {
    afdg.fails_with(&topic("create c --compact-after 1s"), 2, &["need --compact"]).await?;
    for (line, expected) in [
        (
            "create c --compact --retain-bytes 1kB --append-times",
            json!(["compact,delete", null, 1_000, true]),
        ),
        ("update c --compact --compact-after 0", json!(["compact", null, null, true])),
        ("update c --retain 1s --no-append-times", json!(["compact,delete", 1_000, null, false])),
        ("update c --no-compact", json!(["delete", 1_000, null, false])),
    ] {
        let shown = afdg.json_value(&topic(&format!("{line} --reason test"))).await?;
        let fields = ["cleanup", "retain_ms", "retain_bytes", "append_times"].map(|name| &shown[name]);
        assert_eq!(json!(fields), expected, "{line}");
    }
    Ok(())
}

async fn tombstones_and_small_batches_are_published(afdg: &Afdg) -> Result<()> {
    let created = afdg.well(&topic("create k --partitions 1 --compact --batch-bytes-max 200")).await?;
    ensure!(created.contains("compacts after 30s and within 1h"), "{created}");
    afdg.fails_with(&topic("publish k keyless"), 2, &["key"]).await?;
    let lines: String = (0..20).map(|number| format!("k{number},null\n")).collect();
    assert_eq!(with_input(afdg, "publish k --key-separator ,", lines.as_bytes()).await?.0, 0);
    afdg.well(&topic("publish k --tombstone a b")).await?;
    afdg.well(&topic("publish k --tombstone --key c")).await?;
    let read = afdg.json(&topic("read k --from 19")).await?;
    assert_eq!(
        Value::from_iter(read.iter().map(|record| json!([record["key"], record["tombstone"]]))),
        json!([["k19", null], ["a", true], ["b", true], ["c", true]])
    );
    ensure!(afdg.well(&topic("read k --from 22")).await?.contains("(tombstone)"));
    Ok(())
}

async fn a_read_follows_added_partitions(afdg: &Afdg) -> Result<()> {
    afdg.well(&topic("create p --partitions 1")).await?;
    afdg.well(&topic("publish p 1")).await?;
    let grow = async {
        // A commit shows that the reader has begun with one partition.
        afdg_tests::until("the reader waits", async || {
            Ok(afdg.well(&["group", "list"]).await?.contains("growing"))
        })
        .await?;
        afdg.well(&topic("update p --partitions 2 --reason test")).await?;
        afdg.well(&topic("publish p 2 --partition 1")).await?;
        // Ends the wait in the first partition.
        afdg.well(&topic("publish p 3 --partition 0")).await
    };
    let (read, _) = tokio::try_join!(values(afdg, "read p --group growing --follow --max 3"), grow)?;
    ensure!(read.contains(&json!(2)), "{read:?}");
    afdg.fails_with(&topic("update p --partitions 1 --reason test"), 2, &["can't decrease"]).await
}

async fn a_running_publisher_uses_added_partitions(afdg: &Afdg) -> Result<()> {
    afdg.well(&topic("create q --partitions 1")).await?;
    let key = (0..).map(|number: u32| number.to_string()).find(|key| key_hash(key.as_bytes()) % 2 == 1);
    let mut command = tokio::process::Command::from(isolated(PROGRAM));
    command.args(topic("publish q --key")).args(key).args(["--endpoint", &afdg.endpoint]);
    let mut publisher = command.stdin(Stdio::piped()).stdout(Stdio::null()).kill_on_drop(true).spawn()?;
    let input = Mutex::new(publisher.stdin.take().context("no standard input")?);
    let reaches = async |partition: u32| {
        input.lock().await.write_all(b"line\n").await?;
        Ok(!values(afdg, &format!("read q --partition {partition}")).await?.is_empty())
    };
    afdg_tests::until("the publisher runs", async || reaches(0).await).await?;
    afdg.well(&topic("update q --partitions 2 --reason test")).await?;
    afdg_tests::until("the key has moved", async || reaches(1).await).await?;
    drop(input);
    ensure!(publisher.wait().await?.success());
    Ok(())
}
